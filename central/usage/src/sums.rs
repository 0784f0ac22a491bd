//! Sums of receipts, by hour and combination of dimensions.

use std::collections::{BTreeMap, BTreeSet};

use base::Since;
use rusqlite::{Connection, Row};
use serde::{Deserialize, Serialize};
use wire::ledger::{Receipt, ReceiptKind};

use crate::{HOUR_MS, UsageStoreError};

/// Summed usage of receipts. Sums saturate at 2⁶³ − 1, the database's largest integer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptTotal {
    /// Calls settled.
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
    pub cost: u64,
    /// The cost that hits of the response cache avoided, in nano-dollars.
    #[serde(default, with = "Since::<2>")]
    pub saved: u64,
    /// The nano-dollars that upstreams' prompt caches saved, less the surcharge for writing to them. It can be negative.
    #[serde(default, with = "Since::<3>")]
    pub prompt_cache_saved: i64,
}

/// The columns of [`ReceiptTotal`], in the order in which they are written and read.
pub(crate) const COLUMNS: &str =
    "calls, attempts, estimated, input, cached_input, output, cost, saved, prompt_cache_saved";

/// The same columns after `calls`, for a single receipt.
pub(crate) const OF_RECEIPT: &str =
    "attempts, estimated | unpriced, input, cached_input, output, cost, saved, prompt_cache_saved";

/// Whether the receipts of a combination of dimensions count in `calls`.
pub(crate) const IS_CALL: &str = "kind IN ('call', 'shadow')";

/// Whether a receipt of this kind counts in `calls`.
pub(crate) const fn is_call(kind: ReceiptKind) -> bool {
    matches!(kind, ReceiptKind::Call | ReceiptKind::Shadow)
}

const MAX_SUM: u64 = i64::MAX.unsigned_abs();

impl ReceiptTotal {
    /// The usage of one receipt.
    pub fn of(receipt: &Receipt) -> Self {
        Self {
            calls: is_call(receipt.kind).into(),
            attempts: receipt.attempts.into(),
            estimated: receipt.has_estimated_cost().into(),
            input: receipt.usage.input.0.min(MAX_SUM),
            cached_input: receipt.usage.cached_input.0.min(MAX_SUM),
            output: receipt.usage.output.0.min(MAX_SUM),
            cost: receipt.cost.0.min(MAX_SUM),
            saved: receipt.routing.saved.map_or(0, |saved| saved.0.min(MAX_SUM)),
            prompt_cache_saved: receipt.routing.prompt_cache_saved,
        }
    }

    #[inline]
    pub fn add(&mut self, more: &Self) {
        let sum = |one: u64, other: u64| one.saturating_add(other).min(MAX_SUM);
        self.calls = sum(self.calls, more.calls);
        self.attempts = sum(self.attempts, more.attempts);
        self.estimated = sum(self.estimated, more.estimated);
        self.input = sum(self.input, more.input);
        self.cached_input = sum(self.cached_input, more.cached_input);
        self.output = sum(self.output, more.output);
        self.cost = sum(self.cost, more.cost);
        self.saved = sum(self.saved, more.saved);
        self.prompt_cache_saved = self.prompt_cache_saved.saturating_add(more.prompt_cache_saved);
    }

    fn unsigned_columns(&self) -> [i64; 8] {
        [
            self.calls,
            self.attempts,
            self.estimated,
            self.input,
            self.cached_input,
            self.output,
            self.cost,
            self.saved,
        ]
        .map(to_sql_int)
    }

    pub(crate) fn read(row: &Row<'_>, first: usize) -> Result<Self, UsageStoreError> {
        let at = |column: usize| -> Result<u64, UsageStoreError> {
            Ok(row.get::<_, i64>(first + column)?.unsigned_abs())
        };
        Ok(Self {
            calls: at(0)?,
            attempts: at(1)?,
            estimated: at(2)?,
            input: at(3)?,
            cached_input: at(4)?,
            output: at(5)?,
            cost: at(6)?,
            saved: at(7)?,
            prompt_cache_saved: row.get(first + 8)?,
        })
    }
}

/// Converts a number to the database's signed integer, saturating.
pub(crate) fn to_sql_int(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

/// A sum's hour and the id of its dimensions.
type SumKey = (i64, i64);

/// Sums that are not written yet.
#[derive(Debug, Default)]
pub(crate) struct HourlySums(BTreeMap<SumKey, (ReceiptTotal, i64)>);

impl HourlySums {
    /// Adds usage that ended at `at` and was applied at `taken`, both in milliseconds.
    pub(crate) fn add(&mut self, at: u64, dims: i64, total: &ReceiptTotal, taken: i64) {
        self.add_cell((to_sql_int(at / HOUR_MS), dims), total, taken);
    }

    pub(crate) fn add_cell(&mut self, cell: SumKey, total: &ReceiptTotal, taken: i64) {
        let (sum, last) = self.0.entry(cell).or_default();
        sum.add(total);
        *last = (*last).max(taken);
    }

    /// The hours that have sums.
    pub(crate) fn hours(&self) -> BTreeSet<i64> {
        self.0.keys().map(|(hour, _dims)| *hour).collect()
    }

    /// Adds these sums to those in `table`.
    pub(crate) fn write(&self, connection: &Connection, table: &str) -> Result<(), UsageStoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        // A sum that overflows becomes a float, whose cast saturates.
        let add = |column: &str| format!("{column} = CAST({column} + excluded.{column} AS INTEGER)");
        let adding: Vec<String> = COLUMNS.split(", ").map(add).collect();
        let mut put = connection.prepare_cached(&format!(
            "INSERT INTO {table} (hour, dims, last, {COLUMNS}) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12)
             ON CONFLICT (hour, dims) DO UPDATE SET last = max(last, excluded.last), {}",
            adding.join(", ")
        ))?;
        for ((hour, dims), (total, last)) in &self.0 {
            let sums = total.unsigned_columns().into_iter().chain([total.prompt_cache_saved]);
            put.execute(rusqlite::params_from_iter([*hour, *dims, *last].into_iter().chain(sums)))?;
        }
        Ok(())
    }
}
