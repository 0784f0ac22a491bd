//! The admin handler that charges a model's past requests at its present price.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State;
use base::{Feature, Price, UserHash, WallMs};
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::Permission;
use central_core::corrections::{MAX_REPRICED, Repricer, RepricingTerms};
use central_core::ledger::DecisionKind;
use central_services::usage::{Freshness, ReportedModels};
use usage_store::{ReceiptQuery, UsageFilter, UsageQuery};
use wire::catalog::Catalog;

use super::UsageParams;
use crate::credit::{Justification, commit_decision};
use crate::http::error::AdminError;
use crate::http::extract::JsonBody;
use crate::http::routes::RouteTable;
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState};

/// Receipts per query.
const PAGE_SIZE: usize = 20_000;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::REPRICE_USAGE, reprice, Permission::CorrectLedger);
}

async fn reprice(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::RepriceRequest>,
) -> ApiResult<api::RepriceResponse> {
    let repricer = Box::pin(compute(&admin, &request)).await?;
    let Repricer { changed, uncharged, before, .. } = repricer;
    let repricing = repricer.finish();
    let mut tenants = BTreeMap::new();
    for row in &repricing.rows {
        let sum: &mut i64 = tenants.entry(row.like.tenant.clone()).or_default();
        *sum = sum.saturating_add(row.amount);
    }
    let mut response = api::RepriceResponse {
        requests: changed,
        uncharged,
        cost_before: before,
        difference: repricing.amount,
        tenants,
        decision: None,
    };
    if !request.dry_run && changed > 0 {
        let kind = DecisionKind::Reprice(Box::new(repricing));
        let decided =
            commit_decision(&admin, &by, kind, Justification { id: None, reason: request.reason }).await?;
        response.decision = Some(decided.id);
    }
    Ok(Json(response))
}

/// Reads every receipt that the request covers.
async fn compute(admin: &AdminState, request: &api::RepriceRequest) -> Result<Repricer, AdminError> {
    let UsageParams { mut filter, zone, .. } = period(request, admin.host.wall())?;
    admin.consensus.read_index().await?;
    let upto = usage_store::last_position(*admin.consensus.applied().borrow());
    let state = admin.consensus.read(ReplicatedState::clone);
    if !state.supports(Feature::Statements) {
        return Err(AdminError::conflict(Feature::Statements.upgrade_message("repricing")));
    }
    let model = request.model.as_str();
    let price = charged_price(state.catalog(), model).ok_or_else(|| {
        AdminError::not_found(format!("there is no model {model} with a price; set the right price first"))
    })?;
    let terms = RepricingTerms {
        number: state.corrections().repricings(),
        models: ReportedModels::of(state.catalog()).spellings(model),
        since: filter.since.unwrap_or_default(),
        until: filter.until.unwrap_or_else(|| admin.host.wall()),
        upto,
        price,
    };
    filter.models = Some(terms.models.clone());
    let usage = admin.usage.queries(&admin.consensus, Freshness::Complete).during(filter.period());
    let mut repricer = Repricer::new(state, request.model.clone(), terms, zone);
    let mut listing = ReceiptQuery { filter: filter.clone(), after: None, limit: PAGE_SIZE };
    loop {
        let page = usage.list(listing.clone()).await?;
        listing.after = page.next;
        let adding = admin.compute(move || {
            page.places
                .iter()
                .zip(&page.receipts)
                .for_each(|(place, (_edge, one))| repricer.add(*place, one));
            repricer
        });
        repricer = adding.await?;
        if repricer.is_too_large() {
            let (rows, accounts) = MAX_REPRICED;
            return Err(AdminError::bad_request(format!(
                "the correction would have more than {rows} rows or {accounts} accounts; reprice shorter periods"
            )));
        }
        if listing.after.is_none() {
            break;
        }
    }
    // Only receipts answer a query for one user, and an index makes it cheap.
    let of_receipts = UsageFilter { users: [UserHash(0)].into(), ..filter };
    match usage.totals(UsageQuery { filter: of_receipts, ..UsageQuery::default() }).await?.kept_from {
        None => Ok(repricer),
        Some(from) => Err(AdminError::bad_request(format!(
            "receipts from before {} are no longer retained; begin the period then or later",
            api::local_time(from, &wire::calendar::BudgetTimeZone::default()).unwrap_or_default()
        ))),
    }
}

/// The price at which edges charge a model, with what it inherits from its provider.
fn charged_price(catalog: &Catalog, name: &str) -> Option<Price> {
    let mut model = catalog.find_model(name)?.into_owned();
    if let Some(provider) = model.provider.as_ref().and_then(|provider| catalog.providers.get(provider)) {
        model.inherit_pricing(provider);
    }
    model.price
}

fn period(request: &api::RepriceRequest, now: WallMs) -> Result<UsageParams, AdminError> {
    let api::RepriceRequest { period, since, until, time_zone, .. } = request;
    if period.is_none() && since.is_none() {
        return Err(AdminError::bad_request("give a period, or its start as since"));
    }
    let given = [("period", period), ("since", since), ("until", until), ("time_zone", time_zone)];
    let pairs = given.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
    UsageParams::parse(&pairs.collect::<Vec<_>>(), now)
}
