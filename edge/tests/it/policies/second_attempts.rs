//! Hedges and continued streams stay at their model, but may reach its replica in another region.

use futures_util::future::{Either, join_all, select};
use serde_json::{Value, json};
use wire::catalog::Operation;
use wire::regions::{PlanMetadata, TrafficTable};

use super::entries::{CHAT, Entry};
use super::mesh::PolicyEdge;
use super::rows::{Outcome, Policy};
use super::upstream::{CUT, STALL};
use super::{MAIL, outcome};
use crate::stage::until;

/// The policies that tell replicas apart or edit the request, and what the replica abroad receives under each.
const ROWS: [(Policy, Outcome); 5] = [
    (Policy::None, Outcome::Sent),
    (Policy::ModelResidency, Outcome::Withheld),
    (Policy::RuleTags, Outcome::Withheld),
    (Policy::TenantMask, Outcome::Masked),
    (Policy::Prompt, Outcome::Prompted),
];

/// Sends a stream that servers treat as `marker` says, and waits until it has ended or both replicas have it.
async fn check((policy, expected): (Policy, Outcome), marker: &str, adjust: fn(&mut Value)) {
    let edge = Box::pin(PolicyEdge::start_in_two_regions()).await;
    edge.apply(policy, adjust).await;
    let handle = &edge.world.edge;
    let mut plan = PlanMetadata::default();
    let stamp = handle.snapshots.load().stamp();
    plan.ids.reassign(handle.snapshots.load().catalog(), std::iter::empty(), base::level::NEWEST_LEVEL);
    handle.install_plan(&TrafficTable { stamp, ..TrafficTable::default() }, plan);
    until(async || handle.has_router("other").then_some(())).await;
    let mut body = Entry::Openai(Operation::Chat).body("other", &format!("{marker} {MAIL}"));
    body["stream"] = json!(true);
    let at_both = until(async || edge.own.received(marker).pop().zip(edge.other.received(marker).pop()));
    let response =
        match select(Box::pin(edge.send(edge.post(CHAT, body.to_string()))), Box::pin(at_both)).await {
            Either::Left((response, _at_both)) => response.text(),
            Either::Right(_in_progress) => String::new(),
        };
    assert!(!edge.own.received(marker).is_empty(), "{policy:?}: {response}");
    assert_eq!(outcome(&edge.other.received(marker)), Some(expected), "{policy:?}: {response}");
}

#[tokio::test]
async fn policies_hold_for_a_hedge_in_another_region() {
    fn hedged(config: &mut Value) {
        config["other"]["serving"] = json!({"speed": {
            "first_token_ms": 10, "prefill_tokens_per_s": 10_000, "decode_tokens_per_s": 100, "slots": 8,
        }});
    }
    fn hedged_until_a_timeout(config: &mut Value) {
        hedged(config);
        config["other"]["timeouts"] = json!({"total_ms": 4_000});
    }
    join_all(ROWS.map(|row| {
        check(row, STALL, if row.1 == Outcome::Withheld { hedged_until_a_timeout } else { hedged })
    }))
    .await;
}

#[tokio::test]
async fn policies_hold_for_a_continuation_in_another_region() {
    for row in ROWS {
        check(row, CUT, |config| config["other"]["continuation"] = json!({"prefill": "vllm"})).await;
    }
}
