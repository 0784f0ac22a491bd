//! The admin handler that searches requests: in the edges' memory and failure logs, and in the receipts.

mod histogram_cache;
mod live_searches;
mod lookup;
mod merge;
mod receipts;
mod summary;

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::WallMs;
use central_api::{self as api, routes};
use central_core::access::{Permission, Reach};
use futures_util::StreamExt as _;
use http::StatusCode;
use telemetry::recent::{
    FilterField, RecentQuery, RequestFilter, SearchCursor, SearchQuery, SearchReply, TenantScope,
};
use wire::catalog::Catalog;
use wire::exchange;

use super::http::error::AdminError;
use super::http::extract::QueryParams;
use super::http::paging::{PAGE_LIMITS, QueryReader};
use super::http::routes::RouteTable;
use super::http::signature::SchemaSource;
use super::{ActorExtension, AdminState, ApiResult, Json, SharedState, usage};
pub use histogram_cache::HistogramCache;
pub use live_searches::LiveSearches;
use merge::MergedSearch;

/// The time for an edge to answer a search, including a new connection.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for the usage store to answer.
const RECEIPTS_TIMEOUT: Duration = Duration::from_secs(5);
/// The range of a search without `from`, in milliseconds.
const DEFAULT_RANGE_MS: u64 = 3_600_000;

pub(super) fn routes(table: &mut RouteTable) {
    const TIME: &str = "Unix milliseconds, an RFC 3339 time, or an age such as `15m`";
    table
        .add(routes::SEARCH_REQUESTS, search, Permission::ReadUsage)
        .query::<String>("q", "Terms that must all match, such as `tenant:acme outcome:failed`.")
        .query::<String>(
            "from",
            &format!("The earliest end of a request: {TIME}. Default: an hour before `to`."),
        )
        .query::<String>("to", &format!("The latest end of a request: {TIME}. Default: now."))
        .query::<String>("cursor", "The `next` of the previous page.")
        .query::<bool>(
            "live",
            "For a view that polls: accept the result of an equal search of the last two seconds.",
        )
        .page_limit(PAGE_LIMITS)
        .status(StatusCode::CONFLICT)
        .status(StatusCode::UNPROCESSABLE_ENTITY);
    for route in [routes::GET_REQUEST, routes::GET_CALL] {
        table.add(route, lookup::show, Permission::ReadUsage).status(StatusCode::CONFLICT).path_params =
            vec![request_id_schema()];
    }
}

pub(super) fn request_id_schema() -> SchemaSource {
    SchemaSource::Literal(serde_json::json!({"type": "string", "pattern": "^req_[0-9a-fA-F]{32}$"}))
}

async fn search(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::RequestsResponse> {
    let reach = by.grants.reach(Permission::ReadUsage);
    let now = admin.host.wall();
    let catalog = admin.consensus.read(central_core::ReplicatedState::shared_catalog);
    let query = parse_query(pairs.clone(), &reach, &catalog, now)?;
    let searching = Box::pin(search_sources(&admin, query, &reach, now));
    if !pairs.iter().any(|(name, value)| name == "live" && value == "true") {
        return searching.await.map(Json);
    }
    let shared = admin.live_searches.result(pairs, &reach, admin.host.now());
    let found = shared.get_or_try_init(|| searching).await?;
    Ok(Json(found.clone()))
}

async fn search_sources(
    admin: &AdminState,
    query: SearchQuery,
    reach: &Reach,
    now: WallMs,
) -> Result<api::RequestsResponse, AdminError> {
    let _permit = admin.queries.begin()?;
    // One more row shows whether there is another page.
    let sought = SearchQuery { limit: query.limit + 1, ..query.clone() };
    let sent = RecentQuery::Search(sought.clone());
    let mut replies = admin.queries.fan_out_unless_silent::<SearchReply>(
        admin.queries.edge_nodes(),
        &exchange::REQUESTS,
        &sent,
        SEARCH_TIMEOUT,
    );
    let mut merged = MergedSearch::new(&query);
    let merging = async {
        while let Some((edge, reply)) = replies.next().await {
            merged.add_edge(edge, reply);
        }
    };
    let ((), matches) = futures_util::future::join(merging, receipts::search(admin, &sought, now)).await;
    Ok(merged.finish(matches, reach))
}

fn parse_query(
    pairs: Vec<(String, String)>,
    reach: &Reach,
    catalog: &Catalog,
    now: WallMs,
) -> Result<SearchQuery, AdminError> {
    let mut params = QueryReader::new(pairs)?;
    let text = params.take::<String>("q")?.unwrap_or_default();
    let hashes = |name: &str| {
        let people = usage::people_named(catalog, name);
        Ok([usage::user(name)?].into_iter().chain(people).map(|hash| hash.to_string()).collect())
    };
    let filter =
        RequestFilter::parse(&text, &hashes).map_err(|why| AdminError::unprocessable(format!("q: {why}")))?;
    let from = take_time(&mut params, "from", now)?;
    let to = take_time(&mut params, "to", now)?.unwrap_or(now);
    let from = from.unwrap_or_else(|| WallMs::from_millis(to.as_millis().saturating_sub(DEFAULT_RANGE_MS)));
    let limit = params.page_limit()?;
    let before = params.take::<SearchCursor>("cursor").map_err(AdminError::into_unprocessable)?;
    params.take::<bool>("live")?;
    params.finish()?;
    if from > to {
        return Err(AdminError::unprocessable("from: must not be after `to`"));
    }
    if *reach != Reach::Mesh && filter.uses(FilterField::Provider) {
        return Err(AdminError::forbidden("a search by provider needs a role for the whole mesh"));
    }
    Ok(SearchQuery { filter, tenants: tenant_scope(reach), from, to, before, limit })
}

pub(super) fn take_time(
    params: &mut QueryReader,
    name: &'static str,
    now: WallMs,
) -> Result<Option<WallMs>, AdminError> {
    let parse = |text: String| match text.parse::<u64>() {
        Ok(ms) => Ok(WallMs::from_millis(ms)),
        Err(_not_a_number) => usage::parse_time(&text, now),
    };
    let parsed = params.take::<String>(name)?.map(parse).transpose();
    parsed.map_err(|why| AdminError::unprocessable(format!("{name}: {why}; or Unix milliseconds")))
}

fn tenant_scope(reach: &Reach) -> TenantScope {
    match reach {
        Reach::Mesh => TenantScope(None),
        Reach::Tenants(tenants) => TenantScope(Some(tenants.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: WallMs = WallMs::from_millis(1_700_000_000_000);

    fn acme() -> Reach {
        Reach::Tenants(["acme".parse().unwrap()].into())
    }

    fn parse(pairs: &[(&str, &str)], reach: &Reach) -> Result<SearchQuery, String> {
        let pairs = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        parse_query(pairs, reach, &Catalog::default(), NOW).map_err(|error| error.message())
    }

    #[test]
    fn a_range_is_given_in_milliseconds_or_as_an_age_and_a_mistake_is_named() {
        let range = |pairs| parse(pairs, &Reach::Mesh).map(|query| query.to.since(query.from).as_secs());
        assert_eq!(range(&[]), Ok(3_600));
        assert_eq!(range(&[("from", "15m"), ("to", "1699999940000")]), Ok(14 * 60));
        for (name, value) in
            [("from", "soon"), ("from", "1700000000001"), ("cursor", "7"), ("q", "colour:red")]
        {
            let error = parse(&[(name, value)], &Reach::Mesh).unwrap_err();
            assert!(error.starts_with(&format!("{name}: ")), "{error}");
        }
    }

    #[test]
    fn a_tenant_searches_only_its_own_requests_and_not_by_provider() {
        let scope = parse(&[("q", "tenant:globex")], &acme()).unwrap().tenants;
        assert!(!scope.includes("globex".parse().ok().as_ref()) && !scope.includes(None));
        assert!(parse(&[("q", "-provider:p")], &acme()).unwrap_err().contains("whole mesh"));
        assert!(parse(&[("q", "-provider:p")], &Reach::Mesh).is_ok());
    }
}
