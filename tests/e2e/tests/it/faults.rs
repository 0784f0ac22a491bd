//! Tests every known upstream fault behind a real mesh. Clients get the same result whether the upstream is in their
//! edge's region, in a peer region or behind central.

use std::fmt::Write as _;

use futures_util::future::join_all;
use serde_json::json;
use test_kit::TestResponse;
use tests::client::{TestClient, get, post};
use tests::configure::TenantConfig;
use tests::faulty::{FaultyUpstream, UpstreamFault};
use tests::mesh::Mesh;
use tests::until::until;

/// The expected outcome of a call.
#[derive(Clone, Copy, Debug)]
enum ExpectedOutcome {
    /// With the whole answer.
    Whole,
    /// With a status and a code.
    Refused(u16, &'static str),
    /// After a word, with an error event of this code.
    Broken(&'static str),
}

use ExpectedOutcome::{Broken, Refused, Whole};

/// What a call comes to under each fault, whole and streamed.
const TABLE: [(UpstreamFault, ExpectedOutcome, ExpectedOutcome); 14] = [
    (UpstreamFault::None, Whole, Whole),
    (UpstreamFault::Empty, Whole, Whole),
    (UpstreamFault::Status500, Refused(502, "upstream_error"), Refused(502, "upstream_error")),
    (UpstreamFault::Status429, Refused(429, "upstream_rate_limited"), Refused(429, "upstream_rate_limited")),
    (UpstreamFault::RetryAfter, Refused(429, "upstream_rate_limited"), Refused(429, "upstream_rate_limited")),
    (UpstreamFault::ErrorIn200, Refused(502, "upstream_error"), Refused(502, "upstream_error")),
    (
        UpstreamFault::Html,
        Refused(502, "upstream_invalid_response"),
        Refused(502, "upstream_invalid_response"),
    ),
    (UpstreamFault::HalfJson, Refused(502, "upstream_invalid_response"), Broken("upstream_invalid_response")),
    (
        UpstreamFault::EndlessHeaders,
        Refused(502, "upstream_invalid_response"),
        Refused(502, "upstream_invalid_response"),
    ),
    (UpstreamFault::Drop, Refused(502, "upstream_unreachable"), Broken("upstream_cut")),
    (UpstreamFault::DropAtOnce, Refused(502, "upstream_unreachable"), Refused(502, "upstream_unreachable")),
    (UpstreamFault::Silent, Refused(504, "upstream_timeout"), Refused(504, "upstream_timeout")),
    (UpstreamFault::SilentBody, Refused(504, "upstream_timeout"), Refused(504, "upstream_timeout")),
    (UpstreamFault::SlowDrip, Refused(504, "upstream_timeout"), Refused(504, "upstream_timeout")),
];

const PATHS: [(&str, &str); 3] = [("near", "local"), ("far", "peer:ap"), ("provided", "relay")];

#[tokio::test]
async fn every_fault_of_an_upstream_comes_to_the_same_end_by_every_path() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let faulty = FaultyUpstream::start().await;
    let story = TenantConfig::new("faults").with(&catalog(&faulty.url()));
    story.apply(&mesh);
    let client = mesh.client();
    let url = mesh.url("eu");
    let key = story.key();
    until("the models at the edge", async || {
        let listed = client.send(&url, get("/v1/models", &key)).await.ok()?;
        String::from_utf8_lossy(&listed.body).contains("far-13-stream").then_some(())
    })
    .await;
    for (path, shown) in PATHS {
        let served = async || {
            let answer = send(&client, &url, &key, &format!("{path}-0-whole"), false).await;
            answer.headers.get("x-portolan-debug")?.to_str().unwrap().contains(shown).then_some(())
        };
        until(shown, served).await;
    }

    let mut calls = Vec::new();
    for (number, (fault, whole, streamed)) in TABLE.into_iter().enumerate() {
        for (path, _) in PATHS {
            for (kind, expected) in [("whole", whole), ("stream", streamed)] {
                let client = client.clone();
                let url = url.clone();
                let key = key.clone();
                calls.push(async move {
                    let model = format!("{path}-{number}-{kind}");
                    let answer = send(&client, &url, &key, &model, kind == "stream").await;
                    wrong(&answer, fault, expected).map(|what| format!("{fault:?}, {path}, {kind}: {what}"))
                });
            }
        }
    }
    let wrong: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(faulty.left() > 0, "what never ends was left");
}

/// A model for each fault, path and kind of call, so that no call meets a server that is out for another's failures.
/// Health checks are off, because on a busy machine they would eject a server before its call.
fn catalog(url: &str) -> String {
    // A key that is limited for two models is so for all: each fault has a provider of its own.
    let mut yaml = "providers:\n".to_owned();
    for number in 0..TABLE.len() {
        writeln!(yaml, "- {{name: faulty-{number}, base_url: \"{url}\", credential: sk-faulty}}").unwrap();
    }
    yaml.push_str("models:\n");
    for (number, (fault, whole, _streamed)) in TABLE.iter().enumerate() {
        // On a busy machine, short timeouts would also end the calls that must fail for another reason.
        let ms = if matches!(whole, Refused(504, _)) { 1_000 } else { 10_000 };
        for (path, _) in PATHS {
            let served = match path {
                "near" => format!("replicas: [{{name: a, region: eu, url: \"{url}\"}}]"),
                "far" => format!("replicas: [{{name: a, region: ap, url: \"{url}\"}}]"),
                _provided => format!("provider: faulty-{number}"),
            };
            for kind in ["whole", "stream"] {
                writeln!(
                    yaml,
                    "- {{name: {path}-{number}-{kind}, upstream_model: \"{}\", price: {{input: 1, output: 2}}, context: 8192, \
                     output_cap: 64, serving: {{probe: false}}, {served}, \
                     timeouts: {{connect_ms: {ms}, first_byte_ms: {ms}, idle_ms: {ms}, total_ms: {}}}}}",
                    fault.model(),
                    30 * ms
                )
                .unwrap();
            }
        }
    }
    yaml
}

async fn send(client: &TestClient, url: &str, key: &str, model: &str, stream: bool) -> TestResponse {
    let body =
        json!({"model": model, "stream": stream, "messages": [{"role": "user", "content": "How are you?"}]});
    let mut request = post("/v1/chat/completions", key, body.to_string());
    request.headers_mut().insert("x-portolan-debug", "true".parse().unwrap());
    client.send(url, request).await.unwrap()
}

/// What is wrong with an answer, if anything is.
fn wrong(answer: &TestResponse, fault: UpstreamFault, expected: ExpectedOutcome) -> Option<String> {
    let status = answer.status.as_u16();
    let text = String::from_utf8_lossy(&answer.body);
    let named = answer.headers["x-request-id"].to_str().unwrap().starts_with("req_");
    let wait = answer.headers.get("retry-after").map(|wait| wait.to_str().unwrap());
    let as_said = match expected {
        Whole => status == 200 && !text.contains("\"error\"") && text.contains("\"stop\""),
        Refused(said, code) => status == said && answer.code() == code,
        Broken(code) => {
            status == 200
                && text.contains("\"role\":\"assistant\"")
                && text.contains(&format!("\"code\":\"{code}\""))
                && !text.contains("[DONE]")
                && !text.contains("\"stop\"")
        }
    };
    let waits = fault != UpstreamFault::RetryAfter || wait == Some("7");
    (!(named && as_said && waits)).then(|| format!("not {expected:?} but {status}, wait {wait:?}: {text}"))
}
