//! The response cache in a mesh of real processes, through the command line.

use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::configure::TenantConfig;
use tests::mesh::Mesh;
use tests::recording::RecordingServer;
use tests::until::until;

/// Costs $0.10 at the model's price.
const ANSWER: &str = r#"{"choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3}}"#;

#[tokio::test]
async fn a_hit_shows_its_saving_and_a_purge_reaches_every_edge() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let upstream = RecordingServer::start("application/json", ANSWER).await;
    let tenant = TenantConfig::new("acme").with(&format!(
        "models: [{{name: m, price: {{input: 10000, output: 10000}}, output_cap: 8, \
         replicas: [{{name: a, region: eu, url: '{}'}}]}}]\n\
         routes: [{{name: faq, targets: [m], cache: {{ttl_s: 3600}}}}]\n",
        upstream.url
    ));
    tenant.apply(&mesh);
    let key = tenant.key();

    let mut hit = String::new();
    for region in ["eu", "us"] {
        let response = ask_until(&mesh, region, &key, "; hit").await;
        response.headers["x-request-id"].to_str().unwrap().clone_into(&mut hit);
    }
    until("the hit's receipt has its saving", async || {
        mesh.operate(&["explain", &hit]).ok().filter(|text| text.contains("cache hit, saved $0.1"))
    })
    .await;
    let status: Value = mesh.operate(&["cache", "status", "--json"]).unwrap().parse().unwrap();
    assert_eq!(status["routes"][0]["hits"], 2, "{status}");

    mesh.operate(&["cache", "purge", "--route", "faq"]).unwrap();
    for region in ["eu", "us"] {
        ask_until(&mesh, region, &key, "fwd=miss").await;
    }
}

/// Repeats one request until it succeeds with `part` in its `Cache-Status`.
async fn ask_until(mesh: &Mesh, region: &str, key: &str, part: &str) -> TestResponse {
    let body = json!({"model": "faq", "messages": [{"role": "user", "content": "hi"}]}).to_string();
    until(part, async || {
        let response =
            mesh.client().post(&mesh.plain(region), "/v1/chat/completions", key, body.clone()).await.ok()?;
        let has_part = response.headers.get("cache-status")?.to_str().unwrap().contains(part);
        (response.status == 200 && has_part).then_some(response)
    })
    .await
}
