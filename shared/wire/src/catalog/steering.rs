//! A tenant's data residency and routing preferences.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::{NanoUsd, RegionName};
use serde::{Deserialize, Serialize};

use super::ScoreWeights;

/// The country of an address that is in no database.
pub const UNKNOWN_COUNTRY: &str = "unknown";

/// The regions that a call must stay in; unrestricted by default. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Residency(Option<Arc<BTreeSet<RegionName>>>);

impl Residency {
    /// Whether a call may be processed in `region`. An unknown region is allowed only for unrestricted calls.
    pub fn allows<'a>(&self, region: impl Into<Option<&'a RegionName>>) -> bool {
        self.regions().is_none_or(|regions| region.into().is_some_and(|region| regions.contains(region)))
    }

    /// The allowed regions; `None` allows all.
    pub fn regions(&self) -> Option<&BTreeSet<RegionName>> {
        self.0.as_deref()
    }

    /// The same regions, after `from` has got the name `to`.
    pub fn renamed(&self, from: &RegionName, to: &RegionName) -> Self {
        let Some(regions) = self.regions() else { return Self::default() };
        regions.iter().map(|region| if region == from { to.clone() } else { region.clone() }).collect()
    }

    /// The regions that both allow.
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

/// A tenant's residency rules and routing preferences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSteering {
    /// Applies to all calls of the tenant.
    pub residency: Residency,
    /// Further restrictions by the client's country (ISO 3166-1, or [`UNKNOWN_COUNTRY`]).
    pub countries: BTreeMap<String, Residency>,
    /// The amount that the tenant would pay to get the first byte one second sooner.
    pub second_worth: Option<NanoUsd>,
    /// Overrides the score weights of scored groups.
    pub score_weights: Option<ScoreWeights>,
}

impl TenantSteering {
    /// The residency of a call from `country`.
    pub fn of_country(&self, country: &str) -> Residency {
        self.countries
            .get(country)
            .map_or_else(|| self.residency.clone(), |narrower| self.residency.intersect(narrower))
    }

    /// The residency of work stored in `region` by a client of unknown country: the intersection of all country rules
    /// that allow `region`.
    pub fn of_work_in(&self, region: &RegionName) -> Residency {
        self.countries
            .values()
            .filter(|rule| rule.allows(region))
            .fold(self.residency.clone(), |all, rule| all.intersect(rule))
    }
}

impl super::Catalog {
    /// Every residency that a caller can have.
    pub fn residencies(&self) -> BTreeSet<Residency> {
        let mut all = BTreeSet::new();
        for steering in self.tenants.values().map(|tenant| &tenant.steering) {
            all.insert(steering.residency.clone());
            all.extend(steering.countries.keys().map(|country| steering.of_country(country)));
        }
        all
    }
}
