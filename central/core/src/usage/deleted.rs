//! Merges the totals of deleted keys, so that short-lived keys do not fill the state. The sums of each tenant, app and
//! model stay the same, and the usage store still has each key's history.

use std::collections::VecDeque;

use base::Name;
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;

use super::{UsageKey, UsageTotals};
use crate::collect::CollectOrdered as _;

/// The key under which the totals are merged.
const MERGED_KEY: &str = "_deleted";
/// Totals of the most recently deleted keys that keep their names.
const MAX_NAMED: usize = 1_000;
/// Totals that one step visits.
const STEP: usize = 2_048;

/// The progress of a cursor that goes round all totals.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DeletedKeys {
    next: Option<UsageKey>,
    /// The totals that it found without a key, oldest first.
    named: VecDeque<UsageKey>,
}

impl UsageTotals {
    /// Takes one step of the cursor.
    pub(crate) fn merge_deleted_keys(&mut self, catalog: &Catalog) {
        let Ok(merged) = MERGED_KEY.parse::<Name>() else { return };
        let of_issuers = catalog.issuers.values().filter_map(|issuer| issuer.key_name());
        let special = of_issuers.chain([merged.clone(), Name::mesh()]).collect_set();
        let is_deleted = |of: &UsageKey| {
            catalog.keys.get(&of.key).is_none_or(|key| key.tenant != of.tenant.name)
                && !special.contains(&of.key)
        };
        self.find_deleted(&is_deleted);
        let excess = self.deleted.named.len().saturating_sub(MAX_NAMED);
        let oldest: Vec<UsageKey> = self.deleted.named.drain(..excess).filter(is_deleted).collect();
        for of in oldest {
            let Some(total) = self.totals.remove(&of) else { continue };
            let mut into = UsageKey { key: merged.clone(), ..of };
            if !self.totals.contains_key(&into) {
                into.model = self.overflow_pattern(&into, catalog).cloned().or(into.model);
            }
            let mut sum = self.totals.get(&into).copied().unwrap_or_default();
            sum.calls = sum.calls.saturating_add(total.calls);
            sum.input = sum.input.saturating_add(total.input);
            sum.cached_input = sum.cached_input.saturating_add(total.cached_input);
            sum.output = sum.output.saturating_add(total.output);
            sum.cost = sum.cost.saturating_add(total.cost);
            self.totals.insert(into, sum);
        }
    }

    fn find_deleted(&mut self, is_deleted: &dyn Fn(&UsageKey) -> bool) {
        let DeletedKeys { next, named } = &mut self.deleted;
        let unread = next.as_ref().map_or_else(|| self.totals.iter(), |key| self.totals.iter_from(key));
        let mut unread = unread.map(|(of, _total)| of);
        let mut found = unread.by_ref().take(STEP).filter(|of| is_deleted(of)).collect_set();
        *next = unread.next().cloned();
        for known in &*named {
            found.remove(known);
        }
        named.extend(found.into_iter().cloned());
    }
}

#[cfg(test)]
mod tests {
    use base::{NanoUsd, RequestId, WallMs};
    use wire::ledger::{Receipt, ReceiptKind};

    use super::*;

    #[test]
    fn the_totals_of_ever_new_deleted_keys_stay_few_and_keep_their_sum() {
        let catalog = Catalog::default();
        let mut totals = UsageTotals::default();
        let blank = Receipt::blank(ReceiptKind::Call, RequestId(1), WallMs::default(), "eu".parse().unwrap());
        for number in 1..=5_000 {
            let key = format!("k{number}").parse().unwrap();
            totals.add(&Receipt { key, cost: NanoUsd(2), ..blank.clone() }, &catalog);
            if number % 500 == 0 {
                totals.merge_deleted_keys(&catalog);
            }
        }
        let cost =
            |key: &str| totals.totals().find(|(of, _)| of.key.as_str() == key).map(|(_, sum)| sum.cost.0);
        assert_eq!(["k1", "k5000", MERGED_KEY].map(cost), [None, Some(2), Some(8_000)]);
        assert_eq!(totals.totals().count(), MAX_NAMED + 1);
    }
}
