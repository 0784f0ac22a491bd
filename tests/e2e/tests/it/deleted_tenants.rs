//! In a mesh of real processes, a later tenant of a name gets no record or response of the earlier one, even if it has
//! the same app, key and secret.

use serde_json::{Value, json};
use tests::client::{TestClient, get, post};
use tests::configure::TenantConfig;
use tests::mesh::Mesh;
use tests::recording::RecordingServer;
use tests::until::until;

const ANSWER: &str = r#"{"id":"c1","object":"chat.completion","created":1,"model":"m","choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3,"total_tokens":10}}"#;

#[tokio::test]
async fn the_operator_keeps_the_records_of_a_deleted_tenant_and_its_successor_sees_none() {
    let mesh = Mesh::start(env!("CARGO_BIN_EXE_node"));
    let upstream = RecordingServer::start("application/json", ANSWER).await;
    let tenant = TenantConfig::new("acme").with(&format!(
        "models: [{{name: near, price: {{input: 1, output: 2}}, output_cap: 64, replicas: [{{name: a, region: eu, url: '{}'}}]}}]\n\
         routes: [{{name: cached, targets: [near], cache: {{ttl_s: 300}}}}]",
        upstream.url
    ));
    let key = tenant.key();
    tenant.apply(&mesh);
    mesh.operate(&["requests", "capture", "start", "acme", "--reason", "former-ticket"]).unwrap();
    mesh.operate(&["auth", "tokens", "create", "former-ci", "--role", "admin", "--tenant", "acme"]).unwrap();
    let former = answered(&mesh, &key, "cached", 200).await;
    let refused = answered(&mesh, &key, "former-model", 404).await;

    for object in [["key", "acme-key"], ["app", "acme/app"], ["tenant", "acme"]] {
        mesh.operate(&[&["config", "delete"][..], &object].concat()).unwrap();
    }
    answered(&mesh, &key, "cached", 401).await;
    tenant.with("role_bindings: [{name: bob, role: admin, tenant: acme, certificates: [bob]}]").apply(&mesh);
    let own = answered(&mesh, &key, "cached", 200).await;

    let bob = mesh.dir().join("bob");
    let pki = mesh.dir().join("mesh/pki");
    let issue = [
        "nodes",
        "pki",
        "issue",
        "--role",
        "operator",
        "--region",
        "eu",
        "--node",
        "bob",
        "--out",
        bob.to_str().unwrap(),
    ];
    assert!(mesh.portolan(&[&issue[..], &["--dir", pki.to_str().unwrap()]].concat()).status.success());
    let as_operator = async |path: &str| read(&mesh, &mesh.facts.operator, path).await;
    let as_successor = async |path: &str| read(&mesh, &bob, path).await;
    until("both calls are billed", async || {
        let total = as_operator("/v1/spend?by=tenant&tenant=acme").await["rows"][0].clone();
        (total["value"] == "acme" && total["total"]["calls"] == 2).then_some(())
    })
    .await;
    assert!(as_operator("/v1/audit?tenant=acme").await.to_string().contains("former-ci"));
    assert_eq!(as_operator("/v1/captures").await["captures"], json!([]));

    for path in ["/v1/receipts", "/v1/receipts/export", "/v1/requests"] {
        let seen = as_successor(path).await.to_string();
        assert!(seen.contains(&own) && !seen.contains(&former) && !seen.contains(&refused), "{path}: {seen}");
    }
    for path in ["/v1/audit", "/v1/admin-tokens", &format!("/v1/failures/{refused}")] {
        let seen = as_successor(path).await;
        assert!(!seen.to_string().contains("former-"), "{path}: {seen}");
    }
    assert_eq!(as_successor(&format!("/v1/receipts?request={former}")).await["receipts"], json!([]));
    assert_eq!(as_successor("/v1/usage").await.as_array().map(Vec::len), Some(1));
    let total = &as_successor("/v1/spend").await["total"];
    assert_eq!(
        (&total["calls"], &total["saved"]),
        (&json!(1), &json!(0)),
        "neither a replay nor a cache hit"
    );
}

/// Repeats one idempotent request until it gets `status`, and returns its id.
async fn answered(mesh: &Mesh, key: &str, model: &str, status: u16) -> String {
    let body = json!({"model": model, "temperature": 0, "messages": [{"role": "user", "content": "hi"}]});
    until("the edge has the configuration", async || {
        let mut request = post("/v1/chat/completions", key, body.to_string());
        request.headers_mut().insert("idempotency-key", model.parse().unwrap());
        let answer =
            mesh.client().send(&mesh.plain("eu"), request).await.ok().filter(|one| one.status == status)?;
        Some(answer.headers.get("x-request-id")?.to_str().ok()?.to_owned())
    })
    .await
}

async fn read(mesh: &Mesh, credentials: &std::path::Path, path: &str) -> Value {
    let url = format!("https://{}", mesh.facts.admin.first().unwrap());
    let answer = TestClient::operator(credentials, "central-eu").send(&url, get(path, "")).await.unwrap();
    assert_eq!(answer.status, 200, "{path}: {answer:?}");
    answer.json()
}
