//! Reports of spending over the receipts that an edge sends.

use base::{Incarnation, NanoUsd, RequestId, ServiceTier, Tokens, Usage, WallMs};
use serde_json::Value;
use wire::ledger::{Outcome, Receipt, ReceiptBatch, ReceiptKind};

use super::*;

const CATALOG: &str = "
tenants: [{name: acme, labels: {team: ads}}]
providers:
  - name: p
    base_url: 'http://127.0.0.1:9'
    credential: sk-provider
    default_prices: {service_tiers: {flex: {times: 0.5}}, web_search: 0.01}
models: [{name: 'p/*', provider: p, flat_price: true, price: {input: 1, output: 2}}, {name: m, provider: p, price: {input: 1, output: 2}}]
budgets: [{name: b, tenant: acme, unit: usd, window: total, limit: 10}]
";
const HOUR_MS: u64 = 3_600_000;

#[tokio::test]
async fn a_report_has_exactly_its_period_one_row_for_a_model_and_says_when_it_is_final() {
    let (world, _edge, start) = with_receipts().await;
    let period = |from_minute: u64, to_minute: u64| {
        let [since, until] = [from_minute, to_minute].map(|minute| rfc3339(start + minute * 60_000));
        format!("since={since}&until={until}")
    };
    let is_final = async || get(&world, &format!("/v1/usage?{}", period(0, 180))).await["final"] == true;
    vault::until(&runtime::Host::real(), is_final).await;
    for (from, to, cost) in [(0, 180, 15), (10, 130, 7), (11, 131, 14), (11, 40, 0)] {
        let report = get(&world, &format!("/v1/usage?by=model&{}", period(from, to))).await;
        let expected = if cost > 0 { vec![("m".to_owned(), false, cost)] } else { Vec::new() };
        assert_eq!((rows(&report, "model"), &report["final"]), (expected, &json!(true)), "{report}");
        let spend = get(&world, &format!("/v1/spend?model=p/m&{}", period(from, to))).await;
        let charted: i64 =
            spend["rows"][0]["costs"].as_array().into_iter().flatten().filter_map(Value::as_i64).sum();
        assert_eq!((&spend["total"]["cost"], charted), (&json!(cost), cost), "{spend}");
        let csv = async |route: &str| {
            world
                .exchange(Method::GET, &format!("{route}&by=tenant,day&{}", period(from, to)), Value::Null)
                .await
        };
        assert_eq!(csv("/v1/usage?format=csv").await, csv("/v1/spend?format=statement").await);
    }
    let reversed = format!("/v1/usage?{}", period(180, 0));
    assert!(world.admin_request::<Value>(Method::GET, &reversed, Value::Null).await.is_err());
    let open = get(&world, "/v1/usage?since=1d").await;
    assert_eq!(
        (&open["final"], &open["rows"][0]["calls"], &open["rows"][0]["failed"]),
        (&json!(false), &json!(4), &json!(1))
    );
    assert_eq!(get(&world, "/v1/usage").await.as_array().unwrap().len(), 1);
    world.stop().await;
}

#[tokio::test]
async fn a_correction_is_a_row_of_its_own_on_every_page_and_in_the_total() {
    let (world, _edge, _start) = with_receipts().await;
    for (direction, amount) in [("charge", 100), ("credit", 30)] {
        let body = json!({"reason": direction, direction: amount});
        world.admin_request::<Value>(Method::POST, "/v1/budgets/b/corrections", body).await.unwrap();
    }
    let first = get(&world, "/v1/usage?by=tenant&limit=1").await;
    assert_eq!(rows(&first, "tenant"), [("acme".to_owned(), false, 15)]);
    let cursor = first["next"].as_str().unwrap().replace('"', "%22");
    let second = get(&world, &format!("/v1/usage?by=tenant&limit=1&cursor={cursor}")).await;
    assert_eq!(
        (rows(&second, "tenant"), &second["next"]),
        (vec![("acme".to_owned(), true, 70)], &Value::Null)
    );
    let labelled = get(&world, "/v1/usage?by=label:team&kind=correction").await;
    assert_eq!(rows(&labelled, "label:team"), [("ads".to_owned(), true, 70)]);
    assert_eq!(rows(&get(&world, "/v1/usage?by=tenant&kind=call").await, "tenant").len(), 1);
    let all_time: Vec<api::UsageRow> = serde_json::from_value(get(&world, "/v1/usage").await).unwrap();
    let all_time: Vec<_> = all_time.iter().map(|row| (row.correction, row.cost)).collect();
    assert!(
        all_time.len() == 2 && all_time.contains(&(false, 15)) && all_time.contains(&(true, 70)),
        "{all_time:?}"
    );
    let spend = get(&world, "/v1/spend?by=tenant").await;
    assert_eq!((&spend["total"]["cost"], &spend["rows"][0]["correction"]), (&json!(85), &json!(true)));
    world.stop().await;
}

#[tokio::test]
async fn repricing_at_an_unchanged_price_keeps_the_providers_tiers_and_fees_and_the_regional_surcharge() {
    let (world, mut edge, incarnation) = with_edge().await;
    let plain = Usage::of_text(Tokens(1_000), Tokens(0));
    let charged = [
        (Usage { service_tier: Some(ServiceTier::Flex), ..plain }, 500_000),
        (Usage { web_searches: 1, ..plain }, 11_000_000),
        (Usage { regional: Some(true), ..plain }, 1_100_000),
    ];
    let at = runtime::Host::real().wall().as_millis() - 60_000;
    let receipts = charged.map(|(usage, cost)| Receipt { usage, ..receipt(at, "m", cost) });
    send(&mut edge, incarnation, receipts.into()).await;
    let body = json!({"model": "m", "since": "1h", "reason": "nothing is wrong"});
    let done: api::RepriceResponse =
        world.admin_request(Method::POST, "/v1/usage/reprice", body).await.unwrap();
    assert_eq!((done.cost_before, done.requests, done.decision), (NanoUsd(12_600_000), 0, None));
    world.stop().await;
}

/// A mesh with receipts of one model under both its names, and the start of the hour of the first.
async fn with_receipts() -> (TestMesh, EdgeSession, u64) {
    let (world, mut edge, incarnation) = with_edge().await;
    let start = (runtime::Host::real().wall().as_millis() / HOUR_MS - 5) * HOUR_MS;
    let calls = [(10, "p/m", 1), (50, "m", 2), (90, "p/m", 4), (130, "m", 8)];
    let receipts = calls.map(|(minute, model, cost)| receipt(start + minute * 60_000, model, cost));
    send(&mut edge, incarnation, receipts.into()).await;
    (world, edge, start)
}

async fn with_edge() -> (TestMesh, EdgeSession, Incarnation) {
    let world = TestMesh::start().await;
    world.admin_request::<Value>(Method::POST, "/v1/apply", files(CATALOG)).await.unwrap();
    let mut edge = world.edge("e1", 1, None).await;
    let welcome = if let ToEdge::Welcome(welcome) = edge.next().await { Some(welcome) } else { None };
    (world, edge, welcome.unwrap().incarnation)
}

/// A call that costs one nano-dollar has failed.
fn receipt(at: u64, model: &str, cost: u64) -> Receipt {
    Receipt {
        tenant: "acme".parse().unwrap(),
        model: model.parse().ok(),
        cost: NanoUsd(cost),
        outcome: if cost == 1 { Outcome::Failed } else { Outcome::Complete },
        ..Receipt::blank(ReceiptKind::Call, RequestId(1), WallMs::from_millis(at), "eu".parse().unwrap())
    }
}

async fn send(edge: &mut EdgeSession, incarnation: Incarnation, receipts: Vec<Receipt>) {
    edge.write(&ToCentral::Receipts(ReceiptBatch { incarnation, first: 0, receipts })).await;
    edge.until(|message| matches!(message, ToEdge::ReceiptsApplied { .. })).await;
}

async fn get(world: &TestMesh, path: &str) -> Value {
    world.admin_request(Method::GET, path, Value::Null).await.unwrap()
}

/// Each row's value, whether it is a correction, and its cost.
fn rows(report: &Value, by: &str) -> Vec<(String, bool, i64)> {
    let row = |row: &Value| {
        (
            row["values"][by].as_str().unwrap().to_owned(),
            row["correction"] == true,
            row["cost"].as_i64().unwrap(),
        )
    };
    report["rows"].as_array().unwrap().iter().map(row).collect()
}

fn rfc3339(ms: u64) -> String {
    WallMs::from_millis(ms / 1_000 * 1_000).timestamp().to_string()
}
