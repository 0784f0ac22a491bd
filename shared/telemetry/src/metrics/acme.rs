//! Metrics of the listener certificates that come from an ACME CA.

use base::{Name, WallMs};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

type Labels = [(&'static str, String); 1];

/// Metric handles of ACME certificates. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AcmeMetrics {
    expiry: Family<Labels, Gauge>,
    failing: Family<Labels, Gauge>,
}

impl AcmeMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::ACME_EXPIRY, &self.expiry);
        register(registry, names::ACME_FAILING, &self.failing);
    }

    /// Sets the expiry of a certificate; `None` while this node lacks it.
    pub fn set_expiry(&self, certificate: &Name, expires: Option<WallMs>) {
        let seconds = i64::try_from(expires.unwrap_or_default().as_millis() / 1_000).unwrap_or(i64::MAX);
        self.expiry.get_or_create(&labels(certificate)).set(seconds);
    }

    /// Sets whether the last attempt to order a certificate failed.
    pub fn set_failing(&self, certificate: &Name, is_failing: bool) {
        self.failing.get_or_create(&labels(certificate)).set(i64::from(is_failing));
    }

    /// Removes the gauges of a certificate that is no longer configured.
    pub fn remove(&self, certificate: &Name) {
        self.expiry.remove(&labels(certificate));
        self.failing.remove(&labels(certificate));
    }
}

fn labels(certificate: &Name) -> Labels {
    [("certificate", certificate.as_str().to_owned())]
}
