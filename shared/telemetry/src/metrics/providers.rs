//! An edge's metrics by provider. Provider names come from the configuration, and other labels from closed lists.

use std::time::Duration;

use base::{Code, Name};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use wire::ledger::{Receipt, ReceiptKind};

use super::{SECONDS, register};
use crate::names;

type Labels<const N: usize> = [(&'static str, String); N];

/// The metric families of all providers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ProviderFamilies {
    attempts: Family<Labels<2>, Counter>,
    timeouts: Family<Labels<1>, Counter>,
    first_byte: Family<Labels<2>, Histogram, fn() -> Histogram>,
    tokens: Family<Labels<2>, Counter>,
    cost: Family<Labels<2>, Counter>,
}

/// Metric handles of one provider.
#[derive(Debug)]
pub struct ProviderMetrics {
    name: Name,
    attempts: Family<Labels<2>, Counter>,
    succeeded: Counter,
    timeouts: Counter,
    /// For whole responses and for streams.
    first_byte: [Histogram; 2],
    /// Input, cached, cache write and output.
    tokens: [Counter; 4],
    /// Calls, shadow copies and overhead.
    cost: [Counter; 3],
}

impl Default for ProviderFamilies {
    fn default() -> Self {
        Self {
            attempts: Family::default(),
            timeouts: Family::default(),
            first_byte: Family::new_with_constructor(SECONDS),
            tokens: Family::default(),
            cost: Family::default(),
        }
    }
}

impl ProviderFamilies {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::PROVIDER_ATTEMPTS, &self.attempts);
        register(registry, names::PROVIDER_TIMEOUTS, &self.timeouts);
        register(registry, names::PROVIDER_FIRST_BYTE_SECONDS, &self.first_byte);
        register(registry, names::PROVIDER_TOKENS, &self.tokens);
        register(registry, names::PROVIDER_COST, &self.cost);
    }

    /// Creates the series of one provider.
    #[must_use]
    pub fn provider(&self, name: &Name) -> ProviderMetrics {
        ProviderMetrics {
            name: name.clone(),
            attempts: self.attempts.clone(),
            succeeded: self.attempts.get_or_create_owned(&labels(name, "result", "ok")),
            timeouts: self.timeouts.get_or_create_owned(&[("provider", name.to_string())]),
            first_byte: ["false", "true"]
                .map(|stream| self.first_byte.get_or_create_owned(&labels(name, "stream", stream))),
            tokens: ["input", "cached", "cache_write", "output"]
                .map(|kind| self.tokens.get_or_create_owned(&labels(name, "kind", kind))),
            cost: ["call", "shadow", "overhead"]
                .map(|kind| self.cost.get_or_create_owned(&labels(name, "kind", kind))),
        }
    }
}

impl ProviderMetrics {
    /// Counts a request to the provider, with its error code if it failed.
    pub fn record_attempt(&self, error: Option<Code>) {
        match error {
            None => self.succeeded.inc(),
            Some(code) => self.attempts.get_or_create(&labels(&self.name, "result", code.as_str())).inc(),
        };
    }

    /// Counts a request that timed out.
    pub fn record_timeout(&self) {
        self.timeouts.inc();
    }

    /// Records the time until a response's first content.
    pub fn record_first_byte(&self, after: Duration, is_stream: bool) {
        let [whole, stream] = &self.first_byte;
        let histogram = if is_stream { stream } else { whole };
        histogram.observe(after.as_secs_f64());
    }

    /// Records the cost and the tokens of a receipt. The tokens of overhead are a worst case, and are left out.
    pub fn record_receipt(&self, receipt: &Receipt) {
        let [call, shadow, overhead] = &self.cost;
        if receipt.kind == ReceiptKind::Overhead {
            overhead.inc_by(receipt.cost.0);
            return;
        }
        let cost = if receipt.kind == ReceiptKind::Shadow { shadow } else { call };
        cost.inc_by(receipt.cost.0);
        let usage = &receipt.usage;
        for (counter, tokens) in
            self.tokens.iter().zip([usage.input, usage.cached_input, usage.cache_write, usage.output])
        {
            counter.inc_by(tokens.0);
        }
    }
}

fn labels(provider: &Name, label: &'static str, value: &str) -> Labels<2> {
    [("provider", provider.to_string()), (label, value.to_owned())]
}
