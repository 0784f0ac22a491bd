//! Routes of OpenAI's Files and Batch APIs. Each request counts once against the client's limits and goes to an edge
//! that has the object. Lists are merged from all edges.

use dialect::ClientApi;
use dialect::canon::ConversionError;
use edge_front::identity::{Caller, client_credential};
use edge_front::ingress::{self, PathError, RequestBody, headers};
use edge_front::limits::LimitPermits;
use edge_front::rejection::{HandlerResult, Rejection};
use edge_route::arrival::submitter;
use edge_route::upload::{MultipartForm, body_tags, check_json_headers, read_body};
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Response};
use serde_json::{Value, json};
use wire::stored::StoredOperation;

use super::EndpointRequest;
use crate::info;
use crate::stored::{self, BatchRequest};

pub(super) async fn files(endpoint: &EndpointRequest, body: RequestBody) -> HandlerResult {
    let (caller, _permits) = admit(endpoint).await?;
    match (endpoint.head.method.as_str(), segments(endpoint).as_slice()) {
        ("POST", []) => {
            let form =
                MultipartForm::read(&endpoint.edge.uploads, &caller, &endpoint.head.headers, body).await?;
            Ok(info::json(stored::upload(&endpoint.objects, &caller, form).await?.to_string().into()))
        }
        ("GET", []) => list(endpoint, StoredOperation::Files, 10_000).await,
        ("GET", [id]) => query(endpoint, id, StoredOperation::File).await,
        ("DELETE", [id]) => query(endpoint, id, StoredOperation::Delete).await,
        ("GET", [id, "content"]) => query(endpoint, id, StoredOperation::Content).await,
        (_, []) => Err(PathError::MethodNotAllowed("GET, POST").into()),
        _other => Err(PathError::NotFound.into()),
    }
}

pub(super) async fn batches(endpoint: &EndpointRequest, body: RequestBody) -> HandlerResult {
    let (caller, _permits) = admit(endpoint).await?;
    match (endpoint.head.method.as_str(), segments(endpoint).as_slice()) {
        ("POST", []) => {
            check_json_headers(&endpoint.head.headers)?;
            if client_credential::read(&endpoint.head.headers, ClientApi::Openai, caller.snapshot()).is_some()
            {
                let message = "A batch cannot use your own credential, which the gateway never stores. Send only your key for the gateway, whose budgets then pay.";
                return Err(Rejection::new(base::Code::Unsupported, message));
            }
            let mut tags = headers::parse_attribution(&endpoint.head.headers)?.tags;
            let EndpointRequest { head, connection, .. } = endpoint;
            let mut attribution = submitter::describe(&head.uri, &head.headers, connection.location, &caller);
            let body = read_body(&endpoint.edge.node, &caller, &endpoint.head.headers, body).await?;
            let mut body = edge_route::upload::json_text::without_mark(body);
            if body_tags::read_json(ClientApi::Openai, &json::IndexedJson::new(body.clone()), &mut tags)? {
                body = body_tags::without_tags(&body);
            }
            attribution.extend(ingress::tags::as_header(&tags));
            query(endpoint, &BatchRequest::read(&body)?.input_file_id, |_file| {
                StoredOperation::Submit(body, attribution)
            })
            .await
        }
        ("GET", []) => list(endpoint, StoredOperation::Batches, 20).await,
        ("GET", [id]) => query(endpoint, id, StoredOperation::Batch).await,
        ("POST", [id, "cancel"]) => query(endpoint, id, StoredOperation::Cancel).await,
        (_, []) => Err(PathError::MethodNotAllowed("GET, POST").into()),
        _other => Err(PathError::NotFound.into()),
    }
}

pub(super) async fn admit(endpoint: &EndpointRequest) -> Result<(Caller, LimitPermits), Rejection> {
    let edge = &endpoint.edge;
    let caller = endpoint.caller()?;
    let (permits, _allowance) = edge
        .admission
        .check_caller_limits(&caller)
        .await
        .map_err(|denied| edge.admission.reject(denied, ClientApi::Openai))?;
    Ok((caller, permits))
}

/// Path segments after the collection name.
pub(super) fn segments(endpoint: &EndpointRequest) -> Vec<&str> {
    endpoint.head.uri.path().split('/').skip(3).filter(|segment| !segment.is_empty()).collect()
}

async fn query(
    endpoint: &EndpointRequest,
    id: &str,
    query: impl FnOnce(String) -> StoredOperation,
) -> HandlerResult {
    let query = query(id.to_owned());
    let kind = if matches!(query, StoredOperation::Content(_)) {
        "application/octet-stream"
    } else {
        "application/json"
    };
    let mut response = Response::new(Box::pin(stored::locate::query(endpoint, id, query)).await?);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    Ok(response)
}

/// Returns one page. Ids sort by creation time.
async fn list(endpoint: &EndpointRequest, query: StoredOperation, default_limit: usize) -> HandlerResult {
    let [limit, after, order, purpose] =
        ["limit", "after", "order", "purpose"].map(|name| ingress::parameter(&endpoint.head.uri, name));
    let limit = limit
        .map_or(Some(default_limit), |given| given.parse().ok())
        .filter(|limit| (1..=10_000).contains(limit));
    let limit = limit.ok_or_else(|| ConversionError::new("limit", "must be from 1 to 10000"))?;
    let (mut all, unreached) = Box::pin(stored::locate::list(endpoint, query)).await?;
    let compare = |one: &str, other: &str| {
        if order.as_deref() == Some("asc") { one.cmp(other) } else { other.cmp(one) }
    };
    all.retain(|one| {
        after.as_ref().is_none_or(|after| compare(text(one, "id"), after).is_gt())
            && purpose.as_ref().is_none_or(|purpose| text(one, "purpose") == purpose)
    });
    all.sort_by(|one, other| compare(text(one, "id"), text(other, "id")));
    all.dedup_by(|one, other| text(one, "id") == text(other, "id"));
    let has_more = all.len() > limit;
    all.truncate(limit);
    let [first, last] = [all.first(), all.last()].map(|one| one.map(|one| text(one, "id")));
    let page =
        json!({"object": "list", "data": all, "first_id": first, "last_id": last, "has_more": has_more});
    let mut response = info::json(page.to_string().into());
    if unreached > 0 {
        response.headers_mut().insert(headers::UNREACHED_HEADER, unreached.into());
    }
    Ok(response)
}

fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    object.get(name).and_then(Value::as_str).unwrap_or_default()
}
