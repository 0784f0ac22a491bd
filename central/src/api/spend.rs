//! Admin API types for spend reports and the display currency.
//!
//! `GET /v1/spend` returns a [`SpendReport`]. It takes the filters of `GET /v1/usage` (`tenant=acme`, `model=`, `user`,
//! `partial`), which `GET /v1/receipts` takes too, and:
//!
//! | Parameter | Meaning | Default |
//! |---|---|---|
//! | `by` | One dimension that is not a period | `model` |
//! | `since`, `until` | A day, an RFC 3339 time or an age such as `7d`; widened to whole hours | `7d`, now |
//! | `period` | In their place: `today`, `yesterday`, `this-month`, `last-month` or a month such as `2026-01` | |
//! | `time_zone` | The IANA zone in which days, weeks and months begin | UTC |
//! | `step` | `hour`, `day`, `week` or `month` | `hour` up to three days, `day` up to 120, then `week` |
//! | `limit`, `cursor` | The page of `rows` | 50 rows, at most 1,000 |
//! | `format` | `json`; or all rows as a file: `statement` in dollars with the period, or `csv` | `json` |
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
    /// The start of the period, a whole hour.
    pub since: WallMs,
    /// The end of the period, a whole hour, which may be in the future.
    pub until: WallMs,
    /// The start of the previous period, which is equally long and ends at `since`.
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
    /// Log entries whose receipts this node lacks and did not count. Non-zero only with `partial`.
    pub missing_entries: u64,
    /// Set if the period begins before this time, from which usage is retained: its totals may be too low.
    pub kept_from: Option<WallMs>,
    /// The display currency; `None` for dollars.
    pub currency: Option<Currency>,
}

/// Summed usage; `cost` is in nano-dollars.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SpendTotal {
    /// The sums.
    #[serde(flatten)]
    pub sums: ReceiptTotal,
    /// `cached_input` over `input`, from 0 to 1; `None` without input.
    pub cached_share: Option<f64>,
}

/// One step of a spend report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SpendStep {
    /// The start of the step; `since` for the first.
    pub start: WallMs,
    /// The sums; `cost` is in nano-dollars.
    #[serde(flatten)]
    pub sums: ReceiptTotal,
    /// The cost of the same hours one period earlier, in nano-dollars; `None` if `previous` is.
    pub previous_cost: Option<u64>,
}

/// The spend of one value of a dimension.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SpendRow {
    /// The value; `None` for the requests that have none.
    pub value: Option<String>,
    /// The name of the end user, if that is the holder of a personal key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
    /// The total of the period.
    pub total: SpendTotal,
    /// The total of the previous period; `None` if the report's `previous` is.
    pub previous: Option<SpendTotal>,
    /// The cost in each of the report's `steps`, in nano-dollars. Only the first ten rows of a page have it; it is empty
    /// for the others.
    pub costs: Vec<u64>,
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
