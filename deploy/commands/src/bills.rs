//! Reconciles a provider's bill with the usage that central recorded.
//!
//! A bill is a CSV file with a header row. It is parsed completely or rejected with all its errors ([`bill`]), its
//! model names are normalized ([`names`]), and it is compared with the totals of the same days or hours
//! ([`reconcile()`]). This module does no I/O.

mod bill;
mod columns;
mod exports;
mod lines;
mod names;
mod numbers;
mod reconcile;
mod sheet;
mod spelling;
#[cfg(test)]
mod tests;
mod times;

pub(crate) use bill::{Bill, LineKey, Quantity};
pub(crate) use columns::{ColumnMapping, is_standard_name};
pub(crate) use names::ModelNameMap;
pub(crate) use numbers::DecimalMark;
pub use reconcile::reconcile;
pub(crate) use reconcile::{AmountComparison, ComparedLine, MatchState, RecordedUsage, Tolerance};
pub(crate) use times::{DateOrder, Granularity, as_rfc3339};
