//! Expires silent edges, and removes what is no longer needed from the state.
//!
//! Compaction takes a bounded step with the first entry of each second of the log clock, so it needs no entries of its own.

use base::{Feature, Name, WallMs};

use super::{ApplyTime, BudgetIds, ReplicatedState};
use crate::collect::CollectOrdered as _;
use crate::identities::{IdentityRejection, NameRecord};
use crate::{EdgeExpiry, StateEffect};

const STEP_INTERVAL_MS: u64 = 1_000;
/// Interval between reviews of the records of edges.
const EDGES_INTERVAL_MS: u64 = 60_000;
/// An expired edge stays in the registry for this long, or for the second time if it is still expected or awaited.
const REGISTRY_RETENTION_MS: (u64, u64) = (3_600_000, 7 * 24 * 3_600_000);
/// In a region without a listed edge, it stays for as long as the region's stored objects last by default.
const OBJECT_RETENTION_MS: u64 = 30 * 24 * 3_600_000;

impl ReplicatedState {
    /// Unlists an edge, reserves its credit and releases its name. Returns whether the list of nodes changed.
    pub(super) fn expire_edge(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        registered: WallMs,
        effects: &mut Vec<StateEffect>,
    ) -> Result<bool, IdentityRejection> {
        let node = self
            .registry
            .edges
            .get(edge)
            .filter(|node| node.registered == registered && node.expiry.is_none());
        let Some(mut node) = node.cloned() else { return Ok(false) };
        // After a revocation, the name may already belong to an edge that has not registered yet.
        let joined = self.identities.names.get(edge).and_then(|record| record.joined);
        if !node.left || joined.is_none_or(|joined| joined.issued.since(registered).as_secs() == 0) {
            self.release_registered(now.at, edge, node.region.clone())?;
        }
        let was_listed = !std::mem::replace(&mut node.left, true);
        node.expiry = Some(EdgeExpiry { at: now.clock, was_listed });
        effects.push(StateEffect::Lost { edge: edge.clone(), boot: node.boot });
        self.registry.edges.insert(edge.clone(), node);
        self.ledger.expire(edge);
        Ok(was_listed)
    }

    pub(super) fn compact(&mut self, now: ApplyTime, effects: &mut Vec<StateEffect>) {
        let last = self.compacted;
        let is_due = |interval: u64| last.is_none_or(|last| last.0 / interval != now.clock.0 / interval);
        if !self.supports(Feature::Expiry) || !is_due(STEP_INTERVAL_MS) {
            return;
        }
        self.compacted = Some(now.clock);
        self.claims.start_archive();
        self.usage.merge_deleted_keys(&self.catalog);
        for budget in self.ledger.compact(now.clock) {
            if self.budgets.given.get(&BudgetIds::identity(&budget)) == Some(&budget.id) {
                self.budgets.forget(&budget);
            }
        }
        if is_due(EDGES_INTERVAL_MS) {
            self.drop_expired_edges(now, effects);
            self.drop_released_names(now.at);
            // Nodes keep their copies until the next change of the directory, which does no harm.
            self.identities.revoked.retain(|_node, one| one.until.is_none_or(|until| now.at <= until));
        }
    }

    fn drop_expired_edges(&mut self, now: ApplyTime, effects: &mut Vec<StateEffect>) {
        let expected = self.registry.expected_edges().map(|(name, _edge)| name);
        let expected = expected.chain(self.ledger.awaited_edges()).cloned().collect_set();
        let served = self.registry.served_regions().into_iter().cloned().collect_set();
        let absent = self.absent_regions();
        self.registry.edges.retain(|name, edge| {
            let retention = if absent.contains(&edge.region) && !served.contains(&edge.region) {
                OBJECT_RETENTION_MS
            } else if expected.contains(name) {
                REGISTRY_RETENTION_MS.1
            } else {
                REGISTRY_RETENTION_MS.0
            };
            edge.expiry.is_none_or(|expiry| now.clock.0.saturating_sub(expiry.at.0) < retention)
        });
        if absent != self.absent_regions() {
            self.nodes_changed(now, effects);
        }
        self.ledger.drop_inactive_edges(now.clock, &|edge| self.registry.edges.contains_key(edge));
    }

    /// A released name is retained while its holder's certificate may be valid, so that its reuse revokes that.
    fn drop_released_names(&mut self, now: WallMs) {
        let Some((terms, _key)) = &self.identities.issuer else { return };
        let validity_s = u64::from(terms.validity_s);
        let is_obsolete = |record: &NameRecord| {
            record.joined.is_some() && record.released.is_some_and(|at| now.since(at).as_secs() > validity_s)
        };
        let names = self.identities.names.clone();
        for (name, record) in &names {
            if is_obsolete(record) && !self.registry.edges.contains_key(name) {
                self.identities.names.remove(name);
            }
        }
    }
}
