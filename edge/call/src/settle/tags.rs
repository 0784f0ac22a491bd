//! Bounds the variety of tags in totals. Clients choose them, and central keeps hourly totals for each combination.
//!
//! Values are limited for each name apart, so that a tag such as `job:ID` does not crowd out the `team:NAME` beside it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Mono, TenantName};
use runtime::Lock;
use wire::attributes::TextSet;

/// Distinct values of one name, and distinct tags without a name, per tenant and hour.
const MAX_VALUES: usize = 250;
/// Distinct combinations of tags per tenant and hour.
const MAX_COMBINATIONS: usize = 4_000;
/// After half of those, a new combination keeps only the tags whose name has at most this many values.
const FEW_VALUES: usize = 16;
/// Replaces what exceeds a limit.
const OVERFLOW: &str = "_more";
const HOUR: Duration = Duration::from_secs(3_600);

/// The start of the current hour, and the tags that each tenant has used in it.
#[derive(Debug, Default)]
pub(crate) struct TagLimiter(Lock<(Mono, BTreeMap<TenantName, TenantTags>)>);

/// The tags that a tenant's receipts have had.
#[derive(Debug, Default)]
struct TenantTags {
    /// By their name with its colon, which is empty for those without.
    by_name: BTreeMap<String, BTreeSet<String>>,
    combinations: BTreeSet<TextSet>,
}

impl TagLimiter {
    /// The tags under which totals count a call that had `tags`.
    pub(super) fn receipt_tags(&self, tenant: &TenantName, tags: &TextSet, now: Mono) -> TextSet {
        if tags.is_empty() {
            return TextSet::default();
        }
        let mut guard = self.0.lock();
        if now.since(guard.0) >= HOUR {
            *guard = (now, BTreeMap::new());
        }
        guard.1.entry(tenant.clone()).or_default().admit(tags)
    }
}

impl TenantTags {
    fn admit(&mut self, tags: &TextSet) -> TextSet {
        if let Some(known) = self.combinations.get(tags) {
            return known.clone();
        }
        let has_room = self.combinations.len() < MAX_COMBINATIONS;
        let bounded: Vec<String> = tags.iter().map(|tag| self.admit_value(tag, has_room)).collect();
        let bounded = TextSet::new(bounded.iter().map(String::as_str).collect());
        if has_room {
            self.combinations.insert(bounded.clone());
        }
        self.combinations.get(&bounded).cloned().unwrap_or_else(|| TextSet::from_lines(OVERFLOW))
    }

    fn admit_value(&mut self, tag: &str, has_room: bool) -> String {
        let name = tag.find(':').and_then(|colon| tag.get(..=colon)).unwrap_or_default();
        if has_room && self.by_name.get(name).is_none_or(|values| values.len() < MAX_VALUES) {
            self.by_name.entry(name.to_owned()).or_default().insert(tag.to_owned());
        }
        let is_known = self.by_name.get(name).is_some_and(|values| {
            values.contains(tag)
                && (values.len() <= FEW_VALUES || self.combinations.len() < MAX_COMBINATIONS / 2)
        });
        if is_known { tag.to_owned() } else { format!("{name}{OVERFLOW}") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ever_new_tags_crowd_out_neither_other_names_nor_other_tenants() {
        let limiter = TagLimiter::default();
        let admit = |tenant: &str, tags: &str, now| {
            limiter.receipt_tags(&tenant.parse().unwrap(), &TextSet::from_lines(tags), now).to_vec()
        };
        for number in 0..5_000 {
            admit("pairs", &format!("a:{}\nb:{}\nteam:ads", number % 100, number / 100), Mono::ZERO);
            admit("jobs", &format!("job:{number}\nteam:ads"), Mono::ZERO);
            admit("names", &format!("n{number}:x"), Mono::ZERO);
        }
        assert_eq!(admit("jobs", "job:new\nteam:search", Mono::ZERO), ["job:_more", "team:search"]);
        assert_eq!(admit("pairs", "a:1\nb:49\nteam:new", Mono::ZERO), ["a:_more", "b:_more", "team:new"]);
        assert_eq!(admit("jobs", "job:7", Mono::ZERO), ["job:7"]);
        assert_eq!(admit("names", "new:x", Mono::ZERO), ["_more"]);
        assert_eq!(admit("names", "n7:x", Mono::ZERO), ["n7:x"]);
        assert_eq!(admit("names", "new:x", Mono::ZERO + HOUR), ["new:x"]);
    }
}
