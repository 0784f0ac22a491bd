//! Limits of the node, tenant, app, key and model: each rejects with its own code and retry delay, and slots are
//! released.

use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use test_kit::{TestResponse, fixtures};
use wire::catalog::{Limits, ModelGroup};

use super::caller::{TestClient, Transport};
use super::server::{Behaviour, MockServer};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"tiny","messages":[{"role":"user","content":"hi"}]}"#;
const STREAM: &str = r#"{"model":"tiny","messages":[{"role":"user","content":"hi"}],"stream":true}"#;

/// The object that has a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LimitLevel {
    Node,
    Tenant,
    App,
    Key,
    Model,
}

const LEVELS: [LimitLevel; 5] =
    [LimitLevel::Node, LimitLevel::Tenant, LimitLevel::App, LimitLevel::Key, LimitLevel::Model];

#[tokio::test]
async fn a_rate_refuses_at_every_level_says_when_and_then_lets_pass() {
    for level in LEVELS {
        let (server, world) = limited(level, Limits { requests_per_s: Some(1), ..Limits::default() }).await;
        let caller = world.caller();
        assert_eq!(caller.chat(CHAT).await.status, 200, "{level:?}");
        refused(&caller.chat(CHAT).await, level, "rate_limited");
        let other = world.caller().with_key("sk-other").chat(CHAT).await;
        assert_eq!(other.status == 200, level == LimitLevel::Key, "{level:?}: another key of the tenant");
        let served = server.requests().len();
        comes_back(&world, || async { caller.chat(CHAT).await.status == 200 }).await;
        assert_eq!(server.requests().len(), served + 1, "what is refused reaches no model");
    }
}

#[tokio::test]
async fn calls_at_once_are_refused_beyond_the_limit_at_every_level_and_places_come_back() {
    for level in LEVELS {
        let (server, world) = limited(level, Limits { concurrency: Some(1), ..Limits::default() }).await;
        let caller = world.caller();
        server.does(Behaviour::Silent);
        let asking = caller.clone();
        let request = caller.post("/v1/chat/completions", CHAT);
        let held = world
            .host
            .spawn("call", async move { asking.over(Transport::Plain1, request).await })
            .abort_on_drop();
        server.open(1).await;
        server.does(Behaviour::Complete);
        refused(&caller.chat(CHAT).await, level, "concurrency_limited");
        refused(
            &caller.over(Transport::Secure3, caller.post("/v1/embeddings", EMBED)).await,
            level,
            "concurrency_limited",
        );
        let other = world.caller().with_key("sk-other").chat(CHAT).await;
        assert_eq!(other.status == 200, level == LimitLevel::Key, "{level:?}: another key of the tenant");
        drop(held);
        comes_back(&world, || async { caller.chat(CHAT).await.status == 200 }).await;
        // Rejections and failures release their slots too.
        server.does(Behaviour::Fail(400, r#"{"error":{"message":"no"}}"#));
        for _call in 0..3 {
            assert_eq!(caller.chat(CHAT).await.status, 400);
            assert_eq!(caller.chat("nonsense").await.status, 400);
        }
        server.does(Behaviour::Complete);
        assert_eq!(caller.chat(CHAT).await.status, 200);
    }
}

/// REQ LIM-3
#[tokio::test]
async fn a_models_queue_settings_bound_the_wait_for_its_limit_and_for_its_replica() {
    for (is_replica, late) in [(false, "concurrency_limited"), (true, "model_overloaded")] {
        for (depth, code) in [(0, "queue_full"), (1, late)] {
            let server = MockServer::start(&runtime::Host::real(), Behaviour::Hang(&["one"])).await;
            let starting = TestEdge::start(&server.url, |_config, catalog| {
                let model = catalog.models.get_mut("tiny").unwrap();
                *if is_replica {
                    &mut model.replicas[0].concurrency
                } else {
                    &mut model.limits.concurrency
                } = Some(1);
                let queue = &mut std::sync::Arc::make_mut(&mut model.policy).queue;
                (queue.depth, queue.timeout_ms) = (Some(depth), Some(20));
            });
            let world = starting.await;
            let caller = world.caller();
            let _held = stream(&caller).await;
            let refused = world.host.timeout(Duration::from_secs(5), caller.chat(STREAM)).await.unwrap();
            assert_eq!(refused.error().1, code);
        }
    }
}

const EMBED: &str = r#"{"model":"tiny","input":"hi"}"#;

#[tokio::test]
async fn streams_beyond_the_limit_wait_for_one_to_end_and_what_protects_the_node_refuses_at_once() {
    for limits in [
        Limits { streams: Some(1), ..Limits::default() },
        Limits { concurrency: Some(1), ..Limits::default() },
    ] {
        for level in LEVELS {
            let (server, world) = limited(level, limits).await;
            let caller = world.caller();
            server.does(Behaviour::Break(&["one"]));
            let mut held = stream(&caller).await;
            server.does(Behaviour::Words(&["two"]));
            if level == LimitLevel::Node {
                refused(&caller.chat(STREAM).await, level, "concurrency_limited");
            } else {
                let leaver = streams(&world).abort_on_drop();
                waiting(&world, 1).await;
                drop(leaver);
                waiting(&world, 0).await;
                let next = streams(&world);
                waiting(&world, 1).await;
                assert_eq!(server.requests().len(), 1, "{level:?}: nobody else is served meanwhile");
                // The slot is released when the stream ends, although its client stays connected.
                server.go_on();
                while held.frame().await.is_some() {}
                assert_eq!(next.await.unwrap(), 200, "{level:?}");
            }
            drop(held);
            if limits.concurrency.is_none() {
                server.does(Behaviour::Complete);
                assert_eq!(caller.chat(CHAT).await.status, 200, "{level:?}: a call that is no stream");
            }
            world.quiet().await;
        }
    }
}

#[tokio::test]
async fn a_higher_limit_lets_those_pass_who_wait() {
    let limits = Limits { streams: Some(1), ..Limits::default() };
    let (server, world) = limited(LimitLevel::Key, limits).await;
    server.does(Behaviour::Hang(&["one"]));
    let _held = stream(&world.caller()).await;
    server.does(Behaviour::Words(&["two"]));
    let next = streams(&world);
    waiting(&world, 1).await;
    let mut catalog = world.edge.snapshots.load().catalog().clone();
    catalog.keys.values_mut().for_each(|key| key.limits.streams = Some(2));
    world.install(2, catalog).await;
    assert_eq!(next.await.unwrap(), 200);
}

/// Sends a streaming request and returns its status.
fn streams(world: &TestEdge) -> runtime::Task<u16> {
    let caller = world.caller();
    world.host.spawn("stream", async move { caller.chat(STREAM).await.status.as_u16() })
}

/// Waits until the given number of calls are queued at limiters.
async fn waiting(world: &TestEdge, many: u32) {
    let line = format!("portolan_queue_depth{{queue=\"limit\",priority=\"interactive\"}} {many}\n");
    let seen = async {
        let caller = world.caller();
        while !caller.over(Transport::Plain1, caller.get("/metrics")).await.text().contains(&line) {
            world.host.sleep(Duration::from_millis(2)).await;
        }
    };
    world.host.timeout(Duration::from_secs(5), seen).await.expect("calls wait");
}

#[tokio::test]
async fn a_rate_of_none_refuses_without_a_time_to_come_back() {
    let (server, world) =
        limited(LimitLevel::Key, Limits { requests_per_s: Some(0), ..Limits::default() }).await;
    let answer = world.caller().chat(CHAT).await;
    assert_eq!(answer.error(), (429, "rate_limited".to_owned()));
    assert!(!answer.headers.contains_key("retry-after"));
    assert!(server.requests().is_empty());
    let caller = world.caller();
    let page = caller.over(Transport::Plain1, caller.get("/metrics")).await.text();
    let counted = r#"portolan_refusals_total{level="key",what="requests_per_s"} 1"#;
    assert!(page.contains(counted), "{page}");
}

#[tokio::test]
async fn tokens_are_taken_by_the_bound_and_settled_at_what_was_used_at_every_level() {
    let taken = bound().await;
    for level in LEVELS {
        // One reservation plus the usage of two responses, but not two reservations.
        let limits = Limits { tokens_per_min: Some(taken + 40), ..Limits::default() };
        let (server, world) = limited(level, limits).await;
        let caller = world.caller();
        for _call in 0..2 {
            let answer = caller.chat(CHAT).await;
            assert_eq!(answer.status, 200, "{level:?}");
            let told = answer.headers.get("x-ratelimit-limit-tokens").map(|value| value.to_str().unwrap());
            let limit = (taken + 40).to_string();
            assert_eq!(told, (level != LimitLevel::Node).then_some(&*limit), "{level:?}");
            world.quiet().await;
        }
        // A call in progress counts with its bound.
        server.does(Behaviour::Silent);
        let asking = caller.clone();
        let request = caller.post("/v1/chat/completions", CHAT);
        let held = world
            .host
            .spawn("call", async move { asking.over(Transport::Plain1, request).await })
            .abort_on_drop();
        server.open(1).await;
        let refused = caller.chat(CHAT).await;
        let expected = if level == LimitLevel::Node { (503, "overloaded") } else { (429, "rate_limited") };
        assert_eq!(refused.error(), (expected.0, expected.1.to_owned()), "{level:?}");
        let wait: u64 = refused.headers["retry-after"].to_str().unwrap().parse().unwrap();
        assert!((2..=60).contains(&wait), "{level:?}: {wait} s");
        drop(held);
    }
}

/// Tokens that a call reserves before it is made.
async fn bound() -> u64 {
    const MANY: u64 = 1_000_000;
    let (_server, world) =
        limited(LimitLevel::Key, Limits { tokens_per_day: Some(MANY), ..Limits::default() }).await;
    let answer = world.caller().chat(CHAT).await;
    let left: u64 = answer.headers["x-ratelimit-remaining-tokens"].to_str().unwrap().parse().unwrap();
    assert!(left < MANY - 64, "{left}");
    MANY - left
}

#[tokio::test]
async fn callers_are_told_of_the_tightest_rate_and_what_is_refused_costs_nothing_anywhere() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_config, catalog| {
        let tenant = catalog.tenants.values_mut().next().unwrap();
        tenant.limits = Limits { requests_per_min: Some(50), ..Limits::default() };
        let key = catalog.keys.values_mut().next().unwrap();
        key.limits = Limits { requests_per_min: Some(2), ..Limits::default() };
    })
    .await;
    let caller = world.caller();
    let told = |answer: &TestResponse, name: &str| answer.headers[name].to_str().unwrap().to_owned();
    for left in ["1", "0"] {
        let answer = caller.chat(CHAT).await;
        assert_eq!(answer.status, 200);
        assert_eq!(told(&answer, "x-ratelimit-limit-requests"), "2");
        assert_eq!(told(&answer, "x-ratelimit-remaining-requests"), left);
    }
    let refused = caller.chat(CHAT).await;
    assert_eq!(refused.error(), (429, "rate_limited".to_owned()));
    assert_eq!(told(&refused, "x-ratelimit-remaining-requests"), "0");
    assert_eq!(told(&refused, "x-ratelimit-reset-requests"), "1m0s");
    let wait: u64 = told(&refused, "retry-after").parse().unwrap();
    assert!((28..=30).contains(&wait), "{wait} s until one of two a minute comes free");
    for _call in 0..60 {
        assert_eq!(caller.chat(CHAT).await.status, 429);
    }
    let principal = world.edge.snapshots.load();
    let principal = principal.principal(&fixtures::hash("sk-test")).unwrap();
    let tenant: Vec<_> = principal.tenant_limiter.lock().rate_statuses(world.host.now()).collect();
    assert!(tenant[0].1.remaining >= 48, "{tenant:?}");
}

#[tokio::test]
async fn a_model_over_its_limit_is_passed_over_while_its_route_has_others() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_config, catalog| {
        let mut other = catalog.models.values().next().unwrap().clone();
        other.name = "other".parse().unwrap();
        other.upstream_model = Some("other".to_owned());
        let tiny = catalog.models.values_mut().next().unwrap();
        tiny.limits = Limits { requests_per_min: Some(1), ..Limits::default() };
        let models = vec![tiny.name.clone(), other.name.clone()];
        catalog.models.insert(other.name.clone(), other);
        let both =
            ModelGroup { name: "both".parse().unwrap(), models, scoring: None, policy: Default::default() };
        catalog.groups.insert(both.name.clone(), both);
    })
    .await;
    let caller = world.caller();
    let both = CHAT.replace("tiny", "both");
    let mut asked = Vec::new();
    for _call in 0..3 {
        assert_eq!(caller.chat(both.clone()).await.status, 200);
        asked = server.requests();
    }
    let models: Vec<_> = asked.iter().map(|body| body["model"].as_str().unwrap()).collect();
    assert_eq!(models, ["tiny", "other", "other"]);
    assert_eq!(caller.chat(CHAT).await.error(), (429, "rate_limited".to_owned()));
}

/// An edge with limits at one level. The tenant has a second key, `sk-other`, with the same limits of its own.
async fn limited(level: LimitLevel, limits: Limits) -> (MockServer, TestEdge) {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |config, catalog| {
        match level {
            LimitLevel::Node => config.node_limits.limits = limits,
            LimitLevel::Tenant => catalog.tenants.values_mut().for_each(|tenant| tenant.limits = limits),
            LimitLevel::App => catalog.apps.values_mut().for_each(|app| app.limits = limits),
            LimitLevel::Key => catalog.keys.values_mut().for_each(|key| key.limits = limits),
            LimitLevel::Model => catalog.models.values_mut().for_each(|model| model.limits = limits),
        }
        let mut other = catalog.keys.values().next().unwrap().clone();
        other.name = "other".parse().unwrap();
        other.hash = fixtures::hash("sk-other");
        catalog.keys.insert(other.name.clone(), other);
    })
    .await;
    (server, world)
}

fn refused(answer: &TestResponse, level: LimitLevel, code: &str) {
    let expected = match level {
        LimitLevel::Node => (503, "overloaded"),
        LimitLevel::Tenant | LimitLevel::App | LimitLevel::Key | LimitLevel::Model => (429, code),
    };
    let (status, code) = answer.error();
    assert_eq!((status, code.as_str()), expected, "{level:?}");
    assert_eq!(answer.headers["retry-after"], "1", "{level:?}");
}

/// Opens a stream and reads its first chunk.
async fn stream(caller: &TestClient) -> Incoming {
    let mut body =
        caller.open(Transport::Plain1, caller.post("/v1/chat/completions", STREAM)).await.into_body();
    body.frame().await.unwrap().unwrap();
    body
}

/// Retries until a call passes, which it must soon.
async fn comes_back<F: Future<Output = bool>>(world: &TestEdge, passes: impl Fn() -> F) {
    let passing = async {
        while !passes().await {
            world.host.sleep(Duration::from_millis(20)).await;
        }
    };
    world.host.timeout(Duration::from_secs(5), passing).await.expect("places come back");
}
