//! Tests of the status of many models, and of the conditions under which `apply` gives up.

use central_api::{PlacementReason, PlacementReasonKind};
use serde_json::json;

use super::*;

#[test]
fn two_hundred_models_fit_a_screen_with_their_problems_first() {
    let mut now = with_a_broken_node();
    for number in 0..200 {
        let kind = if number < 192 { PlacementReasonKind::Idle } else { PlacementReasonKind::NoRoom };
        add(&mut now, &format!("m{number}"), kind, number >= 192, 0);
    }
    let text = status::describe(&now, status::MAX_ROWS);
    assert!(text.lines().count() < 35, "{text}");
    assert!(text.find("m199 ").unwrap() < text.find("m0 ").unwrap(), "{text}");
    assert!(text.contains("not shown: 180 idle") && text.contains("m196 and 3 more: why"), "{text}");
    assert!(status::describe(&now, usize::MAX).lines().count() > 200);
}

#[test]
fn only_a_model_that_cannot_start_blocks_a_rollout_and_only_once_the_others_have_loaded() {
    let mut now = with_a_broken_node();
    assert!(blockers(&now).is_empty());
    add(&mut now, "broken", PlacementReasonKind::StartFailed, true, 1);
    assert_eq!(blockers(&now), ["broken: why"]);
    add(&mut now, "retried", PlacementReasonKind::StartFailed, true, 1);
    assert!(blockers(&now).is_empty());
}

fn with_a_broken_node() -> PlacementResponse {
    let fleet = json!({
        "nodes": [8], "gpu_gb": 80, "cost_percent": 100, "replicas": [], "troubles": ["a start failed on n1"],
        "inventory": [{"name": "n1", "gpus": 8, "gpu_gb": 80, "failing": true}],
        "models": {"broken": {"failing": true, "backing_off": false, "lacks_room": false}},
    });
    let response =
        json!({"auto": true, "fleets": {"eu": fleet}, "goals": {}, "lagging": ["eu"], "waves": []});
    serde_json::from_str(&response.to_string()).unwrap()
}

fn add(now: &mut PlacementResponse, name: &str, kind: PlacementReasonKind, problem: bool, starting: u32) {
    let reason = Some(PlacementReason { kind, message: "why".to_owned(), problem });
    now.models
        .insert(name.parse().unwrap(), PlacedModelRow { starting, reason, ..PlacedModelRow::default() });
}
