//! `POST /v1/playground`: relays one real request to an edge, as a key that the caller administers but need not hold.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use base::{Name, RegionName, Role};
use central_api::{PlaygroundRequest, routes};
use central_core::ReplicatedState;
use central_core::access::Permission;
use central_core::audit::{AuditCategory, AuditEvent};
use http::uri::PathAndQuery;
use http::{HeaderName, HeaderValue, StatusCode};
use mesh::{FrameReceiver, MeshError};
use runtime::Lock;
use wire::catalog::{Catalog, Key};
use wire::control::NodeAddr;
use wire::exchange;
use wire::frame::FrameKind;
use wire::playground::{MAX_BODY_BYTES, RelayedHead, RelayedRequest};

use super::audit::audit_actor;
use super::http::error::AdminError;
use super::http::extract::BufferedBody;
use super::http::routes::RouteTable;
use super::{Actor, ActorExtension, AdminState, SharedState, parse_json};

/// Names the edge, and tells its response from an error of the admin API.
const EDGE_HEADER: &str = "x-portolan-playground-edge";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// The most edges that are tried until one starts the request.
const MAX_EDGES: usize = 3;
/// Maximum numbers of concurrent requests at one node, of one caller and of all.
const MAX_PER_CALLER: usize = 8;
const MAX_RUNNING: usize = 128;
const MAX_HEADERS: usize = 32;
/// The limit of the path and the headers together, in bytes.
const MAX_HEAD_BYTES: usize = 16 * 1024;

/// The headers that the relay sets, or that hold credentials.
const RESERVED_HEADERS: [&str; 11] = [
    "api-key",
    "authorization",
    "content-encoding",
    "content-length",
    "content-type",
    "cookie",
    "host",
    "transfer-encoding",
    "x-api-key",
    "x-goog-api-key",
    "x-portolan-api-key",
];

/// The beginnings of the names of the response headers that are passed on. No other may act on the console's origin.
const PASSED_HEADERS: [&str; 6] =
    ["content-type", "retry-after", "x-request-id", "x-portolan-", "x-ratelimit-", "anthropic-ratelimit-"];

/// The number of running requests of each caller. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct RunningRequests(Arc<Lock<BTreeMap<String, usize>>>);

/// One of [`RunningRequests`], until it is dropped.
#[derive(Debug)]
struct RequestSlot {
    running: RunningRequests,
    caller: String,
}

impl RunningRequests {
    fn admit(&self, caller: &str) -> Option<RequestSlot> {
        let mut counts = self.0.lock();
        if counts.values().sum::<usize>() >= MAX_RUNNING
            || counts.get(caller).is_some_and(|own| *own >= MAX_PER_CALLER)
        {
            return None;
        }
        *counts.entry(caller.to_owned()).or_default() += 1;
        Some(RequestSlot { running: self.clone(), caller: caller.to_owned() })
    }
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        let mut counts = self.running.0.lock();
        if let Some(count) = counts.remove(&self.caller).filter(|count| *count > 1) {
            counts.insert(self.caller.clone(), count - 1);
        }
    }
}

pub(super) fn routes(table: &mut RouteTable) {
    table
        .add(routes::RUN_PLAYGROUND_REQUEST, relay, Permission::ChangeConfig)
        .returns_bytes("text/event-stream")
        .headers
        .push((EDGE_HEADER, "The edge that responded. An error of the admin API itself lacks this header."));
}

async fn relay(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    BufferedBody(body): BufferedBody,
) -> Result<Response, AdminError> {
    let slot = admin.console.playground.admit(&by.principal.quota_holder().to_string()).ok_or_else(|| {
        AdminError::rate_limited(format!(
            "a node runs {MAX_PER_CALLER} playground requests per caller, and {MAX_RUNNING} in all; wait for one to end"
        ))
    })?;
    check_size(body.len())?;
    let request: PlaygroundRequest = parse_json(&body)?;
    let headers = checked_headers(&request)?;
    let catalog = admin.changes.current().await?;
    let key = administered_key(&by, &catalog, &request.key)?;
    let edges = entry_edges(&admin, &catalog, key, request.edge.as_ref())?;
    let relayed = RelayedRequest {
        key: key.hash,
        epoch: catalog.epoch,
        client: by.address.ip().to_canonical(),
        path: request.path,
        headers,
        body: request.body.to_string().into(),
    };
    check_size(relayed.body.len())?;
    // The request is recorded before it is sent, because a caller that disconnects ends this handler.
    let event = AuditEvent::new(
        AuditCategory::Change,
        audit_actor(&by),
        &format!("POST {}", routes::RUN_PLAYGROUND_REQUEST.path),
        "playground.request",
    );
    admin
        .audit
        .record(AuditEvent { tenant: Some(key.tenant.to_string()), ..event.with_target(key.name.as_str()) });
    for edge in &edges {
        let Ok(Ok(connection)) =
            admin.host.timeout(CONNECT_TIMEOUT, admin.overview.links.connect(edge)).await
        else {
            continue;
        };
        // A request that may have started is not sent again, because it may be paid for.
        let (reply, receiver) = connection
            .send_request(&exchange::PLAYGROUND, &relayed)
            .await
            .map_err(|error| AdminError::unknown(&format!("contact with {} was lost: {error}", edge.name)))?;
        if let Some(head) = reply {
            return response(&edge.name, head, receiver, slot);
        }
    }
    let names: Vec<_> = edges.iter().map(|edge| edge.name.as_str()).collect();
    Err(AdminError::unavailable(format!("cannot reach {}; choose another edge, or retry", names.join(", "))))
}

fn check_size(bytes: usize) -> Result<(), AdminError> {
    if bytes <= MAX_BODY_BYTES {
        return Ok(());
    }
    let why = format!(
        "a playground request may have {} MiB; shorten it, or use smaller images",
        MAX_BODY_BYTES >> 20
    );
    Err(AdminError::unreadable(StatusCode::PAYLOAD_TOO_LARGE, why))
}

/// Checks the path and the headers, and returns the headers to send.
fn checked_headers(request: &PlaygroundRequest) -> Result<Vec<(String, String)>, AdminError> {
    if !request.path.starts_with('/') || request.path.parse::<PathAndQuery>().is_err() {
        return Err(AdminError::unprocessable("path: must be a path such as /v1/chat/completions"));
    }
    let bytes: usize = request.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
    if request.headers.len() > MAX_HEADERS || request.path.len() + bytes > MAX_HEAD_BYTES {
        return Err(AdminError::unprocessable(format!(
            "headers: at most {MAX_HEADERS}, and with the path at most {MAX_HEAD_BYTES} bytes"
        )));
    }
    let mut headers = vec![("content-type".to_owned(), "application/json".to_owned())];
    for (name, value) in &request.headers {
        let (Ok(name), Ok(_value)) = (name.parse::<HeaderName>(), HeaderValue::from_bytes(value.as_bytes()))
        else {
            return Err(AdminError::unprocessable(
                "headers: a name or a value has characters that HTTP forbids",
            ));
        };
        if RESERVED_HEADERS.contains(&name.as_str()) {
            return Err(AdminError::unprocessable(format!(
                "headers: remove {name}, which the playground sets"
            )));
        }
        headers.push((name.to_string(), value.clone()));
    }
    Ok(headers)
}

fn administered_key<'a>(by: &Actor, catalog: &'a Catalog, name: &Name) -> Result<&'a Key, AdminError> {
    let grants = by.grants_in(catalog);
    let key = catalog.keys.get(name).filter(|key| grants.reach(Permission::ReadConfig).includes(&key.tenant));
    // The name is not quoted, because it may be a secret that was given by mistake.
    let key =
        key.ok_or_else(|| AdminError::not_found("no key has that name; give its name, not its secret"))?;
    if !grants.administers(&key.tenant) {
        return Err(AdminError::forbidden(format!(
            "only an admin of tenant {} may spend with its keys",
            key.tenant
        )));
    }
    if key.person().is_some_and(|person| by.principal.end_user() != Some(person.user)) {
        return Err(AdminError::forbidden(
            "only its holder may spend with a personal key; choose another key",
        ));
    }
    Ok(key)
}

/// The edges to try, nearest first. The prompt passes this node, so the tenant's residency must allow both regions.
fn entry_edges(
    admin: &AdminState,
    catalog: &Catalog,
    key: &Key,
    only: Option<&Name>,
) -> Result<Vec<NodeAddr>, AdminError> {
    let mut edges = admin.consensus.read(ReplicatedState::nodes);
    edges.retain(|node| node.role == Role::Edge && only.is_none_or(|only| node.name == *only));
    if edges.is_empty() {
        return Err(AdminError::not_found(
            only.map_or("the mesh has no edge", |_name| "no edge has that name"),
        ));
    }
    let links = &admin.overview.links;
    let tenant = catalog.tenants.get(&key.tenant);
    let here = links.endpoint().identity().region;
    let is_allowed = |entry: &RegionName| {
        let residency = tenant.map(|tenant| tenant.steering.of_work_in(entry)).unwrap_or_default();
        residency.allows(entry) && residency.allows(&here)
    };
    edges.retain(|edge| is_allowed(&edge.region));
    if edges.is_empty() {
        return Err(AdminError::conflict(format!(
            "the residency of tenant {} must allow both the edge's region and this console's, {here}; choose an edge \
             and a console in the tenant's regions",
            key.tenant
        )));
    }
    edges.sort_by_cached_key(|edge| {
        (links.live(&edge.name).is_none(), edge.region != here, links.live(&edge.name).map(|link| link.rtt()))
    });
    edges.truncate(MAX_EDGES);
    Ok(edges)
}

/// Dropping the response's body cancels the request at the edge.
fn response(
    edge: &Name,
    head: RelayedHead,
    receiver: FrameReceiver,
    slot: RequestSlot,
) -> Result<Response, AdminError> {
    // 401 would tell the console that its own session has ended.
    let status = if head.status == 401 { 403 } else { head.status };
    let mut response = Response::builder().status(status).header(EDGE_HEADER, edge.as_str());
    for (name, value) in head.headers {
        if PASSED_HEADERS.iter().any(|passed| name.starts_with(passed)) {
            response = response.header(name, value);
        }
    }
    let chunks = futures_util::stream::try_unfold((receiver, slot), |(mut receiver, slot)| async move {
        let chunk = receiver.recv().await?.filter(|frame| frame.kind == FrameKind::DATA);
        Ok::<_, MeshError>(chunk.map(|frame| (frame.payload, (receiver, slot))))
    });
    // Without this header, nginx holds a stream back.
    let response = response.header("x-accel-buffering", "no").body(Body::from_stream(chunks));
    response.map_err(|error| AdminError::internal(format!("the response of {edge} is not valid: {error}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_caller_at_its_limit_leaves_room_for_others() {
        let running = RunningRequests::default();
        let mut own: Vec<_> = (0..20).filter_map(|_attempt| running.admit("ann")).collect();
        assert_eq!(own.len(), MAX_PER_CALLER);
        let others: Vec<_> = (0..200).filter_map(|caller| running.admit(&caller.to_string())).collect();
        assert_eq!(others.len(), MAX_RUNNING - MAX_PER_CALLER);
        own.pop();
        assert!(running.admit("ann").is_some());
        drop((own, others));
        assert!(running.0.lock().is_empty());
    }

    #[test]
    fn credentials_and_invalid_headers_are_refused() {
        let check = |path: &str, headers: serde_json::Value| {
            let request = json!({"key": "k", "path": path, "headers": headers, "body": {}});
            checked_headers(&serde_json::from_value(request).unwrap()).map_err(|error| error.message())
        };
        assert_eq!(
            check("/v1/messages?beta=true", json!({"Anthropic-Version": "1"})).unwrap()[1].0,
            "anthropic-version"
        );
        for (path, headers, expected) in [
            ("http://example.com/", json!({}), "path:"),
            ("/a b", json!({}), "path:"),
            ("/", json!({"Authorization": "x"}), "remove authorization"),
            ("/", json!({"a": "b\nc"}), "HTTP forbids"),
            ("/", json!({"a": "b".repeat(MAX_HEAD_BYTES)}), "at most"),
        ] {
            assert!(check(path, headers).unwrap_err().contains(expected), "{expected}");
        }
    }
}
