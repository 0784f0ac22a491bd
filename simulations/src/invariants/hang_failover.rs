//! New calls leave an upstream that hangs, and return once it answers. Only scenarios with `expect.diverted` are judged,
//! because every call needs an alternative.

use super::{Violation, violation};
use crate::evidence::Evidence;
use crate::history::{CallOutcome, ObservedCall};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let Some(expected) = &evidence.facts.expect.diverted else { return Vec::new() };
    let history = &evidence.history;
    let mut found = Vec::new();
    for fault in history.struck.iter().filter(|fault| fault.what == "hang") {
        let reached = |call: &&ObservedCall| {
            history
                .served
                .iter()
                .any(|served| served.call == Some(call.id) && fault.machines.contains(&served.server))
        };
        let during = history.calls.iter().filter(|call| {
            call.started >= fault.at && fault.healed.is_none_or(|healed| call.started < healed)
        });
        let taken = during.clone().filter(reached).count();
        if taken > expected.max_calls {
            found.push(format!("{:?} took {taken} calls while it hung", fault.machines));
        }
        let later = during.filter(|call| call.started >= fault.at + expected.within.most);
        let lost = later.filter(|call| !matches!(call.outcome, CallOutcome::Complete | CallOutcome::HungUp));
        found.extend(lost.map(|call| format!("a call was not diverted: {call:?}")));
        if let Some(healed) = fault.healed {
            let span = healed..healed + expected.returns_within.most;
            if history.calls.iter().filter(|call| span.contains(&call.started)).filter(reached).count() < 3 {
                found.push(format!("calls did not return to {:?}", fault.machines));
            }
        }
    }
    found.into_iter().map(|what| violation("diverted", None, what)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples;

    #[test]
    fn too_many_calls_a_lost_call_and_no_return_are_found() {
        let mut evidence = samples::evidence();
        evidence.history.struck.push(samples::struck("hang", &samples::served().server, 0));
        let expect = |calls| {
            toml::from_str(&format!(
                "diverted = {{within = '0s', max_calls = {calls}, returns_within = '1s'}}"
            ))
        };
        evidence.facts.expect = expect(1).unwrap();
        assert_eq!(judge(&evidence), []);
        evidence.facts.expect = expect(0).unwrap();
        evidence.history.calls[0].outcome = CallOutcome::Late;
        evidence.history.struck[0].healed = Some(samples::at(60_000));
        assert_eq!(judge(&evidence).len(), 3);
    }
}
