//! Clients' own credentials at three edges, of which one calls the providers directly.

use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use runtime::{Host, Lock};
use serde_json::json;
use test_kit::{Body, Handler, TestResponse, TestServer, body, response};
use tests::client::post;
use tests::configure::TenantConfig;
use tests::mesh::Mesh;
use tests::recording::RecordingServer;
use tests::until::until;

use crate::direct::assert_no_secret_under;

const ANSWER: &str = r#"{"id":"c1","object":"chat.completion","created":1,"model":"m","choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3,"total_tokens":10}}"#;
const CONFIG: &str = r#"
providers:
  - {name: own, base_url: "OWN", auth: {scheme: client}, direct: [eu]}
  - {name: company, base_url: "OTHER", credential: sk-company}
  - {name: copies, base_url: "COPIES", credential: sk-company}
models:
  - {name: "own/*", provider: own, price: {input: 0, output: 0, call: 1}, flat_price: true}
  - {name: paid, provider: company, price: {input: 0, output: 0, call: 1}}
  - {name: copy, provider: copies, price: {input: 0, output: 0}}
routes:
  - {name: coder, targets: [own/m, second, paid], shadow: {model: copy, share: 1}}
  - {name: cached, targets: [own/m], cache: {ttl_s: 600}}
budgets:
  - {name: three, tenant: team, unit: usd, limit: 3, window: total}
  - {name: copies, model: copy, shadow: true, unit: usd, limit: 3, window: total}
"#;
const REGIONS: [&str; 3] = ["eu", "us", "ap"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_credential_reaches_only_its_provider_costs_nothing_and_fails_alone() {
    let collector = RecordingServer::start("application/x-protobuf", "").await;
    let other = RecordingServer::start("application/json", ANSWER).await;
    let copies = RecordingServer::start("application/json", ANSWER).await;
    let seen = Arc::<Lock<String>>::default();
    let shared = Arc::clone(&seen);
    let own =
        TestServer::start(&Host::real(), Handler::immediate(move |request| answer(&request, &shared))).await;
    let mesh = Mesh::start_with(env!("CARGO_BIN_EXE_node"), &["--traces", &collector.url]);
    let config =
        CONFIG.replace("OWN", &own.url()).replace("OTHER", &other.url).replace("COPIES", &copies.url);
    let tenant = TenantConfig::new("team");
    tenant.apply(&mesh);
    let create = ["providers", "create", "second", "--client-credentials", "--model", "second"];
    mesh.operate(&[&create[..], &["--base-url", other.url.as_str()]].concat()).unwrap();
    let file = mesh.dir().join("own.yaml");
    let logged = "tenants: [{name: team, allow_shadow: true, content_log: {regions: [eu, us, ap]}}]";
    tests::mesh::rewrite(&file, &format!("{config}{logged}"));
    mesh.operate(&["config", "apply", "-f", file.to_str().unwrap()]).unwrap();
    mesh.operate(&["requests", "capture", "start", "team", "--reason", "test"]).unwrap();

    for region in REGIONS {
        until("the model", async || {
            (call(&mesh, region, "own/m", "canary-200").await.status == 200).then_some(())
        })
        .await;
        refusals_concern_only_their_client(&mesh, region).await;
        for ours in [tenant.key().as_str(), mesh.facts.key.as_str(), "sk-portolan-deleted", ""] {
            assert_eq!(
                call(&mesh, region, "own/m", ours).await.error(),
                (401, "invalid_client_credential".into())
            );
        }
        let fallback = call(&mesh, region, "coder", "canary-429").await;
        assert_eq!(cost(&fallback), Some(1), "{}", fallback.text());
    }
    // The three fallbacks have spent the budget.
    assert_eq!(call(&mesh, "ap", "coder", "").await.status, 402);
    assert_eq!(call(&mesh, "ap", "coder", "canary-429").await.status, 429);
    assert_eq!(cost(&call(&mesh, "ap", "coder", "canary-200").await), Some(0));

    until("a shadow copy", async || copies.requests().pop()).await;
    let traces = until("the spans of refusals", async || {
        Some(format!("{:?}", collector.requests())).filter(|all| all.contains("budget_exceeded"))
    })
    .await;
    assert_eq!(other.requests().len(), 3);
    let elsewhere = format!("{:?} {:?} {traces}", other.requests(), copies.requests());
    assert!(!elsewhere.contains("canary"));
    let seen = seen.lock().clone();
    assert!(seen.contains("canary-account") && !seen.contains("sk-"), "{seen}");
    assert_no_secret_under(mesh.dir().to_owned()).await;
}

async fn refusals_concern_only_their_client(mesh: &Mesh, region: &str) {
    for (model, status) in [("coder", 401), ("own/m", 429), ("own/m", 403), ("own/m", 404), ("coder", 400)] {
        for _ in 0..6 {
            let refused = call(mesh, region, model, &format!("canary-{status}")).await;
            assert_eq!(refused.status, status, "{}", refused.text());
            assert!(refused.text().contains("refused Bearer ***"), "{}", refused.text());
        }
        assert_eq!(cost(&call(mesh, region, "coder", "canary-200").await), Some(0));
    }
    assert_eq!(call(mesh, region, "cached", "canary-200").await.status, 200);
    assert_eq!(call(mesh, region, "cached", "canary-401").await.status, 401);
}

/// Responds with the status at the end of the credential. An error quotes the credential.
fn answer(request: &Request<Bytes>, seen: &Lock<String>) -> Response<Body> {
    seen.lock().extend(request.headers().values().map(|value| value.to_str().unwrap()));
    let sent = request.headers().get("authorization").map_or("", |value| value.to_str().unwrap());
    let status = sent.rsplit('-').next().unwrap().parse().unwrap_or(500);
    let error = json!({"error": {"message": format!("refused {sent}")}}).to_string();
    response(status, "application/json", body::full(if status == 200 { ANSWER.to_owned() } else { error }))
}

async fn call(mesh: &Mesh, region: &str, model: &str, credential: &str) -> TestResponse {
    let body = json!({"model": model, "max_tokens": 4, "messages": [{"role": "user", "content": "hi"}]});
    let mut request = post("/v1/chat/completions?debug=true", credential, body.to_string());
    request.headers_mut().insert("x-portolan-api-key", TenantConfig::new("team").key().parse().unwrap());
    request.headers_mut().insert("chatgpt-account-id", "canary-account".parse().unwrap());
    let response = mesh.client().send(&mesh.plain(region), request).await.unwrap();
    assert!(!format!("{response:?}").contains("canary-"), "{response:?}");
    response
}

/// The whole dollars that a successful call has cost.
fn cost(response: &TestResponse) -> Option<u32> {
    let text =
        response.headers.get("x-portolan-cost").filter(|_cost| response.status == 200)?.to_str().ok()?;
    text.split('.').next()?.parse().ok()
}
