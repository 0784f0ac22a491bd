//! Buffers a request's body within its size, time and memory limits.

use bytes::Bytes;
use edge_front::identity;
use edge_front::ingress::{BodyError, BodyLimits, ContentCoding, RequestBody};
use edge_front::rejection::Rejection;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use json::{Edits, IndexedJson};

use crate::context::NodeContext;

/// Counts the edited copy of a body in the memory budget, until it is dropped.
pub fn hold_copy(node: &NodeContext, caller: &identity::Caller, copy: Bytes) -> Result<Bytes, Rejection> {
    let mut held = node.body_memory.for_tenant(&caller.principal().tenant).buffer();
    held.push(copy).map_err(BodyError::from)?;
    Ok(held.finish())
}

/// Applies `edits` to a request, and counts the copy in the memory budget. Its unchanged long texts are not read again.
pub fn hold_edited(
    node: &NodeContext,
    caller: &identity::Caller,
    json: &IndexedJson,
    mut edits: Edits,
) -> Result<IndexedJson, Rejection> {
    let memory = node.body_memory.for_tenant(&caller.principal().tenant);
    match json.edited_in(&mut edits, |len| memory.text_buffer(len).ok()) {
        Some(edited) => Ok(edited),
        None => hold_copy(node, caller, edits.apply_or_clone(json.body())).map(IndexedJson::new),
    }
}

/// Buffers and decompresses a body, within the tenant's share of the memory budget.
pub async fn read_body(
    node: &NodeContext,
    caller: &identity::Caller,
    headers: &HeaderMap,
    body: RequestBody,
) -> Result<Bytes, Rejection> {
    let announced = headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    let memory = &node.body_memory.for_tenant(&caller.principal().tenant);
    let allowed = BodyLimits { limit: node.limits.body_bytes, timeout: node.limits.body_timeout, memory };
    Ok(body.read(&node.host, announced, &ContentCoding::of(headers)?, allowed).await?)
}
