//! Usage totals, summed from receipts when they are first applied. There is at most one total per key and model, plus
//! one per key for crash charges.

use base::{ModelName, Name, NanoUsd, SharedMap, TenantName, Tokens};
use serde::{Deserialize, Serialize};
use wire::ledger::{Receipt, ReceiptKind};

/// The dimensions of a usage total.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct UsageKey {
    pub tenant: TenantName,
    pub app: Name,
    pub key: Name,
    /// `None` for crash charges.
    pub model: Option<ModelName>,
}

/// The usage of one key and model. Sums saturate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct UsageTotal {
    /// Calls settled.
    pub calls: u64,
    pub input: Tokens,
    /// Input tokens that came from upstreams' caches.
    pub cached_input: Tokens,
    pub output: Tokens,
    pub cost: NanoUsd,
}

/// Usage totals by tenant, app, key and model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageTotals {
    totals: SharedMap<UsageKey, UsageTotal>,
}

impl UsageTotals {
    /// The totals, in the order of their keys.
    pub fn totals(&self) -> impl Iterator<Item = (&UsageKey, &UsageTotal)> {
        self.totals.iter()
    }

    pub(crate) fn add(&mut self, receipt: &Receipt) {
        let key = UsageKey {
            tenant: receipt.tenant.clone(),
            app: receipt.app.clone(),
            key: receipt.key.clone(),
            model: receipt.model.clone(),
        };
        let mut total = self.totals.get(&key).copied().unwrap_or_default();
        total.calls = total.calls.saturating_add(u64::from(receipt.kind == ReceiptKind::Call));
        total.input = total.input.saturating_add(receipt.usage.input);
        total.cached_input = total.cached_input.saturating_add(receipt.usage.cached_input);
        total.output = total.output.saturating_add(receipt.usage.output);
        total.cost = total.cost.saturating_add(receipt.cost);
        self.totals.insert(key, total);
    }
}
