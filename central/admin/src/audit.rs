//! The audit log at the admin API: the layer that attributes each request's changes to its actor and records refusals,
//! and the routes that read the log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base::{NodeId, TenantName, WallMs};
use central_api::{self as api, routes};
use central_consensus::AuditScope;
use central_core::access::{Grant, Permission, Reach};
use central_core::audit::{AuditActor, AuditCategory, AuditCheckpoint, AuditEvent, AuditResult};
use central_services::audit::query::AuditFilter;
use http::header::CONTENT_TYPE;
use http::{Method, StatusCode};
use serde::de::{DeserializeOwned, IntoDeserializer as _, value};
use tokio::sync::mpsc;

use super::auth::actor::Actor;
use super::http::error::{AdminError, ErrorText};
use super::http::extract::QueryParams;
use super::http::paging::{PAGE_LIMITS, QueryReader};
use super::http::routes::RouteTable;
use super::usage::parse_time;
use super::{ActorExtension, AdminState, ApiResult, Json, SharedState};

const JSON_LINES: &str = "application/x-ndjson";

/// Parts of an export that are queued for the connection.
const QUEUED_PARTS: usize = 2;
/// How long the failure of an export waits for room in that queue.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the removal of a member waits until another has copied its audit records.
const COPY_TIMEOUT: Duration = Duration::from_secs(20);
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::LIST_AUDIT_RECORDS, list, Permission::ReadAudit)
        .page_limit(PAGE_LIMITS)
        .query::<u64>("cursor", "The `next` of the previous page.")
        .query::<TenantName>("tenant", "Only records of this tenant.")
        .query::<String>("actor", "Only records of the actor with this name.")
        .query::<String>("action", "Only this action, or all that begin with this word.")
        .query::<String>("object", "Only changes of this object, such as `key ci`, or of this target.")
        .query::<AuditCategory>("category", "Only records of this kind.")
        .query::<AuditResult>("result", "Only records with this outcome.")
        .query::<String>(
            "since",
            "Only records from this time on: a day, a timestamp, or an age such as 24h.",
        )
        .query::<String>("until", "Only records before this time.")
        .status(StatusCode::UNPROCESSABLE_ENTITY);
    table.add(routes::GET_AUDIT_CHECKPOINT, checkpoint, Permission::ReadAudit);
    table
        .add(routes::EXPORT_AUDIT_LOG, export, Permission::ReadAudit)
        .query::<api::AuditFormat>("format", "The format of the lines.")
        .returns_bytes(JSON_LINES);
}

/// Runs a request in its [`AuditScope`], and records it if it was a sensitive read, was forbidden, or failed and was no `GET`.
pub(super) async fn record_request(State(admin): SharedState, request: Request, next: Next) -> Response {
    let (actor, tenant) = match request.extensions().get::<Actor>() {
        Some(actor) => (audit_actor(actor), only_tenant(actor)),
        None => (AuditActor::anonymous(None), None),
    };
    let path = request.uri().path();
    let is_read = [Method::GET, Method::HEAD].contains(request.method());
    // The paths whose successful `GET` is recorded, with the action.
    let reads =
        [(routes::DOWNLOAD_BACKUP.path, "backup.download"), (routes::EXPORT_AUDIT_LOG.path, "audit.export")];
    let sensitive = reads.into_iter().find(|(known, _action)| is_read && *known == path);
    let scope = AuditScope::new(actor, settings::redact(&format!("{} {path}", request.method())));
    let response = AuditScope::enter(Some(scope.clone()), next.run(request)).await;

    let status = response.status();
    let is_denied = [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&status);
    if (status.is_client_error() || status.is_server_error())
        && (is_denied || !is_read || sensitive.is_some())
    {
        let why = response.extensions().get::<ErrorText>().map_or("", |text| text.0.as_str());
        let event = AuditEvent::refusal(
            scope.actor().clone(),
            scope.request(),
            &format!("{} {why}", status.as_u16()),
        );
        let result = if status.is_server_error() { AuditResult::Failed } else { AuditResult::Refused };
        admin.audit.record(AuditEvent { result, tenant, ..event });
    } else if let Some((_path, action)) = sensitive {
        admin.audit.record(AuditEvent::new(
            AuditCategory::Read,
            scope.actor().clone(),
            scope.request(),
            action,
        ));
    }
    response
}

/// An event of the running request, which the tenant's admins can read too.
pub(super) fn tenant_event(
    category: AuditCategory,
    action: &str,
    tenant: &TenantName,
) -> Result<AuditEvent, AdminError> {
    let scope =
        AuditScope::current().ok_or_else(|| AdminError::internal("the request has no audit scope"))?;
    let event = AuditEvent::new(category, scope.actor().clone(), scope.request(), action);
    Ok(AuditEvent { tenant: Some(tenant.to_string()), ..event })
}

/// An actor as the audit log names it.
pub(super) fn audit_actor(actor: &Actor) -> AuditActor {
    let role = |grant: &Grant| match &grant.tenant {
        Some(tenant) => format!("{}@{tenant}", grant.role.as_str()),
        None => grant.role.as_str().to_owned(),
    };
    let named =
        AuditActor::new(&actor.name, actor.principal.method(), actor.grants.iter().map(role), actor.address);
    AuditActor { display_name: actor.principal.display_name(), ..named }
}

/// The tenant of an actor whose roles are all in one tenant.
fn only_tenant(actor: &Actor) -> Option<String> {
    let first = actor.grants.iter().next()?.tenant.as_ref()?;
    actor.grants.iter().all(|grant| grant.tenant.as_ref() == Some(first)).then(|| first.to_string())
}

async fn list(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> ApiResult<api::AuditPage> {
    let mut query = QueryReader::new(pairs)?;
    let limit = query.page_limit()?;
    let cursor = query.take::<u64>("cursor")?;
    let now = admin.consensus.wall();
    let filter = AuditFilter {
        reach: by.grants.reach(Permission::ReadAudit),
        used_names: admin.consensus.read(|state| state.used_names().clone()),
        tenant: query.take::<TenantName>("tenant")?.map(|tenant| tenant.to_string()),
        actor: query.take("actor")?,
        action: query.take("action")?,
        object: query.take("object")?,
        category: take_word(&mut query, "category")?,
        result: take_word(&mut query, "result")?,
        since: take_time(&mut query, "since", now)?,
        until: take_time(&mut query, "until", now)?,
    };
    query.finish()?;
    admin.consensus.read_index_for_change().await?;
    admin.audit.page(&filter, cursor, limit).await.map(Json).map_err(|error| unreadable(&error))
}

async fn checkpoint(State(admin): SharedState, Extension(by): ActorExtension) -> ApiResult<AuditCheckpoint> {
    require_mesh_wide(&by)?;
    admin.consensus.read_index_for_change().await?;
    Ok(Json(admin.audit.sign(admin.audit.signable_head().await)))
}

/// A failure after the response has begun aborts the connection.
async fn export(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    require_mesh_wide(&by)?;
    let mut query = QueryReader::new(pairs)?;
    let format: api::AuditFormat = take_word(&mut query, "format")?.unwrap_or_default();
    query.finish()?;
    admin.consensus.read_index_for_change().await?;
    let head = admin.audit.signable_head().await;
    if admin.consensus.is_audit_store_behind(head.size).await {
        let why = "this node is still fetching audit records from other members; retry, or use another central node";
        return Err(AdminError::unavailable(why));
    }
    let (parts, mut queue) = mpsc::channel(QUEUED_PARTS);
    let audit = Arc::clone(&admin.audit);
    let host = admin.host.clone();
    drop(admin.host.spawn("audit-export", async move {
        if let Err(error) = audit.export(head, format, &parts).await {
            tracing::warn!(%error, "an export of the audit log ended early");
            let _is_reported = host.timeout(FAILURE_TIMEOUT, parts.send(Err(error))).await.is_ok();
        }
    }));
    let body = futures_util::stream::poll_fn(move |context| queue.poll_recv(context));
    Ok(([(CONTENT_TYPE, JSON_LINES)], Body::from_stream(body)).into_response())
}

/// Parses a parameter that is the name of a variant.
fn take_word<T: DeserializeOwned>(
    query: &mut QueryReader,
    name: &'static str,
) -> Result<Option<T>, AdminError> {
    let Some(word) = query.take::<String>(name)? else { return Ok(None) };
    let word: value::StringDeserializer<value::Error> = word.into_deserializer();
    T::deserialize(word)
        .map(Some)
        .map_err(|why| AdminError::bad_request(settings::redact(&format!("{name}: {why}"))))
}

/// Parses a time into Unix milliseconds.
fn take_time(query: &mut QueryReader, name: &'static str, now: WallMs) -> Result<Option<u64>, AdminError> {
    let time = query.take::<String>(name)?.map(|text| parse_time(&text, now).map(WallMs::as_millis));
    time.transpose().map_err(|why| AdminError::unprocessable(format!("{name}: {why}")))
}

fn require_mesh_wide(by: &Actor) -> Result<(), AdminError> {
    match by.grants.reach(Permission::ReadAudit) {
        Reach::Mesh => Ok(()),
        Reach::Tenants(_) => Err(AdminError::forbidden(
            "this covers the records of all tenants, and needs the mesh-wide role auditor or admin; use `portolan audit list`",
        )),
    }
}

fn unreadable(error: &io::Error) -> AdminError {
    AdminError::unavailable(format!(
        "this node cannot read its audit records: {error}; use another central node"
    ))
}

/// Commits the author of a change of membership before it is attempted, because Raft's own entries cannot name one.
pub(super) async fn announce_member_change(
    admin: &AdminState,
    action: &str,
    target: &str,
) -> Result<(), AdminError> {
    let Some(event) = request_event(action, target) else { return Ok(()) };
    let committed = admin.audit.commit(event.with_result(AuditResult::Started, "")).await;
    committed.map_err(|error| AdminError::unavailable(format!("the members are unchanged: {error}")))
}

/// Queues the record of an operation that wrote no log entry.
pub(super) fn record_operation(admin: &AdminState, action: &str, target: &str) {
    if let Some(event) = request_event(action, target) {
        admin.audit.record(event);
    }
}

/// Waits until the member `leaving` can go without audit records being lost.
pub(super) async fn wait_for_audit_copy(admin: &AdminState, leaving: NodeId) -> Result<(), AdminError> {
    let size = admin.consensus.audit_head().await.size;
    let until = admin.host.now() + COPY_TIMEOUT;
    while Box::pin(admin.consensus.has_only_audit_copy(leaving, size)).await {
        if admin.host.now() >= until {
            return Err(AdminError::conflict(format!(
                "member {leaving} stays, because the others are still copying its audit records; retry later"
            )));
        }
        admin.host.sleep(COPY_POLL_INTERVAL).await;
    }
    Ok(())
}

/// A change by the actor of the running request.
fn request_event(action: &str, target: &str) -> Option<AuditEvent> {
    let scope = AuditScope::current()?;
    Some(
        AuditEvent::new(AuditCategory::Change, scope.actor().clone(), scope.request(), action)
            .with_target(target),
    )
}
