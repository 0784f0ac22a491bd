//! Reads a request's body, JSON or multipart, expands its references and parses it into a [`ParsedCall`].

use std::pin::pin;
use std::sync::Arc;

use base::UserHash;
use bytes::Bytes;
use edge_call::admission::Admission;
use edge_front::identity::Caller;
use edge_front::ingress::headers::user_hash;
use edge_front::ingress::{BodyError, CallKind, RequestBody};
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::context::NodeContext;
use edge_route::convert::{self, ParsedCall, large};
use edge_route::request::{CallRequest, RequestDetails};
use edge_route::upload::infer::InferUpload;
use edge_route::upload::{
    MultipartForm, Uploads, body_tags, check_json_headers, end_user_in_json, hold_copy, is_multipart,
    json_text, may_name_end_user, read_body,
};
use egress::BodyBuffer;
use json::IndexedJson;
use wire::attributes::TextSet;
use wire::catalog::Operation;

use crate::references::{self, References};
use crate::store::ResponseStore;

/// A parsed request that has not passed its guardrails yet.
pub struct ReceivedCall {
    pub call: Box<ParsedCall>,
    pub references: References,
    /// The bytes that identify the request's content.
    pub content: Bytes,
    /// The end user that the body names.
    pub(crate) user: Option<UserHash>,
    /// The tags of the headers and the body.
    tags: TextSet,
}

/// Reads a call. If its body is slow to arrive, the upload counts against the caller's limits.
pub async fn read(
    uploads: &Uploads,
    store: &ResponseStore,
    admission: &Admission,
    CallRequest { arrival, caller, details }: &mut CallRequest,
    body: RequestBody,
) -> Result<ReceivedCall, Rejection> {
    let received = {
        let reading = pin!(read_call(uploads, store, arrival, caller, body, details));
        admission.read_under_limits(caller, arrival.target.form.api, reading).await?
    };
    arrival.attribution.default_user(received.user);
    arrival.background = received.references.background;
    arrival.attribution.tags = received.tags.clone();
    Ok(received)
}

/// Reads the complete request body within its limits, and parses it.
pub async fn read_call(
    uploads: &Uploads,
    store: &ResponseStore,
    arrival: &Arrival,
    caller: &Caller,
    body: RequestBody,
    details: &mut RequestDetails,
) -> Result<ReceivedCall, Rejection> {
    let node = &*uploads.node;
    let headers = &arrival.headers;
    let received = if arrival.target.verb == CallKind::MappedInfer || is_multipart(arrival.operation, headers)
    {
        Box::pin(read_upload(uploads, arrival, caller, body, details)).await?
    } else {
        check_json_headers(headers)?;
        let body = read_body(node, caller, headers, body).await?;
        details.bytes_in = body.len() as u64;
        read_json(node, store, arrival, caller, body, details).await?
    };
    if arrival.idempotency_key.is_some() {
        (details.requested_model, details.stream) =
            (received.call.model().parse().ok(), received.call.stream());
    }
    Ok(received)
}

async fn read_json(
    node: &NodeContext,
    store: &ResponseStore,
    arrival: &Arrival,
    caller: &Caller,
    body: Bytes,
    details: &mut RequestDetails,
) -> Result<ReceivedCall, Rejection> {
    let host = &node.host;
    let api = arrival.target.form.api;
    // Tensors may follow the JSON, at an offset that a header gives.
    let is_text = arrival.operation != Operation::Infer;
    let mut json = IndexedJson::new(if is_text { json_text::without_mark(body) } else { body });
    if is_text
        && let Some(copy) = large::read_with(host, &json, |json| Ok(json_text::with_integers(json))).await?
    {
        json = replace(node, caller, json, copy)?.into();
    }
    // The index counts at once, since the request may wait for the compute pool again.
    let mut index_memory = None;
    if is_text {
        hold_index(node, caller, &json, &mut index_memory)?;
    }
    if let Some(deployment) = arrival.target.deployment().map(str::to_owned) {
        let edit = move |json: &IndexedJson| {
            dialect::openai::with_model(json, &deployment)
                .map_err(|bad| Rejection::from(convert::ParseError::Body(bad)))
        };
        let copy = large::read_with(host, &json, edit).await?;
        json = replace(node, caller, json, copy)?.into();
    }
    let (mut call, references) = references::read_call(store, arrival, caller, &json).await?;
    hold_index(node, caller, call.client_json(), &mut index_memory)?;
    call.index_memory = index_memory.map(Arc::from);
    let mut tags = arrival.attribution.tags.clone();
    details.has_body_tags = is_text && body_tags::read_json(api, &json, &mut tags)?;
    // Tensors are indexed only if a user may be named among them.
    let may_name_user = is_text || may_name_end_user(json.body());
    let user = may_name_user.then(|| end_user_in_json(api, &json)).flatten();
    Ok(ReceivedCall { call, references, content: json.into_body(), user, tags })
}

/// Grows `held` to the size of the index that a large body has so far.
fn hold_index(
    node: &NodeContext,
    caller: &Caller,
    json: &IndexedJson,
    held: &mut Option<Box<BodyBuffer>>,
) -> Result<(), BodyError> {
    if large::is_large(json) {
        let empty = || Box::new(node.body_memory.for_tenant(&caller.principal().tenant).buffer());
        held.get_or_insert_with(empty).reserve(json.index_bytes())?;
    }
    Ok(())
}

/// Reads a multipart form, or the input of a mapped model.
async fn read_upload(
    uploads: &Uploads,
    arrival: &Arrival,
    caller: &Caller,
    body: RequestBody,
    details: &mut RequestDetails,
) -> Result<ReceivedCall, Rejection> {
    let target = &arrival.target;
    let mut tags = arrival.attribution.tags.clone();
    let (user, content, call) = if target.verb == CallKind::MappedInfer {
        let upload = Box::pin(InferUpload::read(uploads, arrival, caller, body)).await?;
        details.bytes_in = upload.size;
        let user = upload.fields.get("user").and_then(|name| user_hash(name.as_str()?.as_bytes()));
        (user, upload.identity.clone(), Box::pin(convert::mapped::read_infer(target, upload)).await?)
    } else {
        let mut form = Box::pin(MultipartForm::read(uploads, caller, &arrival.headers, body)).await?;
        if let Some(deployment) = target.deployment() {
            form.set_text("model", deployment);
        }
        details.bytes_in = form.size();
        body_tags::take_from_form(&mut form, &mut tags)?;
        let user = form.text("user").ok().flatten().and_then(|name| user_hash(name.as_bytes()));
        (user, Bytes::copy_from_slice(form.digest()), Box::pin(convert::read_multipart(target, form)).await?)
    };
    Ok(ReceivedCall { call: Box::new(call), references: References::default(), content, user, tags })
}

/// Removes the tags from a call's body. Routing rules may read them, so this follows those.
pub async fn remove_tags(
    node: &NodeContext,
    request: &CallRequest,
    call: Box<ParsedCall>,
) -> Result<Box<ParsedCall>, Rejection> {
    if !request.details.has_body_tags {
        return Ok(call);
    }
    let edit = |json: &IndexedJson| Ok(body_tags::without_tags(json.body()));
    let untagged = call.rewritten(node, request, Arc::new(edit)).await?;
    Ok(Box::new(untagged.with_rule_of(*call)))
}

/// Replaces a body by its edited copy, also in the memory budget.
fn replace(node: &NodeContext, caller: &Caller, body: IndexedJson, copy: Bytes) -> Result<Bytes, Rejection> {
    drop(body);
    hold_copy(node, caller, copy)
}
