//! A canary in front of its baseline (REQ RTE-8, RTE-13).

use std::sync::Arc;
use std::time::Duration;

use base::{Amount, Unit};
use runtime::Host;
use wire::catalog::rollout::{CanaryRollout, CheckSettings, RolloutCheck};
use wire::catalog::{Budget, Catalog, TenantSteering, Window};
use wire::rollout::{Arm, CanaryFault, CheckCounts, RolloutReport};

use super::fixtures;
use super::server::{Behaviour, MockServer};
use super::stage::{self, until};
use super::world::TestEdge;

const REJECTED: Behaviour = Behaviour::Fail(400, r#"{"error":{"message":"unknown parameter"}}"#);

/// An edge with the models `old` and `new`, and the route `front` to `old`.
struct Setup {
    world: TestEdge,
    old: MockServer,
    new: MockServer,
}

impl Setup {
    /// Starts a rollout that gives `new` to the tenant `acme`, as changed by `adjust`.
    async fn start(adjust: impl FnOnce(&mut CanaryRollout, &mut Catalog)) -> Self {
        let host = Host::real();
        let old = MockServer::start(&host, Behaviour::Complete).await;
        let new = MockServer::start(&host, Behaviour::Complete).await;
        let model = |name: &str, price: u32, url: &str| {
            format!(
                "{{name: {name}, context: 1000, output_cap: 100, price: {{input: {price}, output: {price}}}, \
                 replicas: [{{name: a, region: here, url: '{url}'}}]}}"
            )
        };
        let (baseline, canary) = (model("old", 1, &old.url), model("new", 10, &new.url));
        let mut catalog = stage::catalog(&format!(
            "models: [{baseline}, {canary}]\nroutes: [{{name: front, targets: [{{model: old}}]}}]"
        ));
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
        Arc::make_mut(&mut catalog.models.get_mut("old").unwrap().policy.0).rollouts =
            vec![Arc::new(rollout)];
        Self { world: TestEdge::start(&old.url, |_, given| *given = catalog).await, old, new }
    }

    /// The status of a call, and the number of requests that it caused at `old` and at `new`.
    async fn call(&self, model: &str, more: &str) -> (u16, [usize; 2]) {
        let asked = || [&self.old, &self.new].map(|server| server.asked().len());
        let body = format!(r#"{{"model":"{model}","messages":[{{"role":"user","content":"hi"}}]{more}}}"#);
        let (before, response) = (asked(), self.world.caller().chat(body).await);
        (response.status.as_u16(), [asked()[0] - before[0], asked()[1] - before[1]])
    }

    /// The report that central would get.
    fn report(&self) -> Option<RolloutReport> {
        let later = self.world.host.now() + Duration::from_secs(60);
        self.world.edge.snapshots.load().rollouts().take_reports(later).pop()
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
        let canary = Arc::make_mut(&mut catalog.models.get_mut("new").unwrap().policy.0);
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
    assert!(setup.new.asked().len() < 20, "the breaker is open");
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
    assert_eq!(receipt.routing.0.rollout.map(|of| of.arm), Some(Arm::Canary));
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
