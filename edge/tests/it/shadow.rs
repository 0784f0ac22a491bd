//! Shadow copies are paid by their own budget, leave the original alone, and are dropped where they must be.

use std::sync::Arc;

use base::{Amount, Unit};
use runtime::{AbortOnDrop, Host};
use serde_json::json;
use test_kit::fixtures;
use wire::catalog::{Budget, BudgetScope, Residency};
use wire::ledger::{Outcome, ReceiptKind};

use super::caller::Transport;
use super::server::{Behaviour, COMPLETION, MockServer};
use super::stage::{PRICE, catalog, until};
use super::world::TestEdge;

const CHAT: &str = r#"{"model":"m","messages":[{"role":"user","content":"hi"}]}"#;

/// An edge whose model `m` has the shadow `new`, with two replicas in `region`. Returns the shadow's server. The tenant
/// `acme` consents and is bound to this region; `other` does not consent.
async fn start(region: &str, limit: u64, act: Behaviour) -> (TestEdge, MockServer, AbortOnDrop<()>) {
    let host = Host::real();
    let primary = MockServer::start(&host, Behaviour::Complete).await;
    let shadow = MockServer::start(&host, act).await;
    let scope = BudgetScope::Shadow("new".parse::<base::ModelName>().unwrap());
    let budget = Budget { scope, limit: Amount(limit), ..fixtures::budget("copies", Unit::NanoUsd) };
    let world = TestEdge::start(&primary.url, |_config, all| {
        *all = catalog(&format!(
            "models:
- {{name: m, shadow: {{model: new, share: 1, concurrency: 1}}, replicas: [{{name: a, region: here, url: '{0}'}}]}}
- {{name: new, {PRICE}, output_cap: 64, replicas: [{{name: a, region: {region}, url: '{1}'}}, {{name: b, region: {region}, url: '{1}/b'}}]}}",
            primary.url, shadow.url
        ));
        let mut tenant = all.tenants.get("acme").unwrap().clone();
        Arc::make_mut(&mut tenant.policy).allows_shadow = true;
        Arc::make_mut(&mut tenant.steering).residency = serde_json::from_value::<Residency>(json!(["here"])).unwrap();
        all.tenants.insert(tenant.name.clone(), tenant);
        all.budgets.insert(budget.name.clone(), budget.clone());
    })
    .await;
    let central = world.fund(&budget);
    (world, shadow, central)
}

/// Waits until the edge's metrics have `line`.
async fn shows(world: &TestEdge, line: &str) {
    let caller = world.caller();
    until(async || {
        caller.over(Transport::Plain1, caller.get("/metrics")).await.text().contains(line).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_copy_is_paid_by_its_budget_and_compared_and_nothing_waits_for_it() {
    let (world, shadow, _central) = start("here", 1_000_000, Behaviour::Late).await;
    assert_eq!(world.caller().chat(CHAT).await.text(), COMPLETION);
    shadow.open(1).await;
    assert_eq!(world.in_progress(), 0);
    assert_eq!(world.caller().chat(CHAT).await.text(), COMPLETION);
    shows(&world, r#"portolan_shadow_samples_total{shadow="new",result="busy"} 1"#).await;
    shadow.go_on();
    let receipts = world.receipts(3).await;
    assert!(receipts[..2].iter().all(|call| call.kind == ReceiptKind::Call && call.charges.is_empty()));
    let copy = &receipts[2];
    assert_eq!(
        (copy.kind, copy.tenant.as_str(), copy.charges[0].amount),
        (ReceiptKind::Shadow, "_mesh", Amount(37))
    );
    assert_eq!(copy.requested_model, "m".parse().ok());
    assert_eq!(shadow.requests()[0]["model"], "new");
    assert_eq!(world.records(3).await[2]["shadow_of"], receipts[0].request.to_string());
    shows(&world, r#"portolan_shadow_tokens_total{primary="m",shadow="new",side="shadow",kind="output"} 3"#)
        .await;
}

#[tokio::test]
async fn a_failed_copy_is_not_retried_and_its_receipt_is_spooled_before_the_level_is_known() {
    let (world, shadow, _central) = start("here", 1_000_000, Behaviour::Fail(500, "{}")).await;
    assert_eq!(world.caller().chat(CHAT).await.status, 200);
    let copy = world.receipts(2).await.into_iter().find(|one| one.kind == ReceiptKind::Shadow).unwrap();
    assert_eq!((copy.outcome, copy.cost.0, shadow.requests().len()), (Outcome::Failed, 0, 1));
}

#[tokio::test]
async fn requests_that_must_not_be_copied_reach_no_shadow() {
    let (world, shadow, _central) = start("here", 1_000_000, Behaviour::Complete).await;
    assert_eq!(world.caller().with_key("sk-other").chat(CHAT).await.status, 200);
    let with = |fields: &str| ("/v1/chat/completions", CHAT.replacen('{', &format!("{{{fields},"), 1));
    let image = r#"[{"type":"image_url","image_url":{"url":"data:image/png;base64,AAAA"}}]"#;
    let calls = [
        with(r#""tools":[{"type":"function","function":{"name":"f"}}]"#),
        ("/v1/chat/completions", CHAT.replace("\"hi\"", image)),
        ("/v1/responses", r#"{"model":"m","input":"hi"}"#.to_owned()),
        with(r#""store":true"#),
    ];
    for (path, body) in calls {
        let caller = world.caller();
        assert_eq!(caller.over(Transport::Plain1, caller.post(path, body)).await.status, 200);
    }
    shows(&world, r#"portolan_shadow_samples_total{shadow="new",result="ineligible"} 4"#).await;
    assert!(shadow.requests().is_empty());
    for (region, limit, reason) in [("there", 1_000_000, "residency"), ("here", 10, "budget")] {
        let (world, shadow, _central) = start(region, limit, Behaviour::Complete).await;
        assert_eq!(world.caller().chat(CHAT).await.status, 200);
        shows(&world, &format!(r#"portolan_shadow_samples_total{{shadow="new",result="{reason}"}} 1"#)).await;
        assert!(shadow.requests().is_empty());
    }
}

#[tokio::test]
async fn a_call_that_a_rule_confines_to_tagged_replicas_is_not_copied() {
    let (world, shadow, _central) = start("here", 1_000_000, Behaviour::Complete).await;
    let mut all = world.edge.snapshots.load().catalog().clone();
    let ruled =
        catalog("routes: [{name: r, targets: [tiny], rules: [{name: private, replica_tags: {pool: a}}]}]");
    let mut route = ruled.routes["r"].clone();
    route.targets[0].model = "m".parse().unwrap();
    all.routes.insert(route.name.clone(), route);
    let replica = &mut all.models.get_mut("m").unwrap().replicas[0];
    Arc::make_mut(&mut replica.policy).tags.insert("pool".to_owned(), "a".to_owned());
    world.install(2, all).await;
    let body = CHAT.replace(r#""m""#, r#""r""#);
    until(async || (world.caller().chat(body.clone()).await.status == 200).then_some(())).await;
    shows(&world, r#"portolan_shadow_samples_total{shadow="new",result="ineligible"}"#).await;
    assert!(shadow.requests().is_empty());
}

#[tokio::test]
async fn another_tenants_private_model_gets_no_copy() {
    let (world, shadow, _central) = start("here", 1_000_000, Behaviour::Complete).await;
    let mut private = world.edge.snapshots.load().catalog().clone();
    Arc::make_mut(&mut private.models.get_mut("new").unwrap().policy)
        .audience
        .0
        .insert("other".parse().unwrap());
    world.install(2, private).await;
    assert_eq!(world.caller().chat(CHAT).await.text(), COMPLETION);
    shows(&world, r#"portolan_shadow_samples_total{shadow="new",result="ineligible"} 1"#).await;
    assert!(shadow.requests().is_empty());
}
