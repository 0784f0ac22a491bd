//! After a process crash with an intact disk, a tenant is charged only for its calls in flight, each within the bound
//! of an estimate (docs/budgets.md). After a power loss or disk fault the journal's ceiling is charged, which is not
//! checked here.

use std::time::Duration;

use central::api::LedgerRow;

use super::metered::bound;
use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::faults::MachineKind;
use crate::history::{CallOutcome, InjectedFault, ObservedCall};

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
        let most: u64 =
            calls.filter_map(|call| kills.iter().find_map(|kill| charge(evidence, call, kill))).sum();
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
    let died = if kill.what == "crash" { kill.at } else { kill.healed? };
    let sent = call.sent.filter(|sent| *sent <= died && kill.machines.contains(&call.edge))?;
    let open_for = if call.outcome == CallOutcome::Complete { RECEIPT_WITHIN } else { SETTLED_WITHIN };
    // An edge that stood still, or could not hear its caller leave, keeps a call open for longer.
    let mut hindered =
        evidence.struck(&call.edge, &["pause", "slow", "partition", "cut_region", "flap", "degrade"]);
    let is_hindered =
        hindered.any(|struck| struck.at <= died && struck.healed.is_none_or(|healed| healed >= sent));
    if !is_hindered && call.ended.is_some_and(|ended| ended + open_for < died) {
        return None;
    }
    let tokens = bound(evidence, evidence.history.extras.get(&call.id)?, died.since(sent));
    let models = evidence.facts.dear.keys().chain([&call.model]);
    models.map(|model| evidence.cost(model, tokens)).max()
}

#[cfg(test)]
mod tests {
    use base::Amount;

    use super::*;
    use crate::invariants::samples::{of_a_tenant, struck};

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
