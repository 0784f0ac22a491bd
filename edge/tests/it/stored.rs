//! Streams, files and batches that are stored at one edge and requested at the other.

use std::sync::Arc;
use std::time::Duration;

use edge::config::Config;
use http::Method;
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::bucket::TestBucket;
use test_kit::{TestResponse, TestServer};
use wire::ledger::Outcome;

use super::caller::Transport;
use super::server::COMPLETION;
use super::stage::{EVENTS, JSON, OpenResponse, PRICE, TwoEdgeSetup, UpstreamBody, until, with};

const CHAT: &str = "/v1/chat/completions";

#[tokio::test]
async fn a_stream_goes_on_at_another_edge_without_gap_or_repeat_and_is_charged_once() {
    let stage = TwoEdgeSetup::start(PRICE).await;
    let (mut first, writer, id) = begin(&stage).await;
    writer.write(word("two"));
    first.until("two").await;
    assert_eq!(resume(&stage, "sk-other", &id).await.0.status(), 404);
    let second = resume(&stage, "sk-test", &id).await;
    assert!(http_body_util::BodyExt::collect(first.0).await.is_err(), "the newest reader has the stream");
    writer.write(word("three") + "data: [DONE]\n\n");
    let name = id.strip_suffix('1').unwrap();
    let rest =
        format!("id: {name}2\n{}id: {name}3\n{}id: {name}4\ndata: [DONE]\n\n", word("two"), word("three"));
    assert_eq!(second.read().await.text(), rest);
    assert_eq!(resume(&stage, "sk-test", &id).await.read().await.text(), rest, "also after its end");
    assert!(stage.receipt(1).await.outcome == Outcome::Complete && stage.has_no_request().await);
}

#[tokio::test]
async fn only_the_last_1024_events_are_kept() {
    let stage = TwoEdgeSetup::start("price: {input: 0, output: 0}").await;
    let (mut first, writer, id) = begin(&stage).await;
    writer.write(word("a").repeat(1_024) + &word("last"));
    first.until("last").await;
    let name = id.strip_suffix('1').unwrap();
    for (seen, status) in [(1, 404), (2, 200), (1_026, 200), (1_027, 404)] {
        assert_eq!(resume(&stage, "sk-test", &format!("{name}{seen}")).await.0.status(), status);
    }
}

#[tokio::test]
async fn a_stream_that_nobody_resumes_is_cancelled() {
    let stage = TwoEdgeSetup::with(PRICE, "http", 1 << 40, |config| {
        config.node_limits.resume_timeout = Duration::from_millis(8);
    })
    .await;
    let (first, writer, id) = begin(&stage).await;
    drop(first);
    writer.cancelled().await;
    assert_eq!(
        (stage.receipt(1).await.outcome, resume(&stage, "sk-test", &id).await.0.status().as_u16()),
        (Outcome::CallerGone, 404)
    );
}

#[tokio::test]
async fn a_file_is_its_applications_alone_and_takes_room_until_it_is_deleted() {
    let stage = TwoEdgeSetup::with(PRICE, "http", 1, |config| config.files.tenant_bytes = 1 << 20).await;
    let content = "0123456".repeat(100_000);
    let file = upload(&stage, &content).await.json();
    let path = format!("/v1/files/{}", file["id"].as_str().unwrap());
    assert!(send(&stage, Method::GET, &format!("{path}/content"), "").await.body == content);
    assert_eq!(send(&stage, Method::GET, "/v1/files", "").await.json()["data"], json!([file]));
    let other = stage.there.caller().with_key("sk-other");
    assert_eq!(other.over(Transport::Plain1, other.get(&path)).await.status, 404);
    assert_eq!(other.over(Transport::Plain1, other.get("/v1/files")).await.json()["data"], json!([]));
    assert_eq!(upload(&stage, &content).await.status, 413);
    for status in [200, 404] {
        assert_eq!(send(&stage, Method::DELETE, &path, "").await.status, status);
    }
    assert_eq!(upload(&stage, &content).await.status, 200);
}

#[tokio::test]
async fn a_batch_waits_where_its_budget_ends_and_every_line_has_one_result() {
    let stage =
        TwoEdgeSetup::with("price: {input: 0, output: 0, call: 0.000001}", "http", 1_000, |_config| {}).await;
    let batch =
        submit(&stage, &[line("a", "nobody"), line("b", "m"), "\r".into(), line("c", "m")].join("\n")).await;
    stage.next_request().await.answer(JSON).1.write(COMPLETION);
    let counts = json!({"total": 3, "completed": 1, "failed": 1});
    let waiting = comes_to(&stage, &batch, "request_counts", counts).await;
    assert!(stage.receipt(1).await.user.is_some());
    assert_eq!(
        send(
            &stage,
            Method::DELETE,
            &format!("/v1/files/{}", waiting["input_file_id"].as_str().unwrap()),
            ""
        )
        .await
        .status,
        400
    );
    assert_eq!(
        send(&stage, Method::POST, &format!("{batch}/cancel"), "").await.json()["status"],
        "cancelling"
    );
    let over = comes_to(&stage, &batch, "status", json!("cancelled")).await;
    let content = async |name| {
        send(&stage, Method::GET, &format!("/v1/files/{}/content", over[name].as_str().unwrap()), "")
            .await
            .text()
    };
    assert!(content("output_file_id").await.contains(COMPLETION) && stage.has_no_request().await);
    let failures: Vec<Value> =
        content("error_file_id").await.lines().map(|line| line.parse().unwrap()).collect();
    assert_eq!(
        (failures.len(), &failures[0]["response"]["status_code"], &failures[1]["error"]["code"]),
        (2, &json!(404), &json!("batch_cancelled"))
    );
}

#[tokio::test]
async fn a_batch_whose_input_leaves_the_bucket_fails_and_keeps_its_results() {
    let host = Host::real();
    let bucket = Arc::<Lock<TestBucket>>::default();
    let dir = tempfile::tempdir().unwrap();
    let server = TestServer::start(&host, TestBucket::handler(&bucket, &host)).await;
    let key = dir.path().join("key");
    runtime::write_atomic(&**host.disk(), &key, "id:secret".into()).await.unwrap();
    let file = format!(
        "data = 'd'\ncentral = ['127.0.0.1:1']\nmesh = {{listen = '127.0.0.1:0', credentials = 'c'}}\n\
         [[ingress]]\nlisten = '127.0.0.1:0'\n[bucket]\nname = 'b'\nendpoint = '{}'\ncredential_file = '{}'",
        server.url(),
        key.display()
    );
    let with_bucket = |config: &mut Config| config.bucket = Config::parse("edge.toml", &file).unwrap().bucket;
    let stage = TwoEdgeSetup::with(&format!("{PRICE}, output_cap: 9"), "http", 1 << 40, with_bucket).await;
    for world in [&stage.here, &stage.there] {
        world.host.formats().raise(wire::LEVEL);
    }
    // The input has three parts, and only the first is in memory during the first call.
    let long = ["b", "c", "d", "e"].map(|id| line(id, &"m".repeat(600_000))).join("\n");
    let batch = submit(&stage, &[line("a", "m"), long].join("\n")).await;
    let first = stage.next_request().await;
    bucket.lock().objects.retain(|_key, object| object.0.len() < 100_000);
    first.answer(JSON).1.write(COMPLETION);
    let over = comes_to(&stage, &batch, "status", json!("failed")).await;
    let output = format!("/v1/files/{}/content", over["output_file_id"].as_str().unwrap());
    assert!(send(&stage, Method::GET, &output, "").await.text().contains(COMPLETION), "{over}");
}

#[tokio::test]
async fn a_batch_runs_under_an_allow_list_although_no_client_is_connected() {
    let stage = TwoEdgeSetup::start(&format!("{PRICE}, output_cap: 9")).await;
    for world in [&stage.here, &stage.there] {
        let mut catalog = world.edge.snapshots.load().catalog().clone();
        let policy = Arc::make_mut(&mut catalog.tenants.get_mut("acme").unwrap().policy);
        policy.caller.allowed_ips = vec!["127.0.0.1".parse().unwrap()];
        world.install(2, catalog).await;
    }
    let batch = submit(&stage, &line("a", "m")).await;
    stage.next_request().await.answer(JSON).1.write(COMPLETION);
    comes_to(&stage, &batch, "request_counts", json!({"total": 1, "completed": 1, "failed": 0})).await;
}

#[tokio::test]
async fn outside_its_hours_a_batch_makes_no_call() {
    let night = u8::try_from((Host::real().wall().as_millis() / 3_600_000 + 12) % 24).unwrap();
    let stage =
        TwoEdgeSetup::with(PRICE, "http", 1, |config| config.files.batch_hours = Some(vec![night])).await;
    let batch = submit(&stage, &line("a", "nobody")).await;
    comes_to(&stage, &batch, "status", json!("in_progress")).await;
    // Another batch is submitted and ends in the meantime.
    comes_to(&stage, &submit(&stage, "?").await, "status", json!("failed")).await;
    assert_eq!(send(&stage, Method::GET, &batch, "").await.json()["request_counts"]["failed"], 0);
}

#[tokio::test]
async fn a_bad_file_fails_its_batch_whole_and_names_its_lines() {
    let stage = TwoEdgeSetup::start(PRICE).await;
    let batch = submit(
        &stage,
        &[line("a", "m"), String::new(), line("a", "m"), "{".into(), line("b", "m").replace("chat/", "")]
            .join("\n"),
    )
    .await;
    let over = comes_to(&stage, &batch, "status", json!("failed")).await;
    let errors: Value = over["errors"]["data"]
        .as_array()
        .unwrap()
        .iter()
        .map(|error| json!([error["line"], error["code"]]))
        .collect();
    assert_eq!(errors, json!([[3, "duplicate_custom_id"], [4, "invalid_json_line"], [5, "invalid_url"]]));
    assert!(stage.has_no_request().await);
}

/// Returns a resumable stream after its first event, and that event's id.
async fn begin(stage: &TwoEdgeSetup) -> (OpenResponse, UpstreamBody, String) {
    let request = stage.post(
        CHAT,
        r#"{"model":"m","max_tokens":50,"stream":true,"messages":[{"role":"user","content":"hi"}]}"#,
    );
    let serving = async {
        let (_sent, writer) = stage.next_request().await.answer(EVENTS);
        writer.write(word("one"));
        writer
    };
    let (mut told, writer) = tokio::join!(stage.open(with(request, "x-portolan-resumable", "true")), serving);
    let id = told.until("one").await.lines().find_map(|line| line.strip_prefix("id: ")).unwrap().to_owned();
    (told, writer, id)
}

async fn resume(stage: &TwoEdgeSetup, key: &'static str, id: &str) -> OpenResponse {
    let caller = stage.there.caller().with_key(key);
    OpenResponse(caller.open(Transport::Plain1, with(caller.get("/v1/streams"), "last-event-id", id)).await)
}

fn word(text: &str) -> String {
    format!("data: {}\n\n", json!({"choices": [{"delta": {"content": text}}]}))
}

pub(super) fn line(id: &str, model: &str) -> String {
    json!({"custom_id": id, "method": "POST", "url": CHAT, "body": {"model": model, "messages": [{"role": "user", "content": "hi"}]}}).to_string()
}

async fn upload(stage: &TwoEdgeSetup, content: &str) -> TestResponse {
    stage
        .send(stage.form("/v1/files", &[("file; filename=a", content.as_bytes()), ("purpose", b"batch")]))
        .await
}

/// The path of a new batch.
#[tokio::test]
async fn a_line_that_no_budget_holds_lets_the_next_go_first() {
    let stage = TwoEdgeSetup::with(&format!("{PRICE}, output_cap: 9"), "http", 10_000, |_config| {}).await;
    let mut dear: Value = line("a", "m").parse().unwrap();
    dear["body"]["n"] = json!(100_000);
    let batch = submit(&stage, &format!("\u{feff}{dear}\n\u{feff}{}", line("b", "m"))).await;
    stage.next_request().await.answer(JSON).1.write(COMPLETION);
    comes_to(&stage, &batch, "request_counts", json!({"total": 2, "completed": 1, "failed": 0})).await;
}

#[tokio::test]
async fn a_full_store_refuses_new_objects_and_keeps_its_finished_batches() {
    let stage = TwoEdgeSetup::with(PRICE, "http", 1, |config| config.files.tenant_bytes = 1_100 << 10).await;
    let mut batches = Vec::new();
    for nth in 0..3 {
        batches.push(submit(&stage, "no line").await);
        comes_to(&stage, &batches[nth], "status", json!("failed")).await;
    }
    assert_eq!([upload(&stage, "fits").await.status, upload(&stage, "does not").await.status], [200, 413]);
    for batch in &batches {
        assert_eq!(send(&stage, Method::GET, batch, "").await.status, 200);
    }
}

pub(super) async fn submit(stage: &TwoEdgeSetup, content: &str) -> String {
    let order = json!({"input_file_id": upload(stage, content).await.json()["id"], "endpoint": CHAT, "completion_window": "24h"});
    format!(
        "/v1/batches/{}",
        send(stage, Method::POST, "/v1/batches", &order.to_string()).await.json()["id"].as_str().unwrap()
    )
}

pub(super) async fn comes_to(stage: &TwoEdgeSetup, batch: &str, field: &str, value: Value) -> Value {
    until(async || Some(send(stage, Method::GET, batch, "").await.json()).filter(|told| told[field] == value))
        .await
}

pub(super) async fn send(stage: &TwoEdgeSetup, method: Method, path: &str, body: &str) -> TestResponse {
    let mut request = with(stage.post(path, body.to_owned()), "x-portolan-user", "ann");
    *request.method_mut() = method;
    stage.there.caller().over(Transport::Plain1, request).await
}
