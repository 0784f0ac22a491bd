//! The filter of reports and listings.

use std::collections::{BTreeMap, BTreeSet};

use base::{RegionName, TenantId, UserHash, WallMs};

use crate::store::user_number;
use crate::{Dimension, TimeRange};

/// Selects receipts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageFilter {
    /// Calls that ended at this time or later.
    pub since: Option<WallMs>,
    /// Calls that ended before this time.
    pub until: Option<WallMs>,
    /// Required values, none for time. An empty string matches an absent value.
    pub equal: Vec<(Dimension, String)>,
    /// Calls of a model with one of these names; `None` for all calls.
    pub models: Option<BTreeSet<String>>,
    /// Calls of one of these end users; empty for all calls.
    pub users: BTreeSet<UserHash>,
    /// The tenants whose calls the reader may see; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    /// The present name for each former name of a region. Filters and groups see only the present one.
    pub renamed_regions: BTreeMap<RegionName, RegionName>,
}

impl UsageFilter {
    /// The period that the filter selects.
    pub const fn period(&self) -> TimeRange {
        (self.since, self.until)
    }

    pub(crate) fn uses_tags(&self) -> bool {
        self.equal.iter().any(|(dimension, _value)| dimension.is_tag())
    }

    /// Whether a set of tags, with one on each line, meets the conditions on tags.
    pub(crate) fn matches_tags(&self, tags: &str) -> bool {
        let mut required = self.equal.iter().filter(|(dimension, _value)| dimension.is_tag());
        required.all(|(dimension, value)| dimension.values_in(tags).any(|one| one == value))
    }

    /// The SQL condition for `users` in the table of receipts.
    pub(crate) fn user_condition(&self) -> String {
        let numbers: Vec<_> = self.users.iter().map(|user| user_number(*user).to_string()).collect();
        if numbers.is_empty() { "TRUE".to_owned() } else { format!("user IN ({})", numbers.join(", ")) }
    }
}
