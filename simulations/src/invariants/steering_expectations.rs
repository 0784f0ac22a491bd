//! The scenario's steering expectations hold: a lost region is detected in time, calls go to the expected regions, and
//! no call fails or waits long for its first byte.

use std::collections::BTreeMap;
use std::time::Duration;

use base::Mono;

use super::{Violation, violation};
use crate::evidence::Evidence;
use crate::figures::sustained_calls;
use crate::history::{CallOutcome, ObservedCall, ServedEnd, ServedRequest};
use crate::scenario::{ExpectedLogLine, ExpectedShare};

/// How long an edge leaves a call with a silent node that may have received it.
const MAX_SILENCE: Duration = Duration::from_millis(4_500);
/// The precision with which an edge knows when a link failed.
const UNCERTAINTY: Duration = Duration::from_millis(600);
/// A node acknowledges a request within this time after it arrives.
const ACK_DELAY: Duration = Duration::from_millis(25);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let expect = &evidence.facts.expect;
    let Some(struck) = evidence.history.struck.first().map(|struck| struck.at) else { return Vec::new() };
    let is_late = |call: &&ObservedCall| {
        expect.answered_within.is_some_and(|limit| {
            call.outcome != CallOutcome::HungUp
                && (call.status != Some(200)
                    || call
                        .first_byte
                        .is_none_or(|at| at > call.started + limit.most + kept_for(evidence, call)))
        })
    };
    let late = sustained_calls(evidence)
        .filter(is_late)
        .map(|call| format!("a call was not answered in time: {call:?}"));
    let unseen = expect
        .refused
        .iter()
        .filter(|code| !evidence.history.calls.iter().any(|call| call.code.as_ref() == Some(code)));
    let logged = expect.logged.iter().filter_map(|logged| {
        let said = said_after(evidence, logged);
        let ExpectedLogLine { by, says, within } = logged;
        let fits =
            within.map_or_else(|| said.is_none(), |limit| said.is_some_and(|after| after <= limit.most));
        (!fits).then(|| format!("{by} said {says:?} after {said:?}; expected: {within:?}"))
    });
    let shares = expect.share.iter().filter_map(|share| missed(evidence, share, struck));
    late.chain(unseen.map(|code| format!("no call was refused with {code}")))
        .chain(logged)
        .chain(repeated(evidence))
        .chain(overdue(evidence, struck))
        .chain(shares)
        .map(|what| violation("steered", None, what))
        .collect()
}

/// How long after the first fault a line was first logged.
pub(crate) fn said_after(evidence: &Evidence, logged: &ExpectedLogLine) -> Option<Duration> {
    let struck = evidence.history.struck.first()?.at;
    let lines = evidence.log.iter().filter(|line| {
        line.at >= struck && line.machine.starts_with(&logged.by) && line.text.starts_with(&logged.says)
    });
    lines.map(|line| line.at.since(struck)).min()
}

fn missed(evidence: &Evidence, share: &ExpectedShare, struck: Mono) -> Option<String> {
    let history = &evidence.history;
    let span = struck + share.during.least..struck + share.during.most;
    let is_meant = |id| {
        history
            .calls
            .iter()
            .any(|call| Some(call.id) == id && call.region == share.from && span.contains(&call.started))
    };
    let answers: Vec<_> = history
        .served
        .iter()
        .filter(|served| served.end == ServedEnd::Complete && is_meant(served.call))
        .collect();
    let there =
        answers.iter().filter(|served| evidence.facts.regions.get(&served.server) == Some(&share.to)).count();
    let [least, most] = share.between.map(|chance| chance.0 as usize);
    let fits =
        (there * 1_000_000).checked_div(answers.len()).is_some_and(|part| (least..=most).contains(&part));
    (!fits).then(|| format!("{there} of {} calls, against {share:?}", answers.len()))
}

/// The time for which a call may wait because it was in progress when a fault struck.
fn kept_for(evidence: &Evidence, call: &ObservedCall) -> Duration {
    let mut faults = evidence.history.struck.iter().filter(|fault| fault.what != "crash");
    let was_in_progress = faults.any(|fault| {
        (fault.what == "flap" || call.started < fault.at + UNCERTAINTY) && call.first_byte > Some(fault.at)
    });
    if was_in_progress { MAX_SILENCE } else { Duration::ZERO }
}

fn overdue(evidence: &Evidence, struck: Mono) -> Option<String> {
    let expect = &evidence.facts.expect;
    let limit = expect.ended_within?.most;
    let mut calls = evidence.history.ordinary_calls().filter(|call| expect.sustained.contains(&call.region));
    let call = calls.find(|call| call.ended.is_some_and(|ended| ended > call.started.max(struck) + limit))?;
    Some(format!("a call did not end within {limit:?}: {call:?}"))
}

fn repeated(evidence: &Evidence) -> Option<String> {
    if !evidence.facts.expect.sent_once {
        return None;
    }
    let mut arrivals = BTreeMap::new();
    let call = evidence.history.served.iter().find_map(|served| {
        let call = served.call?;
        let earlier = arrivals.insert(call, served)?;
        (!lost_its_acknowledgement(evidence, earlier)).then_some(call)
    })?;
    Some(format!("call {call} reached a model server twice"))
}

/// Whether the request was on its way when its link was cut. Its edge cannot tell it from one that never arrived.
fn lost_its_acknowledgement(evidence: &Evidence, served: &ServedRequest) -> bool {
    let Some(call) = evidence.history.calls.iter().find(|call| Some(call.id) == served.call) else {
        return false;
    };
    let is_on_path = |machine: &String| *machine == call.edge || Some(machine) == served.by.as_ref();
    evidence.history.struck.iter().any(|fault| {
        fault.what == "partition"
            && fault.machines.iter().any(is_on_path)
            && (call.started..=served.asked + ACK_DELAY).contains(&fault.at)
            && served.asked < fault.at + UNCERTAINTY
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::samples;

    #[test]
    fn a_call_may_arrive_twice_only_if_it_was_on_its_way_at_a_cut() {
        // The call starts at 100 ms, and first arrives at 110.
        let is_violated = |(what, machine, ms)| {
            let mut evidence = samples::evidence();
            evidence.facts.expect.sent_once = true;
            evidence.history.struck.push(samples::struck(what, machine, ms));
            let again = ServedRequest { asked: samples::served().asked + MAX_SILENCE, ..samples::served() };
            evidence.history.served.push(again);
            repeated(&evidence).is_some()
        };
        assert!(!is_violated(("partition", "edge-eu", 105)));
        let others = [
            ("partition", "edge-eu", 99),
            ("partition", "edge-eu", 140),
            ("partition", "edge-us", 105),
            ("pause", "edge-eu", 105),
        ];
        assert_eq!(others.map(is_violated), [true; 4]);
    }

    #[test]
    fn each_expectation_that_is_missed_is_told() {
        let mut evidence = samples::evidence();
        evidence.history.struck.push(samples::struck("crash", "model-us", 0));
        evidence.facts.regions.insert(samples::served().server, "eu".into());
        let mut missed = |text: &str| {
            evidence.facts.expect = toml::from_str(&format!("sustained = ['eu']\n{text}")).unwrap();
            judge(&evidence).len()
        };
        let share =
            |to| format!("share = [{{from = 'eu', to = '{to}', during = '0s..99s', between = [0.9, 1.0]}}]");
        assert_eq!(
            [&share("eu"), "answered_within = '9s'", "logged = [{by = 'e', says = 'x'}]"].map(&mut missed),
            [0; 3]
        );
        assert_eq!(
            [
                &share("us"),
                "answered_within = '1ms'",
                "logged = [{by = 'e', says = 'x', within = '1s'}]",
                "ended_within = '1ms'",
                "refused = ['x']"
            ]
            .map(&mut missed),
            [1; 5]
        );
    }
}
