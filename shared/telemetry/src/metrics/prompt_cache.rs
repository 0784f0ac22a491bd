//! Metrics of the money that upstreams' prompt caches save. A series appears with its first amount.

use base::ModelName;
use wire::ledger::Receipt;

use super::{Counter, metrics};

metrics! {
    /// The net saving is `saved` minus `surcharge`.
    pub struct PromptCacheMetrics {
        by_model: Counter[model, effect] = "portolan_prompt_cache_nanousd",
            "Difference that prompt caches made to the cost of calls, in billionths of a dollar, by model and \
             effect (saved; surcharge, of calls whose cache writes cost more than their reads saved)";
        by_tenant: Counter[tenant, effect] = "portolan_tenant_prompt_cache_nanousd",
            "Difference that prompt caches made to the cost of calls, in billionths of a dollar, by tenant and \
             effect (saved, surcharge)";
    }
}

impl PromptCacheMetrics {
    /// Adds a receipt of the configured `model`.
    pub fn record(&self, model: &ModelName, receipt: &Receipt) {
        let saved = receipt.routing.prompt_cache_saved;
        if saved != 0 {
            let effect = if saved > 0 { "saved" } else { "surcharge" };
            self.by_model.with([model.as_str(), effect]).inc_by(saved.unsigned_abs());
            self.by_tenant.with([receipt.tenant.as_str(), effect]).inc_by(saved.unsigned_abs());
        }
    }
}
