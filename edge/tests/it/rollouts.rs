//! A canary in front of its baseline (REQ RTE-8, RTE-13).

use std::sync::Arc;
use std::time::Duration;

use base::{Amount, Unit};
use runtime::Host;
use test_kit::fixtures;
use wire::catalog::policy::{CallerPolicy, Override};
use wire::catalog::rollout::{CanaryRollout, CheckSettings, RolloutCheck};
use wire::catalog::{Budget, Catalog, TenantSteering, Window};
use wire::rollout::{Arm, CanaryFault, CheckCounts, RolloutReport};

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, until, with};
use super::world::TestEdge;

const REJECTED: Behaviour = Behaviour::Fail(400, r#"{"error":{"message":"unknown parameter"}}"#);

const FRONT: &str = "routes: [{name: front, targets: [{model: old}]}]";

/// An edge with the models `old`, `new` and `down`, which always fails.
struct Setup {
    world: TestEdge,
    old: MockServer,
    new: MockServer,
    _down: MockServer,
}

impl Setup {
    /// Starts with the route `front` to `old`.
    async fn start(adjust: impl FnOnce(&mut CanaryRollout, &mut Catalog)) -> Self {
        Self::start_with(FRONT, adjust).await
    }

    /// Applies `yaml`, and starts a rollout that gives `new` to the tenant `acme`, as changed by `adjust`.
    async fn start_with(yaml: &str, adjust: impl FnOnce(&mut CanaryRollout, &mut Catalog)) -> Self {
        let host = Host::real();
        let down = MockServer::start(&host, Behaviour::Fail(500, "{}")).await;
        let old = MockServer::start(&host, Behaviour::Complete).await;
        let new = MockServer::start(&host, Behaviour::Complete).await;
        let model = |name: &str, price: u32, url: &str| {
            format!(
                "{{name: {name}, context: 1000, output_cap: 100, price: {{input: {price}, output: {price}}}, \
                 serving: {{cache_salt: false}}, replicas: [{{name: a, region: here, url: '{url}'}}]}}"
            )
        };
        let baseline = model("old", 1, &old.url);
        let canary = model("new", 10, &new.url);
        let failing = model("down", 1, &down.url).replace("context:", "retries: 0, context:");
        let mut catalog = stage::catalog(&format!("---\nmodels: [{baseline}, {canary}, {failing}]\n{yaml}"));
        let mut rollout = CanaryRollout {
            name: "next".parse().unwrap(),
            seed: 7,
            canary: "new".parse().unwrap(),
            scope: None,
            tenants: vec!["acme".parse().unwrap()],
            share: 0,
            period: 0,
            is_promoted: false,
            checks: CheckSettings::default(),
        };
        adjust(&mut rollout, &mut catalog);
        Arc::make_mut(&mut catalog.models.get_mut("old").unwrap().policy).rollouts = vec![Arc::new(rollout)];
        Self { world: TestEdge::start(&old.url, |_, given| *given = catalog).await, old, new, _down: down }
    }

    /// The status of a call, and the number of requests that it caused at `old` and at `new`.
    async fn call(&self, model: &str, more: &str) -> (u16, [usize; 2]) {
        let asked = || [&self.old, &self.new].map(|server| server.requests().len());
        let body = format!(r#"{{"model":"{model}","messages":[{{"role":"user","content":"hi"}}]{more}}}"#);
        let before = asked();
        let response = self.world.caller().chat(body).await;
        (response.status.as_u16(), [asked()[0] - before[0], asked()[1] - before[1]])
    }

    /// The report that central would get.
    fn report(&self) -> Option<RolloutReport> {
        let later = self.world.host.now() + Duration::from_secs(60);
        self.world.edge.take_rollout_reports(later).pop()
    }

    fn canary_counts(&self, check: RolloutCheck) -> CheckCounts {
        self.report().unwrap().counts.canary.checks[check as usize]
    }
}

#[tokio::test]
async fn users_keep_their_arm_and_records_name_it() {
    let setup = Setup::start(|rollout, _| (rollout.tenants, rollout.share) = (Vec::new(), 5_000)).await;
    let mut arms = Vec::new();
    for user in (0..12).chain(0..12) {
        arms.push(setup.call("front", &format!(r#","user":"u{user}""#)).await.1);
    }
    assert_eq!(arms[..12], arms[12..]);
    assert!(arms.contains(&[1, 0]) && arms.contains(&[0, 1]));
    for record in setup.world.records(24).await {
        let arm = if record["model"] == "new" { "canary" } else { "baseline" };
        assert_eq!((record["rollout"].as_str(), record["arm"].as_str()), (Some("next"), Some(arm)));
    }
    let counts = setup.report().unwrap().counts;
    assert_eq!(
        (counts.baseline.users + counts.canary.users, counts.baseline.credited + counts.canary.credited),
        (12, 24)
    );
    assert_eq!(counts.canary.checks[RolloutCheck::EmptyAnswers as usize].attempts, counts.canary.credited);
}

#[tokio::test]
async fn another_tenants_private_canary_is_never_tried() {
    let setup = Setup::start(|_, catalog| {
        let canary = Arc::make_mut(&mut catalog.models.get_mut("new").unwrap().policy);
        canary.audience.0.insert("other".parse().unwrap());
    })
    .await;
    assert_eq!(setup.call("front", "").await, (200, [1, 0]));
}

#[tokio::test]
async fn a_rollout_on_a_route_leaves_other_names_alone() {
    let setup = Setup::start(|rollout, _| rollout.scope = Some("front".parse().unwrap())).await;
    assert_eq!(setup.call("front", "").await, (200, [0, 1]));
    assert_eq!(setup.call("old", "").await, (200, [1, 0]));
}

#[tokio::test]
async fn a_rejection_is_the_canarys_failure_only_if_the_baseline_accepts_the_request() {
    let setup = Setup::start(|_, _| {}).await;
    setup.new.does(REJECTED);
    assert_eq!(setup.call("old", "").await, (200, [1, 1]));
    setup.old.does(REJECTED);
    assert_eq!(setup.call("old", "").await, (400, [1, 1]));
    let failures = setup.canary_counts(RolloutCheck::Failures);
    assert_eq!((failures.attempts, failures.events), (1, 1));
}

#[tokio::test]
async fn a_canary_whose_context_is_smaller_than_configured_leaves_the_call_to_the_baseline() {
    let setup = Setup::start(|_, _| {}).await;
    setup
        .new
        .does(Behaviour::Fail(400, r#"{"error":{"message":"too long","code":"context_length_exceeded"}}"#));
    assert_eq!(setup.call("old", "").await, (200, [1, 1]));
    assert_eq!(setup.canary_counts(RolloutCheck::Failures).events, 1);
}

#[tokio::test]
async fn an_edge_stops_a_canary_that_its_breaker_has_ejected_and_no_call_fails() {
    let setup = Setup::start(|_, _| {}).await;
    setup.new.does(Behaviour::Fail(500, "{}"));
    for _ in 0..20 {
        assert_eq!(setup.call("old", "").await.0, 200);
    }
    assert!(setup.new.requests().len() < 20, "the breaker is open");
    assert_eq!(setup.report().unwrap().fault, Some(CanaryFault::Unavailable));
    assert_eq!(setup.call("old", "").await, (200, [1, 0]));
    assert_eq!(setup.world.records(21).await[20]["arm"], serde_json::Value::Null);
}

#[tokio::test]
async fn a_stream_that_breaks_off_counts_as_cut() {
    let setup = Setup::start(|_, _| {}).await;
    setup.new.does(Behaviour::Events(&[
        "data: {\"choices\":[{\"index\":0,\"delta\":{\"content\":\"half\"}}]}\n\n",
    ]));
    setup.call("old", r#","stream":true"#).await;
    setup.new.does(Behaviour::Words(&["whole"]));
    setup.call("old", r#","stream":true"#).await;
    let cuts = setup.canary_counts(RolloutCheck::CutStreams);
    assert_eq!((cuts.attempts, cuts.events), (2, 1));
}

#[tokio::test]
async fn a_call_that_residency_keeps_from_the_canary_is_not_held_against_it() {
    let setup = Setup::start(|_, catalog| {
        catalog.models.get_mut("new").unwrap().replicas[0].region = "abroad".parse().unwrap();
        let residency = ["here".parse().unwrap()].into_iter().collect();
        catalog.tenants.get_mut("acme").unwrap().steering =
            Arc::new(TenantSteering { residency, ..TenantSteering::default() });
    })
    .await;
    assert_eq!(setup.call("old", "").await, (200, [1, 0]));
    assert_eq!(setup.report(), None);
}

#[tokio::test]
async fn the_hold_covers_the_dearer_canary_and_the_receipt_names_the_arm() {
    let budget = Budget {
        limit: Amount(u64::MAX / 4),
        window: Window::Total,
        ..fixtures::budget("all", Unit::NanoUsd)
    };
    let setup =
        Setup::start(|_, catalog| drop(catalog.budgets.insert(budget.name.clone(), budget.clone()))).await;
    let _central = setup.world.fund(&budget);
    until(async || (setup.call("old", r#","max_tokens":5"#).await.0 == 200).then_some(())).await;
    let receipt = setup.world.receipts(1).await.remove(0);
    assert_eq!(receipt.cost.0, (receipt.usage.input.0 + receipt.usage.output.0) * 10_000);
    assert_eq!((receipt.charges[0].amount.0, receipt.charges[0].overrun.0), (receipt.cost.0, 0));
    assert_eq!(receipt.routing.rollout.map(|of| of.arm), Some(Arm::Canary));
}

#[tokio::test]
async fn a_budget_that_covers_only_the_baseline_is_served_by_it() {
    // A hundred output tokens cost 100,000 nano-dollars at the baseline, and 1,000,000 at the canary.
    let budget =
        Budget { limit: Amount(900_000), window: Window::Total, ..fixtures::budget("all", Unit::NanoUsd) };
    let setup =
        Setup::start(|_, catalog| drop(catalog.budgets.insert(budget.name.clone(), budget.clone()))).await;
    let _central = setup.world.fund(&budget);
    let served =
        until(async || Some(setup.call("old", r#","max_tokens":100"#).await).filter(|call| call.0 != 503))
            .await;
    assert_eq!((served, setup.report()), ((200, [1, 0]), None));
}

#[tokio::test]
async fn a_clients_own_timeouts_neither_abort_a_rollout_nor_eject_its_canary() {
    let setup = Setup::start(|_, catalog| {
        let overrides = Some(Override::ALL.into_iter().collect());
        catalog.keys.get_mut("k1").unwrap().policy =
            Some(Arc::new(CallerPolicy { overrides, ..CallerPolicy::default() }));
    })
    .await;
    let caller = setup.world.caller();
    let send = async |user: usize, header: &'static str, value: &str| {
        let body = format!(
            r#"{{"model":"old","messages":[{{"role":"user","content":"hi"}}],"stream":true,"user":"u{user}"}}"#
        );
        let request = with(caller.post("/v1/chat/completions", body), header, value);
        caller.over(Transport::Plain1, request).await.text()
    };
    // Twenty lost calls in a row would stop the canary, and three would eject it.
    for (header, behaviour) in [
        ("x-portolan-first-byte-timeout-ms", Behaviour::Silent),
        ("x-portolan-total-timeout-ms", Behaviour::Silent),
        ("x-portolan-idle-timeout-ms", Behaviour::Hang(&["a"])),
    ] {
        setup.new.does(behaviour);
        for user in 0..7 {
            let response = send(user, header, "5").await;
            assert!(response.contains("deadline_exceeded"), "{header}: {response}");
        }
    }
    setup.new.does(Behaviour::Words(&["whole"]));
    assert!(send(0, "x-portolan-total-timeout-ms", "30000").await.contains("whole"));
    assert!(send(0, "x-portolan-region", "here").await.contains("whole"));
    setup.world.records(23).await;
    assert_eq!((setup.report(), setup.world.edge.ejected_instances()), (None, 0));

    assert_eq!(setup.call("old", r#","stream":true"#).await.0, 200);
    setup.world.records(24).await;
    let failures = setup.canary_counts(RolloutCheck::Failures);
    assert_eq!((failures.attempts, failures.events, setup.old.requests().len()), (1, 0, 0));
}

fn substituted(when: &str) -> String {
    format!("tenants: [{{name: acme, substitutes: [{{model: down, with: [old], when: [{when}]}}]}}]")
}

#[tokio::test]
async fn a_rollout_covers_a_last_resort_and_a_substitute() {
    let last_resort = "routes: [{name: front, targets: [down], last_resort: old}]".to_owned();
    for (yaml, name) in
        [(last_resort, "front"), (substituted("failing"), "down"), (substituted("always"), "down")]
    {
        let setup = Setup::start_with(&yaml, |_, _| {}).await;
        assert_eq!(setup.call(name, "").await, (200, [0, 1]), "{yaml}");
        setup.new.does(REJECTED);
        assert_eq!(setup.call(name, "").await, (200, [1, 1]), "{yaml}");
        assert!(setup.world.records(2).await.iter().all(|record| record["arm"] == "canary"), "{yaml}");
        let failures = setup.canary_counts(RolloutCheck::Failures);
        assert_eq!((failures.attempts, failures.events), (2, 1), "{yaml}");
    }
}

#[tokio::test]
async fn the_canary_of_a_substitute_has_its_conditions_and_its_permissions() {
    for (when, allowed, expected) in [
        ("limited", &["down", "old", "new"][..], (502, [0, 0])),
        ("always", &["down"][..], (403, [0, 0])),
        ("failing", &["down", "old"][..], (200, [0, 1])),
    ] {
        let setup = Setup::start_with(&substituted(when), |_, catalog| {
            catalog.keys.get_mut("k1").unwrap().models =
                Some(allowed.iter().map(|name| name.parse().unwrap()).collect());
        })
        .await;
        assert_eq!(setup.call("down", "").await, expected, "{when}");
    }
}

#[tokio::test]
async fn a_last_resort_does_not_try_a_canary_that_has_failed_as_a_target() {
    let setup =
        Setup::start_with("routes: [{name: front, targets: [new], last_resort: old}]", |_, _| {}).await;
    setup.new.does(Behaviour::Fail(500, "{}"));
    assert_eq!(setup.call("front", "").await.0, 200);
    assert_eq!((setup.world.records(1).await[0]["arm"].as_str(), setup.report()), (None, None));
}

#[tokio::test]
async fn a_last_resort_serves_if_the_budget_cannot_cover_its_canary() {
    let budget =
        Budget { limit: Amount(900_000), window: Window::Total, ..fixtures::budget("all", Unit::NanoUsd) };
    let setup =
        Setup::start_with("routes: [{name: front, targets: [down], last_resort: old}]", |_, catalog| {
            catalog.budgets.insert(budget.name.clone(), budget.clone());
        })
        .await;
    let _central = setup.world.fund(&budget);
    let served =
        until(async || Some(setup.call("front", r#","max_tokens":100"#).await).filter(|call| call.0 != 503))
            .await;
    assert_eq!((served, setup.report()), ((200, [1, 0]), None));
}

#[tokio::test]
async fn a_canary_must_have_the_quality_that_a_rule_requires() {
    let yaml =
        "routes: [{name: front, targets: [old], rules: [{name: good, when: 'true', min_quality: 80}]}]";
    for (quality, expected) in [(79, [1, 0]), (80, [0, 1])] {
        let setup = Setup::start_with(yaml, |_, catalog| {
            for (name, quality) in [("old", 90), ("new", quality)] {
                Arc::make_mut(&mut catalog.models.get_mut(name).unwrap().policy).registry.quality =
                    Some(quality);
            }
        })
        .await;
        assert_eq!(setup.call("front", "").await, (200, expected));
    }
}

/// Gives half of all users to a canary at the baseline's price. An edge without central would abort a dearer one.
fn split_evenly(rollout: &mut CanaryRollout, catalog: &mut Catalog) {
    (rollout.tenants, rollout.share) = (Vec::new(), 5_000);
    let price = catalog.models.get("old").unwrap().price.clone();
    catalog.models.get_mut("new").unwrap().price = price;
}

impl Setup {
    /// Whether the canary serves a chat of these turns, of which the first is the user's.
    async fn gets_canary(&self, turns: &[&str], more: &str) -> bool {
        let roles = ["user", "assistant"].into_iter().cycle();
        let turns: serde_json::Value = turns
            .iter()
            .zip(roles)
            .map(|(text, role)| serde_json::json!({"role": role, "content": text}))
            .collect();
        let before = self.new.requests().len();
        let response =
            self.world.caller().chat(format!(r#"{{"model":"old","messages":{turns}{more}}}"#)).await;
        assert_eq!(response.status, 200);
        // The server also gets health checks.
        self.new.requests()[before..].iter().any(|asked| asked["messages"] == turns)
    }
}

#[tokio::test]
async fn conversations_that_share_examples_or_a_cache_key_are_split_and_keep_their_arms() {
    let setup = Setup::start(split_evenly).await;
    for (examples, more) in [(&[][..], ""), (&["1+1", "2"], ""), (&[], r#","prompt_cache_key":"app""#)] {
        let mut canaries = 0;
        for question in (0..40).map(|number| format!("question {number}")) {
            let first = [examples, &[&question]].concat();
            let is_canary = setup.gets_canary(&first, more).await;
            assert_eq!(setup.gets_canary(&[&first[..], &["so", "why?"]].concat(), more).await, is_canary);
            canaries += usize::from(is_canary);
        }
        assert!((9..=31).contains(&canaries), "{canaries} with {examples:?}{more}");
    }
    let is_canary = setup.gets_canary(&["hi"], "").await;
    for number in 0..20 {
        assert_eq!(setup.gets_canary(&["hi", "hello", &number.to_string()], "").await, is_canary);
    }
}

#[tokio::test]
async fn one_keys_requests_without_a_conversation_are_assigned_one_by_one() {
    const RANKED: &str = r#"{"results":[{"index":0,"relevance_score":0.5}],"usage":{"total_tokens":5}}"#;
    let setup = Setup::start(|rollout, catalog| {
        split_evenly(rollout, catalog);
        for name in ["old", "new"] {
            catalog.models.get_mut(name).unwrap().operations.extend([wire::catalog::Operation::Rerank]);
        }
    })
    .await;
    for server in [&setup.old, &setup.new] {
        server.does_in_turn(&[Behaviour::Fail(200, RANKED)]);
    }
    let caller = setup.world.caller();
    for _request in 0..60 {
        let request =
            caller.post("/v1/rerank", r#"{"model":"old","query":"q","documents":["a"]}"#.to_owned());
        assert_eq!(caller.over(Transport::Plain1, request).await.status, 200);
    }
    assert!((10..=50).contains(&setup.new.requests().len()));
}
