//! Read-only admin handlers.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use base::{Amount, BudgetId, WindowId};
use central_core::access::{self, Permission, Reach};
use central_core::ledger::{LeaseRow, Ledger, LedgerRow};
use central_core::{EpochRecord, yaml};
use wire::catalog::{Budget, BudgetMode, ObjectId};

use super::error::AdminError;
use super::{ActorExtension, ApiResult, SharedState};
use crate::api;
use crate::{ledger_scan, status};

pub(super) async fn status(State(admin): SharedState) -> Result<Response, AdminError> {
    let status = admin.overview.status().await;
    admin.compute(move || Json(status).into_response()).await
}

pub(super) async fn clocks(State(admin): SharedState) -> Json<api::ClocksResponse> {
    let (clocks, now) = (admin.consensus.member_clocks().await, admin.host.wall());
    let ahead_ms = |wall: base::WallMs| wall.as_millis().wrapping_sub(now.as_millis()).cast_signed();
    let members = clocks.into_iter().map(|(node, wall)| api::ClockRow { node, ahead_ms: ahead_ms(wall) });
    Json(api::ClocksResponse { now, members: members.collect() })
}

pub(super) async fn catalog(
    State(admin): SharedState,
    Extension(by): ActorExtension,
) -> Result<Response, AdminError> {
    admin.consensus.read_index().await?;
    let (catalog, mut credentials): (_, Vec<_>) =
        admin.consensus.read(|state| (state.shared_catalog(), state.credentials().keys().cloned().collect()));
    if by.grants.reach(Permission::ReadConfig) != Reach::Mesh {
        credentials.clear();
    }
    let catalog = admin.visible_catalog(&by, &catalog).await?;
    let export =
        move || api::CatalogResponse { epoch: catalog.epoch, catalog: yaml::export(&catalog), credentials };
    admin.compute(move || Json(export()).into_response()).await
}

pub(super) async fn epochs(
    State(admin): SharedState,
    Extension(by): ActorExtension,
) -> ApiResult<Vec<api::EpochRow>> {
    admin.consensus.read_index().await?;
    let (history, catalog) = admin.consensus.read(|state| (state.history().clone(), state.shared_catalog()));
    let reach = by.grants.reach(Permission::ReadConfig);
    if reach == Reach::Mesh {
        return Ok(Json(history.records().rev().map(epoch_row).collect()));
    }
    let filtered = move || {
        let counts = access::visible_change_counts(&reach, &history, &catalog);
        let visible = |record: &EpochRecord| {
            // Another author's note may name other tenants.
            let note = if record.by == by.name { record.note.clone() } else { String::new() };
            Some(api::EpochRow { changes: *counts.get(&record.epoch)?, note, ..epoch_row(record) })
        };
        Json(history.records().rev().filter_map(visible).collect::<Vec<_>>())
    };
    admin.compute(filtered).await
}

fn epoch_row(record: &EpochRecord) -> api::EpochRow {
    api::EpochRow {
        epoch: record.epoch,
        at: record.at,
        by: record.by.clone(),
        note: record.note.clone(),
        changes: record.forward.len(),
    }
}

pub(super) async fn ledger(State(admin): SharedState) -> ApiResult<api::LedgerResponse> {
    admin.consensus.read_index().await?;
    let rows = ledger_scan::rows(&admin.consensus).await;
    Ok(Json(api::LedgerResponse {
        balanced: rows.iter().all(|row| row.balanced),
        rows: rows.into_iter().map(ledger_row).collect(),
    }))
}

fn ledger_row(row: LedgerRow) -> api::LedgerRow {
    api::LedgerRow {
        id: row.budget,
        budget: row.name,
        unit: row.unit,
        window: row.window,
        accounts: row.accounts,
        open: row.open,
        limit: row.limit,
        granted: row.granted,
        returned: row.returned,
        receipts: row.receipts,
        crash: row.crash,
        settling: row.settling,
        outstanding: row.outstanding,
        orphaned: row.orphaned,
        written_off: row.written_off,
        overrun: row.overrun,
        corrected: row.corrected,
        left: row.left,
        balanced: row.balanced,
    }
}

pub(super) async fn budgets(
    State(admin): SharedState,
    Extension(by): ActorExtension,
) -> Result<Response, AdminError> {
    admin.consensus.read_index().await?;
    let rows = ledger_scan::rows(&admin.consensus).await.into_iter();
    let open: BTreeMap<_, _> = rows.filter(|row| row.open).map(|row| (row.budget, row)).collect();
    let mut holders: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for lease in ledger_scan::leases(&admin.consensus).await {
        if lease.granted > lease.returned {
            let of: &mut Vec<api::BudgetHolder> = holders.entry((lease.budget, lease.window)).or_default();
            merge_holder(of, holder(lease));
        }
    }
    // The ledger's clock does not advance while no edge reports.
    let (catalog, now) =
        admin.consensus.read(|state| (state.shared_catalog(), state.ledger().now().max(admin.host.wall())));
    admin
        .compute(move || {
            let account = |budget: &Budget| {
                let is_current = |row: &&LedgerRow| budget.window_end(row.window).is_none_or(|end| now < end);
                let row = open.get(&budget.id).filter(is_current);
                let since = row.map_or_else(|| budget.window_at(now), |row| row.window);
                account(budget, since, row, holders.remove(&(budget.id, since)).unwrap_or_default())
            };
            let reach = by.grants.reach(Permission::ReadUsage);
            let visible = (catalog.budgets.values()).filter(|budget| {
                access::is_visible_id(&reach, &catalog, &ObjectId::Budget(budget.name.clone()))
            });
            Json(api::BudgetsResponse { budgets: visible.map(account).collect() }).into_response()
        })
        .await
}

/// The status of one account of a budget: the shared account, or an end user's.
pub(super) fn account_status(ledger: &Ledger, budget: &Budget, account_id: BudgetId) -> api::BudgetAccount {
    let row = ledger.current_row(account_id);
    let since = row.as_ref().map_or_else(|| budget.window_at(ledger.now()), |row| row.window);
    let is_open = |lease: &LeaseRow| lease.window == since && lease.granted > lease.returned;
    let holders = ledger.leases_of(account_id).filter(is_open).map(holder).collect();
    api::BudgetAccount { accounts: 1, ..account(budget, since, row.as_ref(), holders) }
}

fn account(
    budget: &Budget,
    since: WindowId,
    row: Option<&LedgerRow>,
    holders: Vec<api::BudgetHolder>,
) -> api::BudgetAccount {
    let of = |part: fn(&LedgerRow) -> Amount| row.map(part).unwrap_or_default();
    let untouched = if budget.is_per_user() { Amount::ZERO } else { budget.limit };
    api::BudgetAccount {
        budget: budget.name.clone(),
        scope: status::scope(&budget.scope),
        unit: budget.unit,
        window: budget.window,
        soft: budget.mode != BudgetMode::Strict,
        since,
        until: budget.window_end(since),
        accounts: row.map_or_else(|| u64::from(!budget.is_per_user()), |row| row.accounts),
        limit: budget.limit,
        spent: of(|row| row.spent),
        held: of(|row| row.outstanding.saturating_add(row.orphaned)),
        // A window without any credit request yet has its whole limit left.
        remaining: row.map_or(untouched, |row| row.left),
        debt: of(|row| row.overrun),
        written_off: of(|row| row.written_off),
        corrected: row.map(|row| row.corrected).unwrap_or_default(),
        holders,
    }
}

/// Adds an incarnation's credit to `holders`, summing over the accounts of all end users.
fn merge_holder(holders: &mut Vec<api::BudgetHolder>, more: api::BudgetHolder) {
    match holders.iter_mut().find(|known| (&known.edge, known.life) == (&more.edge, more.life)) {
        Some(known) => {
            known.granted = known.granted.saturating_add(more.granted);
            known.held = known.held.saturating_add(more.held);
        }
        None => holders.push(more),
    }
}

fn holder(lease: LeaseRow) -> api::BudgetHolder {
    api::BudgetHolder {
        edge: lease.edge,
        life: lease.incarnation,
        granted: lease.granted.saturating_sub(lease.returned),
        held: if lease.lost { Amount::ZERO } else { lease.unspent },
        lives: lease.is_active,
    }
}

pub(super) async fn leases(State(admin): SharedState) -> ApiResult<api::LeasesResponse> {
    admin.consensus.read_index().await?;
    let rows = ledger_scan::leases(&admin.consensus).await.into_iter().map(lease_row).collect();
    Ok(Json(api::LeasesResponse { rows }))
}

fn lease_row(row: LeaseRow) -> api::LeaseRow {
    api::LeaseRow {
        budget: row.name,
        unit: row.unit,
        user: (row.user != 0).then(|| format!("{:016x}", row.user)),
        window: row.window,
        edge: row.edge,
        incarnation: row.incarnation,
        lives: row.is_active,
        lost: row.lost,
        refunded: row.refunded,
        granted: row.granted,
        spent: row.spent,
        returned: row.returned,
        unspent: row.unspent,
        want: row.demand,
        waiting: row.shortfall,
        heard: row.last_seen,
    }
}

pub(super) async fn metrics(State(admin): SharedState, headers: http::HeaderMap) -> Response {
    std::future::ready(crate::metrics::exposition(&admin.metrics, &headers)).await
}
