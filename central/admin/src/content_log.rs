//! Admin handlers for the content logs that edges keep.
//!
//! Central stores no entry. A node outside a log's regions does not ask for any, and each edge also withholds those that
//! may not leave for the asking node's region. Edges are asked only after the audit record is committed.

use std::cmp::Reverse;

use axum::Extension;
use axum::extract::State;
use base::{Name, TenantName, WallMs};
use central_api::{self as api, routes};
use central_core::access::Permission::{Administer, ReadContent};
use central_core::audit::AuditCategory;
use http::StatusCode;
use wire::catalog::{Residency, Tenant};
use wire::control::NodeAddr;
use wire::edge_query::{ContentLogQuery, ContentReply, EdgeQuery, MAX_CONTENT_ENTRIES};

use super::audit::tenant_event;
use super::http::error::AdminError;
use super::http::extract::{PathParams, QueryParams};
use super::http::paging::QueryReader;
use super::http::routes::RouteTable;
use super::requests::take_time;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

const DEFAULT_ENTRIES: u32 = 20;

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::READ_CONTENT_LOG, read, ReadContent)
        .query::<String>("request", "Only the entry of this request id.")
        .query::<Name>("key", "Only the entries of this key.")
        .query::<String>("since", "The earliest time: RFC 3339, Unix milliseconds, or an age such as `24h`.")
        .query::<String>("until", "Only entries before this time, such as the `next` of the previous page.")
        .page_limit((DEFAULT_ENTRIES as usize, MAX_CONTENT_ENTRIES as usize))
        .status(StatusCode::CONFLICT)
        .status(StatusCode::UNPROCESSABLE_ENTITY);
    table.add(routes::DELETE_CONTENT_LOG, delete, Administer);
}

async fn read(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::ContentLogResponse> {
    check_log_region(&admin, &logged_tenant(&admin, &by, &tenant).await?)?;
    let query = parse_query(tenant, pairs, admin.host.wall())?;
    let _permit = admin.queries.begin()?;
    let target = query.request.map_or_else(|| query.tenant.to_string(), |request| request.to_string());
    admin
        .audit
        .commit(tenant_event(AuditCategory::Read, "content.read", &query.tenant)?.with_target(&target))
        .await?;
    let mut page = PageMerger { limit: query.limit as usize, ..PageMerger::default() };
    // One more entry shows whether the page ends with a complete millisecond.
    let query = ContentLogQuery { limit: MAX_CONTENT_ENTRIES.min(query.limit + 1), ..query };
    let silent =
        admin.queries.query_edges(&EdgeQuery::ContentLog(query), |node, reply| page.add(node, reply)).await;
    Ok(Json(page.finish(silent)))
}

async fn delete(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(tenant): PathParams<TenantName>,
) -> ApiResult<api::DeletedContentLog> {
    logged_tenant(&admin, &by, &tenant).await?;
    let _permit = admin.queries.begin()?;
    admin
        .audit
        .commit(tenant_event(AuditCategory::Change, "content.delete", &tenant)?.with_target(tenant.as_str()))
        .await?;
    let query = EdgeQuery::DeleteContentLog(tenant);
    let mut edges = Vec::new();
    let mut failed = Vec::new();
    let deleting = admin.queries.query_edges(&query, |node, reply: ContentReply| match reply.error {
        None => edges.push(node.name),
        Some(_why) => failed.push(node.name),
    });
    let silent = deleting.await;
    failed.extend(silent);
    if !failed.is_empty() {
        return Err(AdminError::unresponsive("try again; these edges did not confirm the deletion", &failed));
    }
    edges.sort();
    Ok(Json(api::DeletedContentLog { edges }))
}

/// A tenant whose log the actor may read. Any other is reported like one that does not exist.
async fn logged_tenant(admin: &AdminState, by: &Actor, name: &TenantName) -> Result<Tenant, AdminError> {
    let current = admin.changes.current().await?;
    let tenant =
        current.tenants.get(name).filter(|_tenant| by.grants_in(&current).reach(ReadContent).includes(name));
    tenant.cloned().ok_or_else(|| {
        AdminError::not_found("no tenant has that name; `portolan config show tenants` lists them")
    })
}

fn check_log_region(admin: &AdminState, tenant: &Tenant) -> Result<(), AdminError> {
    let name = &tenant.name;
    let own = admin.overview.links.endpoint().identity().region;
    match &tenant.policy.content_log {
        None => Err(AdminError::conflict(format!("tenant {name} has no `content_log`"))),
        Some(log) if log.regions.contains(&own) => Ok(()),
        Some(log) => Err(AdminError::conflict(format!(
            "the content log of {name} stays in {}, and this central node is in {own}; use --admin with a central node there",
            log.regions.iter().cloned().collect::<Residency>()
        ))),
    }
}

fn parse_query(
    tenant: TenantName,
    pairs: Vec<(String, String)>,
    now: WallMs,
) -> Result<ContentLogQuery, AdminError> {
    let mut params = QueryReader::new(pairs)?;
    let query = ContentLogQuery {
        tenant,
        request: params.take("request").map_err(AdminError::into_unprocessable)?,
        key: params.take("key")?,
        since: take_time(&mut params, "since", now)?,
        until: take_time(&mut params, "until", now)?,
        limit: params.take("limit")?.unwrap_or(DEFAULT_ENTRIES),
    };
    if !(1..=MAX_CONTENT_ENTRIES).contains(&query.limit) {
        return Err(AdminError::bad_request(format!("limit: must be between 1 and {MAX_CONTENT_ENTRIES}")));
    }
    params.finish().map(|()| query)
}

/// Merges the edges' newest entries into one page.
#[derive(Default)]
struct PageMerger {
    limit: usize,
    page: api::ContentLogResponse,
    /// The latest time of which an entry may be missing.
    incomplete: Option<WallMs>,
}

impl PageMerger {
    fn add(&mut self, node: NodeAddr, reply: ContentReply) {
        let page = &mut self.page;
        page.unresponsive.extend(reply.error.map(|_why| node.name.clone()));
        if reply.withheld > 0 {
            page.withheld.push(api::WithheldRequests {
                node: node.name,
                region: node.region,
                count: reply.withheld,
            });
        }
        let cut_at_edge = reply.entries.last().filter(|_oldest| reply.more).map(|oldest| oldest.at);
        page.entries.extend(reply.entries);
        page.entries.sort_by_key(|entry| Reverse(entry.at));
        // The next page could not continue the newest millisecond.
        let newest = page.entries.chunk_by(|one, next| one.at == next.at).next().map_or(0, <[_]>::len);
        let kept = self.limit.max(newest);
        self.incomplete = self.incomplete.max(cut_at_edge).max(page.entries.get(kept).map(|entry| entry.at));
        page.entries.truncate(kept);
    }

    /// Leaves an incomplete millisecond to the next page, unless this page has no other.
    fn finish(mut self, silent: Vec<Name>) -> api::ContentLogResponse {
        if let Some(at) = self.incomplete {
            let has_newer = self.page.entries.first().is_some_and(|newest| newest.at > at);
            let next = WallMs::from_millis(at.as_millis().saturating_add(has_newer.into()));
            self.page.entries.retain(|entry| entry.at >= next);
            self.page.next = Some(next);
        }
        self.page.unresponsive.extend(silent);
        self.page
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn pages_of_any_size_have_every_entry_once() {
        let logs: [&[u64]; 2] = [&[9, 9, 9, 7, 5], &[9, 8, 5, 5]];
        for limit in 1..=10 {
            let mut until = Some(u64::MAX);
            let mut seen = Vec::new();
            while let Some(end) = until {
                let mut merger = PageMerger { limit, ..PageMerger::default() };
                for log in logs {
                    merger.add(edge(), reply(log.iter().filter(|at| **at < end)));
                }
                let page = merger.finish(Vec::new());
                seen.extend(page.entries.iter().map(|entry| entry.at.as_millis()));
                until = page.next.map(WallMs::as_millis);
            }
            assert_eq!(seen, [9, 9, 9, 9, 8, 7, 5, 5, 5], "limit {limit}");
        }
    }

    fn edge() -> NodeAddr {
        from_value(json!({"name": "n", "role": "edge", "region": "eu", "mesh": "127.0.0.1:1"})).unwrap()
    }

    fn reply<'a>(times: impl Iterator<Item = &'a u64>) -> ContentReply {
        let entry = |at| json!({"request": "r", "at": at, "node": "n", "key": "k", "model": "m", "input": [], "output": [], "truncated": false});
        ContentReply { entries: from_value(times.map(entry).collect()).unwrap(), ..ContentReply::default() }
    }
}
