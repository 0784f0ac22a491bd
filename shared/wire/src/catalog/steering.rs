//! Where a tenant's calls may go, and what it prefers among those places (SEC-2, GEO-3, RTE-6).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::{NanoUsd, RegionName};
use serde::{Deserialize, Serialize};

use super::ScoreWeights;

/// Stands for the country of an address that no database knows.
pub const UNKNOWN_COUNTRY: &str = "unknown";

/// The regions that a call never leaves; by default it is bound to none. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Residency(Option<Arc<BTreeSet<RegionName>>>);

impl Residency {
    /// Whether a call may be in `region`. What is in no known region takes no bound calls.
    #[must_use]
    pub fn allows<'a>(&self, region: impl Into<Option<&'a RegionName>>) -> bool {
        self.regions().is_none_or(|regions| region.into().is_some_and(|region| regions.contains(region)))
    }

    /// Its regions; `None`: all.
    #[must_use]
    pub fn regions(&self) -> Option<&BTreeSet<RegionName>> {
        self.0.as_deref()
    }

    /// What both allow.
    #[must_use]
    pub fn intersect(&self, other: &Self) -> Self {
        match self.regions() {
            None => other.clone(),
            Some(own) => own.iter().filter(|region| other.allows(*region)).cloned().collect(),
        }
    }
}

impl FromIterator<RegionName> for Residency {
    fn from_iter<I: IntoIterator<Item = RegionName>>(regions: I) -> Self {
        Self(Some(Arc::new(regions.into_iter().collect())))
    }
}

impl fmt::Display for Residency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(regions) = self.regions() else { return f.write_str("anywhere") };
        f.write_str(&regions.iter().map(RegionName::as_str).collect::<Vec<_>>().join(", "))
    }
}

/// How a tenant's calls are steered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSteering {
    /// Of all its calls.
    pub residency: Residency,
    /// What narrows that for callers in a country (ISO 3166-1, or [`UNKNOWN_COUNTRY`]).
    pub countries: BTreeMap<String, Residency>,
    /// What it would pay for a first byte that comes a second sooner.
    pub second_worth: Option<NanoUsd>,
    /// What it wants of the models of groups that score them, in place of what those say.
    pub score_weights: Option<ScoreWeights>,
}

impl TenantSteering {
    /// The residency of a call from `country`.
    #[must_use]
    pub fn of_country(&self, country: &str) -> Residency {
        self.countries
            .get(country)
            .map_or_else(|| self.residency.clone(), |narrower| self.residency.intersect(narrower))
    }

    /// The residency of work that some caller left in `region`: that of every country whose callers may have.
    #[must_use]
    pub fn of_work_in(&self, region: &RegionName) -> Residency {
        self.countries
            .values()
            .filter(|rule| rule.allows(region))
            .fold(self.residency.clone(), |all, rule| all.intersect(rule))
    }
}

impl super::Catalog {
    /// Every residency that a caller can have.
    #[must_use]
    pub fn residencies(&self) -> BTreeSet<Residency> {
        let mut all = BTreeSet::new();
        for steering in self.tenants.values().map(|tenant| &tenant.steering) {
            all.insert(steering.residency.clone());
            all.extend(steering.countries.keys().map(|country| steering.of_country(country)));
        }
        all
    }
}
