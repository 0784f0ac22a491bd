//! Receipts for crash charges, one for each account that is charged, so that the usage store explains all that calls and
//! crashes took from a budget.
//!
//! Budgets of one call overlap, and so do their crash charges: a receipt has its amount in `charges` and no `cost`, which
//! would be summed.

use std::sync::Arc;

use base::{Name, RegionName, RequestId, UserHash};
use wire::catalog::Scope;
use wire::ledger::{Charge, Receipt, ReceiptKind};

use super::{Moment, State};
use crate::Effect;
use crate::ledger::Closed;

impl State {
    /// An incarnation is closed for ever. Its crash receipts share one request identifier, made of the entry's time and index.
    pub(super) fn ended(&self, now: Moment, edge: &Name, closed: Closed, effects: &mut Vec<Effect>) {
        let Closed { incarnation, crash } = closed;
        if !crash.is_empty() {
            let region =
                self.registry.edges.get(edge).map_or_else(RegionName::mesh, |node| node.region.clone());
            let request = RequestId::new(now.at, u128::from(now.stamp.revision.0) << 64);
            let blank = Receipt::blank(ReceiptKind::Crash, request, now.at, region);
            let receipts = crash.iter().map(|charge| (edge.clone(), self.attributed(blank.clone(), *charge)));
            effects.push(Effect::Receipts(Arc::new(receipts.collect())));
        }
        effects.push(Effect::Closed { edge: edge.clone(), incarnation, crash });
    }

    /// Fills in as much as the charged budget's scope tells.
    fn attributed(&self, blank: Receipt, charge: Charge) -> Receipt {
        let blank = Receipt { charges: vec![charge], ..blank };
        let Some(scope) = self.ledger.scope(charge.budget) else { return blank };
        match scope.clone() {
            Scope::Tenant(tenant) => Receipt { tenant, ..blank },
            Scope::App(tenant, app) => Receipt { tenant, app, ..blank },
            Scope::Key(key) => match self.catalog.keys.get(&key) {
                Some(of) => Receipt { tenant: of.tenant.clone(), app: of.app.clone(), key, ..blank },
                None => Receipt { key, ..blank },
            },
            Scope::Scenario(tenant, scenario) => Receipt { tenant, scenario: Some(scenario), ..blank },
            Scope::Model(tenant, model) => {
                Receipt { tenant: tenant.unwrap_or(blank.tenant), model: Some(model), ..blank }
            }
            Scope::Provider(provider) | Scope::Overhead(provider) => {
                Receipt { provider: Some(provider), ..blank }
            }
            Scope::EachUser(tenant, app) => {
                let user = Some(UserHash(charge.budget.user()));
                Receipt { tenant, app: app.unwrap_or(blank.app), user, ..blank }
            }
        }
    }
}
