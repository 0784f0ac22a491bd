//! Admin handlers for captures of a tenant's raw upstream exchanges.
//!
//! Central keeps no capture: each command goes to every node, and the nodes hold the exchanges. A capture is started or
//! read only after its audit record is committed.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use base::{ModelName, Name, Role};
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::Permission::Administer;
use central_core::audit::{AuditCategory, AuditEvent, AuditResult};
use futures_util::StreamExt as _;
use http::StatusCode;
use wire::capture::{CaptureCommand, CaptureReply, CaptureSpec, MAX_DURATION_S, MAX_EXCHANGES};
use wire::catalog::Catalog;
use wire::catalog::names::ModelNames;
use wire::exchange;

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams};
use super::http::routes::RouteTable;
use super::http::signature::SchemaSource;
use super::{ActorExtension, AdminState, ApiResult, Json, SharedState, refusals, requests};

/// The time for a node to answer, which may include several megabytes.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(4);
const DEFAULT_DURATION_S: u32 = 600;
const DEFAULT_EXCHANGES: u32 = 100;
const MAX_REASON_BYTES: usize = 256;

/// The replies of all nodes to one command.
#[derive(Default)]
struct NodeReplies {
    captures: BTreeMap<Name, api::CaptureRow>,
    merged: CaptureReply,
    withheld: Vec<api::WithheldRequests>,
    unresponsive: Vec<Name>,
    absent: Vec<Name>,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::START_CAPTURE, start, Administer);
    table.add(routes::LIST_CAPTURES, list, Administer).status(StatusCode::CONFLICT);
    table.add(routes::GET_CAPTURE, show, Administer).status(StatusCode::CONFLICT);
    table.add(routes::GET_CAPTURED_REQUEST, read, Administer).status(StatusCode::CONFLICT).path_params =
        vec![SchemaSource::of::<Name>(), requests::request_id_schema()];
    table.add(routes::STOP_CAPTURE, stop, Administer);
    table.add(routes::DELETE_CAPTURE, delete, Administer);
}

/// The name by which serving nodes know a wildcard's model; `None` for a configured one.
fn name_in_calls(catalog: &Catalog, name: &ModelName) -> Option<ModelName> {
    let names = ModelNames::of(catalog);
    let (of, upstream) = names.locate(name.as_str()).filter(|_found| !catalog.models.contains_key(name))?;
    let refined = names.refinements(of, &upstream).next().map(|model| model.name.clone());
    refined.or_else(|| of.spellings(&upstream).next())
}

async fn start(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::StartCaptureRequest>,
) -> ApiResult<api::CaptureResponse> {
    admin.consensus.read_index().await?;
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    check(&request, &catalog).map_err(AdminError::unprocessable)?;
    let _permit = admin.queries.begin()?;
    let id = format!("cap-{:012x}", admin.host.random_u64() >> 16);
    let spec = CaptureSpec {
        id: id.parse().map_err(|error: base::IdError| AdminError::internal(error.to_string()))?,
        tenant: request.tenant,
        key: request.key,
        model: request.model.map(|name| name_in_calls(&catalog, &name).unwrap_or(name)),
        started: admin.host.wall(),
        duration_s: request.duration_s.unwrap_or(DEFAULT_DURATION_S),
        max_exchanges: request.max_exchanges.unwrap_or(DEFAULT_EXCHANGES),
        by: by.name,
        reason: settings::redact(&request.reason),
    };
    let note = format!("for {} s: {}", spec.duration_s, spec.reason);
    let event = audit_event(AuditCategory::Change, "capture.start", &spec)?;
    admin.audit.commit(event.with_result(AuditResult::Done, &note)).await?;
    let replies = send_capture_command(&admin, &CaptureCommand::Start(spec)).await;
    if replies.captures.is_empty() {
        return Err(AdminError::conflict(
            "every node that responded already keeps eight captures; delete one with `portolan requests capture stop ID --delete`",
        ));
    }
    replies.into_response(&id).map(Json)
}

fn check(request: &api::StartCaptureRequest, catalog: &Catalog) -> Result<(), String> {
    let api::StartCaptureRequest { tenant, reason, key, model, duration_s, max_exchanges } = request;
    let is_outside = |value: Option<u32>, max: u32| value.is_some_and(|value| !(1..=max).contains(&value));
    let is_own_key = |name: &Name| catalog.keys.get(name).is_some_and(|key| key.tenant == *tenant);
    // No name is quoted, because it may be a secret that was given by mistake.
    let why = if catalog.tenants.get(tenant).is_none() {
        "tenant: no tenant has that name; `portolan config show tenants` lists them".to_owned()
    } else if !key.as_ref().is_none_or(is_own_key) {
        "key: the tenant has no key of that name; `portolan keys list` lists them".to_owned()
    } else if model.as_ref().is_some_and(|name| catalog.find_model(name.as_str()).is_none()) {
        "model: no model has that name; give a model, not a route or a group".to_owned()
    } else if reason.trim().is_empty() || reason.len() > MAX_REASON_BYTES {
        format!("reason: must have 1 to {MAX_REASON_BYTES} bytes")
    } else if is_outside(*duration_s, MAX_DURATION_S) {
        format!("duration_s: must be from 1 to {MAX_DURATION_S} seconds")
    } else if is_outside(*max_exchanges, MAX_EXCHANGES) {
        format!("max_exchanges: must be from 1 to {MAX_EXCHANGES}")
    } else {
        return Ok(());
    };
    Err(why)
}

async fn list(State(admin): SharedState) -> ApiResult<api::CapturesResponse> {
    let _permit = admin.queries.begin()?;
    let NodeReplies { captures, unresponsive, .. } =
        send_capture_command(&admin, &CaptureCommand::List).await;
    let mut captures: Vec<_> = captures.into_values().collect();
    captures.sort_by_key(|capture| std::cmp::Reverse(capture.spec.started));
    Ok(Json(api::CapturesResponse { captures, unresponsive }))
}

async fn show(
    State(admin): SharedState,
    PathParams(id): PathParams<Name>,
) -> ApiResult<api::CaptureResponse> {
    run_on_capture(&admin, &id, CaptureCommand::Show(id.clone())).await.map(Json)
}

async fn read(
    State(admin): SharedState,
    PathParams((id, request)): PathParams<(Name, String)>,
) -> ApiResult<api::CaptureResponse> {
    let request = refusals::parse_request(&request)?;
    let response = run_on_capture(&admin, &id, CaptureCommand::Read(id.clone(), request)).await?;
    if !response.exchanges.is_empty() {
        let event = audit_event(AuditCategory::Read, "capture.read", &response.capture.spec)?;
        admin.audit.commit(event.with_target(&format!("{id} {request}"))).await?;
    }
    Ok(Json(response))
}

async fn stop(
    State(admin): SharedState,
    PathParams(id): PathParams<Name>,
) -> ApiResult<api::CaptureResponse> {
    let response = run_on_capture(&admin, &id, CaptureCommand::Stop(id.clone())).await?;
    admin.audit.record(audit_event(AuditCategory::Change, "capture.stop", &response.capture.spec)?);
    Ok(Json(response))
}

async fn delete(
    State(admin): SharedState,
    PathParams(id): PathParams<Name>,
) -> ApiResult<api::CaptureResponse> {
    let response = run_on_capture(&admin, &id, CaptureCommand::Delete(id.clone())).await?;
    admin.audit.record(audit_event(AuditCategory::Change, "capture.delete", &response.capture.spec)?);
    Ok(Json(response))
}

/// An event of the running request, which the captured tenant's admins can read too.
fn audit_event(category: AuditCategory, action: &str, spec: &CaptureSpec) -> Result<AuditEvent, AdminError> {
    Ok(super::audit::tenant_event(category, action, &spec.tenant)?.with_target(spec.id.as_str()))
}

async fn run_on_capture(
    admin: &AdminState,
    id: &Name,
    command: CaptureCommand,
) -> Result<api::CaptureResponse, AdminError> {
    let _permit = admin.queries.begin()?;
    send_capture_command(admin, &command).await.into_response(id.as_str())
}

/// Runs a command at this node, which relays requests to providers, and at all others.
async fn send_capture_command(admin: &AdminState, command: &CaptureCommand) -> NodeReplies {
    let own = admin.overview.links.endpoint().identity();
    let mut all = NodeReplies::default();
    let reply = admin.overview.relay.egress().run_capture_command(command, &own.region);
    let mut others = admin.consensus.read(ReplicatedState::nodes);
    others.retain(|node| node.role != Role::Central || node.name != own.node);
    all.add(own.node, own.region, reply);
    let mut replies =
        admin.queries.fan_out::<CaptureReply>(others, &exchange::CAPTURE, command, COMMAND_TIMEOUT);
    while let Some((node, reply)) = replies.next().await {
        match reply {
            Some(reply) => all.add(node.name, node.region, reply),
            None => all.unresponsive.push(node.name),
        }
    }
    all.unresponsive.sort();
    all.absent.sort();
    all
}

impl NodeReplies {
    fn add(&mut self, node: Name, region: base::RegionName, reply: CaptureReply) {
        if reply.captures.is_empty() {
            self.absent.push(node.clone());
        }
        for (spec, progress) in reply.captures {
            let row = self
                .captures
                .entry(spec.id.clone())
                .or_insert_with(|| api::CaptureRow { spec, nodes: Vec::new() });
            row.nodes.push(api::CaptureNodeRow { node: node.clone(), region: region.clone(), progress });
            row.nodes.sort_by(|one, other| one.node.cmp(&other.node));
        }
        self.merged.summaries.extend(reply.summaries);
        self.merged.exchanges.extend(reply.exchanges);
        if reply.withheld > 0 {
            self.withheld.push(api::WithheldRequests { node, region, count: reply.withheld });
        }
    }

    fn into_response(self, id: &str) -> Result<api::CaptureResponse, AdminError> {
        let Self {
            mut captures,
            merged: CaptureReply { mut summaries, mut exchanges, .. },
            withheld,
            unresponsive,
            absent,
        } = self;
        let Some(capture) = captures.remove(id) else {
            return Err(match unresponsive.is_empty() {
                true => AdminError::not_found(
                    "no node has that capture; `portolan requests capture list` lists them",
                ),
                false => AdminError::unresponsive(
                    "the capture was not found, but these nodes did not respond",
                    &unresponsive,
                ),
            });
        };
        summaries.sort_by_key(|summary| summary.at);
        exchanges.sort_by_key(|exchange| exchange.summary.at);
        Ok(api::CaptureResponse { capture, summaries, exchanges, withheld, unresponsive, absent })
    }
}
