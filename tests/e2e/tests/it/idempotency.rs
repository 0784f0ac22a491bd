//! Tests one idempotency key at three edges: one upstream call, one receipt and the same response everywhere. Also
//! tests the behaviour while central is unavailable.

use bytes::Bytes;
use futures_util::future::join_all;
use http::{Request, StatusCode};
use http_body_util::{BodyExt as _, Full};
use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::client::{get, post};
use tests::configure::TenantConfig;
use tests::faulty::{FaultyUpstream, UpstreamFault};
use tests::mesh::{Mesh, kill, rewrite};
use tests::until::until;

const REGIONS: [&str; 3] = ["eu", "us", "ap"];
/// A second API key of the tenant.
const COLLEAGUE: &str = "sk-of-a-colleague-0123456789abcdef";
/// The API key of a tenant that is served while central is away.
const LENIENT: &str = "sk-of-the-lenient-0123456789abcdef";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_makes_one_call_and_one_charge_at_any_edge() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let server = FaultyUpstream::start().await;
    let secret = configure(&mesh, &server).await;

    let first = raced_and_replayed(&mesh, &server, &secret).await;

    let other = send(&mesh, "us", chat(&secret, "raced", "once", false)).await;
    assert_eq!(refusal(&other), "422 idempotency_mismatch");
    for region in REGIONS {
        let used = send(&mesh, region, chat(COLLEAGUE, "raced", "once", true));
        assert_eq!(used.await.status, 409, "another API key is not given the answer");
    }
    let used = until("central to hear of the end", async || {
        let answer = send(&mesh, "ap", chat(COLLEAGUE, "raced", "once", true)).await;
        (answer.code() == "idempotency_key_used").then_some(answer)
    })
    .await;
    assert_eq!(used.headers["x-should-retry"], "false");
    assert!(used.json()["error"]["message"].as_str().unwrap().contains(&first));
    assert_eq!(server.calls(), 1);
    charged_once(&mesh, &first).await;

    server.set(UpstreamFault::None);
    assert!(
        !is_replay(&send(&mesh, "eu", chat(LENIENT, "raced", "once", true)).await),
        "keys are per tenant"
    );
    assert_eq!(
        refusal(&send(&mesh, "us", chat(&secret, "freed", "none", false)).await),
        "404 model_not_found"
    );
    assert!(!is_replay(&send(&mesh, "eu", chat(&secret, "freed", "once", false)).await));

    an_old_answer_uses_no_key(&mesh, &server, &secret).await;
    without_central(&mesh, &secret).await;
}

/// Gives the id of the request that won.
async fn raced_and_replayed(mesh: &Mesh, server: &FaultyUpstream, secret: &str) -> String {
    server.set(UpstreamFault::Held);
    let request = || chat(secret, "raced", "once", true);
    let open = async |region| mesh.client().open(&mesh.plain(region), request()).await.unwrap();
    let mut heads = join_all(REGIONS.map(open)).await;
    heads.sort_by_key(http::Response::status);
    assert_eq!(heads.iter().map(|head| head.status().as_u16()).collect::<Vec<_>>(), [200, 409, 409]);
    assert_eq!(heads[1].headers()["retry-after"], "1");
    server.release();
    let (head, body) = heads.swap_remove(0).into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    for region in REGIONS {
        let again = send(mesh, region, request()).await;
        assert!(is_replay(&again));
        assert_eq!((&again.body, &again.headers["content-type"]), (&body, &head.headers["content-type"]));
        assert_eq!(again.headers["x-portolan-original-request"], head.headers["x-request-id"]);
    }
    head.headers["x-request-id"].to_str().unwrap().to_owned()
}

async fn charged_once(mesh: &Mesh, request: &str) {
    let read = |arguments: &[&str]| serde_json::from_str::<Value>(&mesh.operate(arguments).ok()?).ok();
    let by_tenant = ["usage", "--json", "--by", "tenant", "--tenant", "once"];
    let cost = until("the charge", async || read(&by_tenant)?["rows"][0]["cost"].as_u64()).await;
    assert_eq!(cost, 10_000_000);
    let found = until("the receipt", async || read(&["usage", "receipts", "--json", request])).await;
    assert_eq!(found["receipts"].as_array().unwrap().len(), 1, "{found}");
}

/// It stands in for a failure: a prompt retry at another edge is made anew.
async fn an_old_answer_uses_no_key(mesh: &Mesh, server: &FaultyUpstream, secret: &str) {
    assert!(!is_replay(&send(mesh, "eu", chat(secret, "kept", "lasting", false)).await));
    server.set(UpstreamFault::Status500);
    let old = send(mesh, "eu", chat(secret, "stood-in", "lasting", false)).await;
    server.set(UpstreamFault::None);
    let anew = send(mesh, "us", chat(secret, "stood-in", "lasting", false)).await;
    assert_eq!(old.headers["x-portolan-fallback"], "cached");
    assert!(!is_replay(&anew) && !anew.headers.contains_key("x-portolan-fallback"));
}

async fn without_central(mesh: &Mesh, secret: &str) {
    mesh.facts.nodes.iter().filter(|node| node.role == "central").for_each(|node| kill(node.pid));
    let refused = send(mesh, "eu", chat(secret, "alone", "once", false)).await;
    assert_eq!(refusal(&refused), "503 idempotency_unavailable");
    assert!(is_replay(&send(mesh, "eu", chat(secret, "freed", "once", false)).await));
    let mut plain = chat(secret, "none", "once", false);
    plain.headers_mut().remove("idempotency-key");
    assert!(!is_replay(&send(mesh, "eu", plain).await));

    let local = send(mesh, "eu", chat(LENIENT, "alone", "once", false)).await;
    assert!(!is_replay(&local));
    assert_eq!(local.headers["x-portolan-idempotency"], "local");
    assert!(is_replay(&send(mesh, "eu", chat(LENIENT, "alone", "once", false)).await));
}

/// Gives the tenant's API key, once every edge knows everything.
async fn configure(mesh: &Mesh, server: &FaultyUpstream) -> String {
    let story = TenantConfig::new("once").with(&format!(
        "models: [{{name: once, price: {{input: 0, output: 0, call: 0.01}}, replicas: [{{name: a, region: eu, url: \"{}\"}}]}}]",
        server.url()
    )).with("routes: [{name: lasting, targets: [once], stale_if_error_s: 600}]");
    story.apply(mesh);
    let more = format!(
        "tenants: [{{name: lenient, idempotency_fallback: local}}]\napps: [{{tenant: lenient, name: app}}]\n\
         keys: [{{name: lenient, tenant: lenient, app: app, secret: {LENIENT}}}, \
         {{name: colleague, tenant: once, app: app, secret: {COLLEAGUE}}}]\n"
    );
    let path = mesh.dir().join("more.yaml");
    rewrite(&path, &more);
    mesh.operate(&["config", "apply", "-f", path.to_str().unwrap()]).unwrap();
    for region in REGIONS {
        until("the keys at an edge", async || {
            send(mesh, region, get("/v1/models", LENIENT)).await.status.is_success().then_some(())
        })
        .await;
    }
    story.key()
}

fn chat(secret: &str, key: &str, model: &str, stream: bool) -> Request<Full<Bytes>> {
    let body = json!({"model": model, "stream": stream, "messages": [{"role": "user", "content": "Hello"}]});
    let mut request = post("/v1/chat/completions", secret, body.to_string());
    request.headers_mut().insert("idempotency-key", key.parse().unwrap());
    request
}

async fn send(mesh: &Mesh, region: &str, request: Request<Full<Bytes>>) -> TestResponse {
    mesh.client().send(&mesh.plain(region), request).await.unwrap()
}

/// Of an answer that must be a success.
#[track_caller]
fn is_replay(answer: &TestResponse) -> bool {
    assert_eq!(answer.status, StatusCode::OK, "{answer:?}");
    answer.headers.get("idempotent-replayed").is_some_and(|value| value == "true")
}

fn refusal(answer: &TestResponse) -> String {
    format!("{} {}", answer.status.as_u16(), answer.code())
}
