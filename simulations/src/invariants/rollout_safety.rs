//! A rollout reaches its expected end and is never revived. No client gets a canary's error while the baseline is untried.
//! An aborted canary gets no call from an edge that has the abort, and a connected edge has it within a second.

use std::time::Duration;

use base::Mono;
use central_core::rollouts::RolloutPhase;

use super::config_propagation::WITHIN;
use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::history::{CallOutcome, ObservedCall, ObservedRollout, RolloutRead};

const ABORT_WITHIN: Duration = Duration::from_secs(1);

type Finding = (Option<Mono>, String);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let of_rollout = |rollout| phases(rollout).into_iter().chain(calls(evidence, rollout));
    summary("canary", evidence.history.rollouts.iter().flat_map(of_rollout))
}

fn phases(ObservedRollout { canary, reaches, reads, .. }: &ObservedRollout) -> Option<Finding> {
    let reached = reads.iter().find(|read| !read.phase.is_judged()).or_else(|| reads.last());
    if reached.is_none_or(|read| read.phase != *reaches) {
        return Some((
            None,
            format!("the rollout of {canary} should be {}, and reached {reached:?}", reaches.as_str()),
        ));
    }
    let mut since_abort = reads.iter().skip_while(|read| read.phase != RolloutPhase::Aborted);
    let revived = since_abort.find(|read| read.phase != RolloutPhase::Aborted)?;
    Some((Some(revived.at), format!("the aborted rollout of {canary} is {} again", revived.phase.as_str())))
}

fn calls(evidence: &Evidence, rollout: &ObservedRollout) -> Vec<Finding> {
    let ObservedRollout { baseline, canary, reads, .. } = rollout;
    let abort = reads.iter().find(|read| read.phase == RolloutPhase::Aborted);
    let finding = |call: &ObservedCall| {
        let reached = |model: &str| {
            evidence.history.served.iter().any(|served| served.call == Some(call.id) && served.model == model)
        };
        if !reached(canary) {
            return None;
        }
        if abort.is_some_and(|abort| knows_of(evidence, call, abort)) {
            return Some((call.sent, format!("{canary} got a call after its abort: {call:?}")));
        }
        (call.outcome == CallOutcome::Refused && !reached(baseline)).then(|| {
            (call.ended, format!("a call failed at {canary} and never reached {baseline}: {call:?}"))
        })
    };
    evidence.history.calls.iter().filter(|call| call.model == *baseline).filter_map(finding).collect()
}

/// Whether the call's edge had the abort when the call was sent, or should have had it.
fn knows_of(evidence: &Evidence, call: &ObservedCall, abort: &RolloutRead) -> bool {
    let Some(sent) = call.sent else { return false };
    let mut applied = evidence.epochs.iter().filter(|applied| applied.edge == call.edge && applied.at < sent);
    let calm_since = Mono::ZERO + abort.at.since(Mono::ZERO).saturating_sub(WITHIN);
    let is_undisturbed = evidence
        .history
        .struck
        .iter()
        .all(|fault| fault.at > sent || fault.healed.is_some_and(|at| at < calm_since));
    applied.any(|applied| applied.epoch >= abort.epoch) || (is_undisturbed && sent > abort.at + ABORT_WITHIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples;

    /// A call that the canary answered, in a rollout that was aborted long afterwards.
    fn evidence() -> Evidence {
        let mut evidence = samples::evidence();
        evidence.history.served[0].model = "new".into();
        let read = RolloutRead {
            at: Mono::ZERO + Duration::from_secs(3_600),
            phase: RolloutPhase::Aborted,
            epoch: 99,
        };
        let baseline = evidence.history.calls[0].model.clone();
        let canary = "new".into();
        evidence.history.rollouts.push(ObservedRollout {
            baseline,
            canary,
            reaches: read.phase,
            reads: vec![read],
        });
        evidence
    }

    #[test]
    fn a_late_call_a_failed_one_a_revival_and_a_wrong_end_are_found() {
        assert_eq!(judge(&evidence()), []);
        type Change = fn(&mut Evidence);
        let changes: [(Change, &str); 4] = [
            (
                |evidence| evidence.history.calls[0].sent = Some(Mono::ZERO + Duration::from_secs(3_602)),
                "after its abort",
            ),
            (|evidence| evidence.history.calls[0].outcome = CallOutcome::Refused, "never reached"),
            (|evidence| evidence.history.rollouts[0].reaches = RolloutPhase::Promoted, "should be promoted"),
            (
                |evidence| {
                    let reads = &mut evidence.history.rollouts[0].reads;
                    reads.push(RolloutRead { phase: RolloutPhase::Running, ..reads[0] });
                },
                "running again",
            ),
        ];
        for (change, expected) in changes {
            let mut evidence = evidence();
            change(&mut evidence);
            assert!(judge(&evidence)[0].what.contains(expected), "{expected}");
        }
    }
}
