//! The receipts of 1,000 keys in 100 tenants with a budget each. A key uses three of 20 models, and every second request
//! names one of 10,000 end users. All are drawn uniformly, which is the worst case for caches and hourly totals.

use std::ops::Range;

use base::{Amount, BudgetId, NanoUsd, RequestId, Tokens, Usage, UserHash, WallMs, WindowId};
use wire::catalog::{Catalog, Operation};
use wire::ledger::{Charge, Outcome, Receipt, ReceiptKind};

use crate::Fallible;

const MONTH_MS: u64 = 30 * 24 * 3_600_000;

/// A sequence of receipts that are evenly spread over a period.
#[derive(Debug)]
pub(crate) struct Workload {
    seed: u64,
    period: Range<WallMs>,
    count: u64,
    /// One receipt of each key and model.
    templates: Vec<Receipt>,
}

impl Workload {
    pub(crate) fn new(seed: u64, period: Range<WallMs>, count: u64) -> Fallible<Self> {
        let mut templates = Vec::new();
        for number in 0..3_000_u32 {
            let key = number / 3;
            let model = Some(format!("model-{}", (number + number / 300) % 20).parse()?);
            let budget = BudgetId((key % 100).into());
            templates.push(Receipt {
                tenant: format!("tenant-{}", key % 100).parse()?,
                app: "app".parse()?,
                key: format!("key-{key}").parse()?,
                requested_model: Option::clone(&model),
                model,
                operation: Some(Operation::Chat),
                served_by: Some("eu".to_owned()),
                attempts: 1,
                estimated: false,
                price_from: Some(WallMs::default()),
                outcome: Outcome::Complete,
                charges: vec![Charge {
                    budget,
                    window: WindowId(period.start.as_millis()),
                    amount: Amount(0),
                    overrun: Amount(0),
                }],
                ..Receipt::blank(ReceiptKind::Call, RequestId(0), period.start, "eu".parse()?)
            });
        }
        Ok(Self { seed, period, count, templates })
    }

    /// Charges each receipt to the budget that has its tenant's name.
    pub(crate) fn charge_to(&mut self, catalog: &Catalog, now: WallMs) -> Fallible<()> {
        for receipt in &mut self.templates {
            let name: base::Name = receipt.tenant.as_str().parse()?;
            let budget = catalog.budgets.get(&name).ok_or("a tenant has no budget")?;
            for charge in &mut receipt.charges {
                (charge.budget, charge.window) = (budget.id, budget.window.at(now, &budget.zone));
            }
        }
        Ok(())
    }

    /// When the request at a position ended.
    pub(crate) fn time(&self, position: u64) -> WallMs {
        let length = self.period.end.since(self.period.start);
        self.period.start.plus(length.mul_f64(position as f64 / self.count.max(1) as f64))
    }

    /// The same positions give the same receipts.
    pub(crate) fn receipts(&self, positions: Range<u64>) -> Vec<Receipt> {
        positions.filter_map(|position| self.receipt(position)).collect()
    }

    fn receipt(&self, position: u64) -> Option<Receipt> {
        let first = mix(self.seed.wrapping_add(position));
        let second = mix(first);
        let at = self.time(position);
        let mut receipt =
            self.templates.get(usize::try_from(first % self.templates.len() as u64).ok()?)?.clone();
        let input = 100 + second % 4_000;
        let output = 20 + (second >> 16) % 500;
        (receipt.at, receipt.request) =
            (at, RequestId::new(at, (u128::from(first) << 64) | u128::from(second)));
        receipt.user = position.is_multiple_of(2).then(|| UserHash(mix((second >> 32) % 10_000)));
        receipt.usage = Usage::of_text(Tokens(input), Tokens(output));
        receipt.cost = NanoUsd(input * 3_000 + output * 15_000);
        receipt.charges.first_mut()?.amount = Amount(receipt.cost.0);
        Some(receipt)
    }
}

pub(crate) fn month_before(now: WallMs) -> Range<WallMs> {
    WallMs::from_millis(now.as_millis().saturating_sub(MONTH_MS))..now
}

/// The output function of the `SplitMix64` generator.
fn mix(seed: u64) -> u64 {
    let seed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let seed = (seed ^ (seed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let seed = (seed ^ (seed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    seed ^ (seed >> 31)
}
