//! Computes what receipts would have cost at another price. Receipts never change, so the difference is a correction.

use std::collections::{BTreeMap, BTreeSet};

use base::{ModelName, Name, NanoUsd, Price, RegionName, RequestId, TenantId, Unit, Usage, WallMs, WindowId};
use serde::{Deserialize, Serialize};
use wire::attributes::{Attributes, TextSet};
use wire::calendar::BudgetTimeZone;
use wire::catalog::Window;
use wire::ledger::{Receipt, ReceiptKind};

use super::{AccountChanges, CorrectionRow, add_change};
use crate::ReplicatedState;

/// Maximum numbers of rows and of accounts in one repricing, which is one log entry.
pub const MAX_REPRICED: (usize, usize) = (20_000, 200_000);

/// A price, and the receipts that it was applied to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepricingTerms {
    /// The number of earlier repricings.
    pub number: u64,
    /// The names that receipts have for the model.
    pub models: BTreeSet<String>,
    pub since: WallMs,
    pub until: WallMs,
    /// The position in the log of the last receipt that it can cover.
    pub upto: u64,
    pub price: Price,
}

/// The decision to charge a period at another price.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repricing {
    pub model: ModelName,
    pub terms: RepricingTerms,
    /// The sum of the rows, in nano-dollars.
    pub amount: i64,
    pub accounts: AccountChanges,
    pub rows: Vec<CorrectionRow>,
}

/// What distinguishes the rows of a repricing.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RowKey {
    day: WindowId,
    payer: (TenantId, Name, Name),
    scenario: Option<Name>,
    provider: (Option<Name>, Option<Name>),
    region: RegionName,
    attributes: Attributes,
}

/// A repricing in progress.
#[derive(Debug)]
pub struct Repricer {
    state: ReplicatedState,
    model: ModelName,
    terms: RepricingTerms,
    zone: BudgetTimeZone,
    /// The earlier repricings of the model, newest first.
    earlier: Vec<RepricingTerms>,
    accounts: AccountChanges,
    /// The time of each row's last receipt, and its amount.
    rows: BTreeMap<RowKey, (WallMs, i64)>,
    /// The receipts whose cost changes.
    pub changed: u64,
    /// Those of them that were charged to no budget, because they cost nothing.
    pub uncharged: u64,
    /// The cost of the receipts so far, with earlier repricings.
    pub before: NanoUsd,
}

impl RepricingTerms {
    /// The cost of the receipt at this position; `None` if the terms do not cover it.
    fn cost(&self, place: u64, receipt: &Receipt) -> Option<NanoUsd> {
        let is_covered = place <= self.upto
            && (self.since..self.until).contains(&receipt.at)
            && receipt.model.as_ref().is_some_and(|model| self.models.contains(model.as_str()));
        // A request pays the price at its arrival, which its id begins with.
        let arrival = WallMs::from_millis(u64::try_from(receipt.request.0 >> 80).unwrap_or_default());
        Some(self.price.at(arrival).filter(|_version| is_covered)?.cost(&receipt.usage))
    }
}

/// Whether a receipt's cost is the price of its usage. That of a crash or of an unreported attempt is a bound instead, and a
/// cache hit or a call that no upstream worked on is free.
fn is_priced(receipt: &Receipt) -> bool {
    let is_bound =
        receipt.kind == ReceiptKind::Crash || (receipt.kind == ReceiptKind::Overhead && receipt.estimated);
    let is_free =
        receipt.routing.saved.is_some() || (receipt.cost.0 == 0 && receipt.usage == Usage::default());
    !is_bound && !is_free
}

impl Repricer {
    /// Rows are for the days of `zone`.
    pub fn new(
        state: ReplicatedState,
        model: ModelName,
        terms: RepricingTerms,
        zone: BudgetTimeZone,
    ) -> Self {
        let all = state.corrections().all.iter().filter_map(|correction| correction.terms.as_ref());
        let mut earlier: Vec<_> =
            all.filter(|known| !known.models.is_disjoint(&terms.models)).cloned().collect();
        if base::mutant!(RepricedTwice) {
            earlier.clear();
        }
        earlier.sort_by_key(|known| std::cmp::Reverse(known.number));
        Self {
            state,
            model,
            terms,
            zone,
            earlier,
            accounts: AccountChanges::new(),
            rows: BTreeMap::new(),
            changed: 0,
            uncharged: 0,
            before: NanoUsd(0),
        }
    }

    /// Adds the receipt that has this position in the log.
    pub fn add(&mut self, place: u64, receipt: &Receipt) {
        let Some(after) = self.terms.cost(place, receipt).filter(|_cost| is_priced(receipt)) else { return };
        let before = self.earlier.iter().find_map(|terms| terms.cost(place, receipt)).unwrap_or(receipt.cost);
        self.before = self.before.saturating_add(before);
        let Some(amount) = after.0.checked_signed_diff(before.0).filter(|amount| *amount != 0) else {
            return;
        };
        self.changed += 1;
        self.uncharged += u64::from(receipt.cost.0 == 0);
        for charge in &receipt.charges {
            if let Some(budget) =
                self.state.ledger().budget(charge.budget).filter(|of| of.unit == Unit::NanoUsd)
            {
                let window = if charge.window == WindowId::OPEN {
                    budget.window_at(receipt.at)
                } else {
                    charge.window
                };
                add_change(&mut self.accounts, (charge.budget, window), amount.into());
            }
        }
        let key = RowKey {
            day: Window::Day.at(receipt.at, &self.zone),
            payer: (receipt.tenant_id(), receipt.app.clone(), receipt.key.clone()),
            scenario: receipt.scenario.clone(),
            provider: (receipt.provider.clone(), receipt.provider_key.clone()),
            region: receipt.region.clone(),
            attributes: Attributes { tags: TextSet::default(), ..receipt.routing.attributes.clone() },
        };
        let (last, sum) = self.rows.entry(key).or_default();
        *last = receipt.at.max(*last);
        *sum = sum.saturating_add(amount);
    }

    /// Whether the result exceeds [`MAX_REPRICED`].
    pub fn is_too_large(&self) -> bool {
        self.rows.len() > MAX_REPRICED.0 || self.accounts.len() > MAX_REPRICED.1
    }

    pub fn finish(self) -> Repricing {
        let row = |(key, (at, amount)): (RowKey, (WallMs, i64))| {
            let (tenant, app, api_key) = key.payer;
            let mut like = Receipt {
                tenant: tenant.name,
                tenant_generation: tenant.generation,
                app,
                key: api_key,
                scenario: key.scenario,
                model: Some(self.model.clone()),
                provider: key.provider.0,
                provider_key: key.provider.1,
                ..Receipt::blank(ReceiptKind::Call, RequestId(0), at, key.region)
            };
            like.routing.attributes = key.attributes;
            CorrectionRow { like, amount }
        };
        let rows: Vec<CorrectionRow> = self.rows.into_iter().map(row).collect();
        let amount = rows.iter().map(|row| row.amount).fold(0, i64::saturating_add);
        Repricing { model: self.model, terms: self.terms, amount, accounts: self.accounts, rows }
    }
}
