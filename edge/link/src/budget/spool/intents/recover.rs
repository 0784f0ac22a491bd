//! Brings the spool up to date from the intent log of a process that ended during this boot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Incarnation;

use super::table::IntentTable;
use crate::budget::spool::{ReceiptSpool, SpoolEntry, UNASSIGNED};

/// Spools the receipts that were not synced, and crash receipts for the requests in flight. Returns the rest of the
/// table, unless it cannot be trusted. `last` is the highest incarnation in the journal.
pub(super) fn recover(
    mut found: IntentTable,
    spool: &mut ReceiptSpool,
    last: Option<Incarnation>,
) -> Option<IntentTable> {
    // A build that keeps no intent log may have used the directory in between.
    if last > found.last || is_behind(&found, spool) {
        tracing::warn!("the intent log is out of date: a crash is charged up to the journal's ceilings");
        return None;
    }
    replay(&found, spool);
    if found.counts.iter().any(|(incarnation, count)| spool.next(*incarnation) != *count) {
        tracing::warn!("the spool lacks receipts: a crash is charged up to the journal's ceilings");
        return None;
    }
    if !found.in_flight.is_empty() {
        let requests = found.in_flight.len();
        tracing::warn!(
            requests,
            "requests were in flight when the last process ended; each is charged an estimate"
        );
    }
    for intent in std::mem::take(&mut found.in_flight).into_values() {
        let incarnation = intent.incarnation;
        for receipt in intent.into_receipts(found.alive_ms) {
            spool.push(incarnation, Arc::new(receipt));
        }
    }
    Some(found)
}

/// Whether the spool has receipts that the log does not know of.
fn is_behind(found: &IntentTable, spool: &ReceiptSpool) -> bool {
    let mut known: BTreeMap<Incarnation, u64> = found.counts.clone();
    // The spool still has these incarnations if the entry that removes them was not synced.
    known.extend(found.unsynced.iter().filter_map(|(_number, entry)| match entry {
        SpoolEntry::Assigned { .. } => Some((UNASSIGNED, u64::MAX)),
        SpoolEntry::Closed { incarnation } => Some((*incarnation, u64::MAX)),
        SpoolEntry::Receipt { .. } | SpoolEntry::Acked { .. } => None,
    }));
    spool.counts().any(|(incarnation, count)| count > known.get(&incarnation).copied().unwrap_or(0))
}

/// Recreates the entries that the spool lost. It has a prefix of them, since it is written in order.
fn replay(found: &IntentTable, spool: &mut ReceiptSpool) {
    let entries = || found.unsynced.iter().map(|(_number, entry)| entry);
    let closed = entries().filter_map(|entry| match entry {
        SpoolEntry::Closed { incarnation } => Some(*incarnation),
        SpoolEntry::Receipt { .. } | SpoolEntry::Acked { .. } | SpoolEntry::Assigned { .. } => None,
    });
    let closed: BTreeSet<Incarnation> = closed.collect();
    // Positions of unassigned receipts restart at each assignment, so those before a synced assignment are skipped.
    let is_synced = |entry: &SpoolEntry| {
        matches!(entry, SpoolEntry::Assigned { incarnation, base }
            if closed.contains(incarnation) || spool.next(*incarnation) > *base)
    };
    let first = entries().rposition(is_synced).map_or(0, |synced| synced + 1);
    for entry in entries().skip(first) {
        match entry {
            SpoolEntry::Receipt { incarnation, position, receipt } => {
                if !closed.contains(incarnation) && *position == spool.next(*incarnation) {
                    spool.push(Some(*incarnation), Arc::clone(receipt));
                }
            }
            SpoolEntry::Assigned { incarnation, .. } => spool.assign(*incarnation),
            SpoolEntry::Closed { incarnation } => spool.closed(*incarnation),
            SpoolEntry::Acked { .. } => {}
        }
    }
}
