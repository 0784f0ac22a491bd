//! Tests the live view of a mesh under demo traffic, through the loss of a region and of central's majority.

use serde_json::Value;
use tests::client::{TestClient, get};
use tests::mesh::{Mesh, kill};
use tests::until::until;

#[tokio::test]
#[ignore = "long; `.ci/full slow` runs it"]
async fn the_live_view_follows_demo_traffic_through_a_lost_region_and_a_lost_majority() {
    let mesh = Mesh::start_with(env!("CARGO_BIN_EXE_node"), &["--traffic"]);
    let summary =
        wait_for(&mesh, "local, cross-region and provider flows, with spend", "/v1/live", |summary| {
            [("eu", "eu"), ("eu", "us"), ("us", "provider:nimbus")]
                .iter()
                .all(|flow| has_flow(summary, *flow))
                && summary["spend_today"]["cost"].as_u64() > Some(0)
        })
        .await;
    assert!(list(&summary["regions"]).iter().all(|region| region["coordinates"].is_object()), "{summary}");

    let resident = "/v1/live?tenant=globex";
    let summary =
        wait_for(&mesh, "globex's flows", resident, |summary| has_flow(summary, ("eu", "eu"))).await;
    assert!(list(&summary["flows"]).iter().all(|flow| flow["from"] == "eu"), "{summary}");
    assert_eq!(region(&summary, "us")["allowed"], false);

    kill(mesh.edge("us").pid);
    kill(mesh.node("central-us").pid);
    let summary = wait_for(&mesh, "us down, and flows around it", "/v1/live", |summary| {
        region(summary, "us")["state"] == "down" && has_flow(summary, ("ap", "eu"))
    })
    .await;
    assert_eq!(summary["missing_edges"][0], "edge-us");
    assert!(region(&summary, "us")["traffic"].is_null() && !has_flow(&summary, ("us", "us")), "{summary}");
    wait_for(&mesh, "northwind served around us", "/v1/live?tenant=northwind", |summary| {
        let totals = &summary["totals"];
        let is_served = totals["rate"].as_f64() > Some(0.0) && totals["failure_rate"].as_f64() <= Some(0.0);
        is_served && has_flow(summary, ("eu", "provider:cirrus")) && !has_flow(summary, ("eu", "us"))
    })
    .await;
    wait_for(&mesh, "a point and the failover's mark", "/v1/live/series", |series| {
        let is_failover = |mark: &Value| mark["kind"] == "region_down" && mark["subject"] == "us";
        !list(&series["points"]).is_empty() && list(&series["marks"]).iter().any(is_failover)
    })
    .await;

    kill(mesh.node("central-ap").pid);
    let summary = wait_for(&mesh, "traffic without a majority", "/v1/live", |summary| {
        summary["has_majority"] == false
            && summary["attention"][0]["kind"] == "no_majority"
            && summary["totals"]["rate"].as_f64() > Some(0.0)
    })
    .await;
    assert_eq!(summary["leader"], Value::Null, "{summary}");
}

/// Asks `central-eu` until its response `is_wanted`.
async fn wait_for(mesh: &Mesh, what: &str, path: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    let client = TestClient::operator(&mesh.facts.operator, "central-eu");
    let url = format!("https://{}", mesh.facts.admin[0]);
    until(what, async || Some(client.send(&url, get(path, "")).await.unwrap().json()).filter(&is_wanted))
        .await
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn region<'a>(summary: &'a Value, name: &str) -> &'a Value {
    list(&summary["regions"]).iter().find(|region| region["name"] == name).unwrap_or(&Value::Null)
}

fn has_flow(summary: &Value, (from, to): (&str, &str)) -> bool {
    list(&summary["flows"]).iter().any(|flow| flow["from"] == from && flow["to"] == to)
}
