//! The admin handler that asks an edge how it would route a call.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{BudgetId, Name, Role};
use central_api::{RouteExplainRequest, routes};
use central_core::ReplicatedState;
use central_core::access::{Permission, Reach};
use mesh::MeshError;
use wire::catalog::{Catalog, Key, UNKNOWN_COUNTRY};
use wire::control::NodeAddr;
use wire::exchange;
use wire::explain::{AccountBalance, MAX_BODY_BYTES, RouteQuery, RouteReply};

use super::auth::tenant_filter::filter_explanation;
use super::budgets::account_status;
use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::{ActorExtension, AdminState, ApiResult, Json, SharedState};

/// The time for one edge to answer, which includes its wait for the current configuration.
const QUERY_TIMEOUT: Duration = Duration::from_secs(4);
/// The most edges that are asked until one responds.
const MAX_EDGES: usize = 3;
/// The limit of the model's name, the path and the headers together, in bytes.
const MAX_HEAD_BYTES: usize = 64 * 1024;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::EXPLAIN_ROUTE, explain, Permission::ReadConfig);
}

/// Needs no quorum, so that routing can be examined during an outage.
async fn explain(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<RouteExplainRequest>,
) -> ApiResult<serde_json::Value> {
    check_size(&request)?;
    if admin.overview.sessions.has_quorum() {
        admin.consensus.read_index().await?;
    }
    let reach = by.grants.reach(Permission::ReadConfig);
    let (key, mut edges, epoch) = admin.consensus.read(|state| {
        let key = find_key(state.catalog(), &reach, request.key.as_ref())?;
        Ok::<_, AdminError>((key.clone(), find_edges(state, key, &request)?, state.epoch()))
    })?;
    let RouteExplainRequest { model, path, headers, body, country, at, .. } = request;
    let query =
        RouteQuery { key: key.hash, model, path, headers, body, country, at, epoch, balances: Vec::new() };
    edges.truncate(MAX_EDGES);
    for edge in &edges {
        match admin.host.timeout(QUERY_TIMEOUT, query_route(&admin, edge, query.clone())).await {
            Ok(Ok(reply)) => {
                let mut fields = with_caller(&reply.map_err(AdminError::unprocessable)?.json, &key)?;
                filter_explanation(
                    &reach,
                    &admin.consensus.read(ReplicatedState::shared_catalog),
                    &mut fields,
                );
                return Ok(Json(fields.into()));
            }
            Ok(Err(error)) => tracing::debug!(edge = %edge.name, %error, "failed to query an edge's routing"),
            Err(runtime::Elapsed) => {}
        }
    }
    let names: Vec<_> = edges.iter().map(|edge| edge.name.clone()).collect();
    Err(AdminError::unresponsive("none of these edges responded", &names))
}

/// Asks twice if budgets pay: the first answer names their accounts, and the second uses their balances.
async fn query_route(
    admin: &AdminState,
    edge: &NodeAddr,
    mut query: RouteQuery,
) -> Result<RouteReply, MeshError> {
    let connection = admin.overview.links.connect(edge).await?;
    loop {
        let (reply, _rest) = connection.send_request(&exchange::ROUTE_QUERY, &query).await?;
        let Some(first) = reply.as_ref().ok().filter(|_| query.balances.is_empty()) else {
            return Ok(reply);
        };
        query.balances = admin.consensus.read(|state| balances(state, &first.accounts));
        if query.balances.is_empty() {
            return Ok(reply);
        }
    }
}

fn check_size(request: &RouteExplainRequest) -> Result<(), AdminError> {
    if request.body.as_ref().is_some_and(|body| body.len() > MAX_BODY_BYTES) {
        return Err(AdminError::unprocessable(format!(
            "the body is larger than {MAX_BODY_BYTES} bytes; shorten it"
        )));
    }
    // Each field counts 32 bytes, as in HTTP/2, which also limits their number.
    let headers: usize = request.headers.iter().map(|(name, value)| name.len() + value.len() + 32).sum();
    if request.model.len() + request.path.as_ref().map_or(0, String::len) + headers > MAX_HEAD_BYTES {
        let why = format!(
            "the model, the path and the headers are larger than {MAX_HEAD_BYTES} bytes; shorten them"
        );
        return Err(AdminError::unprocessable(why));
    }
    Ok(())
}

fn find_key<'a>(catalog: &'a Catalog, reach: &Reach, name: Option<&Name>) -> Result<&'a Key, AdminError> {
    if let Some(name) = name {
        // The name is not quoted, because it may be a secret that was given by mistake.
        let why = "no key has that name; give its name, not its secret, as `portolan config show` lists it";
        return catalog
            .keys
            .get(name)
            .filter(|key| reach.includes(&key.tenant))
            .ok_or_else(|| AdminError::not_found(why));
    }
    let mut keys = catalog.keys.values().filter(|key| !key.revoked && reach.includes(&key.tenant));
    match (keys.next(), keys.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err(AdminError::not_found("the mesh has no key; add one to the configuration")),
        (Some(_), Some(_)) => {
            Err(AdminError::unprocessable("the mesh has several keys; name one with `--key`"))
        }
    }
}

/// The edges that the request selects, those that may serve the key's client first.
fn find_edges(
    state: &ReplicatedState,
    key: &Key,
    request: &RouteExplainRequest,
) -> Result<Vec<NodeAddr>, AdminError> {
    let mut edges = state.nodes();
    edges.retain(|node| {
        node.role == Role::Edge
            && request.edge.as_ref().is_none_or(|name| node.name == *name)
            && request.region.as_ref().is_none_or(|region| node.region == *region)
    });
    if edges.is_empty() {
        let named = request.edge.as_ref().map(|name| format!(" named {name}")).unwrap_or_default();
        let located =
            request.region.as_ref().map(|region| format!(" in region {region}")).unwrap_or_default();
        return Err(AdminError::not_found(format!(
            "the mesh has no edge{named}{located}; `portolan status` lists its edges"
        )));
    }
    let country =
        request.country.as_ref().map_or_else(|| UNKNOWN_COUNTRY.to_owned(), |code| code.to_ascii_uppercase());
    let tenant = state.catalog().tenants.get(&key.tenant);
    let residency = tenant.map(|tenant| tenant.steering.of_country(&country)).unwrap_or_default();
    edges.sort_by_key(|edge| !residency.allows(&edge.region));
    Ok(edges)
}

fn balances(state: &ReplicatedState, accounts: &[BudgetId]) -> Vec<AccountBalance> {
    let balance = |account: &BudgetId| {
        let budget = state.catalog().budgets.values().find(|budget| budget.id == account.budget())?;
        let status = account_status(state.ledger(), budget, *account);
        Some(AccountBalance { account: *account, limit: status.limit, spent: status.spent })
    };
    accounts.iter().filter_map(balance).collect()
}

/// The edge's explanation, with the names of the key and its owners.
fn with_caller(json: &str, key: &Key) -> Result<serde_json::Map<String, serde_json::Value>, AdminError> {
    let mut fields: serde_json::Map<String, serde_json::Value> = serde_json::from_str(json)
        .map_err(|error| AdminError::internal(format!("the edge's explanation is not readable: {error}")))?;
    let names = [("tenant", key.tenant.as_str()), ("app", key.app.as_str()), ("key", key.name.as_str())];
    fields.extend(names.map(|(field, name)| (field.to_owned(), name.into())));
    Ok(fields)
}
