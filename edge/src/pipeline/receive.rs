//! Reads a request's body, JSON or multipart, expands its references and parses it into a [`ParsedCall`].

use std::pin::pin;

use base::UserHash;
use bytes::Bytes;
use json::OutlinedJson;
use wire::attributes::TextSet;
use wire::catalog::Operation;

use crate::identity::Caller;
use crate::ingress::headers::user_hash;
use crate::ingress::{CallKind, RequestBody};
use crate::pipeline::admission::Admission;
use crate::pipeline::arrival::Arrival;
use crate::pipeline::context::NodeContext;
use crate::pipeline::convert::{self, ParsedCall};
use crate::pipeline::references::{self, References};
use crate::pipeline::request::{CallRequest, RequestDetails};
use crate::pipeline::store::ResponseStore;
use crate::pipeline::upload::body::{hold_copy, read_body};
use crate::pipeline::upload::infer::InferUpload;
use crate::pipeline::upload::{MultipartForm, Uploads, body_tags, end_user, json_text, media_type};
use crate::rejection::Rejection;

/// A parsed request that has not passed its guardrails yet.
pub(crate) struct ReceivedCall {
    pub(crate) call: ParsedCall,
    pub(crate) references: References,
    /// The bytes that identify the request's content.
    pub(crate) content: Bytes,
    /// The end user that the body names.
    pub(crate) user: Option<UserHash>,
    /// The tags of the headers and the body.
    tags: TextSet,
}

/// Reads a call. If its body is slow to arrive, the upload counts against the caller's limits.
pub(crate) async fn read(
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
pub(crate) async fn read_call(
    uploads: &Uploads,
    store: &ResponseStore,
    arrival: &Arrival,
    caller: &Caller,
    body: RequestBody,
    details: &mut RequestDetails,
) -> Result<ReceivedCall, Rejection> {
    let (node, target, headers) = (&*uploads.node, &arrival.target, &arrival.headers);
    let user;
    let mut tags = arrival.attribution.tags.clone();
    let ((call, references), content) = if target.verb == CallKind::MappedInfer {
        let upload = Box::pin(InferUpload::read(uploads, arrival, caller, body)).await?;
        details.bytes_in = upload.size;
        user = upload.fields.get("user").and_then(|name| user_hash(name.as_str()?.as_bytes()));
        let content = upload.identity.clone();
        ((Box::pin(convert::mapped::read_infer(target, upload)).await?, References::default()), content)
    } else if media_type::is_multipart(arrival.operation, headers) {
        let mut form = Box::pin(MultipartForm::read(uploads, caller, headers, body)).await?;
        if let Some(deployment) = target.deployment() {
            form.set_text("model", deployment);
        }
        details.bytes_in = form.size();
        body_tags::take_from_form(&mut form, &mut tags)?;
        user = form.text("user").ok().flatten().and_then(|name| user_hash(name.as_bytes()));
        let content = Bytes::copy_from_slice(form.digest());
        ((Box::pin(convert::read_multipart(target, form)).await?, References::default()), content)
    } else {
        media_type::check_json_headers(headers)?;
        let body = read_body(node, caller, headers, body).await?;
        details.bytes_in = body.len() as u64;
        // Tensors may follow the JSON, at an offset that a header gives.
        let is_text = arrival.operation != Operation::Infer;
        let mut json = convert::outline(target, if is_text { json_text::without_mark(body) } else { body });
        if is_text && let Some(copy) = json_text::outlined_with_integers(&json) {
            json = convert::outline(target, replace(node, caller, json, copy)?);
        }
        user = end_user::from_json(target.form.api, json.outline());
        details.has_body_tags = is_text && body_tags::read_json(target.form.api, json.outline(), &mut tags)?;
        if let Some(deployment) = target.deployment() {
            let copy =
                dialect::openai::with_model(json.body(), deployment).map_err(convert::ParseError::Body)?;
            json = convert::outline(target, replace(node, caller, json, copy)?);
        }
        (references::read_call(store, arrival, caller, &json).await?, json.into_body())
    };
    if arrival.idempotency_key.is_some() {
        (details.requested_model, details.stream) = (call.model().parse().ok(), call.stream());
    }
    Ok(ReceivedCall { call, references, content, user, tags })
}

/// Removes the tags from a call's body. Routing rules may read them, so this follows those.
pub(crate) fn remove_tags(
    node: &NodeContext,
    request: &CallRequest,
    call: Box<ParsedCall>,
) -> Result<Box<ParsedCall>, Rejection> {
    if !request.details.has_body_tags {
        return Ok(call);
    }
    let edit = |body: &[u8]| hold_copy(node, &request.caller, body_tags::without_tags(body));
    Ok(Box::new(call.rewritten(&request.arrival.target, &edit)?.with_rule_of(*call)))
}

/// Replaces a body by its edited copy, also in the memory budget.
fn replace(node: &NodeContext, caller: &Caller, body: OutlinedJson, copy: Bytes) -> Result<Bytes, Rejection> {
    drop(body);
    hold_copy(node, caller, copy)
}
