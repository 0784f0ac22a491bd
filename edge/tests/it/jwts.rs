//! Clients with JWTs, at two edges.

use bytes::Bytes;
use http::{Method, Request};
use http_body_util::Full;
use jwt::testing::TestSigner;
use serde_json::{Value, json};
use test_kit::fixtures::user_hash;
use wire::catalog::ObjectId;

use super::caller::Transport;
use super::server::COMPLETION;
use super::stage::{self, JSON, PRICE, TwoEdgeSetup, with};

const CHAT: &str = "/v1/chat/completions";

async fn start() -> TwoEdgeSetup {
    let setup = TwoEdgeSetup::start(&format!("{PRICE}, output_cap: 9")).await;
    let jwks = jwt::write_key_set(&[TestSigner::new(1).public_key()]);
    let with_issuer = stage::catalog(&format!(
        "models: [{{name: m, replicas: [{{name: one, region: there, url: 'http://127.0.0.1:1'}}]}}]\n\
         issuers: [{{name: corp, url: idp, jwks: '{jwks}', algorithms: [EdDSA], audiences: [gateway], \
         clients: [{{name: all, tenant: acme, app: web, user_claim: sub, models: [m]}}]}}]"
    ));
    let issuer = with_issuer.object(&ObjectId::Issuer("corp".parse().unwrap())).unwrap();
    for edge in [&setup.here, &setup.there] {
        let mut catalog = edge.edge.snapshots.load().catalog().clone();
        catalog.apply(wire::catalog::Change::Put(issuer.clone()));
        edge.install(1_000, catalog).await;
    }
    setup
}

/// Adds a valid token of `ann`, with `changes` to its claims.
fn signed(request: Request<Full<Bytes>>, changes: &Value) -> Request<Full<Bytes>> {
    let mut claims = json!({ "iss": "idp", "aud": "gateway", "sub": "ann", "exp": u32::MAX });
    claims.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    with(request, "authorization", &format!("Bearer {}", TestSigner::new(1).sign(&claims)))
}

fn chat() -> Value {
    json!({ "model": "m", "messages": [{ "role": "user", "content": "hi" }] })
}

#[tokio::test]
async fn only_a_token_of_an_unknown_issuer_is_taken_for_the_clients_own_credential() {
    let setup = start().await;
    for (changes, is_credential) in [
        (json!({}), false),
        (json!({ "exp": 1 }), false),
        (json!({ "aud": "x" }), false),
        (json!({ "iss": "provider" }), true),
    ] {
        let request =
            with(signed(setup.post("/v1/batches", "{}"), &changes), "x-portolan-api-key", "sk-test");
        let refusal = setup.send(request).await;
        assert_eq!(refusal.status, 400);
        assert_eq!(refusal.text().contains("your own credential"), is_credential, "{changes}");
    }
}

#[tokio::test]
async fn a_token_is_billed_to_its_user_and_told_its_terms_and_all_bad_ones_get_the_same_refusal() {
    let setup = start().await;
    let call = |changes: Value| signed(setup.post(CHAT, chat().to_string()), &changes);
    let as_another = with(call(json!({})), "x-portolan-user", "bob");
    assert_eq!(setup.exchange(as_another, JSON, COMPLETION).await.0.status, 200);
    let receipt = setup.receipt(1).await;
    assert_eq!(
        (receipt.key.as_str(), receipt.app.as_str(), receipt.user),
        ("jwt.corp", "web", Some(user_hash("ann")))
    );

    let expired = setup.send(call(json!({ "exp": 1 }))).await;
    assert_eq!(expired.error(), (401, "invalid_api_key".to_owned()));
    for changes in [json!({ "aud": "x" }), json!({ "iss": "x" }), json!({ "padding": "x".repeat(13_000) })] {
        let refused = setup.send(call(changes)).await;
        assert_eq!(refused.json()["error"]["message"], expired.json()["error"]["message"]);
    }
    let opaque = |size| {
        with(setup.post(CHAT, chat().to_string()), "authorization", &format!("Bearer {}", "x".repeat(size)))
    };
    for oversized in [opaque(600), opaque(60_000), call(json!({ "padding": "x".repeat(40_000) }))] {
        let refused = setup.send(oversized).await;
        assert_eq!(refused.error(), expired.error());
        assert_eq!(refused.json()["error"]["message"], expired.json()["error"]["message"]);
    }
    let with_filler = with(call(json!({})), "x-filler", &"x".repeat(40_000));
    assert_eq!(setup.send(with_filler).await.error(), (431, "headers_too_large".to_owned()));

    let info =
        setup.send(signed(setup.here.caller().get("/v1/key"), &json!({ "exp": 4_000_000_000_u64 }))).await;
    let info = info.json();
    assert_eq!(
        [&info["name"], &info["tenant"], &info["app"], &info["models"], &info["expires_at"]],
        [&json!("jwt.corp"), &json!("acme"), &json!("web"), &json!(["m"]), &json!(4_000_000_000_u64)]
    );
}

#[tokio::test]
async fn a_users_file_and_batch_are_its_own_at_any_edge_and_with_any_of_its_tokens() {
    let setup = start().await;
    let line = json!({ "custom_id": "a", "method": "POST", "url": CHAT, "body": chat() }).to_string();
    let form = setup.form("/v1/files", &[("file; filename=a", line.as_bytes()), ("purpose", b"batch")]);
    let file = setup.send(signed(form, &json!({}))).await.json();
    let there = async |method: Method, path: &str, body: String, changes: Value| {
        let mut request = signed(setup.post(path, body), &changes);
        *request.method_mut() = method;
        setup.there.caller().over(Transport::Plain1, request).await.status
    };
    let path = format!("/v1/files/{}", file["id"].as_str().unwrap());
    assert_eq!(there(Method::GET, &path, String::new(), json!({ "jti": "renewed" })).await, 200);
    assert_eq!(there(Method::GET, &path, String::new(), json!({ "sub": "bob" })).await, 404);

    let order = json!({ "input_file_id": file["id"], "endpoint": CHAT, "completion_window": "24h" });
    assert_eq!(there(Method::POST, "/v1/batches", order.to_string(), json!({})).await, 200);
    setup.next_request().await.answer(JSON).1.write(COMPLETION);
    assert_eq!(setup.receipt(1).await.user, Some(user_hash("ann")));
}

#[tokio::test]
async fn a_users_stored_response_is_its_own_like_its_files() {
    let setup = start().await;
    for edge in [&setup.here, &setup.there] {
        edge.host.formats().raise(wire::LEVEL);
    }
    let request = setup.post("/v1/responses", json!({ "model": "m", "input": "hi" }).to_string());
    let answering = async {
        setup.next_request().await.answer(JSON).1.write(COMPLETION);
    };
    let stored = tokio::join!(setup.send(signed(request, &json!({}))), answering).0.json();
    let path = format!("/v1/responses/{}", stored["id"].as_str().unwrap());

    for (method, user, status) in
        [(Method::GET, "bob", 404), (Method::DELETE, "bob", 404), (Method::GET, "ann", 200)]
    {
        let mut request = signed(setup.post(&path, String::new()), &json!({ "sub": user }));
        *request.method_mut() = method;
        assert_eq!(setup.send(request).await.status, status, "{user}");
    }
}
