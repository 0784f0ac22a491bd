//! Sums each key's spend over the last minute, as receipts are applied.
//!
//! A receipt counts at the time when its request ended, so a backlog or a replayed log is no burst of spending.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{ModelName, Name, TenantId, WallMs};
use central_core::StateEffect;
use central_core::usage_store::{SPEND_SLICE_MS, lacks_provider_price};
use wire::ledger::{Receipt, ReceiptKind};

/// Slices per minute.
const SLICES: u64 = 60_000 / SPEND_SLICE_MS;
/// Maximum number of keys that are metered at once: about 30 MB.
const MAX_KEYS: usize = 100_000;
/// Maximum number of models that are remembered as unpriced. Clients choose the names of a wildcard's models.
const MAX_UNPRICED: usize = 20;
/// How long a model without further requests is remembered as unpriced.
const UNPRICED_TTL: Duration = Duration::from_secs(3_600);
/// An edge delivers its backlog without pauses of this many seconds.
const BACKLOG_PAUSE_S: u64 = 5;

/// The recent spend of keys, the providers' models that were used without a price, and how old the arriving receipts are.
#[derive(Debug, Default)]
pub struct SpendMeter {
    /// Nano-dollars by the index of their slice since the Unix epoch.
    keys: BTreeMap<Spender, BTreeMap<u64, u64>>,
    /// The end of each model's last request.
    unpriced: BTreeMap<ModelName, WallMs>,
    /// The time of the oldest receipt that arrived in each of the last seconds.
    oldest: BTreeMap<u64, WallMs>,
}

/// A key with its owners.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spender {
    pub key: Name,
    pub tenant: TenantId,
    pub app: Name,
}

impl SpendMeter {
    /// Counts the receipts of a log entry that was proposed at `taken`.
    pub(super) fn record(&mut self, effects: &[StateEffect], taken: WallMs) {
        for effect in effects {
            match effect {
                StateEffect::Receipts(receipts) => {
                    receipts.iter().for_each(|(_edge, one)| self.add(one, taken));
                }
                StateEffect::ReceiptsSummed(sums) => {
                    sums.iter().for_each(|(_count, sum)| self.add(sum, taken));
                }
                _other => {}
            }
        }
    }

    fn add(&mut self, receipt: &Receipt, taken: WallMs) {
        let oldest = self.oldest.entry(taken.as_millis() / 1_000).or_insert(receipt.at);
        *oldest = receipt.at.min(*oldest);
        if self.oldest.len() as u64 > BACKLOG_PAUSE_S + 1 {
            self.oldest.pop_first();
        }
        if receipt.kind != ReceiptKind::Call {
            return;
        }
        let at = receipt.at.min(taken);
        if let Some(model) = &receipt.model {
            let last = self.unpriced.get(model).copied();
            let is_newest = last.map_or(self.unpriced.len() < MAX_UNPRICED, |last| last <= at);
            if is_newest && lacks_provider_price(receipt) {
                self.unpriced.insert(model.clone(), at);
            } else if is_newest && receipt.cost.0 > 0 {
                self.unpriced.remove(model);
            }
        }
        let spender =
            Spender { key: receipt.key.clone(), tenant: receipt.tenant_id(), app: receipt.app.clone() };
        if receipt.cost.0 > 0 && (self.keys.len() < MAX_KEYS || self.keys.contains_key(&spender)) {
            let slices = self.keys.entry(spender).or_default();
            let cost = slices.entry(at.as_millis() / SPEND_SLICE_MS).or_default();
            *cost = cost.saturating_add(receipt.cost.0);
            if slices.len() as u64 > SLICES + 1 {
                slices.pop_first();
            }
        }
    }

    /// The keys that keep spending at least `min` nano-dollars a minute, with their rates. Forgets idle keys.
    pub fn rates(&mut self, now: WallMs, min: u64) -> Vec<(Spender, u64)> {
        let current = now.as_millis() / SPEND_SLICE_MS;
        let mut rates = Vec::new();
        self.keys.retain(|spender, slices| {
            slices.retain(|slice, _cost| slice.abs_diff(current) <= SLICES);
            let rate = sustained_rate(slices, current);
            rates.extend((rate >= min).then(|| (spender.clone(), rate)));
            !slices.is_empty()
        });
        rates
    }

    /// Whether receipts from before `until` are still arriving.
    pub fn is_receiving(&self, until: WallMs, now: WallMs) -> bool {
        let since = (now.as_millis() / 1_000).saturating_sub(BACKLOG_PAUSE_S);
        self.oldest.range(since..).any(|(_second, oldest)| *oldest < until)
    }

    /// The models whose last request had no price. Forgets idle models.
    pub fn unpriced(&mut self, now: WallMs) -> Vec<ModelName> {
        self.unpriced.retain(|_model, last| now.since(*last) < UNPRICED_TTL);
        self.unpriced.keys().cloned().collect()
    }
}

/// The spend of the minute before the slice `current`, or the rate of its last two slices if that is higher. The
/// largest slice counts at most as much as all others, so that one expensive request is no rate.
fn sustained_rate(slices: &BTreeMap<u64, u64>, current: u64) -> u64 {
    let cost = |age: u64| slices.get(&current.saturating_sub(age)).copied().unwrap_or_default();
    let total = (1..=SLICES).map(cost).fold(0, u64::saturating_add);
    let others = total - (1..=SLICES).map(cost).max().unwrap_or_default();
    total.min(others.saturating_mul(2)).max(cost(1).min(cost(2)).saturating_mul(SLICES))
}

#[cfg(test)]
mod tests {
    use base::NanoUsd;
    use central_core::usage_store::key_totals;

    use super::*;

    const NOW: WallMs = WallMs::from_millis(1_700_000_000_000);

    fn receipt(age_s: u64, cost: u64) -> Receipt {
        Receipt {
            at: WallMs::from_millis(NOW.as_millis() - age_s * 1_000),
            cost: NanoUsd(cost),
            model: "model".parse().ok(),
            provider: "provider".parse().ok(),
            ..test_kit::fixtures::receipt(1)
        }
    }

    /// The meters of a mesh that logs its receipts, and of one that logs only their sums.
    fn meters(receipts: &[Receipt]) -> [SpendMeter; 2] {
        let sums: Vec<_> = key_totals(receipts.iter()).into_iter().map(|(_count, sum)| sum).collect();
        [receipts, sums.as_slice()].map(|applied| {
            let mut meter = SpendMeter::default();
            for one in applied {
                meter.add(one, NOW);
            }
            meter
        })
    }

    fn rates(receipts: impl IntoIterator<Item = Receipt>) -> [Option<u64>; 2] {
        meters(&Vec::from_iter(receipts)).map(|mut meter| meter.rates(NOW, 1).pop().map(|(_key, rate)| rate))
    }

    #[test]
    fn a_rate_is_known_after_twenty_seconds_and_late_receipts_do_not_raise_it() {
        for seconds in [20, 60, 3_600] {
            assert_eq!(rates((1..=seconds).rev().map(|age| receipt(age, 5))), [Some(300); 2]);
        }
        assert_eq!(rates((61..600).map(|age| receipt(age, 5))), [None; 2]);
    }

    #[test]
    fn one_expensive_request_and_crash_charges_are_no_rate() {
        assert_eq!(rates([receipt(5, 1_000_000), receipt(45, 1)]), [Some(2); 2]);
        assert_eq!(
            rates((1..60).map(|age| Receipt { kind: ReceiptKind::Crash, ..receipt(age, 5) })),
            [None; 2]
        );
    }

    #[test]
    fn a_backlog_holds_up_only_its_own_periods_and_only_while_it_arrives() {
        let ended = |age_s| receipt(age_s, 0).at;
        for meter in meters(&[receipt(3_600, 5), receipt(1, 5)]) {
            assert!(meter.is_receiving(ended(1_800), NOW.plus(Duration::from_secs(2))));
            assert!(!meter.is_receiving(ended(3_600), NOW));
            assert!(!meter.is_receiving(ended(1_800), NOW.plus(Duration::from_secs(10))));
        }
    }

    #[test]
    fn a_providers_model_is_unpriced_until_a_later_request_has_a_price() {
        let mut unpriced = receipt(30, 5);
        unpriced.routing.unpriced = true;
        let listed = |receipts: &[Receipt], at| meters(receipts).map(|mut meter| meter.unpriced(at).len());
        let still = [unpriced.clone(), receipt(50, 5), receipt(1, 0)];
        assert_eq!(listed(&still, NOW), [1; 2]);
        assert_eq!(listed(&still, NOW.plus(UNPRICED_TTL)), [0; 2]);
        assert_eq!(listed(&[unpriced.clone(), receipt(1, 5)], NOW), [0; 2]);
        assert_eq!(listed(&[Receipt { provider: None, ..unpriced }], NOW), [0; 2]);
    }
}
