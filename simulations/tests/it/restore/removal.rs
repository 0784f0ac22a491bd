//! Under load, central recovers from a lost majority, and removes a dead machine and a running region.

use super::*;

const RECOVERY: &str = "/v1/recovery";
const REMOVALS: &str = "/v1/removals";

#[test]
fn survivors_continue_from_the_newest_log_and_every_call_is_counted_once() {
    run(&EngineOptions::seed(1), |world| Box::pin(two_of_five_survive(world))).unwrap();
}

#[test]
fn a_lost_edge_stops_no_other_and_lost_members_cannot_return() {
    run(&EngineOptions::seed(2), |world| Box::pin(one_of_three_survives(world))).unwrap();
}

#[test]
fn a_removed_region_returns_its_credit_although_it_had_the_leader() {
    // With the first seed, the edge is attached to the removed member when it stops.
    for seed in [3, 4] {
        run(&EngineOptions::seed(seed), |world| Box::pin(removed(world))).unwrap();
    }
}

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn recoveries_and_removals_hold_their_invariants_for_many_seeds() {
    for seed in 10..16 {
        run(&EngineOptions::seed(seed), |world| Box::pin(two_of_five_survive(world))).unwrap();
        run(&EngineOptions::seed(seed), |world| Box::pin(one_of_three_survives(world))).unwrap();
        run(&EngineOptions::seed(seed), |world| Box::pin(removed(world))).unwrap();
    }
}

async fn two_of_five_survive(world: World) {
    let drill = Drill::start(&world, vec!["us", "eu", "ap", "sa", "af"]).await;
    let operator = drill.mesh.operator();
    let others = ["central-us", "central-ap", "central-sa", "central-af"].map(|name| drill.machine(name));
    operator.transfer("central-eu", NodeId(3)).await.unwrap();
    drill.revoke_more().await;
    assert_refused(&drill, RECOVERY, json!({}), "in contact with a majority").await;

    // Only the edges can tell this node that the others run.
    world.partition(&[drill.machine("central-eu")], &others, CutMode::Drop);
    drill.mesh.apply("central-us", "tenants: [{name: late}]").await.unwrap();
    assert_refused(&drill, RECOVERY, json!({}), "is in contact with a majority").await;
    for machine in &others[1..] {
        machine.power_off(PowerLoss::Torn);
    }
    world.heal();
    let is_connected = async || operator.status("central-eu").await.unwrap().members[0].reachable;
    drill.until("the link between the survivors", is_connected).await;
    assert_refused(&drill, RECOVERY, json!({"lost": ["central-us"]}), "central-us is running").await;
    assert_refused(&drill, RECOVERY, json!({"lost": ["central-ap"]}), "does not answer either").await;

    let response = drill.post(RECOVERY, json!({})).await;
    assert_eq!(response["leader"], "central-us");
    assert_eq!(response["lost"], json!(["central-af", "central-ap", "central-sa"]));
    assert!(
        operator.catalog("central-eu").await.unwrap().catalog["tenants"].to_string().contains("\"late\"")
    );
    drill.machine("central-us").power_off(PowerLoss::Torn);
    drill.mesh.start("central-us");
    drill.finish(true).await;
    assert_eq!(drill.mesh.ended(), [] as [&str; 0]);
}

async fn one_of_three_survives(world: World) {
    let drill = Drill::start(&world, vec!["eu", "us", "ap"]).await;
    let operator = drill.mesh.operator();
    operator.transfer("central-eu", NodeId(1)).await.unwrap();
    drill.revoke_more().await;
    let lost = ["central-us", "central-ap", "edge-us"];
    for name in lost {
        drill.machine(name).power_off(PowerLoss::Torn);
    }
    drill.post(RECOVERY, json!({"lost": lost})).await;
    let client = SimClient::new(drill.clients.clone(), &secret("valid"));
    drill.until("the report", async || drill.awaited_edges().await == Some(0)).await;
    assert_eq!(client.chat("edge-eu", "cent", false).await.unwrap().status, 200);
    drill.served.lock().0 += 1;

    // Together they are a majority of the former cluster.
    drill.mesh.start("central-us");
    drill.mesh.start("central-ap");
    drill.until("the lost members stop", async || drill.mesh.ended().len() == 2).await;
    assert!(drill.mesh.ended().iter().all(|why| why.contains("was removed")), "{:?}", drill.mesh.ended());
    drill.finish(false).await;
    assert!(
        operator.ledger("central-eu").await.unwrap().rows[0].orphaned.0 > 0,
        "the lost edge's credit is reserved"
    );
}

async fn removed(world: World) {
    let drill = Drill::start(&world, vec!["eu", "us", "ap"]).await;
    let operator = drill.mesh.operator();
    let changes = "budgets: [{name: all, tenant: acme, unit: usd, window: total, limit: 100}]\n\
                   tenants: [{name: bound, residency: [us]}]";
    drill.mesh.apply("central-eu", changes).await.unwrap();
    operator.transfer("central-eu", NodeId(2)).await.unwrap();
    assert_refused(&drill, REMOVALS, json!({"region": "us"}), "nowhere to go").await;
    assert_refused(&drill, REMOVALS, json!({"region": "sa"}), "no node of region sa").await;
    for machine in ["central-ap", "edge-us"] {
        assert_refused(&drill, REMOVALS, json!({"machine": machine}), "is running").await;
    }
    drill.machine("central-ap").power_off(PowerLoss::Torn);
    let region = json!({"region": "us", "force": true});
    assert_refused(&drill, REMOVALS, region.clone(), "no running majority").await;

    let is_done = async || {
        let pending = operator.ask::<Vec<Value>>("central-eu", Method::GET, REMOVALS, &Value::Null).await;
        pending.is_ok_and(|rows| rows.is_empty())
    };
    for request in [json!({"machine": "central-ap"}), region.clone(), region] {
        drill.post(REMOVALS, request).await;
        drill.until("the removal", &is_done).await;
    }
    assert_refused(&drill, REMOVALS, json!({"region": "eu", "force": true}), "the last region").await;
    drill.until("both nodes stop", async || drill.mesh.ended().len() == 2).await;
    assert!(drill.mesh.ended().iter().all(|why| why.contains("was removed")), "{:?}", drill.mesh.ended());

    let nodes =
        operator.ask::<Vec<Value>>("central-eu", Method::GET, "/v1/nodes", &Value::Null).await.unwrap();
    let valid: Vec<_> =
        nodes.iter().filter(|node| node["state"] != "revoked").map(|node| &node["region"]).collect();
    assert_eq!((nodes.len(), json!(valid)), (5, json!(["eu", "eu"])));
    drill.mesh.stop("edge-eu");
    let is_settled = async || {
        let row = operator.ledger("central-eu").await.unwrap().rows.remove(0);
        row.balanced
            && row.orphaned.0 + row.outstanding.0 == 0
            && row.receipts.0 == drill.served.lock().0 * CENT
    };
    drill.until("a receipt for every call, and no credit left behind", is_settled).await;
}

async fn assert_refused(drill: &Drill, path: &str, request: Value, why: &str) {
    let refusal =
        drill.mesh.operator().ask::<Value>("central-eu", Method::POST, path, &request).await.unwrap_err();
    assert!(format!("{refusal:?}").contains(why), "{request}: {refusal:?}");
}
