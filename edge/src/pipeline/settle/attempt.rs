//! Timing of the attempt in progress, and the hop that is recorded for it if no other node reported one: the node was
//! unreachable, disconnected or had no slot, or the client disconnected first.

use base::{Code, Mono, Name};
use edge_core::plan::{TargetAttempt, UpstreamPath};
use telemetry::record::AttemptRecord;
use telemetry::trace::TraceContext;
use wire::call::{CallTail, Hop};
use wire::ledger::Outcome;

use super::OpenCall;
use crate::pipeline::observe::spans;

/// Timing of an attempt in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct AttemptTimer {
    started: Mono,
    /// The time at which a connection to the other node was available.
    connected: Option<Mono>,
    /// The number of hops of earlier attempts.
    earlier_hops: usize,
}

/// Timing and result of a finished attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AttemptTimes {
    pub(crate) started: Mono,
    pub(crate) ended: Mono,
    pub(crate) code: Option<Code>,
    /// The number of hops that it added to the call's.
    pub(crate) hops: usize,
}

/// A call's finished attempts. The last is kept apart, so that a call with one attempt allocates nothing.
#[derive(Debug, Default)]
pub(super) struct AttemptLog {
    earlier: Vec<(TargetAttempt, AttemptTimes)>,
    /// Of the call's current target.
    last: Option<AttemptTimes>,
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
        self.provider_key = reported_key.or_else(|| self.provider_key.take());
        self.hops.extend_from_slice(&tail.hops);
        self.hops.extend(local_hop);
        if let Some(timer) = self.current_attempt.take() {
            let hops = self.hops.len().saturating_sub(timer.earlier_hops);
            self.attempt_log.last =
                Some(AttemptTimes { started: timer.started, ended: now, code: tail.code, hops });
            spans::attempt(&self.edge, self, timer.started, tail.code, now);
            self.count_at_provider(timer, now);
        }
    }

    /// Counts the requests that the attempt of `timer` sent to a provider: one per hop, as each key is tried in its own.
    fn count_at_provider(&self, timer: AttemptTimer, now: Mono) {
        let Some(name) = self.provider() else { return };
        let Some(provider) = self.edge.metrics.provider(&name) else { return };
        for hop in self.hops.iter().skip(timer.earlier_hops).filter(|hop| hop.upstream == name) {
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
            provider.record_first_byte(head.since(timer.started), self.stream);
        }
    }

    /// Keeps the finished attempt with its target, before the next replaces that.
    pub(super) fn archive_attempt(&mut self) {
        if let (Some(times), Some((target, _bound))) = (self.attempt_log.last.take(), &self.attempt) {
            self.attempt_log.earlier.push((target.clone(), times));
        }
    }

    /// The finished attempts, in order.
    pub(crate) fn finished_attempts(&self) -> impl Iterator<Item = (&TargetAttempt, AttemptTimes)> {
        let last = self.attempt.as_ref().map(|(target, _bound)| target).zip(self.attempt_log.last);
        self.attempt_log.earlier.iter().map(|(target, times)| (target, *times)).chain(last)
    }

    /// The hops with their upstreams' notes, for records and debug output.
    pub(crate) fn hop_reports<'a>(&self, hops: impl Iterator<Item = &'a Hop>) -> Vec<AttemptRecord> {
        let note = |at: usize| self.notes.iter().find(|(hop, _note)| *hop == at).map(|(_hop, note)| note);
        hops.enumerate().map(|(at, hop)| AttemptRecord::new(hop, note(at))).collect()
    }

    /// The trace context of the attempt with this number.
    pub(crate) fn span_of(&self, attempt: u16) -> TraceContext {
        let call = self.arrival.trace;
        if self.edge.tracer.is_exported(call) { call.nth(attempt) } else { call }
    }

    /// The current attempt as this node saw it, if neither `tail` nor a local upstream reported a hop.
    pub(crate) fn local_hop(&self, tail: &CallTail, now: Mono) -> Option<Hop> {
        let timer = self
            .current_attempt
            .filter(|timer| tail.hops.is_empty() && self.hops.len() == timer.earlier_hops)?;
        let (attempt, _) = self.attempt.as_ref()?;
        let us = |at: Mono| u32::try_from(at.since(timer.started).as_micros()).unwrap_or(u32::MAX);
        let node = &self.edge.node;
        Some(Hop {
            node: node.clone(),
            upstream: self.target_node(&attempt.path).clone(),
            key: self.provider_key.clone(),
            result: match tail.code {
                // A response that had started keeps its status if the client disconnects.
                Some(code) if self.times.head.is_none() || tail.outcome != Outcome::CallerGone => Err(code),
                Some(_) | None => Ok(self.status),
            },
            connected_us: us(timer.connected.unwrap_or(now)),
            first_byte_us: self.times.first_byte.map(us),
            total_us: us(now),
        })
    }

    /// The node that an attempt is sent to.
    pub(crate) fn target_node<'a>(&'a self, path: &'a UpstreamPath) -> &'a Name {
        match path {
            UpstreamPath::Local | UpstreamPath::Direct => &self.edge.node,
            UpstreamPath::Peer(link) | UpstreamPath::Central(link) => &link.node,
        }
    }
}
