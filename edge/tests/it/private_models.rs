//! Models, groups and routes that only some tenants may use (REQ SEC-5).

use std::sync::Arc;

use runtime::Host;
use serde_json::json;
use test_kit::TestResponse;

use super::caller::{TestClient, Transport};
use super::server::{Behaviour, MockServer};
use super::stage::{self, with};
use super::world::TestEdge;

/// `secret` and its group and route belong to the tenant `other`; the others lead to it in every way.
async fn start() -> (MockServer, TestEdge) {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let replicas = format!("replicas: [{{name: one, region: here, url: '{}'}}]", server.url);
    let yaml = format!(
        "models:
  - {{name: tiny, {replicas}}}
  - {{name: secret, tenants: [other], {replicas}}}
  - {{name: 'any/*', {replicas}}}
groups:
  - {{name: mixed, models: [secret, tiny]}}
  - {{name: only-secret, models: [secret]}}
  - {{name: own-group, tenants: [other], models: [tiny]}}
routes:
  - {{name: own-route, aliases: [own-alias], tenants: [other], targets: [tiny]}}
  - {{name: ruled, targets: [tiny], rules: [{{name: all, when: 'true', targets: [secret], exceptions: [next_rule]}}]}}
  - {{name: resort, targets: [tiny], last_resort: secret}}"
    );
    let world = TestEdge::start(&server.url, |_, catalog| *catalog = stage::catalog(&yaml)).await;
    (server, world)
}

async fn send(client: &TestClient, path: &str, model: &str) -> TestResponse {
    let body = json!({"model": model, "messages": [{"role": "user", "content": "hi"}]});
    client.over(Transport::Plain1, client.post(path, body.to_string())).await
}

async fn names(client: &TestClient) -> String {
    let list = client.over(Transport::Plain1, client.get("/v1/models")).await.json();
    let names = list["data"].as_array().unwrap().iter().map(|model| model["id"].as_str().unwrap());
    names.collect::<Vec<_>>().join(" ")
}

const CHAT: &str = "/v1/chat/completions";

#[tokio::test]
async fn to_another_tenant_a_private_name_does_not_exist() {
    let (server, world) = start().await;
    let stranger = world.caller();
    let owner = world.caller().with_key("sk-other");
    assert_eq!(names(&stranger).await, "mixed resort ruled tiny");
    assert_eq!(
        names(&owner).await,
        "mixed only-secret own-alias own-group own-route resort ruled secret tiny"
    );
    let error =
        |response: TestResponse| (response.status.as_u16(), response.json()["error"]["message"].clone());
    let unknown = error(send(&stranger, CHAT, "nothing").await);
    assert_eq!(unknown.0, 404);
    for name in ["secret", "secret-20260101", "only-secret", "own-group", "own-route", "own-alias"] {
        assert_eq!(error(send(&stranger, CHAT, name).await), unknown, "{name}");
        assert_eq!(error(send(&stranger, "/v1/messages/count_tokens", name).await), unknown, "{name}");
        let entry = stranger.over(Transport::Plain1, stranger.get(&format!("/v1/models/{name}"))).await;
        assert_eq!(error(entry), unknown, "{name}");
    }
    for name in ["any/secret", "any/SECRET", "any/secret:latest", "any/tiny:secret"] {
        assert_eq!(send(&stranger, CHAT, name).await.status, 404, "{name}");
    }
    assert!(server.requests().is_empty());
    for name in ["secret", "mixed", "ruled", "any/secret"] {
        assert_eq!(send(&owner, CHAT, name).await.status, 200, "{name}");
        assert_eq!(server.requests().last().unwrap()["model"], "secret", "{name}");
    }
}

#[tokio::test]
async fn no_group_rule_or_last_resort_reaches_or_mentions_a_private_model() {
    let (server, world) = start().await;
    let client = world.caller();
    for name in ["mixed", "ruled"] {
        let body = json!({"model": name, "messages": [{"role": "user", "content": "hi"}]}).to_string();
        let response =
            client.over(Transport::Plain1, with(client.post(CHAT, body), "x-portolan-debug", "true")).await;
        let debug = response.headers["x-portolan-debug"].to_str().unwrap();
        assert!(debug.contains("tiny") && !debug.contains("secret"), "{debug}");
    }
    assert!(server.requests().iter().all(|body| body["model"] == "tiny"));
}

#[tokio::test]
async fn a_tenants_list_hides_other_names_and_no_rule_leads_beyond_it() {
    let (server, world) = start().await;
    let owner = world.caller().with_key("sk-other");
    assert_eq!(send(&owner, CHAT, "tiny").await.status, 200);
    let mut catalog = world.edge.snapshots.load().catalog().clone();
    Arc::make_mut(&mut catalog.tenants.get_mut("other").unwrap().policy).models =
        vec!["ruled".parse().unwrap()];
    world.install(2, catalog).await;
    assert_eq!(names(&owner).await, "ruled");
    assert_eq!(send(&owner, CHAT, "tiny").await.error(), (404, "model_not_found".to_owned()));
    assert_eq!(send(&owner, CHAT, "ruled").await.status, 200);
    assert_eq!(server.requests().last().unwrap()["model"], "tiny");
}
