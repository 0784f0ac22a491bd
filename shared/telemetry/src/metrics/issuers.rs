//! Metrics of the signing keys that central fetches from OpenID Connect issuers.

use base::{Name, WallMs};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels<const N: usize> = [(&'static str, String); N];

/// Metric handles of issuers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct IssuerMetrics {
    fetches: Family<Labels<2>, Counter>,
    valid_until: Family<Labels<1>, Gauge>,
}

impl IssuerMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::ISSUER_KEY_FETCHES, &self.fetches);
        register(registry, names::ISSUER_KEYS_EXPIRY, &self.valid_until);
    }

    /// Counts a fetch by this node.
    pub fn record_fetch(&self, issuer: &Name, is_success: bool) {
        let result = if is_success { "ok" } else { "failed" };
        self.fetches.get_or_create(&[("issuer", issuer.to_string()), ("result", result.to_owned())]).inc();
    }

    /// Replaces the gauges of the issuers whose keys are fetched.
    pub fn set_expiries<'a>(&self, issuers: impl Iterator<Item = (&'a Name, WallMs)>) {
        self.valid_until.clear();
        for (issuer, until) in issuers {
            let seconds = i64::try_from(until.as_millis() / 1_000).unwrap_or(i64::MAX);
            self.valid_until.get_or_create(&[("issuer", issuer.to_string())]).set(seconds);
        }
    }
}
