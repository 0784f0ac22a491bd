//! The expiry of the certificates that listeners serve from files.

use std::path::Path;

use base::WallMs;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

/// Metric handles of a node's certificate files. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct CertificateMetrics(Family<[(&'static str, String); 1], Gauge>);

impl CertificateMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::LISTENER_CERTIFICATE_EXPIRY, &self.0);
    }

    /// Sets the expiry of the certificate in use, which was read from `file`.
    pub fn set_expiry(&self, file: &Path, expires: WallMs) {
        let seconds = i64::try_from(expires.as_millis() / 1_000).unwrap_or(i64::MAX);
        self.0.get_or_create(&[("file", file.display().to_string())]).set(seconds);
    }
}
