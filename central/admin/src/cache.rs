//! Admin handlers for the edges' response caches: their counts, and purges.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Extension;
use axum::extract::State;
use base::NanoUsd;
use central_api::{self as api, routes};
use central_core::access::Permission::{Operate, ReadMesh};
use central_core::cache_purge::{CachePurge, PurgeScope};
use central_core::{Command, ReplicatedState};
use http::StatusCode;
use wire::catalog::Catalog;
use wire::edge_query::{CacheCounts, EdgeQuery, RouteCacheCounts};

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::propose::ChangeStep;
use super::{ActorExtension, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_CACHE, counts, ReadMesh).status(StatusCode::CONFLICT);
    table.add(routes::PURGE_CACHE, purge, Operate);
}

async fn counts(State(admin): SharedState) -> ApiResult<api::CacheResponse> {
    let _permit = admin.queries.begin()?;
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let mut routes = BTreeMap::new();
    let mut edges = Vec::new();
    for route in catalog.routes.values().filter(|route| route.policy.cache.is_some()) {
        let zero = RouteCacheCounts {
            route: route.name.clone(),
            hits: 0,
            misses: 0,
            bypassed: 0,
            saved: NanoUsd(0),
        };
        routes.insert(route.name.clone(), zero);
    }
    let querying = admin.queries.query_edges(&EdgeQuery::Cache, |node, counts: CacheCounts| {
        let CacheCounts { entries, bytes, max_bytes, routes: lookups } = counts;
        edges.push(api::CacheEdgeRow { edge: node.name, region: node.region, entries, bytes, max_bytes });
        for more in lookups {
            let Some(sum) = routes.get_mut(&more.route) else { continue };
            sum.hits = sum.hits.saturating_add(more.hits);
            sum.misses = sum.misses.saturating_add(more.misses);
            sum.bypassed = sum.bypassed.saturating_add(more.bypassed);
            sum.saved = sum.saved.saturating_add(more.saved);
        }
    });
    let unresponsive = querying.await;
    edges.sort_by(|one, other| one.edge.cmp(&other.edge));
    Ok(Json(api::CacheResponse { routes: routes.into_values().collect(), edges, unresponsive }))
}

async fn purge(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::PurgeCacheRequest>,
) -> ApiResult<api::ChangeResponse> {
    let routes = request.route.map_or(PurgeScope::All, PurgeScope::Route);
    // No generation stands for one tenant on one route, so such a purge covers the whole tenant.
    let scope = request.tenant.map_or_else(|| routes.clone(), PurgeScope::Tenant);
    let purge = CachePurge { scope, by: by.name.clone() };
    let step = |current: Arc<Catalog>| std::future::ready(plan_purge(&current, &routes, &purge));
    let done = admin.changes.commit(&by, step).await;
    audit(&by, "purge cache", &settings::redact(&purge.scope.to_string()), &done);
    done.map(Json)
}

fn plan_purge(current: &Catalog, routes: &PurgeScope, purge: &CachePurge) -> Result<ChangeStep, AdminError> {
    let mut next = current.clone();
    let applied = routes.apply(&mut next).and_then(|()| purge.scope.apply(&mut next));
    applied.map_err(|why| AdminError::unprocessable(settings::redact(&why)))?;
    if next == *current {
        return Ok(ChangeStep::Unchanged("no route has a cache".to_owned()));
    }
    let extent = if matches!(purge.scope, PurgeScope::Tenant(_)) { " on every route" } else { "" };
    let text = format!("purged the cached responses of {}{extent}", purge.scope);
    Ok(ChangeStep::Propose(Command::PurgeCache(Box::new(purge.clone())), text))
}
