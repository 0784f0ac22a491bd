//! Collects the records that central asks for after it has lost log entries (see [`wire::recovery`]).

use std::collections::BTreeSet;

use base::Mono;
use edge_front::snapshot::SnapshotStore;
use wire::recovery::{MAX_PART_ROWS, RecordsPart, RecordsSummary};

use crate::budget::Budgets;

/// The edge's keys and leases, in the order in which they are sent. The work grows with their number.
pub(super) fn collect(snapshots: &SnapshotStore, budgets: &Budgets, now: Mono) -> Vec<RecordsPart> {
    let snapshot = snapshots.load();
    let (leases, incarnations) = budgets.lease_records();
    let catalog = snapshot.catalog();
    let keys: Vec<_> = catalog.keys.values().map(|key| (key.hash, key.revoked)).collect();
    let expiries: Vec<_> = catalog.keys.values().filter_map(|key| Some((key.hash, key.expires()?))).collect();
    let leased: BTreeSet<_> = leases.iter().map(|lease| lease.budget.budget()).collect();
    let named = catalog.budgets.values().filter(|budget| leased.contains(&budget.id));
    let names: Vec<_> = named.map(|budget| (budget.id, budget.name.clone())).collect();
    let summary = RecordsSummary {
        stamp: snapshot.stamp(),
        age_ms: u64::try_from(snapshots.age(now).as_millis()).unwrap_or(u64::MAX),
        nodes: snapshots.nodes().to_vec(),
        incarnations,
    };
    let keys = keys.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Keys(rows.to_vec()));
    let expiries = expiries.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Expiries(rows.to_vec()));
    let names = names.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Budgets(rows.to_vec()));
    let leases = leases.chunks(MAX_PART_ROWS).map(|rows| RecordsPart::Leases(rows.to_vec()));
    // The summary is sent last, so central can tell complete records from interrupted ones.
    keys.chain(expiries).chain(names).chain(leases).chain([RecordsPart::End(summary)]).collect()
}
