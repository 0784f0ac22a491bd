//! Admin API types for spend reports and the display currency.
//!
//! `GET /v1/spend` returns a [`SpendReport`]. It takes the parameters of `GET /v1/usage`, but by default covers the last
//! seven days by model.
//!
//! `GET /v1/currency` returns a [`CurrencyResponse`] to every role. `PUT /v1/currency` takes a [`CurrencyRequest`], and
//! `DELETE /v1/currency` returns to dollars. All amounts in the API stay in nano-dollars.

use base::WallMs;
use serde::{Deserialize, Serialize};
use usage_store::{Dimension, ReceiptTotal};

/// Response to `GET /v1/spend`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SpendReport {
    /// The dimension of `rows`.
    pub by: Dimension,
    /// The start of the period.
    pub since: WallMs,
    /// The end of the period, which may be in the future.
    pub until: WallMs,
    /// The start of the previous period, which is equally long and a whole number of hours earlier.
    pub previous_since: WallMs,
    /// The length of a step: `hour`, `day`, `week` or `month`.
    pub step: Dimension,
    /// The total of the period.
    pub total: SpendTotal,
    /// The total of the previous period; `None` if a part of it is past its retention.
    pub previous: Option<SpendTotal>,
    /// Every step of the period in order, also those without requests.
    pub steps: Vec<SpendStep>,
    /// The values with usage in either period, by cost in this period, highest first.
    pub rows: Vec<SpendRow>,
    /// The number of rows on all pages.
    pub row_count: u64,
    /// The `cursor` for the next page; `None` on the last page.
    pub next: Option<String>,
    /// Whether the period has ended and the report has all its receipts. Only a correction can still change it.
    #[serde(default, rename = "final")]
    pub is_final: bool,
    /// Log entries whose receipts this node lacks and did not count. Non-zero only with `partial`.
    pub missing_entries: u64,
    /// Set if the totals may be too low, because they need usage from before this time, which is not retained.
    pub kept_from: Option<WallMs>,
    /// The display currency; `None` for dollars.
    pub currency: Option<Currency>,
}

/// Summed usage. Sums saturate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SpendTotal {
    /// Calls settled, including those that failed.
    pub calls: u64,
    /// Upstream attempts of those calls.
    pub attempts: u64,
    /// Calls whose cost is an estimate or unknown: the upstream reported no usage, or the model has no price.
    pub estimated: u64,
    /// Input tokens, cached ones included.
    pub input: u64,
    /// Input tokens that came from upstreams' caches.
    pub cached_input: u64,
    /// Output tokens.
    pub output: u64,
    /// Cost in nano-dollars.
    pub cost: i64,
    /// The cost that hits of the response cache avoided, in nano-dollars.
    #[serde(default)]
    pub saved: u64,
    /// The nano-dollars that upstreams' prompt caches saved, less the surcharge for writing to them. It can be negative.
    #[serde(default)]
    pub prompt_cache_saved: i64,
    /// `cached_input` over `input`, from 0 to 1; `None` without input.
    #[serde(default)]
    pub cached_share: Option<f64>,
}

impl SpendTotal {
    pub fn add(&mut self, more: &Self) {
        self.calls = self.calls.saturating_add(more.calls);
        self.attempts = self.attempts.saturating_add(more.attempts);
        self.estimated = self.estimated.saturating_add(more.estimated);
        self.input = self.input.saturating_add(more.input);
        self.cached_input = self.cached_input.saturating_add(more.cached_input);
        self.output = self.output.saturating_add(more.output);
        self.cost = self.cost.saturating_add(more.cost);
        self.saved = self.saved.saturating_add(more.saved);
        self.prompt_cache_saved = self.prompt_cache_saved.saturating_add(more.prompt_cache_saved);
        self.cached_share = share(self.cached_input, self.input);
    }
}

fn share(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| (part as f64 / whole as f64).min(1.0))
}

impl From<ReceiptTotal> for SpendTotal {
    fn from(sums: ReceiptTotal) -> Self {
        Self {
            calls: sums.calls,
            attempts: sums.attempts,
            estimated: sums.estimated,
            input: sums.input,
            cached_input: sums.cached_input,
            output: sums.output,
            cost: i64::try_from(sums.cost).unwrap_or(i64::MAX),
            saved: sums.saved,
            prompt_cache_saved: sums.prompt_cache_saved,
            cached_share: share(sums.cached_input, sums.input),
        }
    }
}

impl std::iter::Sum for SpendTotal {
    fn sum<I: Iterator<Item = Self>>(totals: I) -> Self {
        let mut sum = Self::default();
        totals.for_each(|total| sum.add(&total));
        sum
    }
}

/// One step of a spend report.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SpendStep {
    /// The start of the step: `since` for the first, and otherwise a whole hour.
    pub start: WallMs,
    #[serde(flatten)]
    pub total: SpendTotal,
    /// The cost of the same hours one period earlier, in nano-dollars; `None` if `previous` is.
    pub previous_cost: Option<i64>,
}

/// The spend of one value of a dimension.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SpendRow {
    /// The value; `None` for the requests that have none.
    pub value: Option<String>,
    /// The name of the end user, if that is the holder of a personal key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// Whether the row sums corrections instead of receipts. It then has only a `cost`, which is negative for a credit.
    #[serde(default)]
    pub correction: bool,
    /// The total of the period.
    pub total: SpendTotal,
    /// The total of the previous period; `None` if the report's `previous` is.
    pub previous: Option<SpendTotal>,
    /// The cost in each of the report's `steps`, in nano-dollars. Only the first ten rows of a page have it; it is empty
    /// for the others.
    pub costs: Vec<i64>,
}

/// The currency in which spend is shown. Prices, budgets and the ledger stay in dollars.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Currency {
    /// The ISO 4217 code, such as `EUR`.
    pub code: String,
    /// The units of this currency for one dollar, a decimal such as `0.92`.
    pub per_usd: String,
    /// When the rate was set.
    pub set_at: WallMs,
}

/// Response to `GET`, `PUT` and `DELETE /v1/currency`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CurrencyResponse {
    /// The display currency; `None` for dollars.
    pub currency: Option<Currency>,
}

/// Request body of `PUT /v1/currency`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CurrencyRequest {
    /// Three capital letters, such as `EUR`.
    pub code: String,
    /// The units of this currency for one dollar: a positive decimal with at most nine decimal places.
    pub per_usd: String,
}
