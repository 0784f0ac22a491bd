//! The HTTP exchange with an MCP server. The edge that has the client reads the protocol, so responses pass unparsed,
//! with the server's credential masked.

use std::borrow::Cow;
use std::fmt;
use std::task::{Context, Poll, ready};

use base::{Code, Mono};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_ENCODING, CONTENT_TYPE, LOCATION};
use http::response::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, Uri};
use json::framing::sse::{EventAction, SseSplitter};
use mcp::MAX_MESSAGE_BYTES;
use upstream::{HealthSignal, UpstreamFault};
use wire::call::{CallPurpose, McpCall, McpCallKind, McpCaller};
use wire::catalog::{Dialect, Operation, RequestOverrides};

use super::opaque::{BodyReadError, BodyReader, OpaqueStream};
use super::receive::{EVENT_STREAM, media_type, starts_with};
use super::source::{BodySource, DeadlineTimer, RawBody};
use super::{AttemptProgress, AttemptResponse, ExchangeError, ResponseContent, UpstreamAttempt};
use crate::credential::{AccessTokenError, RequestAuth};
use crate::pool::instance::InstancePermit;
use crate::{Credential, Upstream};

const SESSION_ID: HeaderName = HeaderName::from_static("mcp-session-id");

/// The protocol's request headers, apart from those that repeat arguments.
static REQUEST_HEADERS: [HeaderName; 7] = [
    ACCEPT,
    CONTENT_TYPE,
    SESSION_ID,
    HeaderName::from_static("mcp-protocol-version"),
    HeaderName::from_static("mcp-method"),
    HeaderName::from_static("mcp-name"),
    HeaderName::from_static("last-event-id"),
];

/// Whether the protocol gives a status its meaning. Any other is a failure of the server or of its credential. GET
/// and DELETE are optional, so no way of refusing them counts as a failure. Nor does the refusal of one user, or of
/// `server/discover`, which a server of an older revision does not know.
pub(super) fn is_protocol_status(call: &McpCall, status: u16) -> bool {
    matches!(status, 200..300 | 400 | 404 | 405 | 410)
        || matches!(call.kind, McpCallKind::Listen | McpCallKind::Close)
        || (matches!(status, 401..=403) && call.caller.is_some())
        || (matches!(status, 403 | 406 | 409 | 412 | 415 | 422 | 501)
            && call.headers.lines().any(|line| line == "mcp-method:server/discover"))
}

/// The method, and the path after the server's URL.
pub(super) fn request_line<'a>(call: &McpCall, upstream: &'a Upstream) -> (Method, Cow<'a, str>) {
    let method = match call.kind {
        McpCallKind::ToolCall | McpCallKind::Read | McpCallKind::Control => Method::POST,
        McpCallKind::Listen => Method::GET,
        McpCallKind::Close => Method::DELETE,
    };
    let target = upstream.request.path(Operation::Mcp, false).map_or("", String::as_str);
    (method, if call.is_redirected { toggle_final_slash(target).into() } else { target.into() })
}

fn toggle_final_slash(target: &str) -> String {
    let (path, query) = split_query(target);
    path.strip_suffix('/').map_or_else(|| format!("{path}/{query}"), |path| format!("{path}{query}"))
}

/// Splits a URL before its `?`.
pub(crate) fn split_query(url: &str) -> (&str, &str) {
    url.split_at(url.find('?').unwrap_or(url.len()))
}

/// Whether a response redirects to the same path with or without a final slash, as web frameworks do. The host of
/// `Location` is never used.
fn redirects_by_slash(upstream: &Upstream, response: &Response<RawBody>) -> Option<bool> {
    matches!(response.status().as_u16(), 307 | 308).then_some(())?;
    let location = Uri::try_from(response.headers().get(LOCATION)?.as_bytes()).ok()?;
    let target = upstream.request.path(Operation::Mcp, false).map_or("", String::as_str);
    Some(upstream.origin.target(&toggle_final_slash(target), false)?.path() == location.path())
}

/// Adds the call's headers. `None` if one is invalid or is not the protocol's.
pub(super) fn add_headers(call: &McpCall, headers: &mut HeaderMap) -> Option<()> {
    let shared = Bytes::copy_from_slice(call.headers.as_bytes());
    for line in str::from_utf8(&shared).ok()?.lines() {
        let (name, value) = line.split_once(':')?;
        let known = REQUEST_HEADERS.iter().find(|known| known.as_str() == name).cloned();
        let name = known.or_else(|| name.parse().ok().filter(|_| name.starts_with("mcp-param-")))?;
        headers.append(name, HeaderValue::from_maybe_shared(shared.slice_ref(value.as_bytes())).ok()?);
    }
    for (name, value) in call.caller.iter().flat_map(|caller| &caller.headers) {
        let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        value.set_sensitive(true);
        headers.insert(name.parse::<HeaderName>().ok()?, value);
    }
    Some(())
}

/// An origin has neither the final slash nor the query of `url`, but an MCP server's URL is its whole endpoint. A URL
/// without a path needs the slash too.
pub(crate) fn keep_whole_url(mut request: RequestOverrides, dialect: Dialect, url: &str) -> RequestOverrides {
    if dialect != Dialect::Mcp {
        return request;
    }
    let (base, query) = split_query(url);
    let slash = if base.ends_with('/') || base.matches('/').count() == 2 { "/" } else { "" };
    let path = request.paths.entry(Operation::Mcp.as_str().to_owned()).or_insert_with(|| slash.to_owned());
    if let Some(parameters) = query.strip_prefix('?') {
        path.push(if path.contains('?') { '&' } else { '?' });
        path.push_str(parameters);
    }
    request
}

impl UpstreamAttempt<'_> {
    /// Sends the message, and follows a redirect that only adds or removes a final slash.
    pub(super) async fn send_mcp(
        &self,
        permit: &InstancePermit,
        timer: &mut DeadlineTimer,
        progress: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono, Option<RequestAuth>), ExchangeError> {
        {
            let sent = self.send_authenticated(permit, timer, progress).await?;
            if redirects_by_slash(&permit.instance().spec, &sent.0) != Some(true) {
                return Ok(sent);
            }
        }
        let mut call = Box::new(self.call.clone());
        if let CallPurpose::Mcp(message) = &mut call.purpose {
            message.is_redirected = true;
        }
        progress.connected = None;
        let again = UpstreamAttempt {
            shared: self.shared,
            call: &call,
            body: self.body,
            timeouts: self.timeouts,
            is_retry: self.is_retry,
        };
        again.send_authenticated(permit, timer, progress).await
    }

    /// Resolves the credential for a server that is told about callers. No failure counts against the key, since other
    /// users may succeed. A caller without the needed JWT never gets the gateway's own token.
    pub(super) async fn authenticate_caller(
        &self,
        permit: &InstancePermit,
        caller: &McpCaller,
    ) -> Result<Option<RequestAuth>, ExchangeError> {
        let refusal = |why: String| ExchangeError::without_health_signal(Code::Forbidden, why);
        let credential = match &caller.token {
            None => permit.credential().cloned(),
            Some((_usage, token)) if token.is_empty() => {
                return Err(refusal(
                    "it acts for a signed-in user, so send a JWT instead of an API key".to_owned(),
                ));
            }
            Some((usage, token)) => {
                Some(Credential::for_user(permit.credential(), *usage, token).ok_or_else(|| {
                    refusal("its provider has no `oauth2` credential for the token exchange".to_owned())
                })?)
            }
        };
        let Some(credential) = credential else { return Ok(None) };
        let host = &self.shared.host;
        let tls = self.shared.options.tls.as_ref();
        let proof = credential.authenticate(host, tls, &permit.instance().spec.origin).await;
        proof.map(Some).map_err(|why| match why {
            AccessTokenError::Rejected(_status, "invalid_client") => refusal(
                "the token endpoint refused the gateway's client id or secret (invalid_client)".to_owned(),
            ),
            // A client that may only exchange tokens gets none of its own.
            AccessTokenError::Rejected(status, code) => ExchangeError {
                status: (*caller == McpCaller::default()).then_some(401),
                ..refusal(format!("the token endpoint refused to issue a token ({status} {code})"))
            },
            other => {
                let mut error = ExchangeError::from_token_error(&other);
                error.verdict.health = HealthSignal::Unknown;
                error
            }
        })
    }

    /// Starts an event stream, or reads any other body whole.
    pub(super) async fn read_mcp(
        &self,
        source: Box<BodySource>,
        mut head: Parts,
        auth: Option<RequestAuth>,
        progress: &mut AttemptProgress,
    ) -> Result<AttemptResponse, ExchangeError> {
        if head.headers.get(CONTENT_ENCODING).is_some_and(|value| value != "identity") {
            return Err(ExchangeError::from_fault(UpstreamFault::Malformed));
        }
        let status = head.status.as_u16();
        let mut reader = BodyReader::new(source, None);
        let content = if status == 200 && starts_with(media_type(&head.headers), EVENT_STREAM) {
            let mut stream = Box::new(OpaqueStream::new(reader, None, None, None));
            stream.masker = auth
                .map(|auth| Box::new(EventMasker { auth, splitter: SseSplitter::new(MAX_MESSAGE_BYTES) }));
            ResponseContent::Opaque(stream)
        } else {
            let body = self.read_all(&mut reader, MAX_MESSAGE_BYTES).await?;
            progress.first_byte = reader.source.first_byte();
            // A refusal must not clear the suspension of a key.
            if head.status.as_u16() != 403 {
                reader.source.permit.set_health(HealthSignal::Good);
            }
            reader.source.finish();
            // The original counts in the memory budget, so it is kept unless it has a secret.
            let masked = auth.map(|auth| auth.mask_secrets(&body)).filter(|masked| *masked != body);
            ResponseContent::Buffered(masked.unwrap_or(body), None)
        };
        let kept =
            [CONTENT_TYPE, SESSION_ID].map(|name| head.headers.remove(&name).map(|value| (name, value)));
        head.headers.clear();
        head.headers.extend(kept.into_iter().flatten());
        Ok(AttemptResponse { status, headers: head.headers, content })
    }
}

/// Masks a credential in an event stream. It works on whole events, since a secret may be split between two reads.
pub(crate) struct EventMasker {
    auth: RequestAuth,
    splitter: SseSplitter,
}

impl EventMasker {
    /// Polls the next whole events of `reader`.
    pub(super) fn poll(
        &mut self,
        reader: &mut BodyReader,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, BodyReadError>> {
        let mut events = Vec::new();
        while events.is_empty() {
            let Some(read) = ready!(reader.poll(cx))? else { return Poll::Ready(Ok(None)) };
            self.splitter
                .push(&read, |_event| EventAction::Keep, |whole| events.extend_from_slice(&whole))
                .map_err(|_too_long| BodyReadError::Transport(UpstreamFault::Aborted))?;
        }
        Poll::Ready(Ok(Some(self.auth.mask_secrets(&events))))
    }
}

impl fmt::Debug for EventMasker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EventMasker(..)")
    }
}
