//! Timing of the attempt in progress, and the hop that is recorded for it if no other node reported one: the node was
//! unreachable, disconnected or had no slot, or the client disconnected first.

use base::{Code, Mono};
use telemetry::trace::TraceContext;
use wire::call::{CallTail, Hop};
use wire::ledger::Outcome;

use super::OpenCall;
use crate::observe::attempts::{AttemptTimes, target_node};
use crate::observe::spans;

/// Timing of an attempt in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptTimer {
    started: Mono,
    /// The time at which a connection to the other node was available.
    connected: Option<Mono>,
    /// The number of hops of earlier attempts.
    earlier_hops: usize,
}

impl AttemptTimer {
    pub(super) const fn begin(now: Mono, earlier_hops: usize) -> Self {
        Self { started: now, connected: None, earlier_hops }
    }

    /// Milliseconds elapsed until `now`, rounded up.
    pub(super) fn busy_ms(&self, now: Mono) -> u32 {
        u32::try_from(now.since(self.started).as_micros().div_ceil(1_000)).unwrap_or(u32::MAX)
    }

    pub(super) const fn connected(&mut self, now: Mono) {
        self.connected = Some(now);
    }
}

impl OpenCall {
    /// Ends the current attempt with `tail` and adds its hops to the call's.
    pub(super) fn finish_attempt(&mut self, tail: &CallTail, now: Mono) {
        let local_hop = self.local_hop(tail, now);
        let reported_key = tail.hops.last().and_then(|hop| hop.key.clone());
        self.attempts.provider_key = reported_key.or_else(|| self.attempts.provider_key.take());
        self.attempts.hops.extend_from_slice(&tail.hops);
        self.attempts.hops.extend(local_hop);
        if let Some((attempt, _bound)) = &self.attempts.last {
            let model = &attempt.candidate.model.name;
            self.services.reporter.metrics.record_unknown_usage(model, &tail.unknown_counters, now);
        }
        if let Some(timer) = self.current.timer.take() {
            let hops = self.attempts.hops.len().saturating_sub(timer.earlier_hops);
            self.attempts.last_times =
                Some(AttemptTimes { started: timer.started, ended: now, code: tail.code, hops });
            spans::attempt(&self.services.node, self.arrival.trace, &self.attempts);
            self.count_at_provider(timer, now);
        }
    }

    /// Counts the requests that the attempt of `timer` sent to a provider: one per hop, as each key is tried in its own.
    fn count_at_provider(&self, timer: AttemptTimer, now: Mono) {
        let Some(name) = self.attempts.provider() else { return };
        let Some(provider) = self.services.reporter.metrics.provider(&name) else { return };
        for hop in self.attempts.hops.iter().skip(timer.earlier_hops).filter(|hop| hop.upstream == name) {
            let error = hop.result.err();
            provider.record_attempt(error);
            if let Some(code @ (Code::UpstreamTimeout | Code::DeadlineExceeded)) = error
                && !self.is_caller_timeout(code, now)
            {
                provider.record_timeout();
            }
        }
        // A later segment of a continued stream starts after the response's first content.
        if let Some(head) = self.times.head.filter(|head| *head >= timer.started) {
            provider.record_first_byte(head.since(timer.started), self.details.stream);
        }
    }

    /// The trace context of the attempt with this number.
    pub(crate) fn span_of(&self, attempt: u16) -> TraceContext {
        let call = self.arrival.trace;
        if self.services.node.tracer.is_exported(call) { call.nth(attempt) } else { call }
    }

    /// The current attempt as this node saw it, if neither `tail` nor a local upstream reported a hop.
    pub(crate) fn local_hop(&self, tail: &CallTail, now: Mono) -> Option<Hop> {
        let timer = self
            .current
            .timer
            .filter(|timer| tail.hops.is_empty() && self.attempts.hops.len() == timer.earlier_hops)?;
        let (attempt, _) = self.attempts.last.as_ref()?;
        let us = |at: Mono| u32::try_from(at.since(timer.started).as_micros()).unwrap_or(u32::MAX);
        let node = &self.services.node.name;
        Some(Hop {
            node: node.clone(),
            upstream: target_node(&attempt.path, node).clone(),
            key: self.attempts.provider_key.clone(),
            result: match tail.code {
                // A response that had started keeps its status if the client disconnects.
                Some(code) if self.times.head.is_none() || tail.outcome != Outcome::CallerGone => Err(code),
                Some(_) | None => Ok(self.response.status),
            },
            connected_us: us(timer.connected.unwrap_or(now)),
            first_byte_us: self.times.first_byte.map(us),
            total_us: us(now),
        })
    }
}
