//! Tests the console of a whole mesh: one session at every central node, and the playground's relay to an edge.

use bytes::Bytes;
use serde_json::{Value, json};
use test_kit::TestResponse;
use tests::client::post;
use tests::configure::TenantConfig;
use tests::mesh::Mesh;
use tests::until::until;

/// Sends a request as the console's pages do. A null `body` makes it a `GET`.
async fn send(mesh: &Mesh, region: &str, cookie: &str, path: &str, body: &Value) -> TestResponse {
    let url = mesh.node(&format!("central-{region}")).console.clone().unwrap();
    let mut request = post(path, "", if body.is_null() { Bytes::new() } else { body.to_string().into() });
    if body.is_null() {
        *request.method_mut() = http::Method::GET;
    }
    for (name, value) in [
        ("host", "localhost"),
        ("origin", "http://localhost"),
        ("x-portolan-console", "1"),
        ("cookie", cookie),
    ] {
        request.headers_mut().insert(name, value.parse().unwrap());
    }
    mesh.client().send(&url, request).await.unwrap()
}

fn cookie(response: &TestResponse) -> String {
    assert_eq!(response.status, 200, "{response:?}");
    response.headers["set-cookie"].to_str().unwrap().split(';').next().unwrap().to_owned()
}

fn chat(key: &str, edge: &str) -> Value {
    let body = json!({"model": "demo-small", "stream": true, "max_tokens": 4, "messages": [{"role": "user", "content": "hi"}]});
    json!({"key": key, "edge": edge, "path": "/v1/chat/completions", "body": body})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "starts a whole mesh, which takes over 5 s"]
async fn a_session_works_at_every_node_and_its_playground_requests_are_paid_by_the_key() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let code = json!({"code": mesh.facts.console.as_ref().unwrap().split_once("#code=").unwrap().1});
    let session = cookie(&send(&mesh, "us", "", "/v1/console/session", &code).await);
    assert_eq!(send(&mesh, "eu", "", "/v1/console/session", &code).await.status, 401);
    assert!(mesh.operate(&["console"]).unwrap().contains("/#code="));

    let tenant = TenantConfig::new("played");
    tenant.apply(&mesh);
    let answer = send(&mesh, "ap", &session, "/v1/playground", &chat("played-key", "edge-eu")).await;
    assert_eq!(answer.headers["x-portolan-playground-edge"], "edge-eu", "{answer:?}");
    assert!(answer.status == 200 && answer.body.trim_ascii().ends_with(b"data: [DONE]"), "{answer:?}");

    let holder = cookie(&send(&mesh, "eu", "", "/v1/console/session", &json!({"key": tenant.key()})).await);
    let own = until("the key's usage", async || {
        let own = send(&mesh, "eu", &holder, "/v1/me/key", &Value::Null).await.json();
        (own["models"][0]["calls"] == 1).then_some(own)
    })
    .await;
    assert_eq!(own["models"][0]["values"]["model"], "demo-small", "{own}");

    TenantConfig::new("other").apply(&mesh);
    mesh.operate(&["config", "edit", "key", "other-key", "allowed_ips=[192.0.2.0/24]"]).unwrap();
    mesh.operate(&["config", "edit", "tenant", "played", "residency=[us]"]).unwrap();
    let mut files = chat("demo", "edge-eu");
    files["path"] = "/v1/files".into();
    for (request, status, is_of_edge) in [
        (chat("other-key", "edge-eu"), 403, true),
        (files, 404, true),
        (chat("played-key", "edge-us"), 409, false),
        (chat("absent", "edge-eu"), 404, false),
        (chat("demo", "absent"), 404, false),
    ] {
        let refused = send(&mesh, "eu", &session, "/v1/playground", &request).await;
        let seen = (refused.status.as_u16(), refused.headers.contains_key("x-portolan-playground-edge"));
        assert_eq!(seen, (status, is_of_edge), "{request}: {refused:?}");
    }
}
