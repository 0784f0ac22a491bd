//! Reads the start of a response. A non-streaming response of ordinary size is buffered completely; any other is
//! returned with its body still to come.

use base::{Code, TenantName, Tokens};
use bytes::Bytes;
use edge_front::ingress::event_stream::is_event_stream;
use edge_route::convert::response::{MAX_TRANSLATED_BYTES, ResponseTranslator, TranslatedStream};
use egress::{CallError, CallProgress, MemoryBudget, UpstreamBody, UpstreamResponse};
use http::HeaderMap;
use runtime::Host;
use wire::call::{CallFailure, CallTail};
use wire::ledger::Outcome;

/// A non-streaming response is buffered up to this size before any of it is sent, so that a failure can still be
/// retried and the length is known.
const MAX_BUFFERED_BYTES: usize = 1024 * 1024;

/// A response head and its first bytes, none of which has reached the client yet.
#[derive(Debug)]
pub struct StartedResponse {
    pub status: u16,
    pub headers: HeaderMap,
    /// The bytes received so far, in the client's API.
    pub start: Bytes,
    pub rest: RemainingBody,
    /// Translates the rest of the body if the target speaks another API.
    pub translator: Option<Box<TranslatedStream>>,
}

/// The part of a response that follows its first bytes.
#[derive(Debug)]
pub enum RemainingBody {
    /// The response is complete.
    Ended(CallTail),
    Streaming(UpstreamBody),
}

impl StartedResponse {
    /// The tail of a response that has already ended.
    pub(super) const fn tail(&self) -> Option<&CallTail> {
        if let RemainingBody::Ended(tail) = &self.rest { Some(tail) } else { None }
    }
}

/// A body being read or translated. If dropped unfinished, it moves to `progress`, so that its usage can still be collected.
pub(super) struct BodyGuard<'a> {
    pub(super) body: &'a mut UpstreamBody,
    pub(super) progress: Option<&'a mut CallProgress>,
}

impl Drop for BodyGuard<'_> {
    fn drop(&mut self) {
        if let Some(progress) = self.progress.take() {
            *progress = CallProgress::Responding(Box::new(self.body.take()));
        }
    }
}

/// Buffers a response up to the size limit and the memory budget. A non-streaming response that needs translation is
/// read completely.
///
/// # Errors
/// [`egress::CallError`] if the body is truncated within that part, or cannot be translated.
pub(super) async fn read_start(
    host: &Host,
    reply: &mut UpstreamResponse,
    stream: bool,
    translation: Option<&ResponseTranslator>,
    (memory, tenant): (&MemoryBudget, &TenantName),
    progress: Option<&mut CallProgress>,
) -> Result<StartedResponse, Box<CallError>> {
    let UpstreamResponse { status, headers, body, .. } = reply;
    let tensors = translation.and_then(|translation| translation.for_tensors(headers));
    let stream = stream && tensors.is_none();
    let translation = tensors.as_deref().or(translation);
    // Events without usage are relayed as a stream even if all have arrived, because the relay counts their text.
    let lacks_usage = |tail: CallTail| tail.usage.is_none_or(|usage| usage.input == Tokens(0));
    let is_counted = stream && body.is_final() && is_event_stream(headers) && lacks_usage(body.tail());
    let mut translator = None;
    let (start, rest) = if !is_counted && let Some(start) = body.take_buffered() {
        let mut guard = BodyGuard { body, progress };
        let translated = translate(host, start, stream, translation).await;
        guard.progress = None;
        complete(translated, guard.body.tail())?
    } else if stream {
        translator = translation.map(|translation| Box::new(translation.stream()));
        (Bytes::new(), RemainingBody::Streaming(body.take()))
    } else {
        let mut guard = BodyGuard { body, progress };
        let buffered = buffer(host, guard.body, translation, &memory.for_tenant(tenant)).await;
        guard.progress = None;
        buffered?
    };
    Ok(StartedResponse { status: *status, headers: std::mem::take(headers), start, rest, translator })
}

/// Reads a non-streaming response that arrives in pieces.
async fn buffer(
    host: &Host,
    body: &mut UpstreamBody,
    translation: Option<&ResponseTranslator>,
    memory: &MemoryBudget,
) -> Result<(Bytes, RemainingBody), Box<CallError>> {
    let limit = translation.map_or(MAX_BUFFERED_BYTES, |_unused| MAX_TRANSLATED_BYTES);
    let mut start = memory.buffer();
    while start.len() <= limit {
        match body.next().await {
            Some(chunk) => {
                if start.push(chunk.clone()).is_err() {
                    if translation.is_some() {
                        return Err(translation_failure(Code::Overloaded, body.tail()));
                    }
                    let start = [start.finish(), chunk].concat().into();
                    return Ok((start, RemainingBody::Streaming(body.take())));
                }
            }
            None => {
                let tail = body.tail();
                if tail.outcome != Outcome::Complete {
                    return Err(truncation_failure(tail));
                }
                return complete(translate(host, start.finish(), false, translation).await, tail);
            }
        }
    }
    match translation {
        Some(_unused) => Err(translation_failure(Code::UpstreamInvalid, body.tail())),
        None => Ok((start.finish(), RemainingBody::Streaming(body.take()))),
    }
}

/// Converts a complete response to the client's API.
async fn translate(
    host: &Host,
    body: Bytes,
    stream: bool,
    translation: Option<&ResponseTranslator>,
) -> Option<Bytes> {
    let Some(translation) = translation else { return Some(body) };
    let len = body.len();
    let convert = move |translation: &ResponseTranslator| {
        if stream { translation.translate_events(&body).ok() } else { translation.translate_body(&body).ok() }
    };
    if len <= runtime::MAX_INLINE_BYTES {
        return convert(translation);
    }
    let translation = Box::new(translation.clone());
    host.compute_if_large(len, move || convert(&translation)).await.ok()?
}

fn complete(translated: Option<Bytes>, tail: CallTail) -> Result<(Bytes, RemainingBody), Box<CallError>> {
    match translated {
        Some(translated) => Ok((translated, RemainingBody::Ended(tail))),
        None => Err(translation_failure(Code::UpstreamInvalid, tail)),
    }
}

/// The failure for a response that cannot be translated. The upstream did its work.
fn translation_failure(code: Code, tail: CallTail) -> Box<CallError> {
    let failure = CallFailure {
        code,
        message: "The model's response could not be converted to the API of the request.".to_owned(),
        upstream_status: None,
        body: None,
        retry_after_ms: None,
    };
    let tail = CallTail { outcome: Outcome::Failed, code: Some(code), ..tail };
    Box::new(CallError { failure, tail, notes: Vec::new() })
}

/// The failure for a truncated response. None of it was sent to the client, so the call can be retried elsewhere.
fn truncation_failure(tail: CallTail) -> Box<CallError> {
    let code = match tail.code {
        Some(Code::UpstreamCut) | None => Code::UpstreamInvalid,
        Some(other) => other,
    };
    let failure = CallFailure {
        code,
        message: "The model's response was cut off.".to_owned(),
        upstream_status: None,
        body: None,
        retry_after_ms: None,
    };
    let tail = CallTail { outcome: Outcome::Failed, code: Some(code), ..tail };
    Box::new(CallError { failure, tail, notes: Vec::new() })
}
