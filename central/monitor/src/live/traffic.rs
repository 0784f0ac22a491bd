//! Sums the edges' traffic reports into rates.
//!
//! Each edge's counts are divided by the time that its own reports cover, so clocks need not agree. A silent edge is left
//! out, and named. Requests whose last attempt went to a region that is now lost count in the totals, but in no flow.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{ModelName, Name, RegionName, TenantName};
use central_api as api;
use wire::regions::SiteName;
use wire::traffic::{LatencyHistogram, TrafficCounts, TrafficKey};

use super::snapshot::MeshSnapshot;
use super::{LiveFilter, rounded};

/// Amounts per second, and latencies.
#[derive(Clone, Debug, Default)]
pub(super) struct Rates {
    pub(super) requests: f64,
    pub(super) failures: f64,
    refusals: f64,
    tokens: f64,
    first_byte: LatencyHistogram,
}

/// The traffic that passes a filter, by each dimension.
#[derive(Debug, Default)]
pub(super) struct TrafficSums {
    pub(super) total: Rates,
    /// The age of the oldest of the edges' latest reports; `None` if no edge is included.
    pub(super) age_ms: Option<u64>,
    /// Running edges that are left out, wholly or in part.
    pub(super) missing: Vec<Name>,
    /// By the region that received the requests, with the age of its reports. Has every region with an included edge.
    pub(super) received: BTreeMap<RegionName, (Rates, u64)>,
    pub(super) sites: BTreeMap<SiteName, Rates>,
    pub(super) models: BTreeMap<ModelName, Rates>,
    /// Requests and failures per second.
    flows: BTreeMap<(RegionName, SiteName), (f64, f64)>,
    /// Requests per second.
    pub(super) served: BTreeMap<(ModelName, SiteName), f64>,
    /// Requests per second.
    pub(super) tenants: BTreeMap<TenantName, f64>,
}

impl Rates {
    fn add(&mut self, counts: &TrafficCounts, seconds: f64) {
        self.requests += f64::from(counts.requests) / seconds;
        self.failures += f64::from(counts.failures) / seconds;
        self.refusals += f64::from(counts.refusals) / seconds;
        self.tokens += counts.tokens as f64 / seconds;
        self.first_byte.merge(&counts.first_byte);
    }

    /// The rates over several periods of equal length; `None` without any.
    pub(super) fn mean(periods: &[&Self]) -> Option<Self> {
        let mut mean = Self::default();
        let count = periods.len() as f64;
        for period in periods {
            mean.requests += period.requests / count;
            mean.failures += period.failures / count;
            mean.refusals += period.refusals / count;
            mean.tokens += period.tokens / count;
            mean.first_byte.merge(&period.first_byte);
        }
        (!periods.is_empty()).then_some(mean)
    }

    pub(super) fn row(&self, age_ms: u64) -> api::LiveTraffic {
        api::LiveTraffic {
            rate: rounded(self.requests),
            failure_rate: rounded(self.failures),
            refusal_rate: rounded(self.refusals),
            tokens_per_s: rounded(self.tokens),
            first_byte_p50_ms: self.first_byte.quantile_ms(0.5).map(rounded),
            first_byte_p99_ms: self.first_byte.quantile_ms(0.99).map(rounded),
            age_ms,
        }
    }
}

impl TrafficSums {
    /// Sums the reports that arrived within `window`.
    pub(super) fn of(mesh: &MeshSnapshot, filter: &LiveFilter, window: Duration) -> Self {
        let mut sums = Self::default();
        for (name, edge) in &mesh.edges {
            let current = mesh.current(name);
            let recent = current.iter().flat_map(|reports| &reports.traffic);
            let recent: Vec<_> = recent.filter(|(at, _report)| mesh.now < *at + window).collect();
            let seconds = recent.iter().map(|(_at, report)| f64::from(report.span_ms)).sum::<f64>() / 1_000.0;
            let Some(current) = current.filter(|_current| seconds > 0.0) else {
                sums.missing.push(name.clone());
                continue;
            };
            if filter.tenant.is_some() && recent.iter().any(|(_at, report)| report.is_truncated) {
                sums.missing.push(name.clone());
            }
            let age_ms = mesh.age_ms(current.at);
            sums.age_ms = sums.age_ms.max(Some(age_ms));
            let (_rates, oldest) = sums.received.entry(edge.region.clone()).or_default();
            *oldest = age_ms.max(*oldest);
            let lost = mesh.lost_to(current);
            for (key, counts) in recent.iter().flat_map(|(_at, report)| &report.rows) {
                if filter.passes(key) {
                    sums.add(&edge.region, &lost, key, counts, seconds);
                }
            }
        }
        sums
    }

    fn add(
        &mut self,
        region: &RegionName,
        lost: &BTreeSet<&RegionName>,
        key: &TrafficKey,
        counts: &TrafficCounts,
        seconds: f64,
    ) {
        let rate = f64::from(counts.requests) / seconds;
        self.total.add(counts, seconds);
        self.received.entry(region.clone()).or_default().0.add(counts, seconds);
        if let Some(tenant) = &key.tenant {
            *self.tenants.entry(tenant.clone()).or_default() += rate;
        }
        if let Some(model) = &key.model {
            self.models.entry(model.clone()).or_default().add(counts, seconds);
        }
        let Some(site) = &key.site else { return };
        if matches!(site, SiteName::Region(to) if lost.contains(to)) {
            return;
        }
        self.sites.entry(site.clone()).or_default().add(counts, seconds);
        let (requests, failures) = self.flows.entry((region.clone(), site.clone())).or_default();
        *requests += rate;
        *failures += f64::from(counts.failures) / seconds;
        if let Some(model) = &key.model {
            *self.served.entry((model.clone(), site.clone())).or_default() += rate;
        }
    }

    /// The row of some part of the traffic. Absent `rates` are zero, unless no edge reports.
    pub(super) fn row(&self, rates: Option<&Rates>) -> Option<api::LiveTraffic> {
        let zero = Rates::default();
        Some(rates.unwrap_or(&zero).row(self.age_ms?))
    }

    /// As [`Self::row`], for a single rate.
    pub(super) fn rate(&self, rate: Option<f64>) -> Option<f64> {
        self.age_ms.map(|_known| rounded(rate.unwrap_or_default()))
    }

    /// The flows, busiest first.
    pub(super) fn flows(&self) -> Vec<api::LiveFlow> {
        let mut flows = Vec::new();
        for ((from, to), (requests, failures)) in &self.flows {
            let rate = rounded(*requests);
            let failure_rate = rounded(*failures);
            flows.push(api::LiveFlow { from: from.clone(), to: to.clone(), rate, failure_rate });
        }
        flows.sort_by(|one, other| other.rate.total_cmp(&one.rate));
        flows
    }
}

impl LiveFilter {
    fn passes(&self, key: &TrafficKey) -> bool {
        (self.model.is_none() || self.model == key.model)
            && (self.tenant.is_none() || self.tenant == key.tenant)
    }
}
