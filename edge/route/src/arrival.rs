//! The first stage of a call: its request head has arrived, and its body has not been read.

pub mod origin;
pub mod submitter;
pub mod tap;

use std::sync::Arc;
use std::time::Duration;

use base::{KeyHash, Mono, RequestId, WallMs};
use edge_front::identity::verifier::SentToken;
use edge_front::identity::{AuthError, Caller};
use edge_front::ingress::headers::{self, Attribution};
use edge_front::ingress::{CallTarget, ConnectionInfo, idempotency_key};
use edge_front::limits::LimitPermits;
use edge_front::rejection::Rejection;
use egress::call::headers::passes_to_upstream;
use http::header::CACHE_CONTROL;
use http::{HeaderMap, HeaderValue};
use telemetry::trace::TraceContext;
use wire::call::BackgroundMode;
use wire::catalog::{Dialect, Model, Operation};
use wire::idempotency::ShortDigest;

use crate::context::NodeContext;
use crate::overrides::Overrides;
use origin::{CallOrigin, Resumption};
use tap::CallTap;

/// A call whose request head has arrived and whose body has not been read.
#[derive(Debug)]
pub struct Arrival {
    pub request: RequestId,
    /// Arrival time on the monotonic clock.
    pub started: Mono,
    /// Arrival time on the wall clock.
    pub at: WallMs,
    /// The API and operation, parsed from the path.
    pub target: CallTarget,
    pub operation: Operation,
    pub origin: CallOrigin,
    /// Hash of the API key that was sent.
    pub key: Result<KeyHash, AuthError>,
    /// The JWT that `key` came from, if an endpoint makes the call. A session ends with its token.
    pub token: Option<SentToken>,
    pub connection: Arc<ConnectionInfo>,
    /// The path and query, for routing rules. An alias of a path is already resolved.
    pub uri: http::Uri,
    pub headers: HeaderMap,
    /// Whether any header sets one of the gateway's options. Stages look for none otherwise.
    pub has_options: bool,
    pub attribution: Attribution,
    /// Hash of the idempotency key.
    pub idempotency_key: Option<ShortDigest>,
    /// Whether the client requested debug output.
    pub debug: bool,
    /// The client's overrides, once its key is known to allow them.
    pub overrides: Overrides,
    /// Whether the client asked for the cost at the end of a stream.
    pub wants_cost: bool,
    /// Set if the client asked for a background response. The call itself is then a stream.
    pub background: Option<BackgroundMode>,
    /// The call's trace context.
    pub trace: TraceContext,
    /// The client's span id.
    pub parent: Option<u64>,
    /// The call's slot in the node's limiter; calls that the edge makes for itself take none.
    pub _node_permits: Option<LimitPermits>,
    /// The call's slot in its tenant's share of the node's calls, once the caller is known.
    pub share: Option<egress::BodyBuffer>,
}

/// The parts of a request from which an [`Arrival`] is made.
#[derive(Debug)]
pub struct RequestHead {
    pub request: RequestId,
    pub key: Result<KeyHash, AuthError>,
    pub target: CallTarget,
    pub connection: Arc<ConnectionInfo>,
    pub headers: HeaderMap,
}

impl Arrival {
    /// Whether a distant node may keep this call's body of `size` bytes, so that later calls can refer to it.
    pub fn allows_retention(&self, caller: &Caller, size: u64) -> bool {
        size >= wire::blocks::MIN_ENCODED_BYTES as u64
            && caller.principal().tenant_policy.retains_prompts()
            && !self.has_no_store()
    }

    /// Whether the request has `Cache-Control: no-store`.
    pub fn has_no_store(&self) -> bool {
        Directives::read(&self.headers).no_store
    }

    /// Parses the head of a call that starts now.
    pub fn new(node: &NodeContext, head: RequestHead, origin: CallOrigin) -> Result<Box<Self>, Rejection> {
        Self::started_at(node.host.now(), node, head, origin)
    }

    /// As [`Self::new`], for a caller that has read the clock.
    pub fn started_at(
        started: Mono,
        node: &NodeContext,
        head: RequestHead,
        origin: CallOrigin,
    ) -> Result<Box<Self>, Rejection> {
        let RequestHead { request, key, target, connection, headers } = head;
        let mut has_options = false;
        let mut traceparent = None;
        for (name, value) in &headers {
            match name.as_str() {
                "traceparent" => traceparent = traceparent.or(Some(value)),
                other => has_options |= headers::is_option(other),
            }
        }
        let (trace, parent) = trace(node, traceparent, started);
        let mut arrival = Box::new(Self {
            request,
            started,
            at: node.host.wall(),
            operation: target.verb.operation(),
            target,
            origin,
            key,
            token: None,
            connection,
            uri: http::Uri::default(),
            attribution: Attribution::default(),
            idempotency_key: None,
            wants_cost: false,
            headers,
            has_options,
            debug: false,
            overrides: Overrides::default(),
            trace,
            parent,
            background: None,
            _node_permits: None,
            share: None,
        });
        if has_options {
            arrival.read_options()?;
        }
        Ok(arrival)
    }

    #[inline(never)]
    fn read_options(&mut self) -> Result<(), Rejection> {
        self.attribution = headers::parse_attribution(&self.headers)?;
        self.idempotency_key = idempotency_key::parse(&self.headers)?;
        self.wants_cost = self.headers.get(headers::COST).is_some_and(|value| value == "true");
        Ok(())
    }

    /// The mode in which the provider of `model` is asked to run the call in the background, if it is.
    pub fn background_at(&self, model: &Model) -> Option<BackgroundMode> {
        self.background.filter(|_mode| model.dialect == Dialect::Responses && model.provider.is_some())
    }

    /// Set if the call follows a background response that another has started.
    pub fn resumption(&self) -> Option<&Resumption> {
        if let CallOrigin::Resumption(resumption) = &self.origin { Some(resumption) } else { None }
    }

    pub const fn is_dry_run(&self) -> bool {
        matches!(self.origin, CallOrigin::DryRun(_))
    }

    pub const fn tap(&self) -> Option<&Arc<CallTap>> {
        if let CallOrigin::Verification(tap) = &self.origin { Some(tap) } else { None }
    }

    /// Whether no client waits for the call, because it is a shadow copy or a probe.
    pub const fn is_internal(&self) -> bool {
        matches!(self.origin, CallOrigin::Shadow(_) | CallOrigin::Probe)
    }

    /// The request of which this call is a shadow copy.
    pub const fn shadow_of(&self) -> Option<RequestId> {
        if let CallOrigin::Shadow(original) = self.origin { Some(original) } else { None }
    }

    /// Copies of the headers that upstreams get. Unlike the originals, they do not pin the connection's read buffer.
    pub fn upstream_headers(&self) -> HeaderMap {
        let passing = self.headers.iter().filter(|(name, _value)| passes_to_upstream(name.as_str()));
        passing
            .filter_map(|(name, value)| Some((name.clone(), HeaderValue::from_bytes(value.as_bytes()).ok()?)))
            .collect()
    }
}

/// The call's trace context and parent span: a child of the client's trace, or a new trace. A context that this node
/// does not trace is propagated unchanged.
fn trace(node: &NodeContext, traceparent: Option<&HeaderValue>, now: Mono) -> (TraceContext, Option<u64>) {
    let inbound = traceparent.and_then(|value| TraceContext::parse(value.to_str().ok()?));
    match inbound {
        Some(caller) if node.tracer.is_exported(caller) => {
            (caller.child(node.rng.next_u64()), Some(caller.span))
        }
        Some(caller) => (caller, None),
        None => {
            let wide = node.rng.next_u128();
            let narrow = node.rng.next_u64();
            let sampled = node.tracer.is_enabled() && node.trace_sampler.sample(&node.tracer, narrow, now);
            (TraceContext::root((wide, narrow), sampled), None)
        }
    }
}

/// The `Cache-Control` directives of one request or response (RFC 9111, section 5.2). Unknown ones are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Directives {
    pub no_store: bool,
    pub(crate) no_cache: bool,
    pub only_if_cached: bool,
    max_age: Option<Duration>,
    min_fresh: Duration,
}

impl Directives {
    /// The strictest of repeated directives applies, and an invalid number accepts no cached response.
    pub fn read(headers: &HeaderMap) -> Self {
        let mut read = Self::default();
        for value in headers.get_all(CACHE_CONTROL) {
            for directive in String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase().split(',') {
                let (name, argument) = directive.split_once('=').unwrap_or((directive, ""));
                let time = argument.trim().trim_matches('"').parse().map(Duration::from_secs);
                match name.trim() {
                    "no-store" => read.no_store = true,
                    "no-cache" => read.no_cache = true,
                    "only-if-cached" => read.only_if_cached = true,
                    "max-age" => {
                        read.max_age = read.max_age.into_iter().chain([time.unwrap_or_default()]).min();
                    }
                    "min-fresh" => read.min_fresh = read.min_fresh.max(time.unwrap_or(Duration::MAX)),
                    _unknown => {}
                }
            }
        }
        read
    }

    /// Whether the client accepts a response of this `age` from a cache with this `ttl`.
    pub fn accepts(self, age: Duration, ttl: Duration) -> bool {
        !self.no_cache
            && self.max_age.is_none_or(|most| age < most)
            && age.saturating_add(self.min_fresh) < ttl
    }

    /// Whether it accepts such a response instead of an error, even if that has expired. A `ttl` of zero stands for a
    /// route without `cache`, where only `no-cache` counts.
    pub fn accepts_on_error(self, age: Duration, ttl: Duration) -> bool {
        if ttl.is_zero() {
            return !self.no_cache;
        }
        self.accepts(age, if self.min_fresh.is_zero() { Duration::MAX } else { ttl })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_strictest_directive_decides() {
        let accepts = |value: &str| {
            let headers = HeaderMap::from_iter([(CACHE_CONTROL, value.parse().unwrap())]);
            Directives::read(&headers).accepts(Duration::from_secs(10), Duration::from_secs(60))
        };
        for value in ["", "max-age=11", "Max-Age=\"11\", x=y", "min-fresh=49", "only-if-cached"] {
            assert!(accepts(value), "{value}");
        }
        for value in
            ["No-Cache", "max-age=0", "max-age=9, max-age=99", "max-age=soon", "min-fresh=50", "min-fresh"]
        {
            assert!(!accepts(value), "{value}");
        }
    }
}
