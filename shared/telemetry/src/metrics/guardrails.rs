//! The metrics of guardrails.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct GuardrailMetrics(Family<[(&'static str, String); 3], Counter>);

impl GuardrailMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::GUARDRAIL_CHECKS, &self.0);
    }
}
