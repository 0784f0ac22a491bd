//! The metrics of errors, retries, prompt cache hits, estimated charges and listener certificates.

use base::Unit;
use runtime::Host;
use test_kit::fixtures;

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, PRICE, until};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"m","messages":[{"role":"user","content":"hi"}]}"#;
const OOPS: Behaviour = Behaviour::Fail(500, r#"{"error":{"message":"oops"}}"#);
const CACHED: Behaviour = Behaviour::Fail(
    200,
    r#"{"choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3,"prompt_tokens_details":{"cached_tokens":4}}}"#,
);
const WITHOUT_USAGE: Behaviour = Behaviour::Fail(
    200,
    r#"{"choices":[{"index":0,"message":{"role":"assistant","content":"hello"},"finish_reason":"stop"}]}"#,
);

#[tokio::test]
async fn errors_are_counted_by_cause_and_retries_by_result() {
    let (world, server) = start().await;
    server.does_in_turn(&[OOPS, Behaviour::Complete]);
    assert_eq!(world.caller().chat(CHAT).await.status, 200);
    server.does(Behaviour::Fail(400, r#"{"error":{"message":"bad"}}"#));
    assert_eq!(world.caller().chat(CHAT).await.status, 400);
    server.does(OOPS);
    assert_eq!(world.caller().chat(CHAT).await.status, 502);
    shows(
        &world,
        &[
            r#"portolan_retried_calls_total{model="m",result="succeeded"} 1"#,
            r#"portolan_retried_calls_total{model="m",result="failed"} 1"#,
            r#"portolan_call_errors_total{model="m",cause="client"} 1"#,
            r#"portolan_call_errors_total{model="m",cause="service"} 1"#,
        ],
    )
    .await;
}

#[tokio::test]
async fn charges_are_counted_by_their_basis_and_reported_input_by_cache_result() {
    let (world, server) = start().await;
    // Receipts can be read only once central has welcomed the edge. This budget pays for none of the calls.
    let _central = world.fund(&fixtures::budget("unused", Unit::NanoUsd));
    for behaviour in [Behaviour::Complete, CACHED, WITHOUT_USAGE] {
        server.does(behaviour);
        assert_eq!(world.caller().chat(CHAT).await.status, 200);
    }
    let estimated = world.receipts(3).await[2].cost.0;
    assert!(estimated > 0);
    shows(
        &world,
        &[
            r#"portolan_prompt_cache_calls_total{model="m",result="hit"} 1"#,
            r#"portolan_prompt_cache_calls_total{model="m",result="miss"} 1"#,
            r#"portolan_billed_calls_total{model="m",basis="reported"} 2"#,
            r#"portolan_billed_calls_total{model="m",basis="estimated"} 1"#,
            &format!(r#"portolan_estimated_cost_nanousd_total{{model="m"}} {estimated}"#),
        ],
    )
    .await;
}

#[tokio::test]
async fn the_expiry_of_a_listeners_certificate_is_exported_by_file() {
    let (world, _server) = start().await;
    let file = world.dir.path().join("listener.pem");
    let leaf = world.host.disk().read(&file).await.unwrap();
    let leaf =
        <rustls_pki_types::CertificateDer<'_> as rustls_pki_types::pem::PemObject>::from_pem_slice(&leaf);
    let expires = mesh::pki::describe(&leaf.unwrap()).unwrap().expires.as_millis() / 1_000;
    let name = "portolan_listener_certificate_expiry_timestamp_seconds";
    shows(&world, &[&format!(r#"{name}{{file="{}"}} {expires}"#, file.display())]).await;
}

#[tokio::test]
async fn a_deleted_budget_leaves_no_series() {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let budget = fixtures::budget("trial", Unit::Requests);
    let world = TestEdge::start(&server.url, |_config, catalog| {
        catalog.budgets.insert(budget.name.clone(), budget.clone());
    })
    .await;
    let _central = world.fund(&budget);
    let caller = world.caller();
    assert_eq!(caller.chat(CHAT.replace(r#""m""#, r#""tiny""#)).await.status, 200);
    shows(&world, &[r#"portolan_lease_spent{budget="trial"} 1"#]).await;

    world.install(2, fixtures::catalog()).await;

    let page = caller.over(Transport::Plain1, caller.get("/metrics")).await.text();
    assert!(!page.contains(r#"budget="trial""#), "{page}");
}

#[tokio::test]
async fn a_loopback_listener_hides_its_metrics_from_a_request_that_was_forwarded() {
    let (world, _server) = start().await;
    let caller = world.caller();
    for (name, value, status) in [
        ("accept", "*/*", 200),
        ("x-forwarded-for", "203.0.113.9", 404),
        ("forwarded", "for=203.0.113.9", 404),
        ("x-real-ip", "203.0.113.9", 404),
        ("via", "1.1 proxy", 404),
        ("host", "llm.example.com", 404),
    ] {
        let request = stage::with(caller.get("/metrics"), name, value);
        assert_eq!(caller.over(Transport::Plain2, request).await.status, status, "{name}");
    }
}

/// An edge whose model `m` has two replicas, both at the returned server.
async fn start() -> (TestEdge, MockServer) {
    let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
    let [a, b] = ["a", "b"].map(|name| format!("{{name: {name}, region: here, url: '{}'}}", server.url));
    let yaml = format!(
        "models: [{{name: m, {PRICE}, output_cap: 8, serving: {{probe: false}}, replicas: [{a}, {b}]}}]"
    );
    let world = TestEdge::start(&server.url, |_config, catalog| *catalog = stage::catalog(&yaml)).await;
    (world, server)
}

async fn shows(world: &TestEdge, lines: &[&str]) {
    let caller = world.caller();
    until(async || {
        let page = caller.over(Transport::Plain1, caller.get("/metrics")).await.text();
        lines.iter().all(|wanted| page.lines().any(|line| line == *wanted)).then_some(())
    })
    .await;
}
