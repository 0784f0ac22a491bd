//! A group that scores its models (REQ RTE-6).

use std::sync::Arc;

use runtime::Host;
use wire::catalog::{ScoreTerm, TenantSteering};

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, until, with};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"any","messages":[{"role":"user","content":"hi"}]}"#;

#[tokio::test]
async fn a_group_wants_quality_a_tenant_the_lowest_cost_and_the_other_model_stands_in() {
    let (world, [cheap, good]) = start("quality: 3, cost: 1").await;
    let mut catalog = world.edge.snapshots.load().catalog().clone();
    let thrifty =
        TenantSteering { score_weights: Some([(ScoreTerm::Cost, 1)].into()), ..TenantSteering::default() };
    catalog.tenants.get_mut("other").unwrap().steering = Arc::new(thrifty);
    world.install(2, catalog).await;
    for key in ["sk-test", "sk-test", "sk-other"].repeat(4) {
        world.caller().with_key(key).chat(CHAT).await;
    }
    assert_eq!([&cheap, &good].map(|server| server.requests().len()), [4, 8]);
    good.does(Behaviour::Fail(500, "{}"));
    assert_eq!((world.caller().chat(CHAT).await.status.as_u16(), cheap.requests().len()), (200, 5));
}

#[tokio::test]
async fn calls_leave_a_model_that_fails_before_its_breaker_opens() {
    let (world, [_cheap, good]) = start("health: 1").await;
    good.does(Behaviour::Fail(500, "{}"));
    until(async || {
        assert_eq!(world.caller().chat(CHAT).await.status, 200);
        good.requests().pop()
    })
    .await;
    for _ in 0..12 {
        world.caller().chat(CHAT).await;
    }
    assert_eq!(world.edge.ejected_instances(), 0);
}

#[tokio::test]
async fn calls_leave_a_model_whose_streams_break_off() {
    let (world, [cheap, good]) = start("quality: 1, health: 20").await;
    cheap.does(Behaviour::Words(&["whole"]));
    good.does(Behaviour::Events(&[
        "data: {\"choices\":[{\"index\":0,\"delta\":{\"content\":\"half\"}}]}\n\n",
    ]));
    for _ in 0..40 {
        world.caller().chat(CHAT.replace("}]}", "}],\"stream\":true}")).await;
    }
    assert!((1..8).contains(&good.requests().len()), "{}", good.requests().len());
}

#[tokio::test]
async fn one_tenants_errors_do_not_turn_others_from_a_model() {
    let (world, [cheap, good]) = start("quality: 1, health: 1").await;
    world.caller().chat(CHAT).await;
    let of_others = world.caller().with_key("sk-other");
    // Never three in a row, which would trip the circuit breaker. An error in a 200 response is not retried.
    for _ in 0..12 {
        good.does(Behaviour::Fail(200, r#"{"error":{"message":"oops"}}"#));
        of_others.chat(CHAT.replace("any", "good")).await;
        good.does(Behaviour::Complete);
        world.caller().chat(CHAT).await;
    }
    assert!(cheap.requests().is_empty());
}

#[tokio::test]
async fn calls_leave_a_model_at_which_one_waits_and_come_back_when_its_caller_has_left() {
    let (world, [cheap, good]) = start("quality: 1, queue: 3").await;
    good.does(Behaviour::Silent);
    let caller = world.caller();
    let waiting = world.host.spawn("waiting", async move { caller.chat(CHAT).await }).abort_on_drop();
    good.open(1).await;
    for _ in 0..5 {
        world.caller().chat(CHAT).await;
    }
    drop(waiting);
    good.open(0).await;
    world.quiet().await;
    good.does(Behaviour::Complete);
    world.caller().chat(CHAT).await;
    assert_eq!([&cheap, &good].map(|server| server.requests().len()), [5, 2]);
}

#[tokio::test]
async fn a_conversation_keeps_its_model() {
    let (world, servers) = start("affinity: 1").await;
    let caller = world.caller();
    for _ in 0..20 {
        let request = with(caller.post("/v1/chat/completions", CHAT), "x-portolan-session", "one");
        caller.over(Transport::Plain1, request).await;
    }
    assert_eq!(servers[0].requests().len().abs_diff(servers[1].requests().len()), 20);
}

/// The group `any` of a cheap model and a good one.
async fn start(score: &str) -> (TestEdge, [MockServer; 2]) {
    let host = Host::real();
    let servers = [
        MockServer::start(&host, Behaviour::Complete).await,
        MockServer::start(&host, Behaviour::Complete).await,
    ];
    let model = |name, price, url| {
        format!(
            "{{name: {name}, price: {{input: {price}, output: {price}}}, replicas: [{{name: a, region: here, url: '{url}'}}]}}"
        )
    };
    let yaml = format!(
        "models: [{}, {}]\ngroups: [{{name: any, models: [{{model: cheap, quality: 40}}, {{model: good, quality: 95}}], score: {{{score}}}}}]",
        model("cheap", 1, &servers[0].url),
        model("good", 10, &servers[1].url)
    );
    (TestEdge::start(&servers[0].url, |_, catalog| *catalog = stage::catalog(&yaml)).await, servers)
}
