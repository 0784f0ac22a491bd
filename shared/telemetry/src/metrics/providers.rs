//! An edge's metrics by provider. Provider names come from the configuration, and other labels from closed lists.

use std::time::Duration;

use base::{Code, Name};
use wire::ledger::{Receipt, ReceiptKind};

use super::{Counter, Family, Histogram, SECONDS, metrics};

metrics! {
    /// The metric families of all providers. Cheap to clone.
    pub struct ProviderFamilies {
        attempts: Counter[provider, result] = "portolan_provider_attempts",
            "Requests that this edge sent to a provider, itself or through central, by provider and \
             result (ok, or the error code)";
        timeouts: Counter[provider] = "portolan_provider_timeouts",
            "Those of these requests that a model's timeout ended, by provider";
        first_byte: Histogram(SECONDS)[provider, stream] = "portolan_provider_first_byte_seconds",
            "Time from the start of an attempt at a provider to its first content at this edge (for \
             streams, TTFT), in seconds, by provider and stream (true, false)";
        tokens: Counter[provider, kind] = "portolan_provider_tokens",
            "Tokens settled at a provider, shadow copies included, by provider and kind (input, which \
             includes cached and `cache_write`; output)";
        cost: Counter[provider, kind] = "portolan_provider_cost_nanousd",
            "Cost at a provider in billionths of a dollar, by provider and kind (call, shadow, overhead: \
             the most that failed attempts may be billed)";
    }
}

/// Metric handles of one provider.
#[derive(Debug)]
pub struct ProviderMetrics {
    name: Name,
    attempts: Family<Counter, 2>,
    succeeded: Counter,
    timeouts: Counter,
    /// For whole responses and for streams.
    first_byte: [Histogram; 2],
    /// Input, cached, cache write and output.
    tokens: [Counter; 4],
    /// Calls, shadow copies and overhead.
    cost: [Counter; 3],
}

impl ProviderFamilies {
    /// Creates the series of one provider.
    pub fn provider(&self, name: &Name) -> ProviderMetrics {
        ProviderMetrics {
            name: name.clone(),
            attempts: self.attempts.clone(),
            succeeded: self.attempts.with([name.as_str(), "ok"]),
            timeouts: self.timeouts.with([name.as_str()]),
            first_byte: ["false", "true"].map(|stream| self.first_byte.with([name.as_str(), stream])),
            tokens: ["input", "cached", "cache_write", "output"]
                .map(|kind| self.tokens.with([name.as_str(), kind])),
            cost: ["call", "shadow", "overhead"].map(|kind| self.cost.with([name.as_str(), kind])),
        }
    }
}

impl ProviderMetrics {
    /// Counts a request to the provider, with its error code if it failed.
    pub fn record_attempt(&self, error: Option<Code>) {
        match error {
            None => self.succeeded.inc(),
            Some(code) => self.attempts.with([self.name.as_str(), code.as_str()]).inc(),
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
