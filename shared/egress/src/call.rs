//! One attempt at one upstream instance: connect, send the request and classify the response.

pub(crate) mod api;
pub(crate) mod background;
pub mod engine;
pub(crate) mod events;
pub mod headers;
mod large;
pub(crate) mod mcp;
pub(crate) mod opaque;
pub mod passthrough;
pub(crate) mod prepared;
mod receive;
pub(crate) mod request;
mod send;
pub(crate) mod source;

use std::borrow::Cow;
use std::sync::Arc;

use base::{Code, Elsewhere, Mono, Name, Usage};
use bytes::Bytes;
use dialect::framing::multipart::{MultipartItem, MultipartParser};
use futures_util::TryStreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue};
use telemetry::redact::redact;
use telemetry::trace::{TraceContext, Tracer};
use upstream::{FailureVerdict, HealthSignal, ProviderQuota, UpstreamFault, classify_fault};
use wire::call::{CallHead, Hop};

use crate::capture::ExchangeRecorder;
use crate::credential::{AccessTokenError, RequestAuth, client};
use crate::forward::errors::{error_message, fault_message};
use crate::pool::EgressState;
use crate::pool::instance::InstancePermit;
use crate::spans::{AttemptOutcome, AttemptTrace};
use crate::transport::dial::DialError;
use crate::{MemoryFullError, Payload};
use events::UpstreamEvents;
use opaque::OpaqueStream;
use source::{AttemptTimeouts, BodySource, BodySourceParts, DeadlineTimer};

/// Maximum size in bytes of an error body that is read and passed to the client.
pub(crate) const MAX_ERROR_BODY: usize = 64 * 1024;

/// Maximum characters of an upstream error message kept in records.
const MAX_UPSTREAM_MESSAGE: usize = 300;

/// Retry hint for an exhausted memory budget, whose recovery time is unknown.
const RETRY_AFTER_MS: u32 = 1_000;
/// The header with the upstream's limit on requests.
pub const UPSTREAM_REQUEST_LIMIT: HeaderName = HeaderName::from_static("x-portolan-upstream-request-limit");
/// The header with the upstream's limit on tokens.
pub const UPSTREAM_TOKEN_LIMIT: HeaderName = HeaderName::from_static("x-portolan-upstream-token-limit");

/// The inputs of one attempt.
pub(crate) struct UpstreamAttempt<'a> {
    pub(crate) shared: &'a Arc<EgressState>,
    pub(crate) call: &'a CallHead,
    pub(crate) body: &'a Payload,
    pub(crate) timeouts: AttemptTimeouts,
    /// Whether an earlier attempt of the call failed.
    pub(crate) is_retry: bool,
}

/// The upstream, key and timestamps of an attempt.
#[derive(Clone, Debug)]
pub(crate) struct AttemptProgress {
    upstream: Name,
    /// The provider key used.
    pub(crate) key: Option<Name>,
    started: Mono,
    connected: Option<Mono>,
    pub(crate) first_byte: Option<Mono>,
    /// The id that the upstream gave to the request.
    pub(crate) request_id: Option<String>,
    /// The usage in a preamble that is being held back, or in a whole response whose check was cancelled.
    pub(crate) usage: Option<Box<Usage>>,
    /// The unknown usage counters of a buffered response.
    pub(crate) unknown_counters: dialect::UnknownCounters,
    /// Set if the call is traced.
    pub(crate) trace: Option<Box<AttemptTrace>>,
    /// Set if the provider was asked to run the response in the background.
    pub(crate) background: Option<Arc<background::AccountClient>>,
    /// Set if a capture records the attempt.
    pub(crate) capture: Option<ExchangeRecorder>,
}

/// A successful response that has started.
pub(crate) struct AttemptResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) content: ResponseContent,
}

/// The body of a successful response.
pub(crate) enum ResponseContent {
    Events(Box<UpstreamEvents>),
    Opaque(Box<OpaqueStream>),
    Buffered(Bytes, Option<Usage>),
}

/// A failed attempt.
pub(crate) struct AttemptError {
    pub(crate) verdict: FailureVerdict,
    pub(crate) message: Cow<'static, str>,
    pub(crate) status: Option<u16>,
    /// The upstream's error message, for operators.
    pub(crate) upstream_message: Box<str>,
    pub(crate) body: Option<Bytes>,
    /// The delay that the upstream requested, in milliseconds.
    pub(crate) wait_ms: Option<u32>,
    pub(crate) progress: AttemptProgress,
    /// Whether the upstream may have started processing the request.
    pub(crate) reached_upstream: bool,
    /// The usage that the upstream reported despite the failure.
    pub(crate) usage: Option<Usage>,
    /// Whether a reused connection closed without a response. A new connection may succeed.
    pub(crate) stale_connection: bool,
}

/// An [`AttemptError`] without the attempt's progress.
struct ExchangeError {
    verdict: FailureVerdict,
    message: Cow<'static, str>,
    status: Option<u16>,
    upstream_message: Box<str>,
    body: Option<Box<Bytes>>,
    wait_ms: Option<u32>,
    usage: Option<Box<Usage>>,
    stale_connection: bool,
}

impl AttemptProgress {
    pub(crate) fn begin(permit: &InstancePermit, now: Mono, trace: Option<Box<AttemptTrace>>) -> Self {
        let upstream = permit.instance().spec.name.clone();
        let key = permit.key().cloned();
        Self {
            upstream,
            key,
            started: now,
            connected: None,
            first_byte: None,
            request_id: None,
            usage: None,
            unknown_counters: dialect::UnknownCounters::default(),
            trace,
            background: None,
            capture: None,
        }
    }

    /// Whether the upstream may have started processing the request.
    pub(crate) const fn reached_upstream(&self) -> bool {
        self.connected.is_some()
    }

    fn span(&self) -> Option<TraceContext> {
        self.trace.as_deref().map(AttemptTrace::context)
    }

    /// Exports the attempt's span, if the call is traced.
    pub(crate) fn finish(&self, tracer: &Tracer, outcome: &AttemptOutcome) {
        if let Some(trace) = &self.trace {
            trace.finish(tracer, self.first_byte, outcome);
        }
    }

    /// The error of an attempt that is taken from a server that hangs.
    pub(crate) fn timeout_error(&self) -> Box<AttemptError> {
        ExchangeError::from_fault(UpstreamFault::FirstByte).with_progress(self)
    }

    /// Builds the attempt's entry in the call's list of hops.
    pub(crate) fn hop(&self, node: &Name, result: Result<u16, Code>, now: Mono) -> Hop {
        let us = |at: Mono| u32::try_from(at.since(self.started).as_micros()).unwrap_or(u32::MAX);
        Hop {
            node: node.clone(),
            upstream: self.upstream.clone(),
            key: self.key.clone(),
            result,
            connected_us: us(self.connected.unwrap_or(now)),
            first_byte_us: self.first_byte.map(us),
            total_us: us(now),
        }
    }
}

impl ExchangeError {
    #[cold]
    fn new(verdict: FailureVerdict, message: impl Into<Cow<'static, str>>) -> Self {
        let message = message.into();
        let upstream_message = Box::default();
        Self {
            verdict,
            message,
            status: None,
            upstream_message,
            body: None,
            wait_ms: None,
            usage: None,
            stale_connection: false,
        }
    }

    /// Nothing has reached the client yet, so a broken response counts as a closed connection and can be retried
    /// elsewhere.
    #[cold]
    fn from_fault(fault: UpstreamFault) -> Self {
        let fault = if matches!(fault, UpstreamFault::Cut | UpstreamFault::Aborted) {
            UpstreamFault::Closed
        } else {
            fault
        };
        Self::new(classify_fault(fault), fault_message(fault))
    }

    /// A proxy's refusal counts as a failure to connect. Its status says nothing about the provider's key.
    fn from_dial_error(why: &DialError, upstream: &Name) -> Self {
        let mut error =
            Self { upstream_message: why.to_string().into(), ..Self::from_fault(UpstreamFault::Connect) };
        if let DialError::Proxy(why) = why {
            tracing::warn!(%upstream, %why, "cannot connect through the proxy");
            error.message = why.for_client().into();
        }
        error
    }

    /// An error that does not affect the instance's health.
    #[cold]
    fn without_health_signal(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(
            FailureVerdict { code, health: HealthSignal::Unknown, elsewhere: code.elsewhere() },
            message,
        )
    }

    /// Takes the blame for a failure to connect off the upstream, if this node can open no socket.
    fn unless_local(self, host: &runtime::Host) -> Self {
        if !host.lacks_sockets() {
            return self;
        }
        let local = Self::without_health_signal(
            Code::Overloaded,
            "this node cannot open more connections; try again shortly",
        );
        Self { wait_ms: Some(RETRY_AFTER_MS), upstream_message: self.upstream_message, ..local }
    }

    /// A reused connection closed after the request was written. Healthy servers close idle connections at any moment.
    fn stale_connection() -> Self {
        Self {
            stale_connection: true,
            ..Self::without_health_signal(Code::UpstreamUnreachable, fault_message(UpstreamFault::Closed))
        }
    }

    #[cold]
    fn with_progress(self, progress: &AttemptProgress) -> Box<AttemptError> {
        Box::new(AttemptError {
            verdict: self.verdict,
            message: self.message,
            status: self.status,
            upstream_message: redact_message(&self.upstream_message),
            body: self.body.map(|body| *body),
            wait_ms: self.wait_ms,
            progress: progress.clone(),
            reached_upstream: progress.reached_upstream(),
            usage: self.usage.map(|usage| *usage),
            stale_connection: self.stale_connection,
        })
    }

    fn with_usage(self, usage: Option<Usage>) -> Self {
        Self { usage: usage.map(Box::new), ..self }
    }

    fn from_token_error(why: &AccessTokenError) -> Self {
        let verdict = why.verdict();
        let message = match why {
            AccessTokenError::InvalidCredential(_) | AccessTokenError::Rejected(..) => {
                error_message(verdict, String::new())
            }
            AccessTokenError::Unavailable(_) => {
                "the model's provider did not issue an access token; try again shortly".into()
            }
            AccessTokenError::Identity(_) => {
                "the gateway could not use its cloud identity for the model's provider; its log has the reason".into()
            }
        };
        Self { upstream_message: why.to_string().into(), ..Self::new(verdict, message) }
    }

    /// Masks any secret of `auth` that the upstream echoed. Also discards an access token that the upstream rejected
    /// with a status other than 401.
    #[cold]
    fn scrubbed(self, auth: Option<&RequestAuth>) -> Self {
        let Some(auth) = auth else { return self };
        if self.verdict.code == Code::UpstreamAuth {
            auth.invalidate();
        }
        let text = |text: &str| String::from_utf8_lossy(&auth.mask_secrets(text.as_bytes())).into_owned();
        let body = self.body.as_ref().map(|body| Box::new(auth.mask_secrets(body)));
        Self {
            message: text(&self.message).into(),
            upstream_message: text(&self.upstream_message).into(),
            body,
            ..self
        }
    }

    /// The memory budget for responses is exhausted. The call is not retried, because the upstream has already done the
    /// work.
    #[cold]
    fn out_of_memory(_full: MemoryFullError) -> Self {
        let verdict = FailureVerdict {
            code: Code::Overloaded,
            health: HealthSignal::Unknown,
            elsewhere: Elsewhere::No,
        };
        let message = "this node has no memory for more responses; try again shortly";
        Self { wait_ms: Some(RETRY_AFTER_MS), ..Self::new(verdict, message) }
    }
}

impl UpstreamAttempt<'_> {
    /// Runs the attempt. `progress` is kept current, so it is valid even if the future is dropped.
    ///
    /// # Errors
    /// [`AttemptError`] if no valid response started.
    pub(crate) async fn run(
        &self,
        permit: Box<InstancePermit>,
        progress: &mut AttemptProgress,
    ) -> Result<AttemptResponse, Box<AttemptError>> {
        self.exchange(permit, progress).await.map_err(|error| error.with_progress(progress))
    }

    async fn exchange(
        &self,
        mut permit: Box<InstancePermit>,
        progress: &mut AttemptProgress,
    ) -> Result<AttemptResponse, ExchangeError> {
        let mut timer = DeadlineTimer::new(self.shared.host.clone());
        let sent = if self.call.mcp().is_some() {
            Box::pin(self.send_mcp(&permit, &mut timer, progress)).await
        } else if let wire::call::CallPurpose::Background(mode) = &self.call.purpose {
            Box::pin(self.send_in_background(*mode, &permit, &mut timer, progress)).await
        } else if let wire::call::CallPurpose::Resumption(response) = &self.call.purpose {
            Box::pin(self.resume(&response.id, &permit, progress)).await
        } else {
            self.send_authenticated(&permit, &mut timer, progress).await
        };
        if progress.reached_upstream() {
            permit.mark_sent();
        }
        let (response, sent, auth) = match sent {
            Ok(sent) => sent,
            Err(miss) => {
                permit.set_health(miss.verdict.health);
                if progress.connected.is_none() {
                    permit.settle(Some(Usage::default()));
                }
                return Err(miss);
            }
        };
        let (mut parts, feed) = response.into_parts();
        let capture = progress.capture.clone();
        capture.iter().for_each(|capture| capture.on_response_head(parts.status.as_u16(), &parts.headers));
        permit.observe_headers(&mut parts.headers);
        let has_no_secret = |id: &&str| auth.as_ref().is_none_or(|auth| !auth.is_echoed_in(id.as_bytes()));
        progress.request_id =
            headers::request_id(&parts.headers, self.call.request).filter(has_no_secret).map(str::to_owned);
        let instance = Arc::clone(permit.instance());
        // The first-byte timeout covers both the headers and the start of the body: headers alone are not a response.
        let timeouts = self.timeouts;
        let keep_alive = self.shared.keep_alive;
        let source =
            BodySource::new(BodySourceParts { feed, permit, timer, timeouts, keep_alive, sent, capture });
        let status = parts.status.as_u16();
        if self.call.mcp().is_some_and(|call| mcp::is_protocol_status(call, status)) {
            return Box::pin(self.read_mcp(source, parts, auth, progress)).await;
        }
        let is_unread = self.call.passthrough().is_some() && passthrough::is_for_client(status);
        let content = if is_unread {
            Box::pin(self.read_passthrough(source, &parts, auth.as_ref(), progress)).await
        } else if parts.status.is_success() {
            self.read_content(source, &mut parts, progress).await
        } else {
            Err(Box::pin(self.read_error_response(source, status, &parts.headers)).await)
        };
        let mut content = content.map_err(|miss| miss.scrubbed(auth.as_ref()))?;
        let mut headers = headers::for_caller(&parts.headers, &instance.spec.profile.response);
        if is_unread {
            passthrough::copy_headers(&parts.headers, &mut headers);
            passthrough::redirect_to_route(&mut headers, &instance.spec.origin, self.call.model.as_str());
        }
        self.add_call_headers(&parts.headers, &mut headers);
        if let Some(id) =
            progress.request_id.take().and_then(|id| HeaderValue::from_bytes(id.as_bytes()).ok())
        {
            headers.insert(headers::UPSTREAM_REQUEST_ID, id);
        }
        if let Some(auth) = &auth {
            auth.remove_secret_headers(&mut headers);
        }
        if let ResponseContent::Events(events) = &mut content {
            events.auth = auth;
        }
        Ok(AttemptResponse { status, headers, content })
    }

    /// Adds the response headers that only some kinds of call get.
    fn add_call_headers(&self, received: &HeaderMap, headers: &mut HeaderMap) {
        if let Some(metadata) = self.binary_metadata(received) {
            headers.insert(dialect::openai::extension::METADATA_HEADER, metadata.clone());
        }
        if self.call.credential.is_some() {
            client::copy_quota_headers(received, headers);
        }
        if self.call.is_verification() {
            add_announced_limits(received, headers, self.shared.host.wall());
        }
    }

    fn now(&self) -> Mono {
        self.shared.host.now()
    }
}

/// Redacts and truncates an upstream error message for operators.
pub(crate) fn redact_message(message: &str) -> Box<str> {
    redact(message, MAX_UPSTREAM_MESSAGE).into()
}

/// Adds the limits in the `upstream`'s headers to the `caller`'s, for model verification only. Clients never see them,
/// because they describe the operator's account.
pub(crate) fn add_announced_limits(upstream: &HeaderMap, caller: &mut HeaderMap, now: base::WallMs) {
    let quota = ProviderQuota::read(|name| upstream.get(name)?.to_str().ok(), now);
    for (name, quota) in [(UPSTREAM_REQUEST_LIMIT, quota.requests), (UPSTREAM_TOKEN_LIMIT, quota.tokens)] {
        if let Some(limit) = quota.and_then(|quota| quota.limit) {
            caller.insert(name, HeaderValue::from(limit));
        }
    }
}

/// The name and text of each part, in order. A file's text is its name. `None` if the form cannot be read. Files are not
/// kept in memory.
async fn read_form_fields(mut parser: MultipartParser, body: &Payload) -> Option<Vec<(String, String)>> {
    let mut chunks = body.chunks();
    let mut parts = Vec::new();
    while !parser.is_complete() {
        parser.push(&chunks.try_next().await.ok()??);
        while let Some(item) = parser.pop().ok()? {
            match item {
                MultipartItem::PartHeader(header) => parts.push((header, Vec::new())),
                MultipartItem::Data(data) => {
                    if let Some((_header, text)) = parts.last_mut().filter(|part| part.0.filename.is_none()) {
                        text.extend_from_slice(&data);
                    }
                }
            }
        }
    }
    let fields = parts.into_iter().map(|(header, text)| {
        (header.name, header.filename.unwrap_or_else(|| String::from_utf8_lossy(&text).into_owned()))
    });
    Some(fields.collect())
}
