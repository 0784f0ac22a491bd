//! Admin handlers of the live view and its problems. They read only this node's state, so they need no majority.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::{IdError, ModelName, TenantName, WallMs};
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::{Permission, Principal};
use central_monitor::live::{LiveFilter, SeriesRange, SubscribeError};
use serde_json::json;

use super::http::error::AdminError;
use super::http::extract::QueryParams;
use super::http::routes::{Route, RouteTable};
use super::http::signature::SchemaSource;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

const EVENT_STREAM: &str = "text/event-stream";

pub(super) fn routes(table: &mut RouteTable) {
    let route = table.add(routes::GET_LIVE_SUMMARY, summary, Permission::ReadMesh);
    describe_filters(route);
    let route =
        table.add(routes::STREAM_LIVE_SUMMARIES, events, Permission::ReadMesh).returns_bytes(EVENT_STREAM);
    describe_filters(route);
    let ranges = SchemaSource::Literal(json!({"type": "string", "enum": ["hour", "day"], "default": "hour"}));
    table
        .add(routes::GET_LIVE_SERIES, series, Permission::ReadMesh)
        .param("query", "range", ranges, "An hour in steps of 10 s, or a day in steps of 1 min.")
        .query::<WallMs>("since", "Only points and marks after this time, in Unix milliseconds.");
    table
        .add(routes::LIST_PROBLEMS, problems, Permission::ReadUsage)
        .query::<bool>("history", "Adds the problems that closed in the past week.");
}

async fn problems(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::ProblemsResponse> {
    let mut has_history = false;
    for (name, value) in &pairs {
        let parsed = value.parse().ok().filter(|_valid| name == "history");
        has_history = parsed.ok_or_else(|| {
            AdminError::bad_request("the only parameter is history, which is true or false")
        })?;
    }
    let response = admin.problems.response(by.grants.reach(Permission::ReadUsage), has_history).await;
    response.map(Json).map_err(|_gone| AdminError::unavailable("the node is stopping"))
}

fn describe_filters(route: &mut Route) {
    route
        .query::<ModelName>("model", "Only the traffic and spend of this model.")
        .query::<TenantName>("tenant", "Only the traffic and spend of this tenant.");
}

async fn summary(State(admin): SharedState, QueryParams(pairs): QueryParams) -> ApiResult<api::LiveSummary> {
    let summary = admin.live.summary(filter(&admin, &pairs)?).await;
    summary.map(Json).map_err(|_gone| AdminError::unavailable("the node is stopping"))
}

async fn events(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    let filter = filter(&admin, &pairs)?;
    let state = Arc::clone(&admin);
    let subscribed = admin.live.subscribe(filter, move || may_watch(&state, &by));
    let mut queue = subscribed
        .map_err(|full: SubscribeError| AdminError::rate_limited(full.to_string()).with_retry_after(5))?;
    let body = futures_util::stream::poll_fn(move |context| {
        queue.poll_recv(context).map(|event| event.map(Ok::<_, !>))
    });
    // The last header keeps nginx from buffering the stream.
    let headers =
        [("content-type", EVENT_STREAM), ("cache-control", "no-store"), ("x-accel-buffering", "no")];
    Ok((headers, Body::from_stream(body)).into_response())
}

async fn series(State(admin): SharedState, QueryParams(pairs): QueryParams) -> ApiResult<api::LiveSeries> {
    let mut range = SeriesRange::Hour;
    let mut since = WallMs::default();
    for (name, value) in &pairs {
        match (name.as_str(), value.as_str()) {
            ("range", "hour") => range = SeriesRange::Hour,
            ("range", "day") => range = SeriesRange::Day,
            ("range", _other) => return Err(AdminError::bad_request("range: must be hour or day")),
            ("since", ms) => {
                let invalid = |_bad| AdminError::bad_request("since: must be a time in Unix milliseconds");
                since = WallMs::from_millis(ms.parse().map_err(invalid)?);
            }
            _other => return Err(AdminError::bad_request("the only parameters are range and since")),
        }
    }
    Ok(Json(admin.live.series(range, since)))
}

fn filter(admin: &AdminState, pairs: &[(String, String)]) -> Result<LiveFilter, AdminError> {
    let mut filter = LiveFilter::default();
    for (name, value) in pairs {
        let invalid = |why: IdError| AdminError::bad_request(format!("{name}: {why}"));
        match name.as_str() {
            "model" => filter.model = Some(value.parse().map_err(invalid)?),
            "tenant" => filter.tenant = Some(value.parse().map_err(invalid)?),
            _other => return Err(AdminError::bad_request("the only parameters are model and tenant")),
        }
    }
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let is_counted =
        |name: &ModelName| catalog.models.contains_key(name) || catalog.wildcard_targets().contains(name);
    if let Some(model) = filter.model.as_ref().filter(|name| !is_counted(name)) {
        let message = format!("no model is named {model}; for a route or a group, name one of its models");
        return Err(AdminError::not_found(message));
    }
    if let Some(tenant) = filter.tenant.as_ref().filter(|name| !catalog.tenants.contains_key(name.as_str())) {
        return Err(AdminError::not_found(format!("no tenant is named {tenant}")));
    }
    Ok(filter)
}

/// Whether the caller of an open stream still has its credential and its role.
fn may_watch(admin: &AdminState, by: &Actor) -> bool {
    let now = admin.consensus.wall();
    admin.consensus.read(|state| {
        let is_valid = if let Principal::Token(identity) = &by.principal {
            let mut tokens = state.admin_tokens().listed(now);
            tokens.any(|(_hash, token)| token.identity.name == identity.name && token.is_valid(now))
        } else {
            true
        };
        is_valid
            && !state.is_barred(&by.principal)
            && by.grants_in(state.catalog()).allows(Permission::ReadMesh)
    })
}
