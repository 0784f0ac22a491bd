//! Records for reports what decisions and recoveries change in the spending of budgets.

use std::collections::BTreeSet;

use base::{Amount, BudgetId, Feature, RegionName, RequestId, Unit, WallMs, WindowId};
use wire::attributes::{Attributes, TextSet};
use wire::catalog::BudgetScope;
use wire::ledger::{Charge, Receipt, ReceiptKind};

use super::{ApplyTime, ReplicatedState};
use crate::corrections::overlap::{self, Facts, Share};
use crate::corrections::{AccountChanges, Correction, CorrectionRow, Corrections, add_change};
use crate::ledger::{Decision, DecisionEntry, DecisionError, DecisionKind};
use crate::usage_store::StorePhase;

/// An operator's corrections with the same reason have one cause, if they follow the first within this time.
const SAME_CAUSE_MS: u64 = 3_600_000;

impl ReplicatedState {
    pub const fn corrections(&self) -> &Corrections {
        &self.corrections
    }

    /// Refuses a repricing that does not know all earlier ones, or whose rows do not fit.
    pub(super) fn check_repricing(
        &mut self,
        now: ApplyTime,
        kind: &DecisionKind,
    ) -> Result<(), DecisionError> {
        let DecisionKind::Reprice(repricing) = kind else { return Ok(()) };
        if repricing.terms.number != self.corrections.repricings() {
            return Err(DecisionError::OutdatedRepricing);
        }
        if !self.corrections.make_room(repricing.rows.len(), now.at) {
            return Err(DecisionError::TooManyCorrections);
        }
        Ok(())
    }

    /// Records a decision that has just changed the ledger.
    pub(super) fn record_decision(&mut self, now: ApplyTime, decision: &Decision, entries: &[DecisionEntry]) {
        let (cause, is_credit) = match &decision.kind {
            DecisionKind::Reprice(repricing) => {
                let terms = Some(repricing.terms.clone());
                let rows = repricing.rows.clone();
                return self.corrections.insert(Correction {
                    made: now.at,
                    rows,
                    terms,
                    ..Correction::default()
                });
            }
            DecisionKind::Correct { credit, .. } | DecisionKind::CorrectUser { credit, .. } => {
                (format!("reason {}", decision.reason), *credit)
            }
            DecisionKind::RefundCrash(_) => (format!("refund {}", decision.id), true),
            _no_spending => return,
        };
        let mut changes = AccountChanges::new();
        for row in entries {
            let amount = i128::from(row.amount.0);
            add_change(&mut changes, (row.budget, row.window), if is_credit { -amount } else { amount });
        }
        let since = WallMs::from_millis(now.at.as_millis().saturating_sub(SAME_CAUSE_MS));
        self.record_correction(now, (cause, since), changes);
    }

    /// Records the spending that a new era has recovered, and whose receipts were lost with the log.
    pub(super) fn record_recovery(&mut self, now: ApplyTime, changes: AccountChanges) {
        // ClickHouse still has those receipts.
        if self.usage_store.progress.phase != StorePhase::ClickHouse {
            self.record_correction(now, (format!("era {}", self.era.0), WallMs::default()), changes);
        }
    }

    /// Adds changes of budgets in dollars to the correction of their cause, if one was made since the given time.
    fn record_correction(
        &mut self,
        now: ApplyTime,
        (cause, since): (String, WallMs),
        mut changes: AccountChanges,
    ) {
        changes.retain(|(account, _window), amount| {
            *amount != 0 && self.ledger.budget(*account).is_some_and(|budget| budget.unit == Unit::NanoUsd)
        });
        if !self.supports(Feature::Statements) || changes.is_empty() {
            return;
        }
        let earlier = self.corrections.take(&cause, since);
        let mut correction =
            earlier.unwrap_or_else(|| Correction { cause, made: now.at, ..Correction::default() });
        for (account, amount) in changes {
            add_change(&mut correction.accounts, account, amount.into());
        }
        correction.rows = [1, -1].into_iter().flat_map(|sign| self.rows_of(&correction, sign)).collect();
        self.corrections.insert(correction);
    }

    /// The rows for the changes that have this sign.
    fn rows_of(&self, correction: &Correction, sign: i64) -> Vec<CorrectionRow> {
        let changes = correction.accounts.iter().filter(|(_account, amount)| amount.signum() == sign);
        let scopes = changes.clone().filter_map(|((budget, _window), _amount)| self.ledger.scope(*budget));
        let labels: BTreeSet<&str> =
            scopes.filter_map(label_of).map(|(name, _value)| name.as_str()).collect();
        let (receipts, shares): (Vec<Receipt>, Vec<Share>) = changes
            .map(|(account, amount)| {
                let like = self.receipt_of(*account, correction.made);
                let share =
                    Share { amount: amount.unsigned_abs(), ..self.share_of(*account, &like, &labels) };
                (like, share)
            })
            .unzip();
        let own = receipts.into_iter().zip(overlap::own_amounts(&shares)).filter(|(_like, own)| *own > 0);
        own.map(|(like, own)| CorrectionRow { like, amount: sign * i64::try_from(own).unwrap_or(i64::MAX) })
            .collect()
    }

    /// The requests that an account counts, given its [`Self::receipt_of`] and the labels that other budgets select by.
    fn share_of(
        &self,
        (budget, window): (BudgetId, WindowId),
        like: &Receipt,
        labels: &BTreeSet<&str>,
    ) -> Share {
        let scope = self.ledger.scope(budget);
        let depth = match scope {
            Some(BudgetScope::Key(_) | BudgetScope::KeyModel(_)) => 3,
            Some(BudgetScope::App(..) | BudgetScope::EachUser(_, Some(_))) => 2,
            Some(BudgetScope::Model(None, _) | BudgetScope::Provider(_) | BudgetScope::Tenants(_)) => 0,
            _of_one_tenant => 1,
        };
        let path = [like.tenant.as_str(), like.app.as_str(), like.key.as_str()];
        let model = scope.and_then(BudgetScope::model);
        // A group and a model may overlap.
        let is_group = model.is_some_and(|name| self.catalog.groups.contains_key(name));
        let known = [
            ("scenario", like.scenario.as_ref().map(ToString::to_string)),
            (if is_group { "group" } else { "model" }, model.map(ToString::to_string)),
            ("provider", like.provider.as_ref().map(ToString::to_string)),
            ("user", like.user.map(|user| user.to_string())),
        ];
        let mut facts: Facts =
            known.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        facts.insert(format!("window of {}", budget.budget()), window.to_string());
        let of_tenant = self.catalog.tenants.get(&like.tenant).map(|tenant| &tenant.policy.caller.labels);
        for name in labels.iter().filter(|_name| depth > 0) {
            facts.insert(
                format!("label {name}"),
                of_tenant.and_then(|all| all.get(*name)).cloned().unwrap_or_default(),
            );
        }
        facts.extend(scope.and_then(label_of).map(|(name, value)| (format!("label {name}"), value.clone())));
        Share { path: path.into_iter().take(depth).map(str::to_owned).collect(), facts, amount: 0 }
    }

    /// A receipt of the account's payer, at the time within its window that is nearest to `made`.
    fn receipt_of(&self, (budget, window): (BudgetId, WindowId), made: WallMs) -> Receipt {
        let end = self.ledger.budget(budget).and_then(|of| of.window_end(window));
        let last = end.map_or(u64::MAX, |end| end.as_millis().saturating_sub(1));
        let at = WallMs::from_millis(made.as_millis().max(window.0).min(last));
        let blank = Receipt::blank(ReceiptKind::Crash, RequestId(0), at, RegionName::mesh());
        let charge = Charge { budget, window, amount: Amount::ZERO, overrun: Amount::ZERO };
        let mut receipt = self.with_generation(self.attributed(blank, charge));
        receipt.user = receipt.user.filter(|user| user.0 != 0);
        let tenant = self.catalog.tenants.get(&receipt.tenant);
        let app = self.catalog.apps.get(&(receipt.tenant.clone(), receipt.app.clone()));
        receipt.routing.attributes = Attributes::of_caller([
            tenant.map(|tenant| &tenant.policy.caller),
            app.and_then(|app| app.policy.as_deref()),
            self.catalog.keys.get(&receipt.key).and_then(|key| key.policy.as_deref()),
        ]);
        if let Some((name, value)) = self.ledger.scope(budget).and_then(label_of) {
            receipt.routing.attributes.labels = TextSet::from_lines(&format!("{name}={value}"));
        }
        Receipt { charges: Vec::new(), ..receipt }
    }
}

/// The name and the value of the label by which a budget selects tenants.
const fn label_of(scope: &BudgetScope) -> Option<&(String, String)> {
    if let BudgetScope::Tenants(label) = scope { label.as_ref() } else { None }
}
