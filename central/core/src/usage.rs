//! Usage totals, summed from receipts when they are first applied. There is at most one total per key and model, plus
//! one per key for crash charges.

use std::collections::VecDeque;

use base::{ModelName, Name, NanoUsd, SharedMap, TenantId, Tokens};
use serde::{Deserialize, Serialize};
use wire::catalog::Catalog;
use wire::ledger::{Receipt, ReceiptKind};

use crate::collect::CollectOrdered as _;

/// Totals of one API key from which on further names of a wildcard model are counted under its pattern.
const MAX_TOTALS_PER_KEY: usize = 512;
/// The key under which the totals are merged.
const MERGED_KEY: &str = "_deleted";
/// Totals of the most recently deleted keys that keep their names.
const MAX_NAMED: usize = 1_000;
/// Totals that one step visits.
const STEP: usize = 2_048;

/// The dimensions of a usage total.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct UsageKey {
    pub tenant: TenantId,
    pub app: Name,
    pub key: Name,
    /// `None` for crash charges.
    pub model: Option<ModelName>,
}

impl UsageKey {
    pub fn of(receipt: &Receipt) -> Self {
        Self {
            tenant: receipt.tenant_id(),
            app: receipt.app.clone(),
            key: receipt.key.clone(),
            model: receipt.model.clone(),
        }
    }
}

/// The usage of one key and model. Sums saturate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageTotal {
    /// Calls settled.
    pub calls: u64,
    pub input: Tokens,
    /// Input tokens that came from upstreams' caches.
    pub cached_input: Tokens,
    pub output: Tokens,
    pub cost: NanoUsd,
}

/// Usage totals by tenant, app, key and model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageTotals {
    totals: SharedMap<UsageKey, UsageTotal>,
    #[serde(with = "base::Since::<3>")]
    deleted: DeletedKeys,
}

impl UsageTotals {
    /// The totals, in the order of their keys.
    pub fn totals(&self) -> impl Iterator<Item = (&UsageKey, &UsageTotal)> {
        self.totals.iter()
    }

    pub(crate) fn add(&mut self, receipt: &Receipt, catalog: &Catalog) {
        self.add_sum(receipt, 1, catalog);
    }

    /// Adds a receipt that has the sums of `count` receipts.
    pub(crate) fn add_sum(&mut self, receipt: &Receipt, count: u64, catalog: &Catalog) {
        let mut key = UsageKey::of(receipt);
        if !self.totals.contains_key(&key) {
            key.model = self.overflow_pattern(&key, catalog).cloned().or(key.model);
        }
        let mut total = self.totals.get(&key).copied().unwrap_or_default();
        total.calls = total.calls.saturating_add(
            count * u64::from(matches!(receipt.kind, ReceiptKind::Call | ReceiptKind::Shadow)),
        );
        total.input = total.input.saturating_add(receipt.usage.input);
        total.cached_input = total.cached_input.saturating_add(receipt.usage.cached_input);
        total.output = total.output.saturating_add(receipt.usage.output);
        total.cost = total.cost.saturating_add(receipt.cost);
        self.totals.insert(key, total);
    }

    /// The wildcard model that a new total is counted under, if its API key has too many. Callers choose these names,
    /// and totals last as long as their key.
    fn overflow_pattern<'a>(&self, key: &UsageKey, catalog: &'a Catalog) -> Option<&'a ModelName> {
        let name = key.model.as_ref().filter(|name| !catalog.models.contains_key(*name))?;
        let patterns = catalog.models.keys().filter(|pattern| pattern.covers(name.as_str()));
        let pattern = patterns.max_by_key(|pattern| pattern.as_str().len())?;
        let following = self.totals.iter_from(&UsageKey { model: None, ..key.clone() });
        let mut own = following.take_while(|(other, _)| {
            (&other.tenant, &other.app, &other.key) == (&key.tenant, &key.app, &key.key)
        });
        own.nth(MAX_TOTALS_PER_KEY - 1).map(|_last| pattern)
    }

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

/// The progress of a cursor that goes round all totals and merges those of deleted keys, so that short-lived keys do not
/// fill the state. The sums of each tenant, app and model stay the same, and the usage store still has each key's history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct DeletedKeys {
    next: Option<UsageKey>,
    /// The totals that it found without a key, oldest first.
    named: VecDeque<UsageKey>,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use base::{KeyHash, NanoUsd, RequestId, WallMs};
    use wire::catalog::Change;
    use wire::ledger::{Receipt, ReceiptKind};

    use super::*;
    use crate::yaml;
    use crate::yaml::SourceFile;

    #[test]
    fn ever_new_names_of_a_wildcard_model_are_summed_under_its_pattern() {
        let text = "models: [{name: 'p/*'}]".to_owned();
        let mut catalog = Catalog::default();
        let sources = [SourceFile { name: "test".into(), text }];
        let parsed = yaml::read(&sources, &catalog, &BTreeSet::new(), &|_secret| KeyHash([0; 32])).unwrap();
        parsed.objects.into_iter().for_each(|object| catalog.apply(Change::Put(object)));
        let blank = Receipt::blank(ReceiptKind::Call, RequestId(1), WallMs::default(), "eu".parse().unwrap());
        let mut totals = UsageTotals::default();
        for number in (0..600).chain([0]) {
            totals.add(&Receipt { model: format!("p/m{number}").parse().ok(), ..blank.clone() }, &catalog);
        }
        let calls =
            |name: &str| totals.totals().find(|(key, _)| key.model == name.parse().ok()).unwrap().1.calls;
        assert_eq!((totals.totals().count(), calls("p/*"), calls("p/m0")), (513, 88, 2));
    }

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
