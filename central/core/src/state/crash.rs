//! Crash receipts. An edge writes one for each request that was in flight when its process died. If it cannot determine
//! those requests, as after a power loss, central writes one for each account that is charged up to its ceiling.
//!
//! From level 2 on, crashes are retained for refunds and central's receipts have a `cost`.

mod costs;

use std::sync::Arc;

use base::{Feature, Incarnation, Name, RegionName, RequestId, UserHash};
use wire::catalog::BudgetScope;
use wire::ledger::{Charge, Receipt, ReceiptKind};

use super::{ApplyTime, ReplicatedState};
use crate::StateEffect;
use crate::ledger::{ClosedIncarnation, IncarnationId};

impl ReplicatedState {
    /// Writes the crash receipts of a closed incarnation. They share one request ID, made of the entry's time and
    /// index.
    pub(super) fn on_incarnation_closed(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        closed: ClosedIncarnation,
        effects: &mut Vec<StateEffect>,
    ) {
        let ClosedIncarnation { incarnation, crash } = closed;
        if !crash.is_empty() {
            let region =
                self.registry.edges.get(edge).map_or_else(RegionName::mesh, |node| node.region.clone());
            let request = RequestId::new(now.at, u128::from(now.stamp.revision.0) << 64);
            let blank = Receipt::blank(ReceiptKind::Crash, request, now.at, region);
            let mut receipts: Vec<_> = crash
                .iter()
                .map(|charge| self.with_generation(self.attributed(blank.clone(), *charge)))
                .collect();
            if self.supports(Feature::CrashCosts) {
                costs::assign(&mut receipts, |account| self.ledger.budget(account));
                let of = IncarnationId { edge: edge.clone(), incarnation };
                for receipt in &receipts {
                    self.usage.add(receipt, &self.catalog);
                    self.ledger.record_crash(now.at, &of, receipt);
                }
                self.ledger.trim_crashes();
            }
            let receipts = receipts.into_iter().map(|receipt| (edge.clone(), receipt));
            effects.push(StateEffect::Receipts(Arc::new(receipts.collect())));
        }
        effects.push(StateEffect::Closed { edge: edge.clone(), incarnation, crash });
    }

    /// Records the crash receipts among an edge's receipts that were just applied.
    pub(super) fn record_crash_receipts(
        &mut self,
        now: ApplyTime,
        edge: &Name,
        incarnation: Incarnation,
        new_receipts: &[Receipt],
    ) {
        let mut crashed = new_receipts.iter().filter(|receipt| receipt.kind == ReceiptKind::Crash).peekable();
        if !self.supports(Feature::CrashCosts) || crashed.peek().is_none() {
            return;
        }
        let of = IncarnationId { edge: edge.clone(), incarnation };
        for receipt in crashed {
            self.ledger.book_as_crash(receipt);
            self.ledger.record_crash(now.at, &of, receipt);
        }
        self.ledger.trim_crashes();
    }

    /// Attributes a crash receipt as precisely as the charged budget's scope allows.
    pub(super) fn attributed(&self, blank: Receipt, charge: Charge) -> Receipt {
        let blank = Receipt { charges: vec![charge], ..blank };
        let Some(scope) = self.ledger.scope(charge.budget) else { return blank };
        match scope.clone() {
            BudgetScope::Tenant(tenant) => Receipt { tenant, ..blank },
            BudgetScope::App(tenant, app) => Receipt { tenant, app, ..blank },
            BudgetScope::Key(key) | BudgetScope::KeyModel((key, _)) => match self.catalog.keys.get(&key) {
                Some(of) => Receipt { tenant: of.tenant.clone(), app: of.app.clone(), key, ..blank },
                None => Receipt { key, ..blank },
            },
            BudgetScope::Scenario(tenant, scenario) => Receipt { tenant, scenario: Some(scenario), ..blank },
            BudgetScope::Model(tenant, model) => {
                Receipt { tenant: tenant.unwrap_or(blank.tenant), model: Some(model), ..blank }
            }
            BudgetScope::Tenants(_) => blank,
            BudgetScope::Shadow(model) => Receipt { model: Some(model), ..blank },
            BudgetScope::Provider(provider) | BudgetScope::Overhead(provider) => {
                Receipt { provider: Some(provider), ..blank }
            }
            BudgetScope::EachUser(tenant, app) => {
                let user = Some(UserHash(charge.budget.user()));
                Receipt { tenant, app: app.unwrap_or(blank.app), user, ..blank }
            }
        }
    }
}
