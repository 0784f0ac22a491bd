//! The admin handler that exports receipts in log order, from a cursor that is valid at every central node.

use axum::Extension;
use axum::extract::State;
use base::{Era, Revision, TenantName};
use central_api::{ExportedReceipt, ReceiptExportPage, routes};
use central_core::access::{Permission, Reach};
use central_services::usage::Freshness;
use http::StatusCode;
use usage_store::{ExportLimits, PositionedReceipt};

use super::{page_limit, visible};
use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::paging::QueryReader;
use crate::http::routes::RouteTable;
use crate::{ActorExtension, ApiResult, Json, SharedState};

/// Default and maximum number of receipts per page. A page for some tenants only scans the maximum.
const PAGE_LIMITS: (usize, usize) = (1_000, 10_000);

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::EXPORT_RECEIPTS, export, Permission::ReadUsage)
        .query::<String>("cursor", "The `next` of a page or a receipt's `id`; absent for the oldest receipt.")
        .query::<TenantName>("tenant", "Only the receipts of this tenant.")
        .page_limit(PAGE_LIMITS)
        .status(StatusCode::CONFLICT)
        .status(StatusCode::UNPROCESSABLE_ENTITY);
}

async fn export(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> ApiResult<ReceiptExportPage> {
    let mut query = QueryReader::new(pairs)?;
    let limit = page_limit(query.take("limit")?, PAGE_LIMITS)?;
    let cursor = query.take::<String>("cursor")?.as_deref().map(parse_cursor).transpose()?;
    let tenant = query.take::<TenantName>("tenant")?;
    query.finish()?;
    let reach = by.grants.reach(Permission::ReadUsage);
    let catalog = admin.consensus.read(central_core::ReplicatedState::shared_catalog);
    let head = admin.consensus.read_index().await?;
    let era_of = |revision: Revision| admin.consensus.read(|state| state.ledger().era_of(revision));
    let after = cursor.map(|cursor| resume_after(cursor, head, era_of)).transpose()?;

    let scanned = if tenant.is_some() || reach != Reach::Mesh { PAGE_LIMITS.1 } else { limit };
    let limits = ExportLimits { receipts: scanned, bytes: usize::MAX };
    let usage = admin.usage.queries(&admin.consensus, Freshness::Complete);
    let batch = usage.export_batch(after.unwrap_or_default(), None, limits).await?;
    if after.is_some_and(|after| after < batch.pruned_upto) {
        return Err(AdminError::conflict(
            "receipts after this cursor are past their retention and were deleted; omit the cursor to continue at \
             the oldest retained receipt",
        ));
    }
    let mut end = batch.upto.max(batch.pruned_upto);
    let mut more = batch.receipts.len() >= scanned;
    let is_wanted = |stored: &PositionedReceipt| {
        let of = stored.receipt.tenant_id();
        reach.includes_id(&of, &catalog) && tenant.as_ref().is_none_or(|tenant| *tenant == of.name)
    };
    let mut wanted: Vec<_> = batch.receipts.into_iter().filter(is_wanted).collect();
    if wanted.len() > limit {
        wanted.truncate(limit);
        (end, more) = (wanted.last().map_or(end, |last| last.place), true);
    }
    let row = |stored: PositionedReceipt| {
        let exported = ExportedReceipt::new(era_of(usage_store::entry(stored.place)), stored);
        ExportedReceipt { receipt: visible(&reach, exported.receipt), ..exported }
    };
    let next = ExportedReceipt::id_at(era_of(usage_store::entry(end)), end);
    Ok(Json(ReceiptExportPage { receipts: wanted.into_iter().map(row).collect(), next, more }))
}

fn parse_cursor(text: &str) -> Result<(Era, u64), AdminError> {
    let parts =
        text.split_once('-').and_then(|(era, place)| Some((Era(era.parse().ok()?), place.parse().ok()?)));
    parts.ok_or_else(|| {
        AdminError::unprocessable("invalid cursor; use `next` of the last page, or a receipt's `id`")
    })
}

/// The position after which a cursor continues. If a restore discarded the cursor's log entry, that is the end of the
/// entries that it kept. `head` is the last entry of the log.
fn resume_after(
    (era, place): (Era, u64),
    head: Revision,
    era_of: impl Fn(Revision) -> Era,
) -> Result<u64, AdminError> {
    let entry = usage_store::entry(place);
    let known = era_of(entry.min(head));
    if known < era || (known == era && entry > head) {
        return Err(AdminError::conflict(
            "the cursor is ahead of central's log, so it is from another mesh or from before a loss of data; omit \
             it to start at the oldest retained receipt",
        ));
    }
    if known == era {
        return Ok(place);
    }
    // Eras never decrease along the log, so bisection finds the last entry that is not of a later one.
    let mut kept = 0;
    let mut later = entry.min(head).0;
    while kept + 1 < later {
        let middle = kept.midpoint(later);
        if era_of(Revision(middle)) > era {
            later = middle;
        } else {
            kept = middle;
        }
    }
    Ok(usage_store::last_position(Revision(kept)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end_of(entry: u64) -> u64 {
        usage_store::last_position(Revision(entry))
    }

    #[test]
    fn a_cursor_that_a_restore_discarded_continues_at_the_restore() {
        // The backup ended at entry 50, and the log has grown to entry 80 since.
        let resume = |era, place| {
            let era_of = |entry: Revision| Era(if entry.0 > 50 { 7 } else { 0 });
            resume_after((Era(era), place), Revision(80), era_of).map_err(|error| error.message())
        };
        assert_eq!(resume(0, end_of(40) - 3), Ok(end_of(40) - 3));
        assert_eq!(resume(7, end_of(80)), Ok(end_of(80)));
        for (era, entry) in [(0, 51), (0, 70), (0, 500), (3, 60)] {
            assert_eq!(resume(era, end_of(entry)), Ok(end_of(50)), "{era} {entry}");
        }
        for (era, place) in [(7, end_of(81)), (9, end_of(60)), (7, end_of(10)), (7, u64::MAX)] {
            assert!(resume(era, place).unwrap_err().contains("another mesh"), "{era} {place}");
        }
    }

    #[test]
    fn a_mutated_cursor_is_refused_or_within_the_log() {
        fuzzing::check_text(&["0-0", "1700000000-52428799"], |text| {
            let resumed =
                parse_cursor(text).and_then(|cursor| resume_after(cursor, Revision(80), |_entry| Era(0)));
            assert!(resumed.ok().is_none_or(|place| place <= end_of(80)));
        });
    }
}
