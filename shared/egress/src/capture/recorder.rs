//! Records one attempt for a capture, and removes the credentials from it.
//!
//! Request headers are shown by an allowlist, because the configuration may add any header with a secret. Secrets are
//! masked when the attempt ends, so that one which spans two chunks or the size limit is found too.

use std::fmt;
use std::sync::Arc;

use base::{Code, Mono, Name, base64};
use http::{HeaderMap, Request};
use memchr::memmem;
use runtime::{Host, Lock};
use wire::call::CallHead;
use wire::capture::{CapturedExchange, CapturedMessage, ExchangeSummary};
use wire::catalog::Residency;

use super::CaptureStore;
use crate::call::headers::passes_to_upstream;
use crate::credential::RequestAuth;
use crate::pool::EgressState;
use crate::{Payload, Upstream};

/// The most bytes of a body that are shown.
const MAX_BODY_BYTES: usize = 256 * 1024;
/// The most bytes of a message's header names and values together. Further headers are left out.
const MAX_HEADER_BYTES: usize = 16 * 1024;
/// The largest size of an exchange: two bodies in base64, their headers, and an allowance for the rest.
pub(super) const MAX_EXCHANGE_BYTES: usize = 2 * (MAX_BODY_BYTES / 3 * 4 + MAX_HEADER_BYTES) + OVERHEAD_BYTES;
const OVERHEAD_BYTES: usize = 4 * 1024;
/// A redacted header value of this length is also masked wherever else it appears. Shorter ones match ordinary text.
const MIN_HEADER_SECRET_LEN: usize = 16;

const REDACTED: &str = "[redacted]";

/// Request headers that are shown besides those of the client.
const SHOWN_REQUEST_HEADERS: [&str; 4] = ["accept-encoding", "host", "traceparent", "x-client-request-id"];
/// A response header whose name contains one of these is redacted.
const SECRET_NAME_PARTS: [&str; 7] =
    ["auth", "cookie", "credential", "key", "secret", "session", "signature"];

/// A handle to an attempt's record. The exchange is stored when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct ExchangeRecorder(Arc<Lock<ExchangeDraft>>);

struct ExchangeDraft {
    store: CaptureStore,
    capture: Name,
    host: Host,
    started: Mono,
    residency: Residency,
    summary: ExchangeSummary,
    target: Option<String>,
    request: MessageDraft,
    response: MessageDraft,
    secrets: Vec<String>,
}

#[derive(Default)]
struct MessageDraft {
    headers: Vec<(String, String)>,
    body: Vec<u8>,
    bytes: u64,
}

impl fmt::Debug for ExchangeRecorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExchangeRecorder(..)")
    }
}

impl ExchangeRecorder {
    /// Begins to record an attempt of `call`, if a capture selects it and has room.
    pub(crate) fn begin(
        shared: &EgressState,
        call: &CallHead,
        upstream: &Upstream,
        now: Mono,
    ) -> Option<Self> {
        let store = &shared.options.captures;
        let capture = store.reserve(call, now)?;
        let summary = ExchangeSummary {
            request: call.request.to_string(),
            at: shared.host.wall(),
            node: shared.options.node.clone(),
            key: call.key.clone(),
            model: call.model.clone(),
            upstream: upstream.name.clone(),
            upstream_region: upstream.region.clone(),
            status: None,
            code: None,
            duration_ms: 0,
        };
        Some(Self(Arc::new(Lock::new(ExchangeDraft {
            store: store.clone(),
            capture,
            host: shared.host.clone(),
            started: now,
            residency: call.residency.clone(),
            summary,
            target: None,
            request: MessageDraft::default(),
            response: MessageDraft::default(),
            secrets: Vec::new(),
        }))))
    }

    /// Records the body and notes the secrets of a request. Of a body that is streamed, only the size is known.
    pub(crate) fn on_request(&self, body: &Payload, auth: Option<&RequestAuth>) {
        let mut draft = self.0.lock();
        draft.secrets.extend(auth.into_iter().flat_map(RequestAuth::secrets));
        let mut request = MessageDraft::default();
        request.append(body.as_bytes().map(|bytes| &**bytes).unwrap_or_default(), draft.kept_bytes());
        draft.request = MessageDraft { bytes: body.size(), ..request };
    }

    pub(crate) fn on_request_head(&self, head: &Request<()>, auth: Option<&RequestAuth>) {
        let mut path = head.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
        if let Some(query) = auth.and_then(RequestAuth::query) {
            path = path.replace(&query, REDACTED);
        }
        let is_shown = |name: &str| passes_to_upstream(name) || SHOWN_REQUEST_HEADERS.contains(&name);
        let hidden = head.headers().iter().filter(|(name, _value)| !is_shown(name.as_str()));
        let values = hidden.filter_map(|(_name, value)| value.to_str().ok());
        let mut draft = self.0.lock();
        draft.secrets.extend(values.filter(|value| value.len() >= MIN_HEADER_SECRET_LEN).map(str::to_owned));
        draft.target = Some(format!("{} {path}", head.method()));
        draft.request.headers = list_headers(head.headers(), is_shown);
    }

    pub(crate) fn on_response_head(&self, status: u16, headers: &HeaderMap) {
        // Rate limits are reported in headers such as `x-ratelimit-remaining-tokens`.
        let is_shown = |name: &str| {
            !name.ends_with("token") && !SECRET_NAME_PARTS.iter().any(|part| name.contains(part))
        };
        let mut draft = self.0.lock();
        draft.summary.status = Some(status);
        draft.response.headers = list_headers(headers, is_shown);
    }

    pub(crate) fn on_response_data(&self, data: &[u8]) {
        let mut draft = self.0.lock();
        let limit = draft.kept_bytes();
        draft.response.append(data, limit);
    }

    pub(crate) fn on_failure(&self, code: Code) {
        self.0.lock().summary.code = Some(code.as_str().to_owned());
    }
}

impl ExchangeDraft {
    /// The bytes of a body that are kept until it is masked: enough for a secret that begins just before the limit.
    fn kept_bytes(&self) -> usize {
        MAX_BODY_BYTES + self.secrets.iter().map(String::len).max().unwrap_or_default()
    }
}

impl Drop for ExchangeDraft {
    fn drop(&mut self) {
        let duration_ms = u64::try_from(self.host.now().since(self.started).as_millis()).unwrap_or(u64::MAX);
        let exchange = CapturedExchange {
            summary: ExchangeSummary { duration_ms, ..self.summary.clone() },
            target: self.target.as_deref().map(|target| mask_text(target, &self.secrets)),
            request: self.request.finish(&self.secrets),
            response: self.response.finish(&self.secrets),
        };
        let size = |message: &CapturedMessage| {
            message.body.len()
                + message.headers.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
        };
        let bytes = size(&exchange.request) + size(&exchange.response) + OVERHEAD_BYTES;
        self.store.complete(&self.capture, self.residency.clone(), exchange, bytes);
    }
}

impl MessageDraft {
    fn append(&mut self, data: &[u8], limit: usize) {
        self.bytes = self.bytes.saturating_add(data.len() as u64);
        self.body.extend(data.iter().take(limit.saturating_sub(self.body.len())));
    }

    fn finish(&self, secrets: &[String]) -> CapturedMessage {
        let mut body = mask(&self.body, secrets);
        body.truncate(MAX_BODY_BYTES);
        let truncated = (body.len() as u64) < self.bytes;
        // The limit may have split a character.
        if let Some(error) =
            str::from_utf8(&body).err().filter(|error| truncated && error.error_len().is_none())
        {
            body.truncate(error.valid_up_to());
        }
        let is_text =
            |text: &&str| !text.contains(|c: char| c.is_ascii_control() && !c.is_ascii_whitespace());
        let text = str::from_utf8(&body).ok().filter(is_text);
        CapturedMessage {
            headers: self
                .headers
                .iter()
                .map(|(name, value)| (name.clone(), mask_text(value, secrets)))
                .collect(),
            base64: text.is_none(),
            body: text.map_or_else(|| base64::encode(&body), str::to_owned),
            bytes: self.bytes,
            truncated,
        }
    }
}

fn list_headers(headers: &HeaderMap, is_shown: impl Fn(&str) -> bool) -> Vec<(String, String)> {
    let mut listed = Vec::new();
    let mut bytes = 0;
    for (name, value) in headers {
        let value = match !value.is_sensitive() && is_shown(name.as_str()) {
            true => String::from_utf8_lossy(value.as_bytes()).into_owned(),
            false => REDACTED.to_owned(),
        };
        bytes += name.as_str().len() + value.len();
        if bytes > MAX_HEADER_BYTES {
            break;
        }
        listed.push((name.to_string(), value));
    }
    listed
}

/// Replaces each secret with as many asterisks.
fn mask(text: &[u8], secrets: &[String]) -> Vec<u8> {
    let mut masked = text.to_vec();
    for secret in secrets {
        for at in memmem::find_iter(text, secret) {
            masked.iter_mut().skip(at).take(secret.len()).for_each(|byte| *byte = b'*');
        }
    }
    masked
}

fn mask_text(text: &str, secrets: &[String]) -> String {
    String::from_utf8_lossy(&mask(text.as_bytes(), secrets)).into_owned()
}
