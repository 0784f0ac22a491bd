//! The free-form attributes by which cost is reported: the caller's environment and labels, and the request's tags.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Name;
use serde::{Deserialize, Serialize};

use crate::catalog::policy::CallerPolicy;

/// Maximum size of the labels in a receipt, with their names and separators.
const MAX_LABELS_BYTES: usize = 1_024;

/// The attributes of a call, as they were when it arrived.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Attributes {
    pub environment: Option<Name>,
    /// Each as `name=value`.
    pub labels: TextSet,
    /// A tag of the form `name:value` has a name.
    pub tags: TextSet,
}

impl Attributes {
    /// The attributes of a caller with the policies of its tenant, app and key, in that order. A later value overrides an
    /// earlier one. Where the labels do not fit, the names that come first stay, so a key cannot displace its tenant's.
    pub fn of_caller(policies: [Option<&CallerPolicy>; 3]) -> Self {
        let all = || policies.into_iter().flatten();
        let mut labels = BTreeMap::new();
        let mut room = MAX_LABELS_BYTES;
        for (name, own) in all().flat_map(|policy| &policy.labels) {
            let value = all().rev().find_map(|policy| policy.labels.get(name)).unwrap_or(own);
            let size = name.len() + value.len() + 2;
            if size <= room && labels.insert(name, format!("{name}={value}")).is_none() {
                room -= size;
            }
        }
        Self {
            environment: all().rev().find_map(|policy| policy.environment.clone()),
            labels: TextSet::new(labels.values().map(String::as_str).collect()),
            tags: TextSet::default(),
        }
    }

    /// The labels' values by name.
    pub fn label_map(&self) -> BTreeMap<String, String> {
        let pairs = self.labels.iter().filter_map(|label| label.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }
}

/// A sorted set of non-empty lines of text, which is cheap to clone and to compare.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TextSet(Option<Arc<str>>);

impl TextSet {
    /// Leaves out the items that are empty or have a line break.
    pub fn new(mut items: Vec<&str>) -> Self {
        items.retain(|item| !item.is_empty() && !item.contains('\n'));
        items.sort_unstable();
        items.dedup();
        Self((!items.is_empty()).then(|| items.join("\n").into()))
    }

    /// The inverse of [`TextSet::as_str`].
    pub fn from_lines(lines: &str) -> Self {
        Self::new(lines.split_terminator('\n').collect())
    }

    /// The items, joined by line breaks.
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or_default()
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.as_str().split_terminator('\n')
    }

    pub fn to_vec(&self) -> Vec<String> {
        self.iter().map(str::to_owned).collect()
    }

    pub const fn is_empty(&self) -> bool {
        self.0.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keys_labels_override_its_tenants_and_do_not_displace_them() {
        let mut tenant = CallerPolicy { environment: "production".parse().ok(), ..CallerPolicy::default() };
        tenant.labels.extend(["team", "unit"].map(|name| (name.to_owned(), "a=b".to_owned())));
        let mut key = CallerPolicy::default();
        key.labels.extend((0..31).map(|number| (format!("a{number}"), "x".repeat(128))));
        key.labels.insert("team".to_owned(), "search".to_owned());

        let attributes = Attributes::of_caller([Some(&tenant), None, Some(&key)]);

        let labels = attributes.label_map();
        assert_eq!((labels["team"].as_str(), labels["unit"].as_str()), ("search", "a=b"));
        assert_eq!(attributes.environment, tenant.environment);
        assert!(attributes.labels.as_str().len() <= MAX_LABELS_BYTES);
        assert_eq!(TextSet::from_lines(attributes.labels.as_str()), attributes.labels);
    }
}
