//! The registration endpoints of an edge without central: what is refused before a probe, the probe, and heartbeats.

use std::sync::Arc;

use serde_json::{Value, json};
use test_kit::{TestResponse, fixtures};
use wire::catalog::policy::registration::{RegistrationPolicy, RegistrationToken, ReplicaRegistration};

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

/// An edge whose model `tiny` has the server registered as `known`, with the token `loopback`.
async fn start() -> (MockServer, TestEdge) {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_config, catalog| {
        let token = |name: &str, network: &str| RegistrationToken {
            name: name.parse().unwrap(),
            hash: fixtures::hash(name),
            regions: Vec::new(),
            networks: vec![network.to_owned()],
            domains: vec!["localhost".to_owned()],
            by: String::new(),
            issued: base::WallMs::default(),
        };
        let model = catalog.models.get_mut("tiny").unwrap();
        let tokens = vec![token("loopback", "127.0.0.1/32"), token("elsewhere", "127.0.0.2/32")];
        Arc::make_mut(&mut model.policy).registration =
            Some(RegistrationPolicy { tokens, ..RegistrationPolicy::default() });
        Arc::make_mut(&mut model.serving).probe = true;
        model.replicas[0].name = "known".parse().unwrap();
        Arc::make_mut(&mut model.replicas[0].policy).registration = Some(ReplicaRegistration {
            id: 0xab,
            token: "loopback".parse().unwrap(),
            version: String::new(),
            resources: [].into(),
            since: base::WallMs::default(),
        });
    });
    let world = world.await;
    (server, world)
}

async fn post(world: &TestEdge, token: &'static str, action: &str, body: &Value) -> TestResponse {
    let caller = world.caller().with_key(token);
    caller.over(Transport::Plain1, caller.post(&format!("/v1/replicas/{action}"), body.to_string())).await
}

/// REQ OPS-4
#[tokio::test]
async fn a_bad_announcement_is_refused_with_its_reason_before_the_server_is_called() {
    let (known, world) = start().await;
    let server = MockServer::start(&world.host, Behaviour::Complete).await;
    for (token, field, value, code, told) in [
        ("wrong", "version", json!("1"), "invalid_api_key", "unknown or revoked"),
        ("elsewhere", "version", json!("1"), "forbidden", "loopback"),
        (
            "elsewhere",
            "url",
            json!(server.url.replace("127.0.0.1", "localhost")),
            "forbidden",
            "The address of",
        ),
        ("loopback", "credential", json!("two words"), "invalid_request", "without spaces"),
        ("loopback", "model", json!("other"), "forbidden", "for model tiny"),
        ("loopback", "region", json!("there"), "invalid_request", "this edge is in here"),
        ("loopback", "url", json!(format!("{}/v1", server.url)), "invalid_request", "ends with /v1"),
        ("loopback", "url", json!(known.url), "registration_conflict", "replica known"),
        ("loopback", "weight", json!(1_001), "invalid_request", "1 to 1000"),
        ("loopback", "version", json!("a\u{1b}[2J"), "invalid_request", "printable"),
        ("loopback", "resources", json!({"gpus": [1]}), "invalid_request", "gpus"),
        ("loopback", "tagz", json!({}), "invalid_request", "unknown field"),
        ("loopback", "schema", json!({"operations": ["rerank"]}), "probe_failed", "lacks chat"),
    ] {
        let mut body = json!({"name": "new", "url": server.url});
        body[field] = value;
        let response = post(&world, token, "register", &body).await;
        assert!(response.error().1 == code && response.text().contains(told), "{body}: {}", response.text());
    }
    assert!(server.request_bytes().is_empty());
}

#[tokio::test]
async fn a_server_that_fails_its_probe_is_told_why() {
    let (_known, world) = start().await;
    let server =
        MockServer::start(&world.host, Behaviour::Fail(503, r#"{"error":{"message":"still loading"}}"#))
            .await;
    let response = post(&world, "loopback", "register", &json!({"name": "new", "url": server.url})).await;
    assert_eq!(response.error(), (422, "probe_failed".to_owned()));
    assert!(response.text().contains("still loading"), "{}", response.text());
    assert_eq!(server.requests()[0]["messages"][0]["content"], "Hi");
}

#[tokio::test]
async fn the_probe_carries_the_announced_credential_to_an_allowed_address_of_a_name() {
    let (_known, world) = start().await;
    let server = MockServer::start(&world.host, Behaviour::Complete).await;
    let url = server.url.replace("127.0.0.1", "localhost");
    let body = json!({"name": "new", "url": url, "credential": "sk-of-the-server"});
    // Only the commit fails, because there is no central.
    assert_eq!(post(&world, "loopback", "register", &body).await.error().1, "mesh_unreachable");
    assert_eq!(server.headers()[0]["authorization"], "Bearer sk-of-the-server");
}

#[tokio::test]
async fn no_connection_goes_to_an_address_outside_the_token_of_a_registered_name() {
    let (server, world) = start().await;
    let mut model = world.edge.snapshots.load().catalog().models["tiny"].clone();
    model.replicas[0].url = server.url.replace("127.0.0.1", "localhost");
    for (token, connects) in [("loopback", true), ("elsewhere", false)] {
        let record = Arc::make_mut(&mut model.replicas[0].policy).registration.as_mut();
        record.unwrap().token = token.parse().unwrap();
        let upstream = egress::replica_upstream(&model, &model.replicas[0], None).unwrap();
        assert_eq!(world.edge.egress.verify(upstream).await.is_ok(), connects, "{token}");
    }
}

#[tokio::test]
async fn heartbeats_need_no_central_and_count_only_for_the_tokens_own_registration() {
    let (_server, world) = start().await;
    let accepted =
        post(&world, "loopback", "heartbeat", &json!({"name": "known", "id": "00000000000000ab"})).await;
    assert_eq!((accepted.status.as_u16(), &accepted.json()["heartbeat_ms"]), (200, &json!(2_500)));
    for (token, action, body, code) in [
        ("loopback", "heartbeat", json!({"name": "gone"}), "not_registered"),
        ("loopback", "heartbeat", json!({"name": "known", "id": "1"}), "registration_conflict"),
        ("elsewhere", "heartbeat", json!({"name": "known"}), "registration_conflict"),
        ("elsewhere", "deregister", json!({"name": "known"}), "registration_conflict"),
        ("loopback", "deregister", json!({"name": "known"}), "mesh_unreachable"),
    ] {
        assert_eq!(post(&world, token, action, &body).await.error().1, code, "{action} {body}");
    }
    // The withdrawal is reported, so that central removes the replica when it is back.
    assert_eq!(world.edge.missed_registrations(), [0xab].into());
}
