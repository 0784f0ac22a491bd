//! Tests that a central node which was away for longer than the Raft log reaches fetches the audit records that it
//! missed, and that all nodes keep theirs through a power loss once snapshots have replaced the log.

#![cfg(test)]

use std::time::Duration;

use central_core::audit::{AuditEntry, AuditVerifier};
use simulations::deployment::{Deployment, MeshLayout};
use simulations::engine::{EngineOptions, Link, PowerLoss, World, run};

const CENTRALS: [&str; 3] = ["central-eu", "central-us", "central-ap"];
const SECOND: Duration = Duration::from_secs(1);

/// More log entries than are kept behind a snapshot.
const CHANGES: u64 = 2_200;

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn audit_records_survive_snapshots_and_reach_a_node_that_was_away() {
    run(&EngineOptions::seed(5), |world| Box::pin(away(world))).unwrap();
}

async fn away(world: World) {
    world.default_link(Link { delay: Duration::from_millis(2), ..Link::default() });
    let layout = MeshLayout {
        centrals: vec!["eu", "us", "ap"],
        edges: vec!["eu"],
        models: vec!["eu"],
        ..MeshLayout::default()
    };
    let mesh = Deployment::new(&world, &layout).await.unwrap();
    for number in 1..=CHANGES {
        mesh.apply("central-eu", &format!("tenants: [{{name: t{number}}}]\n")).await.unwrap();
        if number == 10 {
            mesh.machine("central-ap").unwrap().crash();
        }
    }
    mesh.start("central-ap");
    let every: Vec<u64> = (1..=CHANGES).collect();
    assert_eq!(recorded_epochs(&world, &mesh, "central-ap").await, every);

    for name in CENTRALS {
        mesh.machine(name).unwrap().power_off(PowerLoss::Torn);
    }
    for name in CENTRALS {
        mesh.start(name);
    }
    for name in CENTRALS {
        assert_eq!(recorded_epochs(&world, &mesh, name).await, every, "{name}");
    }
}

/// The epochs in a node's verified export, in the order of their records.
pub(crate) async fn recorded_epochs(world: &World, mesh: &Deployment, node: &str) -> Vec<u64> {
    let began = world.now();
    let export = loop {
        match mesh.operator().audit_export(node).await {
            Ok(export) => break export,
            Err(error) => assert!(world.now().since(began) < 60 * SECOND, "{node}: {error:?}"),
        }
        world.sleep(SECOND / 2).await;
    };
    let mut verifier = AuditVerifier::default();
    export.lines().try_for_each(|line| verifier.push(line)).unwrap();
    verifier.finish().unwrap();
    export.lines().filter_map(|line| AuditEntry::parse(line)?.record()?.epoch).collect()
}
