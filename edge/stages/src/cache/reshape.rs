//! Converts a cached chat response between a stream and a whole response, where that loses nothing.

use bytes::Bytes;
use dialect::gemini::ResponseFraming;
use dialect::{ClientApi, UpstreamApi, estimated};
use edge_route::convert::ParsedCall;
use http::header::CONTENT_TYPE;
use json::framing::sse;
use memchr::memmem;
use wire::catalog::Operation;
use wire::siblings::ResponseForm;

use super::CachedResponse;
use super::store::CacheEntry;

/// A longer response is not converted, because that would delay the other requests on its thread.
const MAX_CONVERTED_BYTES: usize = 1024 * 1024;

/// Parts of the names of members that the canonical response may change or drop.
const UNCONVERTED_MEMBERS: [&str; 5] =
    ["ignature\"", "\"encrypted_content", "\"redacted_thinking", "\"citation", "\"grounding"];

/// The starts of the comments with one request's cost and debug output.
const OWN_COMMENTS: [&[u8]; 2] = [b": x-portolan-", b": portolan "];

/// The form in which the client of `call` asks for its response.
pub(super) fn requested_form(call: &ParsedCall) -> ResponseForm {
    let form = call.form();
    match form.framing {
        _ if !call.stream() => ResponseForm::Whole,
        ResponseFraming::Array => ResponseForm::Array,
        ResponseFraming::Sse => {
            ResponseForm::Events { has_usage: form.include_usage || form.api != ClientApi::Openai }
        }
    }
}

/// Removes the comments that belong to the request which produced these bytes.
pub(super) fn without_own_comments(form: ResponseForm, bytes: Bytes) -> Bytes {
    if !matches!(form, ResponseForm::Events { .. }) || memmem::find(&bytes, b"portolan").is_none() {
        return bytes;
    }
    let mut events = sse::split_events(&bytes);
    events.push(bytes.slice(events.iter().map(Bytes::len).sum::<usize>()..));
    events.retain(|event| !OWN_COMMENTS.iter().any(|start| event.starts_with(start)));
    events.concat().into()
}

/// The entry's response in the form that `call` asks for, if it can have that form.
pub(super) fn response_for(entry: &CacheEntry, call: &ParsedCall) -> Option<CachedResponse> {
    let form = requested_form(call);
    let mut response = entry.response.clone();
    if form == entry.form {
        return Some(response);
    }
    let api = call.form().api;
    let stored = &mut response.stored;
    if !is_convertible(call, &stored.body) {
        return None;
    }
    let reader = reader_of(api);
    let whole = match entry.form {
        ResponseForm::Whole => stored.body.clone(),
        ResponseForm::Events { has_usage: false } => {
            let whole = reader.stream_to_response(&stored.body).ok()?;
            let usage = &entry.origin.usage;
            if entry.origin.is_estimated {
                estimated::response_with_usage(api, &whole, usage)?
            } else {
                estimated::chat_response_with_reported_usage(&whole, usage)?
            }
        }
        ResponseForm::Events { has_usage: true } | ResponseForm::Array => {
            reader.stream_to_response(&stored.body).ok()?
        }
    };
    let (body, media_type) = match form {
        ResponseForm::Whole => (whole, "application/json"),
        ResponseForm::Array => ([b"[", &*whole, b"]"].concat().into(), "application/json"),
        ResponseForm::Events { has_usage } => {
            (reader.response_to_stream(&whole, has_usage)?, "text/event-stream")
        }
    };
    stored.body = body;
    stored.headers.retain(|(name, _value)| name != CONTENT_TYPE.as_str());
    stored.headers.push((CONTENT_TYPE.to_string(), media_type.into()));
    Some(response)
}

/// The reader of responses in a client's API.
pub(super) const fn reader_of(api: ClientApi) -> UpstreamApi {
    match api {
        ClientApi::Openai => UpstreamApi::Openai,
        ClientApi::Anthropic => UpstreamApi::Anthropic,
        ClientApi::Gemini => UpstreamApi::Gemini,
        ClientApi::Responses => UpstreamApi::Responses,
    }
}

/// OpenAI's chunks are merged as JSON. The other APIs go through the canonical response.
fn is_convertible(call: &ParsedCall, body: &[u8]) -> bool {
    let is_canonical = || {
        call.is_fully_parsed()
            && UNCONVERTED_MEMBERS.iter().all(|name| memmem::find(body, name.as_bytes()).is_none())
    };
    call.operation() == Operation::Chat
        && body.len() <= MAX_CONVERTED_BYTES
        && (call.form().api == ClientApi::Openai || is_canonical())
}
