//! The channels of the calls that wait for a hold, and each tenant's share of the queue.

use std::collections::BTreeMap;

use base::{Mono, TenantName};
use edge_core::wallet::{HoldRejection, MAX_WAITERS, WaitId, WalletHold};
use tokio::sync::oneshot;
use upstream::OverloadDetector;

type DecisionSender = oneshot::Sender<Result<WalletHold, HoldRejection>>;

/// Calls that wait for a hold.
#[derive(Debug, Default)]
pub(super) struct HoldWaiters {
    calls: BTreeMap<WaitId, (TenantName, DecisionSender)>,
    by_tenant: BTreeMap<TenantName, TenantQueue>,
}

/// The arrival times of one tenant's waiting calls.
#[derive(Debug, Default)]
struct TenantQueue {
    since: BTreeMap<WaitId, Mono>,
    last_arrival: Mono,
    detector: OverloadDetector,
}

impl HoldWaiters {
    /// Whether a tenant has fewer calls in the queue than it has free slots. One tenant so takes at most half of the slots
    /// that the others leave.
    pub(super) fn has_capacity(&self, tenant: &TenantName) -> bool {
        self.by_tenant.get(tenant).map_or(0, |queue| queue.since.len())
            < MAX_WAITERS.saturating_sub(self.calls.len())
    }

    pub(super) fn insert(&mut self, id: WaitId, tenant: &TenantName, sender: DecisionSender, now: Mono) {
        let queue = self.by_tenant.entry(tenant.clone()).or_default();
        let oldest = queue.since.values().next().copied().unwrap_or(now);
        queue.detector.on_arrival(queue.since.len(), now.since(oldest), now);
        queue.since.insert(id, now);
        queue.last_arrival = now;
        self.calls.insert(id, (tenant.clone(), sender));
    }

    /// Whether the call's tenant asks for more than its budgets free, so that a long wait would only outlast the client.
    pub(super) fn is_shedding(&self, id: WaitId) -> bool {
        let queue = self.calls.get(&id).and_then(|(tenant, _sender)| self.by_tenant.get(tenant));
        queue.is_some_and(|queue| queue.detector.is_shedding())
    }

    /// Removes a call that the wallet has decided.
    pub(super) fn remove(&mut self, id: WaitId, is_granted: bool) -> Option<DecisionSender> {
        self.take(id, |queue| {
            if is_granted {
                queue.detector.on_served(queue.last_arrival);
            } else if queue.detector.is_shedding() {
                queue.detector.on_shed();
            }
        })
    }

    /// Removes a call that stopped waiting.
    pub(super) fn abandon(&mut self, id: WaitId) {
        self.take(id, |queue| queue.detector.on_abandoned());
    }

    fn take(&mut self, id: WaitId, record: impl FnOnce(&mut TenantQueue)) -> Option<DecisionSender> {
        let (tenant, sender) = self.calls.remove(&id)?;
        match self.by_tenant.get_mut(&tenant) {
            Some(queue) if queue.since.len() > 1 => {
                queue.since.remove(&id);
                record(queue);
            }
            Some(_) | None => drop(self.by_tenant.remove(&tenant)),
        }
        Some(sender)
    }
}
