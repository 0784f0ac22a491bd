//! Hedging and failover of an attempt before its first byte. Three futures race, and the losers are cancelled
//! by being dropped:
//!
//! - The original attempt.
//! - Failover: if its node goes silent and the call has another working path, the attempt fails: at once if it was
//!   sent into the silence, and otherwise after [`MAX_SILENCE`], because the upstream may be working on it. Without
//!   another path, only an attempt that was sent into the silence fails, after [`LAST_PATH_SILENCE`].
//! - A second copy in another region. It is sent after the router's hedge delay if the hedge budget allows. Otherwise
//!   it is sent once the attempt is overdue, if another region is predicted to be faster and the retry budget allows.
//!
//! The first response wins, and the client is billed only for that one. If the second copy fails, the original
//! continues. Copies are never sent to or from a provider, which would bill both.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Mono};
use edge_core::plan::{NodeLink, UpstreamPath};
use edge_link::regions::{InFlightGuard, PlannedAttempt};
use edge_route::routing::CallRoute;
use egress::{CallError, CallResult, Payload, UpstreamResponse};
use wire::call::{CallHead, CallPurpose};

use super::{Dispatcher, unreachable};
use crate::settle::CallState;

/// Interval at which a call to a silent node checks its detour, or looks for another path.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a call that a node may have received outlasts that node's silence, if it has another path: an outage of
/// 4 s, the next probe and its round trip.
const MAX_SILENCE: Duration = Duration::from_millis(4_500);
/// The silence after which a call that its node has not acknowledged fails, although it has no other path.
const LAST_PATH_SILENCE: Duration = Duration::from_secs(2);
/// Such a call waits at least this long, in which a node that has just returned is noticed.
const LAST_PATH_MIN_WAIT: Duration = Duration::from_millis(500);
/// A running node acknowledges a packet within this time: twice QUIC's maximum delay.
const ACK_DELAY: Duration = Duration::from_millis(50);

impl Dispatcher {
    pub(super) async fn send_hedged(
        &self,
        (planned, in_flight): (&mut PlannedAttempt, &mut Option<InFlightGuard>),
        (head, body): (CallHead, Payload),
        route: &mut CallRoute,
        state: &mut CallState,
    ) -> CallResult {
        let copy = body.parts().filter(|_| {
            planned.can_hedge(&head) && head.retries != Some(0) && head.purpose != CallPurpose::Shadow
        });
        let copy = copy
            .map(|_parts| Box::new((CallHead { attempt: head.attempt + 1, ..head.clone() }, body.clone())));
        let (second, second_in_flight, reply) = tokio::select! {
            biased;
            exchange = self.send(&planned.attempt.path, (head, body), Some(state)) => return exchange,
            failed = self.wait_for_broken_path(&planned.attempt.path, route) => return Err(failed),
            Some(won) = async { Box::pin(self.send_hedge(planned, *copy?)).await } => won,
        };
        self.regions.metrics.record_move("won");
        state.on_attempt_failed(&CallError::aborted(
            Code::UpstreamTimeout,
            "Another region responded first.",
            true,
        ));
        if let Some((bound, open)) = route.bound(&second.attempt.candidate).zip(state.view()) {
            state.begin_attempt(&second.attempt, *bound, open.attempts.losses.clone());
            // The response has already started, so it continues even if it cannot be recorded.
            state.record_intent(false);
        }
        route.trace_failure(Code::UpstreamTimeout);
        route.trace_attempt(&second);
        (*planned, *in_flight) = (second, second_in_flight);
        Ok(reply)
    }

    /// Waits until the path is broken, and the call has a working alternative or should not wait longer.
    async fn wait_for_broken_path(&self, path: &UpstreamPath, route: &mut CallRoute) -> Box<CallError> {
        let Some(link) = path.node().filter(|_link| self.own_relay_at(path).is_none()) else {
            return pending().await;
        };
        let sent = self.host.now();
        let is_connected = || self.links.live(link.first_hop()).is_some();
        let was_connected = is_connected();
        let mut detour_lost = None::<Mono>;
        let mut silences = self.regions.watch_silent_nodes();
        loop {
            let silent = silences.borrow_and_update().clone();
            if !silent.contains(&link.node) && !silent.contains(link.first_hop()) {
                detour_lost = None;
                if silences.changed().await.is_err() {
                    return pending().await;
                }
                continue;
            }
            let links = self.view.load();
            let is_same = |other: &Arc<NodeLink>| other.node == link.node && other.via == link.via;
            let now = self.host.now();
            detour_lost = (!links.routes(link.role).any(is_same)).then(|| detour_lost.unwrap_or(now));
            let silence = self.regions.silence(link.first_hop());
            let exact = self.links.live(link.first_hop()).and_then(|live| live.since_acknowledged());
            let is_unacknowledged = exact.unwrap_or(silence) >= now.since(sent) + ACK_DELAY;
            let is_broken = if silent.contains(link.first_hop()) {
                is_unacknowledged || silence >= MAX_SILENCE || base::mutant!(SuspectLinkAbandoned)
            } else {
                detour_lost.is_some_and(|lost| now >= lost + MAX_SILENCE)
            };
            // Links that were cut together fall silent a moment apart, so one that is nearly silent is no alternative.
            let works = |other: &NodeLink| {
                !silent.contains(other.first_hop()) && !self.regions.is_nearly_silent(other.first_hop())
            };
            if is_broken && route.next(&links.only(works), &self.regions).is_some() {
                self.regions.metrics.record_move("evacuated");
                return unreachable(link, true);
            }
            if is_unacknowledged && silence >= LAST_PATH_SILENCE && now.since(sent) >= LAST_PATH_MIN_WAIT {
                // A call that still waits for its dial has cost nothing.
                return unreachable(link, was_connected || is_connected());
            }
            self.host.sleep(RECHECK_INTERVAL).await;
        }
    }

    /// Sends a second copy when the first is late and returns its response: as a hedge, or else later as a retry, each
    /// within its budget.
    async fn send_hedge(
        &self,
        first: &PlannedAttempt,
        (mut head, body): (CallHead, Payload),
    ) -> Option<(PlannedAttempt, Option<InFlightGuard>, UpstreamResponse)> {
        let began = self.host.now();
        let (hedge, timeout) = first.delays()?;
        let mut second = None;
        if let Some(hedge) = hedge.filter(|hedge| *hedge < timeout) {
            self.host.sleep(hedge).await;
            second = self.regions.hedge(first).inspect(|_| self.regions.metrics.record_move("hedged"));
        }
        if second.is_none() {
            self.host.sleep_until(began + timeout).await;
            let sooner = self
                .regions
                .faster_region(first, timeout)
                .filter(|_| self.retry_budget.lock().try_withdraw(self.host.now()));
            second = sooner.inspect(|_| self.regions.metrics.record_move("overdue"));
        }
        let second = second?;
        let elapsed_ms = u32::try_from(self.host.now().since(began).as_millis()).ok()?;
        head.timeouts.total_ms = head.timeouts.total_ms.checked_sub(elapsed_ms)?;
        let mut in_flight = self.regions.begin(&second, &head);
        let sent = self.send(&second.attempt.path, (head, body), None).await;
        let reply = sent
            .inspect_err(|failed| in_flight.iter_mut().for_each(|in_flight| in_flight.record_failure(failed)))
            .ok()?;
        Some((second, in_flight, reply))
    }
}
