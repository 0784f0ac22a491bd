//! Each call ends exactly once and never hangs: it completes, returns an error, or loses its connection. A stream is
//! never silently truncated, and no client receives bytes of another call.
//!
//! A client may give up before the mesh's deadline. That is a violation too, unless its edge or its upstream was silent.

use super::{Violation, violation};
use crate::evidence::Evidence;
use crate::faults::MachineKind;
use crate::history::{CallOutcome, InjectedFault, ObservedCall};

/// Faults that leave others waiting without an error.
const SILENT: [&str; 8] =
    ["pause", "partition", "cut_region", "flap", "power_off", "lose_region", "degrade", "hang"];

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let mut found = Vec::new();
    for call in &evidence.history.calls {
        let wrong = match call.outcome {
            CallOutcome::Open | CallOutcome::Abandoned => "never ended",
            CallOutcome::Late => "hung until its caller lost patience",
            CallOutcome::Short => "ended as if it were whole, and was not",
            CallOutcome::Foreign => "got the answer to another call",
            CallOutcome::Complete
            | CallOutcome::Refused
            | CallOutcome::Replayed
            | CallOutcome::Failed
            | CallOutcome::Broken
            | CallOutcome::HungUp
            | CallOutcome::Unreachable => continue,
        };
        // A process that stands still, or a network that says nothing, may keep a caller waiting.
        if call.outcome == CallOutcome::Late
            && (is_edge_silent(evidence, call) || waits_for_upstream(evidence, call))
        {
            continue;
        }
        found.push(violation("outcomes", call.ended, format!("a call {wrong}: {call:?}")));
    }
    found
}

fn is_edge_silent(evidence: &Evidence, call: &ObservedCall) -> bool {
    let machines = [call.edge.clone(), format!("callers-{}", call.region)];
    silent_faults(evidence, call).any(|fault| machines.iter().any(|name| fault.machines.contains(name)))
}

/// Whether the client gave up before the deadline, while an upstream had its request or was silenced by a fault.
fn waits_for_upstream(evidence: &Evidence, call: &ObservedCall) -> bool {
    let is_before_deadline = call.ended.is_some_and(|ended| ended < call.started + evidence.facts.deadline);
    let attempts = || evidence.history.served.iter().filter(|served| served.call == Some(call.id));
    let is_open = attempts().any(|served| served.ended.is_none() || served.ended >= call.ended);
    let is_silenced = silent_faults(evidence, call).any(|fault| {
        let mut senders = attempts().filter_map(|served| served.by.as_ref());
        if fault.what == "hang" {
            // A server that hangs still records its requests, so it excuses no call that only others received.
            return attempts().next().is_none()
                || attempts().any(|served| fault.machines.contains(&served.server));
        }
        evidence.hits(fault, MachineKind::Model) || senders.any(|name| fault.machines.contains(name))
    });
    is_before_deadline && (is_open || is_silenced)
}

fn silent_faults<'a>(
    evidence: &'a Evidence,
    call: &'a ObservedCall,
) -> impl Iterator<Item = &'a InjectedFault> {
    evidence.history.struck.iter().filter(|fault| {
        SILENT.contains(&fault.what)
            && call.ended >= Some(fault.at)
            && fault.healed.is_none_or(|healed| healed >= call.started)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::{at, evidence, struck};

    #[test]
    fn a_call_that_hangs_or_is_short_or_not_its_own_is_found() {
        for outcome in [CallOutcome::Open, CallOutcome::Late, CallOutcome::Short, CallOutcome::Foreign] {
            let mut evidence = evidence();
            evidence.history.calls[0].outcome = outcome;
            assert_eq!(judge(&evidence).len(), 1, "{outcome:?}");
        }
    }

    #[test]
    fn a_call_may_hang_at_an_edge_that_stands_still() {
        let mut evidence = evidence();
        evidence.history.calls[0].outcome = CallOutcome::Late;
        evidence.history.struck.push(struck("pause", "edge-eu", 50));
        assert_eq!(judge(&evidence), []);
        evidence.history.struck[0].healed = Some(at(60));
        assert_eq!(judge(&evidence).len(), 1, "it stood still before the call began");
    }

    #[test]
    fn a_silent_upstream_excuses_a_late_call_only_before_the_deadline() {
        let mut evidence = evidence();
        evidence.history.calls[0].outcome = CallOutcome::Late;
        evidence.history.calls[0].ended = Some(at(25_100));
        evidence.facts.deadline = std::time::Duration::from_secs(600);
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.struck.push(struck("hang", "model-us", 50));
        assert_eq!(judge(&evidence).len(), 1, "another server had the call");
        evidence.history.struck.push(struck("hang", "model-eu", 50));
        assert_eq!(judge(&evidence), []);
        evidence.facts.deadline = std::time::Duration::from_secs(20);
        assert_eq!(judge(&evidence).len(), 1);
    }
}
