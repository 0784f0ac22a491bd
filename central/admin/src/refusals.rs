//! Admin handlers that explain why a call was refused or failed.

use axum::Extension;
use axum::extract::State;
use base::RequestId;
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::{Permission, Reach};
use central_monitor::status::refusals::RefusalSearch;
use wire::catalog::Budget;
use wire::control::NodeAddr;
use wire::refusal::{BudgetAtRefusal, RefusalRecord};

use super::auth::tenant_filter::filter_search;
use super::budgets::account_status;
use super::http::error::AdminError;
use super::http::extract::PathParams;
use super::http::routes::RouteTable;
use super::requests::request_id_schema;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_REFUSAL, refusal, Permission::ReadUsage).path_params = vec![request_id_schema()];
    table.add(routes::GET_FAILURE, failure, Permission::ReadUsage).path_params = vec![request_id_schema()];
}

async fn refusal(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(request): PathParams<String>,
) -> ApiResult<api::RefusalResponse> {
    let request = parse_request(&request)?;
    admin.consensus.read_index().await?;
    let RefusalSearch { found, failure, unresponsive, responded } = search(&admin, &by, request).await;
    match found {
        Some((edge, refusal)) => Ok(Json(admin.consensus.read(|state| to_response(state, &edge, refusal)))),
        None if failure.is_some() => Err(AdminError::not_found(format!(
            "no edge remembers that it refused {request} for a limit or budget; `portolan explain {request}` shows how it ended"
        ))),
        // A search ends at the edge that has the record, so the count would reveal another tenant's request.
        None if unresponsive.is_empty() && by.grants.reach(Permission::ReadUsage) != Reach::Mesh => {
            Err(AdminError::not_found(format!("no edge remembers that it refused {request}")))
        }
        None if unresponsive.is_empty() => Err(AdminError::not_found(format!(
            "none of the {responded} edges remembers that it refused {request}; each keeps only its most recent refusals, \
             and an admitted call has a receipt instead"
        ))),
        None => {
            let message = format!(
                "{responded} edges do not remember that they refused {request}, and these did not respond"
            );
            Err(AdminError::unresponsive(&message, &unresponsive))
        }
    }
}

/// Needs no quorum, so that failures can be examined during an outage.
async fn failure(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(request): PathParams<String>,
) -> ApiResult<api::FailureResponse> {
    let search = search(&admin, &by, parse_request(&request)?).await;
    let refusal =
        search.found.map(|(edge, refusal)| admin.consensus.read(|state| to_response(state, &edge, refusal)));
    Ok(Json(api::FailureResponse { failure: search.failure, refusal, unresponsive: search.unresponsive }))
}

async fn search(admin: &AdminState, by: &Actor, request: RequestId) -> RefusalSearch {
    let search = admin.overview.find_refusal(request).await;
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    filter_search(&by.grants.reach(Permission::ReadUsage), &catalog, search)
}

pub(super) fn parse_request(text: &str) -> Result<RequestId, AdminError> {
    text.parse().map_err(|error| AdminError::bad_request(format!("{text:?}: {error}")))
}

pub(super) fn to_response(
    state: &ReplicatedState,
    edge: &NodeAddr,
    refusal: RefusalRecord,
) -> api::RefusalResponse {
    api::RefusalResponse {
        request: refusal.request.to_string(),
        at: refusal.at,
        edge: edge.name.clone(),
        region: edge.region.clone(),
        tenant: refusal.tenant,
        app: refusal.app,
        key: refusal.key,
        requested_model: refusal.requested_model,
        code: refusal.code,
        message: refusal.message,
        limit: refusal.limit,
        budget: refusal.budget,
        attached: refusal.attached,
        budgets: refusal.budgets.into_iter().map(|budget_status| budget(state, budget_status)).collect(),
    }
}

fn budget(state: &ReplicatedState, budget_status: BudgetAtRefusal) -> api::RefusalBudget {
    let is_same_budget = |budget: &&Budget| budget.id == budget_status.account.budget();
    let configured = state.catalog().budgets.get(&budget_status.name).filter(is_same_budget);
    let user = budget_status.account.user();
    api::RefusalBudget {
        budget: budget_status.name,
        user: (user != 0).then(|| format!("{user:016x}")),
        unit: configured.map(|budget| budget.unit),
        needed: budget_status.needed,
        free: budget_status.free,
        held: budget_status.held,
        last_grant: budget_status.last_grant.map(|last_grant| api::RefusalLastGrant {
            limit: last_grant.limit,
            spent: last_grant.spent,
            remaining: last_grant.remaining,
            ms_before: last_grant.ms_before,
        }),
        now: configured.map(|budget| account_status(state.ledger(), budget, budget_status.account)),
    }
}
