//! Per-request overrides of timeouts, strategy and region (REQ NB-12, RES-4).

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Code, NanoUsd, Unit};
use runtime::{AbortOnDrop, Host};
use test_kit::TestResponse;
use wire::catalog::policy::{CallerPolicy, Override};
use wire::catalog::{Catalog, TenantSteering};
use wire::ledger::Outcome;

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, TwoEdgeSetup, with};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"m","messages":[{"role":"user","content":"hi"}]}"#;
const STREAM: &str = r#"{"model":"m","messages":[{"role":"user","content":"hi"}],"stream":true}"#;
const CONNECT: &str = "x-portolan-connect-timeout-ms";
const FIRST_BYTE: &str = "x-portolan-first-byte-timeout-ms";
const IDLE: &str = "x-portolan-idle-timeout-ms";
const TOTAL: &str = "x-portolan-total-timeout-ms";
const STRATEGY: &str = "x-portolan-strategy";
const REGION: &str = "x-portolan-region";

#[tokio::test]
async fn a_forbidden_or_malformed_override_is_refused_before_the_model_is_called() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let world = start(&server.url, "").await;
    let malformed =
        [(TOTAL, "0"), (IDLE, "1.5"), (CONNECT, "86400001"), (FIRST_BYTE, ""), (STRATEGY, "best")];
    for (name, value) in malformed.into_iter().chain([(REGION, "a b"), (REGION, "mars")]) {
        let refused = send(&world, CHAT, (name, value)).await;
        assert_eq!(refused.error(), (400, "invalid_request".into()), "{name}: {value}");
        assert!(refused.text().contains(name), "{}", refused.text());
    }
    let unlisted = world.caller().with_key("sk-other");
    let request = with(unlisted.post("/v1/chat/completions", CHAT), TOTAL, "5000");
    assert_eq!(unlisted.over(Transport::Plain1, request).await.error(), (403, "forbidden".into()));

    // The app's list narrows the key's, and a pin stays within the residency.
    let mut catalog = world.edge.snapshots.load().catalog().clone();
    catalog.apps.values_mut().for_each(|app| app.policy = Some(policy(&[Override::Region])));
    let residency = ["here".parse().unwrap()].into_iter().collect();
    catalog.tenants.get_mut("acme").unwrap().steering =
        Arc::new(TenantSteering { residency, ..TenantSteering::default() });
    world.install(2, catalog).await;
    assert_eq!(send(&world, CHAT, (TOTAL, "5000")).await.error(), (403, "forbidden".into()));
    assert_eq!(send(&world, CHAT, (REGION, "there")).await.error(), (403, "residency_denied".into()));
    assert!(server.requests().is_empty());
    assert_eq!(send(&world, CHAT, (REGION, "here")).await.status, 200);
}

#[tokio::test]
async fn a_clients_short_timeout_is_billed_and_ejects_no_server() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let world = start(&server.url, "").await;
    let _central = attach(&world);
    assert_eq!(world.caller().chat(CHAT).await.status, 200);
    server.does(Behaviour::Silent);
    for name in [FIRST_BYTE, TOTAL].repeat(4) {
        assert_eq!(
            send(&world, CHAT, (name, "20")).await.error(),
            (504, "deadline_exceeded".into()),
            "{name}"
        );
    }
    let receipt = world.receipts(9).await.swap_remove(1);
    assert_eq!(
        (receipt.outcome, receipt.code, receipt.attempts),
        (Outcome::CallerGone, Some(Code::DeadlineExceeded), 1)
    );
    assert!(receipt.estimated && receipt.cost > NanoUsd(0), "{receipt:?}");

    server.does(Behaviour::Hang(&["a"]));
    for _ in 0..4 {
        let cut = send(&world, STREAM, (IDLE, "10")).await.text();
        assert!(cut.contains("deadline_exceeded"), "{cut}");
    }
    assert!(world.receipts(13).await[12].cost > NanoUsd(0));
    assert_eq!(world.edge.ejected_instances(), 0);
}

#[tokio::test]
async fn a_connection_that_the_client_does_not_wait_for_is_free_and_ejects_no_server() {
    // The listener never answers the TLS handshake.
    let listener = Host::real().listen(SocketAddr::from(([127, 0, 0, 1], 0))).await.unwrap();
    let world = start(&format!("https://{}", listener.local_addr().unwrap()), "").await;
    let _central = attach(&world);
    for name in [CONNECT, TOTAL].repeat(4) {
        assert_eq!(
            send(&world, CHAT, (name, "10")).await.error(),
            (504, "deadline_exceeded".into()),
            "{name}"
        );
    }
    assert!(world.receipts(8).await.iter().all(|receipt| receipt.cost == NanoUsd(0)));
    assert_eq!(world.edge.ejected_instances(), 0);
}

#[tokio::test]
async fn a_longer_timeout_outlasts_the_models() {
    let server = MockServer::start(&Host::real(), Behaviour::Slow).await;
    let world = start(&server.url, "timeouts: {first_byte_ms: 1},").await;
    assert_eq!(send(&world, CHAT, (FIRST_BYTE, "30000")).await.status, 200);
    assert_eq!(world.caller().chat(CHAT).await.error(), (504, "upstream_timeout".into()));
}

#[tokio::test]
async fn a_strategy_reorders_a_group_for_one_request() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let models = [model("dear", 9, "", &server.url), model("cheap", 1, "", &server.url)].join(", ");
    let yaml = format!("models: [{models}]\ngroups: [{{name: m, models: [dear, cheap]}}]");
    let world = TestEdge::start(&server.url, |_, catalog| *catalog = allowing(stage::catalog(&yaml))).await;
    send(&world, CHAT, (STRATEGY, "cheapest")).await;
    world.caller().chat(CHAT).await;
    let asked = server.requests();
    assert_eq!([&asked[0]["model"], &asked[1]["model"]], ["cheap", "dear"]);
}

#[tokio::test]
async fn a_pin_passes_over_the_local_replica_and_a_timeout_holds_in_the_other_region() {
    let setup = TwoEdgeSetup::start("price: {input: 1, output: 1}, output_cap: 64").await;
    let local = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let mut catalog = allowing(setup.here.edge.snapshots.load().catalog().clone());
    let replica = test_kit::fixtures::model("local", &local.url).replicas.remove(0);
    catalog.models.get_mut("m").unwrap().replicas.push(replica);
    catalog.models.remove("tiny");
    setup.here.install(2, catalog).await;
    let pinned = with(with(setup.post("/v1/chat/completions", CHAT), REGION, "there"), FIRST_BYTE, "20");
    let response = setup.send(pinned).await;
    assert_eq!(response.error(), (504, "deadline_exceeded".into()));
    assert!(local.requests().is_empty());
    let receipt = setup.receipt(1).await;
    assert_eq!((receipt.served_by.as_deref(), receipt.outcome), (Some("peer:there"), Outcome::CallerGone));
}

#[tokio::test]
async fn errors_of_pinned_requests_stay_out_of_the_score() {
    let server =
        MockServer::start(&Host::real(), Behaviour::Fail(200, r#"{"error":{"message":"oops"}}"#)).await;
    let yaml = format!(
        "models: [{}]\ngroups: [{{name: m, models: [one], score: {{health: 1}}}}]",
        model("one", 1, "", &server.url)
    );
    let world = TestEdge::start(&server.url, |_, catalog| *catalog = allowing(stage::catalog(&yaml))).await;
    assert_eq!(send(&world, CHAT, (REGION, "here")).await.status, 502);
    let score = async || {
        let response = send(&world, CHAT, ("x-portolan-debug", "true")).await;
        let told: serde_json::Value =
            serde_json::from_slice(response.headers["x-portolan-debug"].as_bytes()).unwrap();
        told["candidates"][0]["score"].as_f64().unwrap()
    };
    assert!(score().await > 0.99);
    assert!(score().await < 0.99, "the error of a request without a pin counts");
}

fn model(name: &str, price: u32, fields: &str, url: &str) -> String {
    format!(
        "{{name: {name}, price: {{input: {price}, output: {price}}}, {fields} replicas: [{{name: a, region: here, url: '{url}'}}]}}"
    )
}

fn policy(overrides: &[Override]) -> Arc<CallerPolicy> {
    Arc::new(CallerPolicy { overrides: Some(overrides.iter().copied().collect()), ..CallerPolicy::default() })
}

/// Allows every override to the default key.
fn allowing(mut catalog: Catalog) -> Catalog {
    catalog.keys.get_mut("k1").unwrap().policy = Some(policy(&Override::ALL));
    catalog
}

async fn start(url: &str, fields: &str) -> TestEdge {
    let yaml = format!("models: [{}]", model("m", 1, fields, url));
    TestEdge::start(url, |_, catalog| {
        *catalog = allowing(stage::catalog(&yaml));
        catalog.models.remove("tiny");
    })
    .await
}

/// Gives the edge a session with central, without which its receipts cannot be read.
fn attach(world: &TestEdge) -> AbortOnDrop<()> {
    world.fund(&test_kit::fixtures::budget("unused", Unit::Tokens))
}

async fn send(world: &TestEdge, body: &'static str, (name, value): (&'static str, &str)) -> TestResponse {
    let caller = world.caller();
    caller.over(Transport::Plain1, with(caller.post("/v1/chat/completions", body), name, value)).await
}
