//! One attempt at one instance: a connection, a request, and what came of it.

pub(crate) mod api;
pub(crate) mod events;
pub mod headers;
pub(crate) mod opaque;
mod receive;
pub(crate) mod request;
mod send;
pub(crate) mod source;

use std::borrow::Cow;

use base::{Code, Elsewhere, Mono, Name, Usage};
use bytes::Bytes;
use http::HeaderMap;
use telemetry::redact::redact;
use telemetry::trace::{TraceContext, Tracer};
use upstream::{FailureVerdict, HealthSignal, UpstreamFault, classify_fault};
use wire::call::{CallHead, Hop};

use crate::call::events::UpstreamEvents;
use crate::call::opaque::OpaqueStream;
use crate::call::source::{AttemptTimeouts, BodySource, BodySourceParts, DeadlineTimer};
use crate::credential::{AccessTokenError, RequestAuth};
use crate::forward::errors::{error_message, fault_message};
use crate::pool::EgressState;
use crate::pool::instance::InstancePermit;
use crate::spans::{AttemptOutcome, AttemptTrace};
use crate::{MemoryFullError, Payload};

/// Longest error body that is read, in bytes; callers get no more either.
pub(crate) const MAX_ERROR_BODY: usize = 64 * 1024;

/// Most characters of an upstream's words that records hold.
const MAX_UPSTREAM_MESSAGE: usize = 300;

/// When room for answers comes back, nobody knows.
const RETRY_AFTER_MS: u32 = 1_000;

/// An attempt to be made.
pub(crate) struct UpstreamAttempt<'a> {
    pub(crate) shared: &'a EgressState,
    pub(crate) call: &'a CallHead,
    pub(crate) body: &'a Payload,
    pub(crate) timeouts: AttemptTimeouts,
    /// Whether an earlier attempt of the call failed.
    pub(crate) is_retry: bool,
}

/// When an attempt reached what.
#[derive(Clone, Debug)]
pub(crate) struct AttemptProgress {
    upstream: Name,
    /// The key that it is made with.
    pub(crate) key: Option<Name>,
    started: Mono,
    connected: Option<Mono>,
    pub(crate) first_byte: Option<Mono>,
    /// If it is traced.
    trace: Option<AttemptTrace>,
}

/// An answer.
pub(crate) struct AttemptResponse {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) content: ResponseContent,
    pub(crate) progress: AttemptProgress,
}

/// An answer's body.
pub(crate) enum ResponseContent {
    Events(Box<UpstreamEvents>),
    Opaque(Box<OpaqueStream>),
    Buffered(Bytes, Option<Usage>),
}

/// An attempt without an answer.
pub(crate) struct AttemptError {
    pub(crate) verdict: FailureVerdict,
    pub(crate) message: Cow<'static, str>,
    pub(crate) status: Option<u16>,
    /// The upstream's words, for operators.
    pub(crate) upstream_message: Box<str>,
    pub(crate) body: Option<Bytes>,
    /// For how long the upstream asked to be left alone, in milliseconds.
    pub(crate) wait_ms: Option<u32>,
    pub(crate) progress: AttemptProgress,
    /// Whether the upstream may have begun to work.
    pub(crate) reached_upstream: bool,
    /// The usage that the upstream reported despite the failure.
    pub(crate) usage: Option<Usage>,
    /// Whether a reused connection closed without an answer, which a new connection may cure.
    pub(crate) stale_connection: bool,
}

/// The same, before it is known how far the attempt came.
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
    pub(crate) fn begin(permit: &InstancePermit, now: Mono, trace: Option<AttemptTrace>) -> Self {
        let (upstream, key) = (permit.instance().spec.name.clone(), permit.key().cloned());
        Self { upstream, key, started: now, connected: None, first_byte: None, trace }
    }

    /// Whether the upstream may have begun to work.
    pub(crate) const fn reached_upstream(&self) -> bool {
        self.connected.is_some()
    }

    fn span(&self) -> Option<TraceContext> {
        self.trace.as_ref().map(AttemptTrace::context)
    }

    /// The attempt is over: its span, if it is traced, is handed over.
    pub(crate) fn finish(&self, tracer: &Tracer, status: Option<u16>, error: Option<Code>, now: Mono) {
        if let Some(trace) = &self.trace {
            trace.finish(
                tracer,
                &self.upstream,
                AttemptOutcome { begun: self.started, ended: now, status, error },
            );
        }
    }

    /// The attempt in the call's tale.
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
    fn new(verdict: FailureVerdict, message: impl Into<Cow<'static, str>>) -> Self {
        let (message, upstream_message) = (message.into(), Box::default());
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

    /// Nothing was handed on yet: what broke off may be had elsewhere.
    fn from_fault(fault: UpstreamFault) -> Self {
        let fault = if matches!(fault, UpstreamFault::Cut | UpstreamFault::Aborted) {
            UpstreamFault::Closed
        } else {
            fault
        };
        Self::new(classify_fault(fault), fault_message(fault))
    }

    /// What says nothing about the instance's health.
    fn without_health_signal(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(
            FailureVerdict { code, health: HealthSignal::Unknown, elsewhere: code.elsewhere() },
            message,
        )
    }

    /// A reused connection closed after the request was written. Healthy servers close idle connections at any moment.
    fn stale_connection() -> Self {
        Self {
            stale_connection: true,
            ..Self::without_health_signal(Code::UpstreamUnreachable, fault_message(UpstreamFault::Closed))
        }
    }

    fn with_usage(self, usage: Option<Usage>) -> Self {
        Self { usage: usage.map(Box::new), ..self }
    }

    fn from_token_error(why: &AccessTokenError) -> Self {
        let verdict = why.verdict();
        let message = match why {
            AccessTokenError::InvalidCredential(_) | AccessTokenError::Rejected(..) => {
                error_message(verdict.code, String::new())
            }
            AccessTokenError::Unavailable(_) => {
                "the model's provider gave no access token; try again shortly".into()
            }
        };
        Self { upstream_message: why.to_string().into(), ..Self::new(verdict, message) }
    }

    /// Of a request with `proof`: without the secrets that the upstream repeated. A token that it refused in other words than a 401
    /// is not sent again either.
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

    /// This node holds as many answers as it can. The upstream did its work: asked again, it would do it twice.
    fn out_of_memory(_full: MemoryFullError) -> Self {
        let verdict = FailureVerdict {
            code: Code::Overloaded,
            health: HealthSignal::Unknown,
            elsewhere: Elsewhere::No,
        };
        let message = "this node holds as many answers as it can; try again shortly";
        Self { wait_ms: Some(RETRY_AFTER_MS), ..Self::new(verdict, message) }
    }
}

impl UpstreamAttempt<'_> {
    /// Makes the attempt; what it reached stands in `trial` at any moment.
    ///
    /// # Errors
    /// Why there is no answer.
    pub(crate) async fn run(
        &self,
        permit: InstancePermit,
        progress: &mut AttemptProgress,
    ) -> Result<AttemptResponse, Box<AttemptError>> {
        let exchanged = self.exchange(permit, progress).await;
        let progress = progress.clone();
        match exchanged {
            Ok((status, headers, content)) => Ok(AttemptResponse { status, headers, content, progress }),
            Err(ExchangeError {
                verdict,
                message,
                status,
                upstream_message,
                body,
                wait_ms,
                usage,
                stale_connection,
            }) => {
                let body = body.map(|body| *body);
                let (reached_upstream, upstream_message, usage) = (
                    progress.reached_upstream(),
                    redact_message(&upstream_message),
                    usage.map(|usage| *usage),
                );
                Err(Box::new(AttemptError {
                    verdict,
                    message,
                    status,
                    upstream_message,
                    body,
                    wait_ms,
                    progress,
                    reached_upstream,
                    usage,
                    stale_connection,
                }))
            }
        }
    }

    async fn exchange(
        &self,
        mut permit: InstancePermit,
        progress: &mut AttemptProgress,
    ) -> Result<(u16, HeaderMap, ResponseContent), ExchangeError> {
        let mut timer = DeadlineTimer::new(self.shared.host.clone());
        let sent = self.send_authenticated(&permit, &mut timer, progress).await;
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
        permit.observe_headers(&mut parts.headers);
        // One limit covers the head and what follows it: a head alone is no answer.
        let (timeouts, keep_alive) = (self.timeouts, self.shared.keep_alive);
        let source = BodySource::new(BodySourceParts { feed, permit, timer, timeouts, keep_alive, sent });
        let status = parts.status.as_u16();
        if !parts.status.is_success() {
            return Err(self
                .read_error_response(source, status, &parts.headers)
                .await
                .scrubbed(auth.as_ref()));
        }
        let content = self
            .read_content(source, &mut parts, progress)
            .await
            .map_err(|miss| miss.scrubbed(auth.as_ref()))?;
        let mut headers = parts.headers;
        headers::for_caller(&mut headers);
        if let Some(auth) = &auth {
            auth.remove_secret_headers(&mut headers);
        }
        Ok((status, headers, content))
    }

    fn now(&self) -> Mono {
        self.shared.host.now()
    }
}

/// An upstream's words as operators may see them.
fn redact_message(message: &str) -> Box<str> {
    redact(message, MAX_UPSTREAM_MESSAGE).into()
}
