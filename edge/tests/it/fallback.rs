//! Fallbacks when every target of a route fails: a cached response, the fallback model, the error (REQ RES-6).

mod failover;

use std::time::Duration;

use base::{Amount, Code, NanoUsd, Tokens, Unit};
use edge::config::Config;
use http_body_util::BodyExt as _;
use runtime::Host;
use test_kit::{TestResponse, fixtures};
use wire::catalog::{Budget, BudgetScope, Catalog, Threshold, ThresholdAction};
use wire::ledger::Outcome;

use super::caller::Transport;
use super::server::{Behaviour, COMPLETION, MockServer};
use super::stage::{self, PRICE, until, with};
use super::world::TestEdge;

const PATH: &str = "/v1/chat/completions";
const CHAT: &str = r#"{"model":"smart","messages":[{"role":"user","content":"hi"}]}"#;
const STREAM: &str = r#"{"model":"smart","messages":[{"role":"user","content":"hi"}],"stream":true}"#;
const OOPS: Behaviour = Behaviour::Fail(500, r#"{"error":{"message":"oops"}}"#);
const BOTH: &str = "stale_if_error_s: 60, last_resort: small";

#[tokio::test]
async fn the_ladder_goes_from_an_old_answer_over_the_last_resort_to_the_first_failure() {
    let FallbackSetup { world, big, small } = FallbackSetup::start(BOTH, |_| {}).await;
    let caller = world.caller();
    let budget = fixtures::budget("all", Unit::NanoUsd);
    let _central = world.fund(&budget);
    let first = caller.chat(CHAT).await;
    assert_eq!(mark(&first), (200, None));

    big.does(OOPS);
    let old = caller.chat(CHAT).await;
    assert_eq!((mark(&old), old.text().as_str()), ((200, Some("cached")), COMPLETION));
    assert_eq!(old.headers["x-portolan-original-request"], first.headers["x-request-id"]);
    assert!(old.headers.contains_key("age") && small.requests().is_empty());

    let other = CHAT.replace("hi", "ho");
    assert_eq!(mark(&caller.chat(other.clone()).await), (200, Some("last-resort")));
    small.does(Behaviour::Fail(401, "{}"));
    assert_eq!(
        caller.chat(other).await.error(),
        (502, "upstream_error".into()),
        "the last resort's answer was not kept"
    );

    let receipts = world.receipts(3).await;
    let told = |nth: usize| (receipts[nth].outcome, receipts[nth].code, receipts[nth].cost);
    assert_eq!(told(1), (Outcome::Failed, Some(Code::UpstreamError), NanoUsd(0)));
    assert_eq!(
        (told(2), receipts[2].model.clone()),
        ((Outcome::Complete, None, NanoUsd(37)), "small".parse().ok())
    );
    let record = world.records(2).await.remove(1);
    assert_eq!(
        (&record["status"], record["replay_of"].as_str()),
        (&200.into(), first.headers["x-request-id"].to_str().ok())
    );
    let page = caller.over(Transport::Plain1, caller.get("/metrics")).await.text();
    assert!(page.contains("portolan_fallbacks_total{to=\"cached\"} 1"), "{page}");
}

#[tokio::test]
async fn an_old_answer_goes_only_to_the_key_that_got_it_and_wants_it() {
    let FallbackSetup { world, big, .. } = FallbackSetup::start("stale_if_error_s: 60", |_| {}).await;
    let caller = world.caller();
    let unkept = CHAT.replace("hi", "private");
    let directed = async |body: &str, directives| {
        caller
            .over(Transport::Plain1, with(caller.post(PATH, body.to_owned()), "cache-control", directives))
            .await
    };
    assert_eq!(directed(CHAT, "no-cache").await.status, 200);
    assert_eq!(directed(&unkept, "max-age=0, No-Store").await.status, 200);

    big.does(Behaviour::Fail(400, r#"{"error":{"message":"bad"}}"#));
    assert_eq!(mark(&caller.chat(CHAT).await), (400, None), "a caller's fault is no outage");
    big.does(OOPS);
    assert!(caller.with_key("sk-other").chat(CHAT).await.status.is_server_error());
    assert!(caller.chat(unkept).await.status.is_server_error());
    assert!(directed(CHAT, "no-cache").await.status.is_server_error());
    assert_eq!(mark(&caller.chat(CHAT).await), (200, Some("cached")));
}

#[tokio::test]
async fn an_upload_never_gets_the_answer_to_another() {
    let FallbackSetup { world, big, .. } = FallbackSetup::start("stale_if_error_s: 60", |_| {}).await;
    let upload = async |sound: &str| {
        let part = |name, content| {
            format!("--B\r\ncontent-disposition: form-data; name={name}\r\n\r\n{content}\r\n")
        };
        let form = part("model", "smart") + &part("file; filename=a.mp3", sound) + "--B--\r\n";
        let request = world.caller().post("/v1/audio/transcriptions", form);
        world
            .caller()
            .over(Transport::Plain1, with(request, "content-type", "multipart/form-data; boundary=B"))
            .await
    };
    big.does(Behaviour::Fail(200, r#"{"text":"one"}"#));
    assert_eq!(upload("ID3 one").await.json()["text"], "one");
    big.does(OOPS);
    assert_eq!(mark(&upload("ID3 two").await), (502, None));
}

#[tokio::test]
async fn only_a_whole_stream_is_kept() {
    let FallbackSetup { world, big, .. } = FallbackSetup::start(BOTH, |_| {}).await;
    let caller = world.caller();
    big.does(Behaviour::Words(&["whole"]));
    let whole = caller.chat(STREAM).await.text();
    big.does(Behaviour::Break(&["half"]));
    let mut body = caller.open(Transport::Plain1, caller.post(PATH, STREAM)).await.into_body();
    body.frame().await.unwrap().unwrap();
    big.go_on();
    body.collect().await.unwrap();

    big.does(OOPS);
    let old = caller.chat(STREAM).await;
    assert_eq!((mark(&old), old.text()), ((200, Some("cached")), whole));
    assert_eq!(old.headers["content-type"], "text/event-stream");
}

#[tokio::test]
async fn no_old_answer_is_given_behind_a_head_that_cannot_say_so() {
    let FallbackSetup { world, big, small } =
        FallbackSetup::start(BOTH, |config| config.node_limits.keep_alive = Duration::from_millis(100)).await;
    big.does(Behaviour::Words(&["whole"]));
    world.caller().chat(STREAM).await;
    big.does(Behaviour::Silent);
    small.does(Behaviour::Words(&["small"]));
    assert!(world.caller().chat(STREAM).await.text().contains("\"small\""));
}

#[tokio::test]
async fn a_budget_that_refuses_the_targets_is_not_passed_by_the_last_resort() {
    let FallbackSetup { world, small, .. } = FallbackSetup::start(BOTH, |_| {}).await;
    let _central = limit(&world, BudgetScope::Model(None, "big".parse().unwrap()), 1).await;
    assert_eq!(world.caller().chat(CHAT).await.error(), (402, "budget_exceeded".into()));
    assert!(small.requests().is_empty());
}

#[tokio::test]
async fn a_last_resort_is_held_for_only_when_it_is_needed_and_never_beyond_a_budget() {
    for (most, then) in [(1_000, (502, None)), (1_000_000, (200, Some("last-resort")))] {
        let FallbackSetup { world, big, small } = FallbackSetup::start("last_resort: small", |_| {}).await;
        let _central = limit(&world, BudgetScope::Tenant("acme".parse().unwrap()), most).await;
        let first =
            until(async || Some(world.caller().chat(CHAT).await).filter(|answer| answer.status != 503)).await;
        assert_eq!(mark(&first), (200, None), "the last resort's 8,000 tokens do not count");
        big.does(OOPS);
        assert_eq!(mark(&world.caller().chat(CHAT).await), then);
        let receipt = world.receipts(2).await.remove(1);
        let charged: u64 = receipt.charges.iter().map(|charge| charge.amount.0).sum();
        assert_eq!((charged, receipt.cost.0), (37 * small.requests().len() as u64, charged));
    }
}

#[tokio::test]
async fn a_last_resort_has_its_own_time_when_the_targets_used_up_theirs() {
    let FallbackSetup { world, big, .. } = FallbackSetup::start(BOTH, |_| {}).await;
    change(&world, |catalog| catalog.models.values_mut().for_each(|model| model.timeouts.total_ms = 1_500))
        .await;
    big.does(Behaviour::Silent);
    assert_eq!(mark(&world.caller().chat(CHAT).await), (200, Some("last-resort")));
}

#[tokio::test]
async fn a_model_that_is_withdrawn_takes_its_answers_along() {
    let FallbackSetup { world, small, .. } = FallbackSetup::start("stale_if_error_s: 60", |_| {}).await;
    world.caller().chat(CHAT).await;
    change(&world, |catalog| {
        catalog.routes.get_mut("smart").unwrap().targets[0].model = "small".parse().unwrap();
    })
    .await;
    small.does(OOPS);
    assert_eq!(mark(&world.caller().chat(CHAT).await), (502, None));
}

#[tokio::test]
async fn an_answer_that_a_threshold_made_cheaper_is_not_kept() {
    let downgrade = ThresholdAction::Downgrade { output_cap: Some(Tokens(1)), cheapest: false };
    for (action, then) in [(ThresholdAction::Warn, (200, Some("cached"))), (downgrade, (502, None))] {
        let FallbackSetup { world, big, .. } = FallbackSetup::start("stale_if_error_s: 60", |_| {}).await;
        let threshold =
            Threshold { at_per_mille: 0, action, except_keys: Vec::new(), except_tenants: Vec::new() };
        let budget = Budget { thresholds: vec![threshold], ..fixtures::budget("some", Unit::NanoUsd) };
        let _central = fund(&world, budget).await;
        // Thresholds apply once central has reported the spend, which it does with its first grant.
        let warming = CHAT.replace("hi", "ho");
        until(async || {
            world.caller().chat(warming.clone()).await.headers.contains_key("x-portolan-budget").then_some(())
        })
        .await;
        until(async || (world.caller().chat(CHAT).await.status == 200).then_some(())).await;
        big.does(OOPS);
        assert_eq!(mark(&world.caller().chat(CHAT).await), then);
        let page = world.edge.metrics.exporter().render(None).unwrap().text;
        let counted =
            |line: &str| line.starts_with("portolan_downgrades_total{") && line.contains("threshold");
        assert_eq!(page.lines().any(counted), then.0 == 502, "{page}");
    }
}

#[tokio::test]
async fn a_downgrade_of_the_targets_or_of_the_last_resort_is_recorded_and_counted_once() {
    let of_model = |name: &str| BudgetScope::Model(None, name.parse().unwrap());
    for scope in [of_model("big"), of_model("small"), BudgetScope::Tenant("acme".parse().unwrap())] {
        let FallbackSetup { world, big, .. } = FallbackSetup::start("last_resort: small", |_| {}).await;
        let action = ThresholdAction::Downgrade { output_cap: Some(Tokens(4)), cheapest: false };
        let thresholds =
            vec![Threshold { at_per_mille: 0, action, except_keys: Vec::new(), except_tenants: Vec::new() }];
        let plain = fixtures::budget("some", Unit::NanoUsd);
        let _central = fund(&world, Budget { scope, thresholds, limit: Amount(10_000_000), ..plain }).await;
        big.does(OOPS);
        // Thresholds apply once central has reported the spend, which it does with its first grant.
        let answer = until(async || {
            Some(world.caller().chat(CHAT).await)
                .filter(|answer| answer.headers.contains_key("x-portolan-budget"))
        })
        .await;
        assert_eq!(mark(&answer), (200, Some("last-resort")));

        let request = answer.headers["x-request-id"].to_str().unwrap();
        let record =
            until(async || world.records(1).await.into_iter().find(|record| record["request"] == request))
                .await;
        assert_eq!(record["downgrade"], serde_json::json!(["output_cap"]), "{record}");
        let page = world.edge.metrics.exporter().render(None).unwrap().text;
        let counted = page.lines().find(|line| line.starts_with("portolan_downgrades_total{"));
        assert!(counted.is_some_and(|line| line.contains("threshold") && line.ends_with(" 1")), "{page}");
    }
}

async fn change(world: &TestEdge, how: impl FnOnce(&mut Catalog)) {
    let mut catalog = world.edge.snapshots.load().catalog().clone();
    how(&mut catalog);
    world.install(2, catalog).await;
}

/// A strict budget with the given limit in nano-dollars.
async fn limit(world: &TestEdge, scope: BudgetScope, most: u64) -> runtime::AbortOnDrop<()> {
    fund(world, Budget { scope, limit: Amount(most), ..fixtures::budget("some", Unit::NanoUsd) }).await
}

async fn fund(world: &TestEdge, budget: Budget) -> runtime::AbortOnDrop<()> {
    change(world, |catalog| drop(catalog.budgets.insert(budget.name.clone(), budget.clone()))).await;
    world.fund(&budget)
}

/// The route `smart` to the model `big`, and the model `small`.
struct FallbackSetup {
    world: TestEdge,
    big: MockServer,
    small: MockServer,
}

impl FallbackSetup {
    async fn start(route: &str, adjust: impl FnOnce(&mut Config)) -> Self {
        let host = Host::real();
        let big = MockServer::start(&host, Behaviour::Complete).await;
        let small = MockServer::start(&host, Behaviour::Complete).await;
        let model = |name, cap, server: &MockServer| {
            format!(
                "{{name: {name}, {PRICE}, output_cap: {cap}, operations: [chat, transcriptions], audio: {{tokens_per_s: 1, most_tokens: 9}}, \
                 timeouts: {{first_byte_ms: 2000}}, \
                 serving: {{probe: false}}, replicas: [{{name: a, region: here, url: '{}'}}]}}",
                server.url
            )
        };
        let yaml = format!(
            "models: [{}, {}]\nroutes: [{{name: smart, targets: [big], {route}}}]",
            model("big", 8, &big),
            model("small", 8_000, &small)
        );
        let world = TestEdge::start(&big.url, |config, catalog| {
            adjust(config);
            *catalog = stage::catalog(&yaml);
        });
        Self { world: world.await, big, small }
    }
}

fn mark(answer: &TestResponse) -> (u16, Option<&str>) {
    (answer.status.as_u16(), answer.headers.get("x-portolan-fallback").map(|mark| mark.to_str().unwrap()))
}
