//! The channels of the calls that wait for a hold, and each tenant's share of the queue.

use std::collections::BTreeMap;

use base::TenantName;
use edge_core::wallet::{HoldRejection, MAX_WAITERS, WaitId, WalletHold};
use tokio::sync::oneshot;

type DecisionSender = oneshot::Sender<Result<WalletHold, HoldRejection>>;

/// Calls that wait for a hold.
#[derive(Debug, Default)]
pub(super) struct HoldWaiters {
    calls: BTreeMap<WaitId, (TenantName, DecisionSender)>,
    by_tenant: BTreeMap<TenantName, usize>,
}

impl HoldWaiters {
    /// Whether a tenant has fewer calls in the queue than it has free slots. One tenant so takes at most half of the slots
    /// that the others leave.
    pub(super) fn has_capacity(&self, tenant: &TenantName) -> bool {
        self.by_tenant.get(tenant).copied().unwrap_or_default() < MAX_WAITERS.saturating_sub(self.calls.len())
    }

    pub(super) fn insert(&mut self, id: WaitId, tenant: &TenantName, sender: DecisionSender) {
        *self.by_tenant.entry(tenant.clone()).or_default() += 1;
        self.calls.insert(id, (tenant.clone(), sender));
    }

    pub(super) fn remove(&mut self, id: WaitId) -> Option<DecisionSender> {
        let (tenant, sender) = self.calls.remove(&id)?;
        match self.by_tenant.get_mut(&tenant) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.by_tenant.remove(&tenant)),
        }
        Some(sender)
    }
}
