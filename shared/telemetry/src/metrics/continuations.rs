//! The metric of mid-stream continuation. Its labels are configured models and a closed list of results.

use base::ModelName;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::register;
use crate::names;

/// Counts the interrupted streams of models with `continuation`. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ContinuationMetrics(Family<[(&'static str, String); 2], Counter>);

impl ContinuationMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::CONTINUATIONS, &self.0);
    }

    /// Counts an interruption: `result` is `continued`, or the reason why the stream ended.
    pub fn count(&self, model: &ModelName, result: &'static str) {
        self.0.get_or_create(&[("model", model.to_string()), ("result", result.to_owned())]).inc();
    }
}
