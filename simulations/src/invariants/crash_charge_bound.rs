//! After a process crash with an intact disk, a tenant is charged only for its calls in flight, each within the bound
//! of an estimate (docs/design/leases.md). After a power loss or disk fault the journal's ceiling is charged, which is not
//! checked here.

use std::time::Duration;

use base::Mono;
use central::api::LedgerRow;

use super::agent_call_cost::max_cost;
use super::charge_accuracy::bound;
use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::faults::MachineKind;
use crate::history::{AgentCall, CallOutcome, InjectedFault, ObservedCall};

/// A call's receipt is written this long after its caller has the answer.
const RECEIPT_WITHIN: Duration = Duration::from_millis(250);
/// A call whose caller left is settled within this: another node may have to say how far it came.
const SETTLED_WITHIN: Duration = Duration::from_secs(4);

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let at_edges =
        || evidence.history.struck.iter().filter(|struck| evidence.hits(struck, MachineKind::Edge));
    let loses_writes = |struck: &InjectedFault| ["power_off", "lose_region", "disk"].contains(&struck.what);
    if at_edges().any(loses_writes) {
        return Vec::new();
    }
    // A process that has not drained when it is started again is killed.
    let kills: Vec<_> =
        at_edges().filter(|struck| ["crash", "drain", "upgrade"].contains(&struck.what)).collect();
    let rows = evidence.ledger.iter().flat_map(|ledger| &ledger.rows);
    let rows = rows.filter(|row| row.crash.0 > 0 && evidence.level(row.budget.as_str()).is_none());
    let wrong = rows.filter_map(|row| {
        let calls = evidence.history.calls.iter().filter(|call| pays(evidence, row, call));
        let agents = evidence.history.agent_calls.values().filter(|call| call.tenant == row.budget.as_str());
        let of_agents =
            agents.filter_map(|call| kills.iter().find_map(|kill| agent_charge(evidence, call, kill)));
        let most: u64 = calls
            .filter_map(|call| kills.iter().find_map(|kill| charge(evidence, call, kill)))
            .chain(of_agents)
            .sum();
        let what = || format!("crashes cost {}, the calls in flight {most} at most: {row:?}", row.crash.0);
        (row.crash.0 > most).then(|| (None, what()))
    });
    summary("crashed", wrong)
}

fn pays(evidence: &Evidence, row: &LedgerRow, call: &ObservedCall) -> bool {
    match evidence.history.tenant_budgets.get(row.budget.as_str()) {
        Some(tenant) => evidence.history.tenant(call) == Some(tenant),
        None => call.strict,
    }
}

/// The most that `kill` may charge for `call`; `None`: the call was not in flight at an edge that it struck.
fn charge(evidence: &Evidence, call: &ObservedCall, kill: &InjectedFault) -> Option<u64> {
    let open_for = if call.outcome == CallOutcome::Complete { RECEIPT_WITHIN } else { SETTLED_WITHIN };
    let age =
        age_at_kill(evidence, &call.edge, (call.sent?, call.ended.map(|ended| ended + open_for)), kill)?;
    let tokens = bound(evidence, evidence.history.extras.get(&call.id)?, age);
    let models = evidence.facts.dear.keys().chain(evidence.facts.listed.keys()).chain([&call.model]);
    models.map(|model| evidence.estimated_cost(model, tokens)).max()
}

/// The same for an agent's call.
fn agent_charge(evidence: &Evidence, call: &AgentCall, kill: &InjectedFault) -> Option<u64> {
    let open_for = if call.response.is_some() { RECEIPT_WITHIN } else { SETTLED_WITHIN };
    age_at_kill(evidence, &call.edge, (call.sent, Some(call.ended + open_for)), kill)
        .map(|_age| max_cost(evidence, call))
}

/// How long a call had been open when `kill` struck its edge; `None` if it was not open.
fn age_at_kill(
    evidence: &Evidence,
    edge: &str,
    (sent, settled): (Mono, Option<Mono>),
    kill: &InjectedFault,
) -> Option<Duration> {
    let died = if kill.what == "crash" { kill.at } else { kill.healed? };
    // An edge that stood still, or could not hear its caller leave, keeps a call open for longer.
    let mut hindered =
        evidence.struck(edge, &["pause", "slow", "partition", "cut_region", "flap", "degrade"]);
    let is_hindered =
        hindered.any(|struck| struck.at <= died && struck.healed.is_none_or(|healed| healed >= sent));
    let is_open = sent <= died && (is_hindered || settled.is_none_or(|settled| settled >= died));
    (is_open && kill.machines.iter().any(|name| name == edge)).then(|| died.since(sent))
}

#[cfg(test)]
mod tests {
    use base::Amount;

    use super::*;
    use crate::invariants::samples::{of_a_tenant, struck};

    #[test]
    fn a_kill_costs_only_the_tool_calls_in_flight() {
        let mut evidence = crate::invariants::samples::agents::tool_calls(3);
        evidence.history.struck.push(struck("crash", "edge-eu", 1_150));
        for (calls, violations) in [(1, 0), (2, 1)] {
            evidence.ledger.as_mut().unwrap().rows[0].crash = Amount(calls * crate::history::TOOL_PRICE);
            assert_eq!(judge(&evidence).len(), violations);
        }
    }

    fn crashed(what: &'static str, ms: u64, charge: u64) -> Evidence {
        let mut evidence = of_a_tenant();
        evidence.history.struck.push(struck(what, "edge-eu", ms));
        evidence.ledger.as_mut().unwrap().rows[0].crash = Amount(charge);
        evidence
    }

    #[test]
    fn a_charge_above_the_bound_of_the_calls_in_flight_is_found() {
        // The call was sent 49 ms before the crash.
        let most = of_a_tenant().cost("m", (100, 100));
        assert_eq!(judge(&crashed("crash", 150, most)), []);
        assert_eq!(judge(&crashed("crash", 150, most + 1)).len(), 1);
    }

    #[test]
    fn a_charge_without_a_call_in_flight_is_found_unless_the_power_failed() {
        assert_eq!(judge(&crashed("crash", 700, 1)).len(), 1);
        assert_eq!(judge(&crashed("crash", 50, 1)).len(), 1);
        assert_eq!(judge(&crashed("power_off", 700, 1)), []);
    }
}
