//! Nodes are upgraded one at a time to the newest format level, and some go back. No invariant is violated, the level
//! rises only after the last node is upgraded, and every node then learns of it.

#![cfg(test)]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use simulations::play::{PlayOptions, play};
use simulations::scenario::Scenario;
use simulations::schedule::Schedule;

#[test]
#[ignore = "long; `.ci/full slow` runs it"]
fn the_level_rises_after_the_last_upgrade_and_reaches_every_node() {
    // The nodes start two levels behind, and then one.
    for seed in [1, 2] {
        check_upgrade(seed);
    }
}

fn check_upgrade(seed: u64) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios/rolling-upgrade.toml");
    let scenario = Arc::new(Scenario::load(&file).unwrap());
    let schedule = Arc::new(Schedule::draw(&scenario, seed));
    let outcome = play(&scenario, &schedule, &PlayOptions::default());
    assert_eq!(outcome.violations, []);

    let newest = format!("the mesh uses a new level level={}", wire::LEVEL);
    let raised = outcome.evidence.log.iter().filter(|line| line.text.starts_with(&newest));
    let raised: Vec<_> = raised.map(|line| (line.at, line.machine.as_str())).collect();
    // The scenario asks for the level from 14 s on, and stops the last old edge after 24 s.
    let last_upgrade = Mono::default() + Duration::from_secs(24);
    assert!(raised.iter().all(|(at, _)| *at >= last_upgrade), "{raised:?}");
    for node in ["central-eu", "central-us", "central-ap", "edge-eu", "edge-eu-2", "edge-us", "edge-us-2"] {
        assert!(raised.iter().any(|(_, name)| *name == node), "{node}: {raised:?}");
    }
}
