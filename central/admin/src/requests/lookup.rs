//! The admin handler for one request. It joins central's receipts with the most detailed record that an edge has.

use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{Name, RequestId};
use central_api as api;
use central_api::RequestSource;
use central_core::ReplicatedState;
use central_core::access::{Permission, Reach};
use futures_util::StreamExt as _;
use telemetry::failures::FailureRecord;
use telemetry::recent::{FindQuery, FindReply, RecentQuery, RequestMark, RequestRow};
use wire::control::NodeAddr;
use wire::exchange;
use wire::ledger::{Outcome, Receipt, ReceiptKind};

use super::{summary_sentence, tenant_scope};
use crate::auth::tenant_filter;
use crate::http::error::AdminError;
use crate::http::extract::PathParams;
use crate::{ActorExtension, AdminState, ApiResult, Json, SharedState, refusals, usage};

/// An edge may have to read its whole failure log.
const FIND_TIMEOUT: Duration = Duration::from_secs(4);
/// The most receipts of one request in the response.
const MAX_RECEIPTS: usize = 100;

/// The replies of the edges that were asked.
#[derive(Default)]
struct EdgeSearch {
    /// The edge that knows the request.
    found: Option<NodeAddr>,
    reply: FindReply,
    unresponsive: Vec<Name>,
}

pub(super) async fn show(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(request): PathParams<String>,
) -> ApiResult<api::RequestResponse> {
    let request = refusals::parse_request(&request)?;
    let reach = by.grants.reach(Permission::ReadUsage);
    let _permit = admin.queries.begin()?;
    let receipts = read_receipts(&admin, request, &reach).await;
    let is_own = |entry: &&(Name, Receipt)| matches!(entry.1.kind, ReceiptKind::Call | ReceiptKind::Shadow);
    let own = receipts.iter().flatten().find(is_own).cloned();
    let mut search = ask_edges(&admin, request, &reach, own.as_ref()).await;
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    tenant_filter::filter_found(&reach, &catalog, &mut search.reply);
    let Some((source, mut row)) = best_row(&search.reply, own.as_ref()) else {
        return Err(not_found(request, &search, receipts.is_some()));
    };
    row.provider.take_if(|_provider| reach != Reach::Mesh);
    let notice = notice(source, &search, receipts.is_some());
    let EdgeSearch { found, reply: FindReply { recent, failure, refusal, .. }, unresponsive } = search;
    let refusal = found
        .zip(refusal)
        .map(|(edge, refusal)| admin.consensus.read(|state| refusals::to_response(state, &edge, refusal)));
    let (logged_message, logged_attempts) =
        failure.map(|failure| (failure.message, failure.attempts)).unwrap_or_default();
    let timeline = recent.map(|(_row, timeline)| timeline);
    let receipt_row =
        |(edge, receipt): (Name, Receipt)| usage::visible(&reach, api::ReceiptRow::new(edge, receipt));
    Ok(Json(api::RequestResponse {
        summary: summary_sentence(&row, timeline.as_ref()),
        source,
        notice,
        request: row,
        timeline,
        logged_attempts,
        message: refusal.as_ref().map(|refusal| refusal.message.clone()).or(logged_message),
        refusal,
        receipts: receipts.into_iter().flatten().map(receipt_row).collect(),
        unresponsive,
    }))
}

/// The receipts in this node's store, without asking a majority; `None` if the store cannot be read.
async fn read_receipts(
    admin: &AdminState,
    request: RequestId,
    reach: &Reach,
) -> Option<Vec<(Name, Receipt)>> {
    let usage = admin.usage.queries(&admin.consensus, central_services::usage::Freshness::Applied);
    let mut receipts = usage.receipts_of(request, MAX_RECEIPTS).await.ok()?;
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    receipts.retain(|(_edge, receipt)| reach.includes_id(&receipt.tenant_id(), &catalog));
    Some(receipts)
}

/// Asks the edge that wrote the receipt, or else all edges until one knows the request.
async fn ask_edges(
    admin: &AdminState,
    request: RequestId,
    reach: &Reach,
    own: Option<&(Name, Receipt)>,
) -> EdgeSearch {
    let mut edges = admin.queries.edge_nodes();
    edges.retain(|edge| own.is_none_or(|(writer, _receipt)| edge.name == *writer));
    let reads_failure_log =
        own.is_none_or(|(_edge, receipt)| receipt.outcome != Outcome::Complete || receipt.attempts > 1);
    let query = RecentQuery::Find(FindQuery { request, tenants: tenant_scope(reach), reads_failure_log });
    let mut replies =
        admin.queries.fan_out_unless_silent::<FindReply>(edges, &exchange::REQUESTS, &query, FIND_TIMEOUT);
    let mut search = EdgeSearch::default();
    while let Some((edge, reply)) = replies.next().await {
        match reply {
            None => search.unresponsive.push(edge.name),
            Some(reply) if reply == FindReply::default() => {}
            Some(reply) => return EdgeSearch { found: Some(edge), reply, unresponsive: Vec::new() },
        }
    }
    search.unresponsive.sort();
    search
}

fn best_row(reply: &FindReply, own: Option<&(Name, Receipt)>) -> Option<(RequestSource, RequestRow)> {
    if let Some((row, _timeline)) = &reply.recent {
        return Some((RequestSource::Recent, row.clone()));
    }
    let billed = own.map(|(edge, receipt)| RequestRow::from_stored_receipt(receipt, edge.clone()));
    match &reply.failure {
        Some(failure) => Some((RequestSource::FailureLog, logged_row(failure, billed)?)),
        None => billed.map(|row| (RequestSource::Receipt, row)),
    }
}

/// The row of a record in the failure log, with the facts of its receipt if there is one.
fn logged_row(failure: &FailureRecord, billed: Option<RequestRow>) -> Option<RequestRow> {
    let Some(mut row) = billed else { return failure.row() };
    row.status = Some(failure.status).filter(|status| *status != 0);
    row.marks.extend(failure.replay_of.is_some().then_some(RequestMark::Replay));
    Some(row)
}

fn notice(source: RequestSource, search: &EdgeSearch, has_receipts: bool) -> Option<String> {
    let missing = match (source, &search.found, search.unresponsive.first()) {
        (RequestSource::Recent, ..) => None,
        (RequestSource::FailureLog, ..) => {
            Some("The edge has no timeline of this request, so this comes from its failure log.".to_owned())
        }
        (RequestSource::Receipt, Some(edge), _) => {
            Some(format!("Only the receipt is shown: {}.", withheld(edge)))
        }
        (RequestSource::Receipt, None, Some(edge)) => {
            Some(format!("Only the receipt is shown, because {edge} did not respond."))
        }
        (RequestSource::Receipt, None, None) => Some(
            "Only the receipt is shown: this request was not sampled, or its edge no longer keeps it."
                .to_owned(),
        ),
    };
    let unread = (!has_receipts).then(|| "The receipts cannot be read at this node.".to_owned());
    missing.into_iter().chain(unread).reduce(|one, other| format!("{one} {other}"))
}

fn withheld(edge: &NodeAddr) -> String {
    format!(
        "data residency keeps the request's record from this node's region; ask a central node in {}",
        edge.region
    )
}

fn not_found(request: RequestId, search: &EdgeSearch, has_receipts: bool) -> AdminError {
    if let Some(edge) = &search.found {
        return AdminError::forbidden(withheld(edge));
    }
    if !search.unresponsive.is_empty() {
        let message = format!("{request} was not found, but these edges did not respond");
        return AdminError::unresponsive(&message, &search.unresponsive);
    }
    if !has_receipts {
        return AdminError::unavailable(format!("no edge knows {request}, and the receipts cannot be read"));
    }
    AdminError::not_found(format!(
        "the mesh has no record of {request}; it may be in progress, older than the records, or not a model request"
    ))
}
