//! An agent's call costs what the servers did for it: a tool's price if it ran, the model's usage if any client got its
//! response or a guardrail blocked that, and nothing if it was a cache hit or a blocked request. Each budget is charged
//! the sum, also for the calls whose records died with their edge.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::config_propagation::is_well;
use super::{Violation, summary};
use crate::evidence::{EdgeRecord, Evidence};
use crate::history::{AGENT_MAX_TOKENS, AgentCall, ServedEnd, TOOL_PRICE};

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let mut found = Vec::new();
    let mut totals = BTreeMap::<&str, (u64, u64)>::new();
    for call in evidence.history.agent_calls.values() {
        let records: Vec<&EdgeRecord> =
            evidence.records.iter().filter(|record| record.paid.call == Some(call.id)).collect();
        let due = if call.prompt.is_some() { chat_cost(evidence, call) } else { tool_cost(evidence, call) };
        let is_right = match records.as_slice() {
            [] => due.contains(&0) || may_have_lost_record(evidence, call),
            [record] => due.contains(&record.cost),
            _several => false,
        };
        if !is_right {
            found.push((Some(call.ended), format!("{call:?} must cost {due:?}, and has {records:?}")));
        }
        let (least, most) =
            records.first().map_or_else(|| due.into_inner(), |record| (record.cost, record.cost));
        let total = totals.entry(call.tenant).or_default();
        *total = (total.0 + least, total.1 + most);
    }
    let of_budgets =
        totals.into_iter().filter_map(|(tenant, due)| Some((None, wrong_total(evidence, tenant, due)?)));
    summary("paid", found.into_iter().chain(of_budgets))
}

/// The most that a call can cost.
pub(super) fn max_cost(evidence: &Evidence, call: &AgentCall) -> u64 {
    if call.prompt.is_none() {
        return TOOL_PRICE;
    }
    evidence.dearest_cost((call.body_bytes, AGENT_MAX_TOKENS))
}

fn tool_cost(evidence: &Evidence, call: &AgentCall) -> RangeInclusive<u64> {
    if evidence.history.tool_runs.iter().any(|run| run.call == call.id) {
        TOOL_PRICE..=TOOL_PRICE
    } else {
        undelivered_cost(evidence, call)
    }
}

fn chat_cost(evidence: &Evidence, call: &AgentCall) -> RangeInclusive<u64> {
    let history = &evidence.history;
    if call.has_blocked_word() || call.has_cache_status("hit") || call.has_cache_status("collapsed") {
        return 0..=0;
    }
    if history.attempts(call.id).next().is_none() {
        return undelivered_cost(evidence, call);
    }
    let readers = || history.cacheable_calls().filter(|reader| reader.origin() == Some(call.id));
    let reported =
        || history.attempts(call.id).filter_map(|served| Some(evidence.cost(&served.model, served.told?)));
    match reported().min().zip(reported().max()) {
        Some((least, most)) if readers().any(|reader| reader.error().is_none()) => least..=most,
        Some(_) | None => {
            let is_owed = readers().next().is_some()
                || call.error() == Some("guardrail_blocked")
                || was_worked_on(evidence, call);
            u64::from(is_owed)..=max_cost(evidence, call)
        }
    }
}

/// Whether a server wrote text for the call without failing, on a path without faults.
fn was_worked_on(evidence: &Evidence, call: &AgentCall) -> bool {
    evidence.history.attempts(call.id).any(|served| {
        let mut path = [&call.edge, &served.server].into_iter().chain(&served.by);
        served.output > 0
            && served.end != ServedEnd::Reset
            && path.all(|machine| is_well(evidence, machine, call.sent, served.ended.unwrap_or(call.ended)))
    })
}

/// A call that no server got is free, unless a fault or its client's disconnect kept the edge from knowing that.
fn undelivered_cost(evidence: &Evidence, call: &AgentCall) -> RangeInclusive<u64> {
    let is_refused = call.error().is_some_and(|code| code.starts_with("budget_"));
    let is_unknown =
        call.response.is_none() || evidence.history.struck.iter().any(|fault| fault.at <= call.ended);
    0..=if is_unknown && !is_refused { max_cost(evidence, call) } else { 0 }
}

fn may_have_lost_record(evidence: &Evidence, call: &AgentCall) -> bool {
    super::one_record_per_call::may_be_lost(evidence, &call.edge, call.sent, call.ended)
}

/// `crashed` has the upper bound of the crash charges.
fn wrong_total(evidence: &Evidence, tenant: &str, (least, most): (u64, u64)) -> Option<String> {
    let rows = evidence.ledger.as_ref()?.rows.iter().filter(|row| row.budget.as_str() == tenant);
    let settled: u64 = rows.clone().map(|row| row.receipts.0 + row.settling.0).sum();
    // Only an edge that never returns has credit at the end; `held` checks that.
    let taken: u64 = rows.map(|row| row.crash.0 + row.outstanding.0 + row.orphaned.0).sum();
    (settled + taken < least || settled > most).then(|| {
        format!("{tenant} owes {least}..={most}, and paid {settled} by receipts and {taken} without")
    })
}

#[cfg(test)]
mod tests {
    use base::Amount;

    use super::*;
    use crate::history::{AgentResponse, BLOCKED_WORD};
    use crate::invariants::samples::agents::{call, findings, miss_and_hit, response, tool_calls};
    use crate::invariants::samples::struck;

    #[test]
    fn a_free_run_and_a_charge_without_a_run_are_found() {
        let mut free = tool_calls(1);
        let mut not_run = tool_calls(1);
        assert_eq!(judge(&free), []);
        free.records[0].cost = 0;
        not_run.history.tool_runs.clear();
        assert!(findings(judge, &free).contains("must cost 10000000..=10000000"));
        assert!(findings(judge, &not_run).contains("must cost 0..=0"));
    }

    #[test]
    fn a_run_whose_edge_was_killed_needs_a_crash_charge() {
        let mut evidence = tool_calls(1);
        evidence.records.clear();
        assert!(findings(judge, &evidence).contains("and has []"));
        evidence.history.struck.push(struck("crash", "edge-eu", 150));
        evidence.ledger.as_mut().unwrap().rows[0].receipts = Amount(0);
        assert!(findings(judge, &evidence).contains("paid 0 by receipts"));
        evidence.ledger.as_mut().unwrap().rows[0].crash = Amount(TOOL_PRICE);
        assert_eq!(judge(&evidence), []);
    }

    #[test]
    fn a_hit_that_is_charged_in_the_ledger_or_its_record_is_found() {
        let mut evidence = miss_and_hit();
        assert_eq!(judge(&evidence), []);
        evidence.ledger.as_mut().unwrap().rows[0].receipts = Amount(2_000);
        assert!(findings(judge, &evidence).contains("paid 2000 by receipts"));
        evidence.records[1].cost = 1_000;
        assert!(findings(judge, &evidence).contains("must cost 0..=0"));
    }

    #[test]
    fn a_response_must_be_paid_although_its_client_left() {
        let mut evidence = miss_and_hit();
        call(&mut evidence, 0).response = None;
        evidence.records[0].cost = 0;
        assert!(findings(judge, &evidence).contains("must cost 1000..=1000"));
        evidence.history.agent_calls.remove(&1);
        assert!(findings(judge, &evidence).contains("must cost 1..="));
    }

    #[test]
    fn a_charge_for_a_blocked_request_and_a_free_blocked_response_are_found() {
        let mut request = miss_and_hit();
        request.history.agent_calls.remove(&1);
        *response(&mut request, 0) =
            AgentResponse { error: Some("guardrail_blocked".into()), ..AgentResponse::default() };
        assert_eq!(judge(&request), []);
        let mut answer = request.clone();
        call(&mut request, 0).prompt = Some(BLOCKED_WORD.into());
        answer.records[0].cost = 0;
        assert!(findings(judge, &request).contains("must cost 0..=0"));
        assert!(findings(judge, &answer).contains("must cost 1..="));
    }
}
