//! The events of a background response, which any number of clients read at their own pace.

use std::fmt;

use bytes::Bytes;
use dialect::openai::responses::background::{self, EventSummary};
use edge_front::ingress::{BodyEnd, ResponseBody};
use edge_route::context::NodeContext;
use egress::{BodyBuffer, MemoryBudget};
use json::framing::sse;
use tokio::sync::watch;
use wire::call::BackgroundMode;

/// The most bytes of events that one response keeps.
const MAX_BYTES: usize = 64 << 20;
/// The bytes that an ended response counts in addition to its events.
const OVERHEAD_BYTES: usize = 4_096;

/// A response's events. It always has the first and the final one, and those between them as far as they fit.
pub(super) struct EventLog {
    /// The latest response object.
    response: Bytes,
    /// The events by sequence number.
    events: Vec<Bytes>,
    last: Option<Bytes>,
    is_full: bool,
    bytes: usize,
    reservation: BodyBuffer,
}

impl EventLog {
    /// A response that is only polled keeps no events between the first and the final one.
    pub(super) fn new(mode: BackgroundMode, memory: &MemoryBudget) -> Self {
        let is_full = mode == BackgroundMode::Polled;
        Self {
            response: Bytes::new(),
            events: Vec::new(),
            last: None,
            is_full,
            bytes: 0,
            reservation: memory.buffer(),
        }
    }

    pub(super) const fn has_begun(&self) -> bool {
        !self.events.is_empty()
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.last.is_some()
    }

    /// The response object that a poll gets.
    pub(super) fn response(&self) -> Bytes {
        if self.has_ended() {
            self.response.clone()
        } else {
            background::with_status(&self.response, "in_progress", None)
        }
    }

    /// Adds whole events.
    pub(super) fn push(&mut self, events: &Bytes) {
        for event in sse::split_events(events) {
            let Some(summary) = EventSummary::of(&event).filter(|_summary| !self.has_ended()) else {
                continue;
            };
            if let Some(response) = summary.response {
                self.response = response;
            }
            let bytes = self.bytes + event.len();
            self.is_full = self.is_full || bytes > MAX_BYTES || self.reservation.reserve(bytes).is_err();
            if summary.is_final {
                (self.last, self.bytes) = (Some(event), bytes);
            } else if !self.is_full || self.events.is_empty() {
                self.events.push(event);
                self.bytes = bytes;
            }
        }
    }

    /// Ends a response that has no final event with `failure`. Returns whether the log fits into the `ended` budget.
    pub(super) fn close(&mut self, failure: &str, ended: &MemoryBudget) -> bool {
        if !self.has_ended() {
            let failed = background::with_status(&self.response, "failed", Some(failure));
            self.push(&background::final_event(self.events.len() as u64, &failed));
        }
        let Ok(reservation) = ended.reserve(self.bytes + self.response.len() + OVERHEAD_BYTES) else {
            return false;
        };
        self.reservation = reservation;
        true
    }

    /// The event with this number or else the final one, and whether it is the final one.
    fn event(&self, number: u64) -> Option<(Bytes, bool)> {
        let kept = usize::try_from(number).ok().and_then(|index| self.events.get(index));
        kept.map(|event| (event.clone(), false)).or_else(|| Some((self.final_event(number)?, true)))
    }

    /// A client may have seen higher numbers before the response was resumed, and SDKs skip events up to those.
    fn final_event(&self, min_number: u64) -> Option<Bytes> {
        let last = self.last.as_ref()?;
        let is_behind = self.is_full && EventSummary::of(last)?.number < Some(min_number);
        Some(if is_behind { background::final_event(min_number, &self.response) } else { last.clone() })
    }
}

/// Shows no events, which hold a user's content.
impl fmt::Debug for EventLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EventLog({} bytes)", self.bytes)
    }
}

/// A stream of the events from the number `next` on.
pub(super) fn read(node: &NodeContext, mut log: watch::Receiver<EventLog>, mut next: u64) -> ResponseBody {
    let host = node.host.clone();
    let keep_alive = node.limits.keep_alive;
    ResponseBody::streaming(&node.stall_monitor, move |sender| async move {
        loop {
            let waiting = async { log.wait_for(|log| log.event(next).is_some()).await.ok()?.event(next) };
            let found = host.timeout(keep_alive, waiting).await;
            match found {
                Ok(Some((event, is_final))) => {
                    sender.send(event).await;
                    if is_final {
                        return BodyEnd::Complete;
                    }
                    next += 1;
                }
                Ok(None) => return BodyEnd::Aborted,
                Err(_elapsed) => sender.send(Bytes::from_static(b": keep-alive\n\n")).await,
            }
        }
    })
}
