//! Encodes and decodes the columns of receipts and totals.

use base::Era;
use usage_store::{DAY_MS, Dimension, Dimensions, HOUR_MS, PositionedReceipt, ReceiptTotal};
use wire::codec::{self, CodecError};
use wire::ledger::Receipt;

use super::row_binary::{RowReader, malformed, put_bytes, put_date, put_length, put_number};
use crate::usage::UsageError;

pub(super) const HOURS_PER_DAY: u64 = 24;

/// The dimensions that have a text column of their name.
pub(super) const DIMENSIONS: &[Dimension] = &[
    Dimension::Key,
    Dimension::Model,
    Dimension::Tenant,
    Dimension::App,
    Dimension::Scenario,
    Dimension::RequestedModel,
    Dimension::Provider,
    Dimension::ProviderKey,
    Dimension::Region,
    Dimension::ServedBy,
    Dimension::Operation,
    Dimension::Outcome,
    Dimension::Code,
    Dimension::Kind,
    Dimension::Rule,
    Dimension::Rollout,
    Dimension::Arm,
    Dimension::Tool,
    Dimension::Cache,
    Dimension::Environment,
];

/// The unsigned columns of a [`ReceiptTotal`]. `prompt_cache_saved_nano` follows them.
pub(super) const SUMS: [&str; 8] =
    ["calls", "attempts", "estimated", "input", "cached_input", "output", "cost_nano", "saved_nano"];

/// The columns that [`read_receipt`] reads.
pub(super) const RECEIPT_COLUMNS: &str = "place, taken_ms, edge, receipt";

/// Whether summary totals have this dimension.
pub(super) const fn is_in_summary(dimension: Dimension) -> bool {
    matches!(dimension, Dimension::Tenant | Dimension::Model | Dimension::Provider | Dimension::Kind)
}

/// Encodes the columns from `tenant_generation` to `tags`. A summary leaves most of them empty.
pub(super) fn dimension_columns(dimensions: &Dimensions, is_summary: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(192);
    put_number(&mut out, dimensions.tenant().generation);
    for dimension in DIMENSIONS {
        let is_kept = !is_summary || is_in_summary(*dimension);
        put_bytes(&mut out, if is_kept { dimensions.stored(*dimension) } else { "" }.as_bytes());
    }
    for set in [&dimensions.attributes().labels, &dimensions.attributes().tags] {
        let count = if is_summary { 0 } else { set.iter().count() };
        put_length(&mut out, count);
        set.iter().take(count).for_each(|item| put_bytes(&mut out, item.as_bytes()));
    }
    out
}

pub(super) fn put_total(out: &mut Vec<u8>, total: &ReceiptTotal) {
    let ReceiptTotal {
        calls,
        attempts,
        estimated,
        input,
        cached_input,
        output,
        cost,
        saved,
        prompt_cache_saved,
    } = *total;
    let signed = prompt_cache_saved.cast_unsigned();
    for number in [calls, attempts, estimated, input, cached_input, output, cost, saved, signed] {
        put_number(out, number);
    }
}

pub(super) fn read_total(rows: &mut RowReader) -> Result<ReceiptTotal, UsageError> {
    Ok(ReceiptTotal {
        calls: rows.number()?,
        attempts: rows.number()?,
        estimated: rows.number()?,
        input: rows.number()?,
        cached_input: rows.number()?,
        output: rows.number()?,
        cost: rows.number()?,
        saved: rows.number()?,
        prompt_cache_saved: rows.number()?.cast_signed(),
    })
}

/// Appends a row of the table of receipts, given its [`dimension_columns`].
pub(super) fn put_receipt(
    out: &mut Vec<u8>,
    era: Era,
    stored: &PositionedReceipt,
    dimensions: &[u8],
) -> Result<(), UsageError> {
    let receipt = &stored.receipt;
    let taken = stored.taken.as_millis();
    let at = receipt.at.as_millis();
    put_date(out, taken / DAY_MS);
    let duration = at.saturating_sub(arrival_ms(receipt.request));
    for number in [at / HOUR_MS, era.0.into(), stored.place, at, taken, duration] {
        put_number(out, number);
    }
    put_bytes(out, receipt.request.to_string().as_bytes());
    put_bytes(out, receipt.user.map(|user| user.to_string()).unwrap_or_default().as_bytes());
    put_bytes(out, stored.edge.as_str().as_bytes());
    put_encoded(out, receipt)?;
    out.extend_from_slice(dimensions);
    put_total(out, &ReceiptTotal::of(receipt));
    Ok(())
}

pub(super) fn read_receipt(rows: &mut RowReader) -> Result<PositionedReceipt, UsageError> {
    let place = rows.number()?;
    let taken = base::WallMs::from_millis(rows.number()?);
    let edge = rows.text()?.parse().map_err(|_invalid| malformed())?;
    let mut receipt = read_encoded(rows)?;
    // As in `Dimensions::of`: no provider bills a cache hit.
    if receipt.routing.saved.is_some() {
        (receipt.provider, receipt.provider_key) = (None, None);
    }
    Ok(PositionedReceipt { place, taken, edge, receipt })
}

/// Appends the column `receipt`, which has all fields in the mesh's own encoding.
pub(super) fn put_encoded(out: &mut Vec<u8>, receipt: &Receipt) -> Result<(), UsageError> {
    put_bytes(out, &codec::encode_receipt(receipt).map_err(|error| invalid_receipt(&error))?);
    Ok(())
}

pub(super) fn read_encoded(rows: &mut RowReader) -> Result<Receipt, UsageError> {
    codec::decode_receipt(rows.bytes()?).map_err(|error| invalid_receipt(&error))
}

/// The time of a request's arrival, which its id begins with.
pub(super) fn arrival_ms(request: base::RequestId) -> u64 {
    u64::try_from(request.0 >> 80).unwrap_or_default()
}

fn invalid_receipt(error: &CodecError) -> UsageError {
    UsageError::ClickHouse(format!("invalid value of the column `receipt`: {error}"))
}
