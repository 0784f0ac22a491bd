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
use telemetry::trace::{Context, Tracer};
use upstream::{Fault, Health, Verdict, of_fault};
use wire::call::{CallHead, Hop};

use crate::call::events::Events;
use crate::call::opaque::Opaque;
use crate::call::source::{Limits, Opened, Source, Timer};
use crate::credential::{NoToken, Proof};
use crate::forward::errors::{explain, words};
use crate::pool::Shared;
use crate::pool::instance::Lease;
use crate::spans::{AttemptOutcome, Trace};
use crate::{Full, Payload};

/// Longest error body that is read, in bytes; callers get no more either.
pub(crate) const MAX_ERROR: usize = 64 * 1024;

/// Most characters of an upstream's words that records hold.
const MAX_SAID: usize = 300;

/// When room for answers comes back, nobody knows.
const SOON_MS: u32 = 1_000;

/// An attempt to be made.
pub(crate) struct Attempt<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) call: &'a CallHead,
    pub(crate) body: &'a Payload,
    pub(crate) limits: Limits,
    /// Whether an earlier attempt of the call failed.
    pub(crate) is_retry: bool,
}

/// When an attempt reached what.
#[derive(Clone, Debug)]
pub(crate) struct Trial {
    upstream: Name,
    /// The key that it is made with.
    pub(crate) key: Option<Name>,
    begun: Mono,
    connected: Option<Mono>,
    pub(crate) first_byte: Option<Mono>,
    /// If it is traced.
    trace: Option<Trace>,
}

/// An answer.
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) content: Content,
    pub(crate) trial: Trial,
}

/// An answer's body.
pub(crate) enum Content {
    Events(Box<Events>),
    Opaque(Box<Opaque>),
    Whole(Bytes, Option<Usage>),
}

/// An attempt without an answer.
pub(crate) struct Ended {
    pub(crate) verdict: Verdict,
    pub(crate) message: Cow<'static, str>,
    pub(crate) status: Option<u16>,
    /// The upstream's words, for operators.
    pub(crate) said: Box<str>,
    pub(crate) body: Option<Bytes>,
    /// For how long the upstream asked to be left alone, in milliseconds.
    pub(crate) wait_ms: Option<u32>,
    pub(crate) trial: Trial,
    /// Whether the upstream may have begun to work.
    pub(crate) reached: bool,
    /// The usage that the upstream reported despite the failure.
    pub(crate) usage: Option<Usage>,
    /// Whether a reused connection closed without an answer, which a new connection may cure.
    pub(crate) stale_connection: bool,
}

/// The same, before it is known how far the attempt came.
struct Miss {
    verdict: Verdict,
    message: Cow<'static, str>,
    status: Option<u16>,
    said: Box<str>,
    body: Option<Box<Bytes>>,
    wait_ms: Option<u32>,
    usage: Option<Box<Usage>>,
    stale_connection: bool,
}

impl Trial {
    pub(crate) fn begin(lease: &Lease, now: Mono, trace: Option<Trace>) -> Self {
        let (upstream, key) = (lease.instance().spec.name.clone(), lease.key().cloned());
        Self { upstream, key, begun: now, connected: None, first_byte: None, trace }
    }

    /// Whether the upstream may have begun to work.
    pub(crate) const fn reached(&self) -> bool {
        self.connected.is_some()
    }

    fn span(&self) -> Option<Context> {
        self.trace.as_ref().map(Trace::context)
    }

    /// The attempt is over: its span, if it is traced, is handed over.
    pub(crate) fn finish(&self, tracer: &Tracer, status: Option<u16>, error: Option<Code>, now: Mono) {
        if let Some(trace) = &self.trace {
            trace.finish(
                tracer,
                &self.upstream,
                AttemptOutcome { begun: self.begun, ended: now, status, error },
            );
        }
    }

    /// The attempt in the call's tale.
    pub(crate) fn hop(&self, node: &Name, result: Result<u16, Code>, now: Mono) -> Hop {
        let us = |at: Mono| u32::try_from(at.since(self.begun).as_micros()).unwrap_or(u32::MAX);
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

impl Miss {
    fn new(verdict: Verdict, message: impl Into<Cow<'static, str>>) -> Self {
        let (message, said) = (message.into(), Box::default());
        Self {
            verdict,
            message,
            status: None,
            said,
            body: None,
            wait_ms: None,
            usage: None,
            stale_connection: false,
        }
    }

    /// Nothing was handed on yet: what broke off may be had elsewhere.
    fn fault(fault: Fault) -> Self {
        let fault = if matches!(fault, Fault::Cut | Fault::Aborted) { Fault::Closed } else { fault };
        Self::new(of_fault(fault), words(fault))
    }

    /// What says nothing about the instance's health.
    fn of_call(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Verdict { code, health: Health::Unknown, elsewhere: code.elsewhere() }, message)
    }

    /// A reused connection closed after the request was written. Healthy servers close idle connections at any moment.
    fn stale_connection() -> Self {
        Self { stale_connection: true, ..Self::of_call(Code::UpstreamUnreachable, words(Fault::Closed)) }
    }

    fn with_usage(self, usage: Option<Usage>) -> Self {
        Self { usage: usage.map(Box::new), ..self }
    }

    fn no_token(why: &NoToken) -> Self {
        let verdict = why.verdict();
        let message = match why {
            NoToken::Unusable(_) | NoToken::Refused(..) => explain(verdict.code, String::new()),
            NoToken::Unavailable(_) => "the model's provider gave no access token; try again shortly".into(),
        };
        Self { said: why.to_string().into(), ..Self::new(verdict, message) }
    }

    /// Of a request with `proof`: without the secrets that the upstream repeated. A token that it refused in other words than a 401
    /// is not sent again either.
    fn after(self, proof: Option<&Proof>) -> Self {
        let Some(proof) = proof else { return self };
        if self.verdict.code == Code::UpstreamAuth {
            proof.refused();
        }
        let text = |text: &str| String::from_utf8_lossy(&proof.scrubbed(text.as_bytes())).into_owned();
        let body = self.body.as_ref().map(|body| Box::new(proof.scrubbed(body)));
        Self { message: text(&self.message).into(), said: text(&self.said).into(), body, ..self }
    }

    /// This node holds as many answers as it can. The upstream did its work: asked again, it would do it twice.
    fn no_room(_full: Full) -> Self {
        let verdict = Verdict { code: Code::Overloaded, health: Health::Unknown, elsewhere: Elsewhere::No };
        let message = "this node holds as many answers as it can; try again shortly";
        Self { wait_ms: Some(SOON_MS), ..Self::new(verdict, message) }
    }
}

impl Attempt<'_> {
    /// Makes the attempt; what it reached stands in `trial` at any moment.
    ///
    /// # Errors
    /// Why there is no answer.
    pub(crate) async fn run(&self, lease: Lease, trial: &mut Trial) -> Result<Answer, Box<Ended>> {
        let exchanged = self.exchange(lease, trial).await;
        let trial = trial.clone();
        match exchanged {
            Ok((status, headers, content)) => Ok(Answer { status, headers, content, trial }),
            Err(Miss { verdict, message, status, said, body, wait_ms, usage, stale_connection }) => {
                let body = body.map(|body| *body);
                let (reached, said, usage) = (trial.reached(), shown(&said), usage.map(|usage| *usage));
                Err(Box::new(Ended {
                    verdict,
                    message,
                    status,
                    said,
                    body,
                    wait_ms,
                    trial,
                    reached,
                    usage,
                    stale_connection,
                }))
            }
        }
    }

    async fn exchange(&self, mut lease: Lease, trial: &mut Trial) -> Result<(u16, HeaderMap, Content), Miss> {
        let mut timer = Timer::new(self.shared.host.clone());
        let sent = self.send_proven(&lease, &mut timer, trial).await;
        if trial.reached() {
            lease.sent();
        }
        let (response, sent, proof) = match sent {
            Ok(sent) => sent,
            Err(miss) => {
                lease.judge(miss.verdict.health);
                if trial.connected.is_none() {
                    lease.settle(Some(Usage::default()));
                }
                return Err(miss);
            }
        };
        let (mut parts, feed) = response.into_parts();
        lease.learn(&mut parts.headers);
        // One limit covers the head and what follows it: a head alone is no answer.
        let (limits, keeping) = (self.limits, self.shared.keeping);
        let source = Source::new(Opened { feed, lease, timer, limits, keeping, sent });
        let status = parts.status.as_u16();
        if !parts.status.is_success() {
            return Err(self.refusal(source, status, &parts.headers).await.after(proof.as_ref()));
        }
        let content =
            self.content(source, &mut parts, trial).await.map_err(|miss| miss.after(proof.as_ref()))?;
        let mut headers = parts.headers;
        headers::for_caller(&mut headers);
        if let Some(proof) = &proof {
            proof.scrub(&mut headers);
        }
        Ok((status, headers, content))
    }

    fn now(&self) -> Mono {
        self.shared.host.now()
    }
}

/// An upstream's words as operators may see them.
fn shown(words: &str) -> Box<str> {
    redact(words, MAX_SAID).into()
}
