//! Divides a replica's learned limit among the tenants that use it, by weight, and interactive calls before batch calls.

use std::collections::BTreeMap;

use base::{Priority, TenantName};

/// The calls of one tenant at one priority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallFlow {
    pub priority: Priority,
    pub tenant: TenantName,
    /// 0 counts as 1.
    pub weight: u32,
}

/// This edge's calls at one replica, by flow.
#[derive(Clone, Debug, Default)]
pub(super) struct FlowShares {
    interactive: PriorityFlows,
    batch: PriorityFlows,
    calls: u32,
}

#[derive(Clone, Debug, Default)]
struct PriorityFlows {
    /// Each tenant's calls and weight.
    tenants: BTreeMap<TenantName, (u32, u32)>,
    weight: u64,
}

impl FlowShares {
    pub(super) fn begin(&mut self, flow: &CallFlow) {
        self.calls = self.calls.saturating_add(1);
        let PriorityFlows { tenants, weight } = self.of_mut(flow.priority);
        let (calls, own) = tenants.entry(flow.tenant.clone()).or_insert_with(|| (0, flow.weight.max(1)));
        *weight += u64::from(if *calls == 0 { *own } else { 0 });
        *calls += 1;
    }

    pub(super) fn end(&mut self, flow: &CallFlow) {
        self.calls = self.calls.saturating_sub(1);
        let PriorityFlows { tenants, weight } = self.of_mut(flow.priority);
        let Some((calls, own)) = tenants.get_mut(&flow.tenant) else { return };
        *calls -= 1;
        if *calls == 0 {
            *weight -= u64::from(*own);
            tenants.remove(&flow.tenant);
        }
    }

    /// The calls of `flow` less its share. The shares add up to this edge's calls or to `limit`, whichever is less, so a
    /// flow is below its share only if another is above its own.
    pub(super) fn excess(&self, flow: &CallFlow, limit: u32) -> i64 {
        let peers = if flow.priority == Priority::Interactive { &self.interactive } else { &self.batch };
        let own = flow.weight.max(1);
        let (calls, weight) = match peers.tenants.get(&flow.tenant) {
            Some((calls, _weight)) => (*calls, peers.weight),
            None => (0, peers.weight + u64::from(own)),
        };
        let yields = flow.priority == Priority::Batch && self.interactive.weight > 0;
        let share = if yields { 0 } else { u64::from(self.calls.min(limit)) * u64::from(own) / weight };
        i64::from(calls) - i64::try_from(share).unwrap_or(i64::MAX)
    }

    pub(super) fn has_several(&self) -> bool {
        self.interactive.tenants.len() + self.batch.tenants.len() > 1
    }

    const fn of_mut(&mut self, priority: Priority) -> &mut PriorityFlows {
        match priority {
            Priority::Interactive => &mut self.interactive,
            Priority::Batch => &mut self.batch,
        }
    }
}
