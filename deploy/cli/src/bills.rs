//! Reconciles a provider's bill with the usage that central recorded.
//!
//! A bill is a CSV file with a header row. It is parsed completely or rejected with all its errors ([`bill`]), its
//! model names are normalized ([`names`]), and it is compared with the totals of the same days or hours
//! ([`reconcile()`]). This module does no I/O.

mod bill;
mod names;
mod reconcile;
mod sheet;
#[cfg(test)]
mod tests;

pub(crate) use bill::{Bill, ColumnMapping, Granularity, LineKey, Quantity};
pub(crate) use names::ModelNameMap;
pub(crate) use reconcile::{AmountComparison, ComparedLine, MatchState, RecordedUsage, Tolerance, reconcile};
