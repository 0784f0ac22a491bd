//! A full replica keeps serving, whatever the gateway was told about it. In the period that a crowd's `steady` names, it
//! gets enough answers, nine of its calls in ten end in time, and refused calls cost nothing.

use super::{Violation, violation};
use crate::evidence::Evidence;
use crate::history::{CallOutcome, ObservedCall};
use crate::scenario::SteadyState;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let crowds = evidence.facts.crowds.iter();
    crowds.filter_map(|(tenant, crowd)| judge_crowd(evidence, tenant, crowd.steady?)).collect()
}

fn judge_crowd(evidence: &Evidence, tenant: &String, steady: SteadyState) -> Option<Violation> {
    let own = || evidence.history.calls.iter().filter(|call| call.crowd.as_ref() == Some(tenant));
    let first = own().map(|call| call.started).min().unwrap_or_default();
    let period = first + steady.during.least..first + steady.during.most;
    let count = |test: &dyn Fn(&ObservedCall) -> bool| {
        own().filter(|call| period.contains(&call.started) && test(call)).count()
    };
    let is_charged = |call: &ObservedCall| {
        evidence
            .records
            .iter()
            .any(|record| record.cost > 0 && Some(&record.request) == call.request.as_ref())
    };
    let calls = count(&|_| true);
    let answers = count(&|call| call.outcome == CallOutcome::Complete);
    let late = count(&|call| call.ended.is_none_or(|ended| ended > call.started + steady.within.most));
    let charged = count(&|call| call.outcome == CallOutcome::Refused && is_charged(call));
    (answers < steady.answers || late * 10 > calls || charged > 0).then(|| {
        let what = format!("of {calls} calls of {tenant}, {answers} were answered, {late} ended late, and {charged} paid for a refusal");
        violation("steady", Some(period.start), what)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples::{crowded, evidence};

    #[test]
    fn too_few_answers_late_calls_and_charged_refusals_are_found() {
        let found = |answers: usize, within: &str, outcome| {
            let mut evidence = evidence();
            let steady = format!("during = '0s..9s'\nanswers = {answers}\nwithin = '{within}'");
            evidence.facts.crowds = crowded().facts.crowds;
            evidence.facts.crowds.get_mut("gold").unwrap().steady = Some(toml::from_str(&steady).unwrap());
            evidence.history.calls[0].crowd = Some("gold".into());
            evidence.history.calls[0].outcome = outcome;
            judge(&evidence).len()
        };
        assert_eq!(found(1, "9s", CallOutcome::Complete), 0);
        assert_eq!(found(2, "9s", CallOutcome::Complete), 1);
        assert_eq!(found(1, "1ms", CallOutcome::Complete), 1);
        assert_eq!(found(0, "9s", CallOutcome::Refused), 1);
    }
}
