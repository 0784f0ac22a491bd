//! A request with enough budget is not rejected: while central has a leader or is electing one, the request waits for
//! credit. Without faults, tenants of a population are not rejected for any other reason either.
//!
//! A budget counts as sufficient if at most half of it is spent when the run ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use central::api::LedgerRow;

use super::{Violation, summary};
use crate::evidence::Evidence;
use crate::faults::MachineKind;
use crate::history::{CallOutcome, InjectedFault, ObservedCall};
use crate::scenario::BudgetOwner;

/// A node has found its peers again this long after a fault healed.
const RECOVERY: Duration = Duration::from_secs(8);
/// Faults that stop a node, or its writes. Central elects another leader, and edges attach elsewhere.
const STOPS: [&str; 7] = ["crash", "power_off", "lose_region", "drain", "upgrade", "replace", "disk_hang"];
/// Operations that stop nothing.
const HARMLESS: [&str; 2] = ["transfer", "raise_level"];
/// Central works through pauses of this length, of any number of nodes.
const SHORT_PAUSE: Duration = Duration::from_secs(1);
/// A budget that pays for so many calls at the output cap does not depend on the credit of an edge that is away.
const AMPLE_CALLS: u64 = 100;

pub(super) fn judge(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history;
    let tenant_rows = evidence.tenant_rows();
    let began = history.phase("settle");
    let refused = history.calls.iter().filter(|call| call.outcome == CallOutcome::Refused);
    let refused = refused.filter(|call| Some(call.started) >= began).filter(|call| {
        let faults = faults_around(evidence, call);
        let is_for_credit = call.code.as_deref().is_some_and(|code| code.starts_with("budget_"));
        let is_unexplained =
            history.tenant(call).is_some() && faults.is_empty() && !was_asked(evidence, call);
        (is_for_credit || is_unexplained)
            && is_central_reachable(evidence, call, &faults)
            && is_funded(evidence, &payers(evidence, &tenant_rows, call), &faults)
    });
    summary("funded", refused.map(|call| (call.ended, format!("a funded call was refused: {call:?}"))))
}

/// Faults that stood during the call, or healed shortly before it.
pub(super) fn faults_around<'a>(evidence: &'a Evidence, call: &ObservedCall) -> Vec<&'a InjectedFault> {
    let struck = evidence.history.struck.iter().filter(|struck| !HARMLESS.contains(&struck.what));
    let begun = struck.filter(|struck| call.ended.is_none_or(|ended| struck.at <= ended));
    begun.filter(|struck| struck.healed.is_none_or(|healed| healed + RECOVERY > call.started)).collect()
}

/// Whether a budget is large enough that neither its calls nor an edge that is away can bring it near its limit.
pub(super) fn is_ample(evidence: &Evidence, row: &LedgerRow) -> bool {
    let call = evidence.dearest_cost((0, evidence.facts.output_cap));
    row.unit == base::Unit::NanoUsd && row.limit.0 / AMPLE_CALLS >= call && spent(row) <= row.limit.0 / 10
}

/// Whether the call's edge was well, and at most a minority of one central node was stopped and none otherwise impaired.
/// Short pauses alone are no excuse.
fn is_central_reachable(evidence: &Evidence, call: &ObservedCall, faults: &[&InjectedFault]) -> bool {
    let is_central = |name: &&String| evidence.facts.machines.get(*name) == Some(&MachineKind::Central);
    let members = evidence.facts.machines.keys().filter(is_central).count();
    let stopped: BTreeSet<_> = faults.iter().flat_map(|struck| &struck.machines).filter(is_central).collect();
    let hinders = |struck: &&InjectedFault| {
        struck.machines.contains(&call.edge)
            || (evidence.hits(struck, MachineKind::Central) && !STOPS.contains(&struck.what))
    };
    let is_short_pause = |struck: &&InjectedFault| {
        struck.what == "pause" && struck.healed.is_some_and(|healed| healed.since(struck.at) <= SHORT_PAUSE)
    };
    faults.iter().all(is_short_pause)
        || (stopped.len() <= usize::from(members >= 3) && !faults.iter().any(hinders))
}

fn is_funded(evidence: &Evidence, payers: &[&LedgerRow], faults: &[&InjectedFault]) -> bool {
    let is_an_edge_away = faults.iter().any(|struck| evidence.hits(struck, MachineKind::Edge));
    let has_room = |row: &&LedgerRow| {
        // Thresholds refuse below the limit, and the row of end users' accounts shows none of them alone.
        let level = evidence.level(row.budget.as_str());
        let is_plain = level.is_none_or(|level| level.threshold.is_empty() && level.of != BudgetOwner::User);
        let versions = payers.iter().filter(|other| other.budget == row.budget && other.id != row.id);
        let all_spent = spent(row) + versions.map(|other| spent(other)).sum::<u64>();
        is_plain && if is_an_edge_away { is_ample(evidence, row) } else { all_spent <= row.limit.0 / 2 }
    };
    !payers.is_empty() && payers.iter().all(has_room)
}

/// The rows of all budgets that may pay for the call.
fn payers<'a>(
    evidence: &'a Evidence,
    tenant_rows: &BTreeMap<&str, Vec<&'a LedgerRow>>,
    call: &ObservedCall,
) -> Vec<&'a LedgerRow> {
    let own = evidence.history.tenant(call).and_then(|tenant| tenant_rows.get(tenant));
    let rows = evidence.ledger.iter().flat_map(|ledger| &ledger.rows);
    let shared = rows.filter(|row| match evidence.level(row.budget.as_str()) {
        Some(level) if matches!(level.of, BudgetOwner::Shadow(_)) => false,
        Some(level) => call.strict || matches!(level.of, BudgetOwner::Provider(_) | BudgetOwner::Overhead(_)),
        None => call.strict && evidence.is_own(row),
    });
    shared.chain(own.into_iter().flatten().copied()).collect()
}

const fn spent(row: &LedgerRow) -> u64 {
    row.receipts.0 + row.crash.0 + row.settling.0 + row.written_off.0
}

fn was_asked(evidence: &Evidence, call: &ObservedCall) -> bool {
    evidence.history.extras.get(&call.id).is_some_and(|extra| !extra.reached.is_empty())
}

#[cfg(test)]
mod tests {
    use base::Amount;

    use super::*;
    use crate::invariants::samples::{at, evidence, of_a_tenant, refused, struck};

    fn with_three_members() -> Evidence {
        let mut evidence = evidence();
        evidence
            .facts
            .machines
            .extend(["central-us", "central-ap"].map(|name| (name.into(), MachineKind::Central)));
        evidence.history.calls[0] = refused(0, "budget_unavailable");
        evidence
    }

    #[test]
    fn a_refusal_is_found_unless_the_budget_is_spent() {
        let mut evidence = with_three_members();
        assert_eq!(judge(&evidence).len(), 1);
        evidence.ledger.as_mut().unwrap().rows[0].receipts = Amount(5_001);
        assert_eq!(judge(&evidence), []);
    }

    #[test]
    fn an_election_is_no_excuse_but_a_lost_majority_is() {
        let mut evidence = with_three_members();
        evidence.history.struck.push(struck("crash", "central-eu", 50));
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.struck.push(struck("crash", "central-us", 50));
        assert_eq!(judge(&evidence), []);
    }

    #[test]
    fn a_pause_is_an_excuse_only_beyond_a_second() {
        let mut evidence = with_three_members();
        evidence.history.struck.push(struck("pause", "central-eu", 50));
        for (healed, violations) in [(1_050, 1), (1_100, 0)] {
            evidence.history.struck[0].healed = Some(at(healed));
            assert_eq!(judge(&evidence).len(), violations);
        }
    }

    #[test]
    fn an_edge_that_is_cut_off_may_refuse() {
        let mut evidence = with_three_members();
        evidence.history.struck.push(struck("partition", "edge-eu", 50));
        assert_eq!(judge(&evidence), []);
    }

    #[test]
    fn a_tenant_of_a_population_is_refused_for_no_reason_in_a_healthy_mesh() {
        let mut evidence = of_a_tenant();
        evidence.history.calls[0] = refused(0, "config_stale");
        assert_eq!(judge(&evidence).len(), 1);
        evidence.history.struck.push(struck("crash", "model-eu", 50));
        assert_eq!(judge(&evidence), []);
    }
}
