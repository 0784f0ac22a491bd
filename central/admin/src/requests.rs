//! The admin handler that searches requests: in the edges' memory and failure logs, and in the receipts.

mod histogram_cache;
mod lookup;
mod merge;
mod receipts;

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{Mono, WallMs};
use central_api::{RequestsResponse, routes};
use central_core::access::{Permission, Reach};
use futures_util::StreamExt as _;
use http::StatusCode;
use runtime::Lock;
use telemetry::recent::{
    FilterField, RecentQuery, RequestFilter, RequestMark, RequestRow, RequestTimeline, SearchCursor,
    SearchQuery, SearchReply, TenantScope,
};
use tokio::sync::OnceCell;
use wire::catalog::Catalog;
use wire::exchange;
use wire::ledger::Outcome;

use crate::http::error::AdminError;
use crate::http::extract::QueryParams;
use crate::http::paging::{PAGE_LIMITS, QueryReader};
use crate::http::routes::RouteTable;
use crate::http::signature::SchemaSource;
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState, usage};
use merge::MergedSearch;

pub use histogram_cache::HistogramCache;

/// The time for an edge to answer a search, including a new connection.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for the usage store to answer.
const RECEIPTS_TIMEOUT: Duration = Duration::from_secs(5);
/// The range of a search without `from`, in milliseconds.
const DEFAULT_RANGE_MS: u64 = 3_600_000;
/// How long after its start a search is shared. The console polls at this interval, so it never gets a result twice.
const SHARED_FOR: Duration = Duration::from_secs(2);
/// The most searches that are shared. Further ones run alone.
const MAX_SEARCHES: usize = 32;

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
) -> ApiResult<RequestsResponse> {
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
) -> Result<RequestsResponse, AdminError> {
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

/// The live searches that began recently.
#[derive(Debug, Default)]
pub struct LiveSearches(Lock<Vec<LiveSearch>>);

#[derive(Debug)]
struct LiveSearch {
    parameters: Vec<(String, String)>,
    reach: Reach,
    started: Mono,
    result: Arc<OnceCell<RequestsResponse>>,
}

impl LiveSearches {
    /// The result of an equal search by a reader with equal rights. The first caller fills it.
    fn result(
        &self,
        parameters: Vec<(String, String)>,
        reach: &Reach,
        now: Mono,
    ) -> Arc<OnceCell<RequestsResponse>> {
        let mut searches = self.0.lock();
        searches.retain(|search| now.since(search.started) < SHARED_FOR);
        if let Some(equal) =
            searches.iter().find(|search| search.parameters == parameters && search.reach == *reach)
        {
            return Arc::clone(&equal.result);
        }
        let result = Arc::default();
        if searches.len() < MAX_SEARCHES {
            searches.push(LiveSearch {
                parameters,
                reach: reach.clone(),
                started: now,
                result: Arc::clone(&result),
            });
        }
        result
    }
}

/// The sentence that sums up a request. It names no provider or replica, so a tenant's members may read it.
fn summary_sentence(row: &RequestRow, timeline: Option<&RequestTimeline>) -> String {
    let first_byte = row.first_byte_us.map(|us| format!("{} to first byte", duration(us)));
    let cost = row.cost.filter(|cost| cost.0 > 0).map(|cost| cost.to_string());
    let parts: Vec<_> = [outcome(row, timeline)].into_iter().chain(first_byte).chain(cost).collect();
    parts.join("; ")
}

fn outcome(row: &RequestRow, timeline: Option<&RequestTimeline>) -> String {
    let code = row.code.as_deref().map(|code| format!(" ({code})")).unwrap_or_default();
    match row.outcome {
        _any if row.marks.contains(&RequestMark::Replay) => {
            format!("Answered in {} with a stored response{code}", row.region)
        }
        _any if row.marks.contains(&RequestMark::Refused) => {
            let budget =
                timeline.and_then(|one| one.budget.as_ref()).map(|name| format!(" by the budget {name}"));
            let limit =
                timeline.and_then(|one| one.limit.as_ref()).map(|name| format!(" by the limit {name}"));
            format!("Refused in {}{}{code}", row.region, budget.or(limit).unwrap_or_default())
        }
        Outcome::Complete => format!("Served {}{}", place(row), earlier_failures(row, timeline)),
        Outcome::Failed if row.attempts > 1 => format!("Failed after {} attempts{code}", row.attempts),
        Outcome::Failed => format!("Failed{code}"),
        Outcome::Cut => format!("The response broke off{code}"),
        Outcome::CallerGone => "The client disconnected first".to_owned(),
        Outcome::Lost => "The outcome is unknown, because the edge crashed".to_owned(),
    }
}

fn place(row: &RequestRow) -> String {
    let path = row.served_by.as_deref().unwrap_or("local");
    match path.split_once(':') {
        Some(("peer", region)) => format!("in {region}"),
        Some((_relay, node)) => format!("by a provider through {node}"),
        None if path == "direct" => format!("by a provider from {}", row.region),
        None => format!("in {}", row.region),
    }
}

fn earlier_failures(row: &RequestRow, timeline: Option<&RequestTimeline>) -> String {
    let mut hops = timeline.into_iter().flat_map(|one| &one.attempts).flat_map(|attempt| &attempt.hops);
    let cause =
        hops.find_map(|hop| Some(format!(" ({} at {})", hop.code.as_ref()?, hop.node))).unwrap_or_default();
    match row.attempts.saturating_sub(1) {
        0 => String::new(),
        1 => format!(" after a failed attempt{cause}"),
        failed => format!(" after {failed} failed attempts{cause}"),
    }
}

fn duration(us: u64) -> String {
    match us {
        ..10_000 => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
        10_000..10_000_000 => format!("{} ms", us / 1_000),
        _longer => format!("{} s", us / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use base::{NanoUsd, RequestId, WallMs};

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

    #[test]
    fn a_result_is_shared_for_two_seconds_and_never_with_another_reader_or_query() {
        let searches = LiveSearches::default();
        let result = |query: &str, reach: &Reach, ms: u64| {
            searches.result(
                vec![("q".to_owned(), query.to_owned())],
                reach,
                Mono::default() + Duration::from_millis(ms),
            )
        };
        result("", &Reach::Mesh, 0).set(RequestsResponse::default()).unwrap();
        assert!(!result("key:a", &Reach::Mesh, 1).initialized());
        assert!(!result("", &Reach::Tenants(["acme".parse().unwrap()].into()), 1).initialized());
        assert!(result("", &Reach::Mesh, 1_999).initialized());
        assert!(!result("", &Reach::Mesh, 2_000).initialized());
    }

    #[test]
    fn the_sentence_gives_the_place_the_cause_the_first_byte_and_the_cost() {
        let blank =
            RequestRow::new(RequestId(1), WallMs::default(), "e".parse().unwrap(), "eu".parse().unwrap());
        let served = RequestRow {
            outcome: Outcome::Complete,
            served_by: Some("peer:us".to_owned()),
            attempts: 2,
            first_byte_us: Some(412_345),
            cost: Some(NanoUsd(3_100_000)),
            ..blank.clone()
        };
        assert_eq!(
            summary_sentence(&served, None),
            "Served in us after a failed attempt; 412 ms to first byte; $0.0031"
        );

        let code = Some("budget_exceeded".to_owned());
        let refused = RequestRow { marks: vec![RequestMark::Refused], code, cost: Some(NanoUsd(0)), ..blank };
        let timeline = RequestTimeline { budget: "day".parse().ok(), ..RequestTimeline::default() };
        assert_eq!(
            summary_sentence(&refused, Some(&timeline)),
            "Refused in eu by the budget day (budget_exceeded)"
        );
    }
}
