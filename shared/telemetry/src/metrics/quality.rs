//! An edge's metrics of how well calls were served and billed: errors by cause, retries, downgrades, prompt cache hits
//! and estimated charges.

use base::{Blame, Code, TenantName, Tokens, Usage};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use wire::ledger::{Outcome, Receipt};

use super::register;
use crate::names;

type Counters<const N: usize> = Family<[(&'static str, String); N], Counter>;

/// The metric families of all models and tenants. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct QualityFamilies {
    errors: Counters<2>,
    retried: Counters<2>,
    downgrades: Counters<2>,
    cache: Counters<2>,
    billed: Counters<2>,
    estimated_cost: Counters<1>,
}

/// Metric handles of one model.
#[derive(Clone, Debug)]
pub struct QualityMetrics {
    client_errors: Counter,
    service_errors: Counter,
    retries_succeeded: Counter,
    retries_failed: Counter,
    cache_hits: Counter,
    cache_misses: Counter,
    reported: Counter,
    estimated: Counter,
    estimated_cost: Counter,
}

impl QualityFamilies {
    pub(super) fn register(&self, registry: &mut Registry) {
        register(registry, names::CALL_ERRORS, &self.errors);
        register(registry, names::RETRIED_CALLS, &self.retried);
        register(registry, names::DOWNGRADES, &self.downgrades);
        register(registry, names::PROMPT_CACHE_CALLS, &self.cache);
        register(registry, names::BILLED_CALLS, &self.billed);
        register(registry, names::ESTIMATED_COST, &self.estimated_cost);
    }

    pub(super) fn model(&self, model: &str) -> QualityMetrics {
        let counter = |family: &Counters<2>, label: &'static str, value: &str| {
            family.get_or_create_owned(&[("model", model.to_owned()), (label, value.to_owned())])
        };
        QualityMetrics {
            client_errors: counter(&self.errors, "cause", "client"),
            service_errors: counter(&self.errors, "cause", "service"),
            retries_succeeded: counter(&self.retried, "result", "succeeded"),
            retries_failed: counter(&self.retried, "result", "failed"),
            cache_hits: counter(&self.cache, "result", "hit"),
            cache_misses: counter(&self.cache, "result", "miss"),
            reported: counter(&self.billed, "basis", "reported"),
            estimated: counter(&self.billed, "basis", "estimated"),
            estimated_cost: self.estimated_cost.get_or_create_owned(&[("model", model.to_owned())]),
        }
    }

    /// Counts a call that a budget made cheaper. `reason` is from a closed list.
    pub fn record_downgrade(&self, tenant: &TenantName, reason: &'static str) {
        self.downgrades
            .get_or_create(&[("tenant", tenant.as_str().to_owned()), ("reason", reason.to_owned())])
            .inc();
    }
}

impl QualityMetrics {
    /// Counts the error of a call that failed or was cut. Other outcomes are no errors.
    pub fn record_error(&self, outcome: Outcome, code: Option<Code>) {
        if matches!(outcome, Outcome::Failed | Outcome::Cut) {
            let errors =
                if code.is_none_or(is_service_error) { &self.service_errors } else { &self.client_errors };
            errors.inc();
        }
    }

    /// Counts a call that made several attempts, unless its client disconnected.
    pub fn record_retried(&self, outcome: Outcome) {
        match outcome {
            Outcome::Complete => self.retries_succeeded.inc(),
            Outcome::Failed | Outcome::Cut | Outcome::Lost => self.retries_failed.inc(),
            Outcome::CallerGone => return,
        };
    }

    /// Records what a receipt's charge rests on, and whether its input came from the prompt cache.
    pub fn record_receipt(&self, receipt: &Receipt) {
        if receipt.estimated {
            self.estimated.inc();
            self.estimated_cost.inc_by(receipt.cost.0);
        } else if receipt.usage != Usage::default() {
            self.reported.inc();
            if receipt.usage.cached_input > Tokens(0) {
                self.cache_hits.inc();
            } else if receipt.usage.input > Tokens(0) {
                self.cache_misses.inc();
            }
        }
    }
}

/// Whether an error counts against the gateway's availability: every 5xx, and a 429 for an upstream's lack of capacity.
fn is_service_error(code: Code) -> bool {
    code.status() >= 500 || code.blame() == Blame::Upstream
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_of_upstreams_and_of_the_mesh_are_service_errors() {
        let model = QualityFamilies::default().model("m");
        for code in [Code::InvalidRequest, Code::RateLimited, Code::BudgetExceeded] {
            model.record_error(Outcome::Failed, Some(code));
        }
        model.record_error(Outcome::CallerGone, Some(Code::DeadlineExceeded));
        assert_eq!((model.client_errors.get(), model.service_errors.get()), (3, 0));
        for code in [Code::UpstreamRateLimited, Code::UpstreamAuth, Code::QueueFull, Code::Overloaded] {
            model.record_error(Outcome::Failed, Some(code));
        }
        model.record_error(Outcome::Cut, Some(Code::UpstreamTimeout));
        assert_eq!((model.client_errors.get(), model.service_errors.get()), (3, 5));
    }
}
