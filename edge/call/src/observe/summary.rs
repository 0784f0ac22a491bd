//! The summary of a request that has ended. It only borrows, so a sink that skips the request allocates nothing.

use std::time::Duration;

use base::{Code, Mono, RequestId};
use edge_core::plan::TargetAttempt;
use edge_front::identity::Caller;
use edge_front::ingress::ClientLocation;
use edge_front::rejection::Rejection;
use edge_route::arrival::Arrival;
use edge_route::request::RequestDetails;
use telemetry::record::GuardrailRecord;
use wire::ledger::{Outcome, Receipt};

use crate::admission::AdmissionPermit;
use crate::observe::attempts::AttemptHistory;

/// A request that has ended, as every sink reads it.
#[derive(Clone, Copy, Debug)]
pub struct CallSummary<'a> {
    pub arrival: &'a Arrival,
    /// `None` if authentication failed.
    pub caller: Option<&'a Caller>,
    pub details: &'a RequestDetails,
    pub response: SentResponse,
    pub ended: Mono,
    pub end: CallEnd<'a>,
}

/// How a request ended.
#[derive(Clone, Copy, Debug)]
pub enum CallEnd<'a> {
    /// It was refused, or its client disconnected, before admission.
    Rejected(&'a Rejection),
    /// It got the first response to its idempotency key.
    Replayed,
    /// It was admitted, and is now billed.
    Settled(SettledCall<'a>),
}

/// What only an admitted call has.
#[derive(Clone, Copy, Debug)]
pub struct SettledCall<'a> {
    pub receipt: &'a Receipt,
    pub permit: &'a AdmissionPermit,
    pub attempts: &'a AttemptHistory,
    pub times: &'a CallTimes,
}

/// Timestamps of a call's stages.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallTimes {
    pub admitted: Option<Mono>,
    /// The time at which the call switched to its fallback model.
    pub(crate) fallback_started: Option<Mono>,
    pub head: Option<Mono>,
    pub first_byte: Option<Mono>,
    pub(crate) last_chunk: Option<Mono>,
    pub(crate) longest_gap: Option<Duration>,
    pub(crate) waited_for_credit: bool,
    pub(crate) replica_wait_started: Option<Mono>,
    pub(crate) replica_wait_ended: Option<Mono>,
}

impl CallTimes {
    /// The time that the call has waited for a replica to start, as of `now`.
    pub(crate) fn replica_wait(&self, now: Mono) -> Option<Duration> {
        self.replica_wait_started.map(|started| self.replica_wait_ended.unwrap_or(now).since(started))
    }
}

/// What the client has been sent.
#[derive(Clone, Copy, Debug, Default)]
pub struct SentResponse {
    /// Zero until the response starts.
    pub status: u16,
    pub chunks: u32,
    pub bytes: u64,
    /// The request whose stored response this is.
    pub(crate) replay_of: Option<RequestId>,
    /// The number of times that the stream was continued at another upstream.
    pub continuations: u8,
    /// The reason why an interrupted stream was not continued, although its model allows that.
    pub(crate) not_continued: Option<&'static str>,
}

impl<'a> CallSummary<'a> {
    pub(super) const fn settled(&self) -> Option<SettledCall<'a>> {
        if let CallEnd::Settled(settled) = self.end { Some(settled) } else { None }
    }

    pub(super) fn outcome(&self) -> Outcome {
        match self.end {
            CallEnd::Rejected(rejection) => outcome(rejection.code()),
            CallEnd::Replayed => Outcome::Complete,
            CallEnd::Settled(settled) => settled.receipt.outcome,
        }
    }

    pub(super) fn code(&self) -> Option<Code> {
        match self.end {
            CallEnd::Rejected(rejection) => Some(rejection.code()),
            CallEnd::Replayed => None,
            CallEnd::Settled(settled) => settled.receipt.code,
        }
    }

    /// Whether this is one response of a realtime session that goes on.
    pub(super) fn is_instalment(&self) -> bool {
        self.settled().is_some_and(|settled| settled.receipt.request != self.arrival.request)
    }

    /// The target of the last attempt.
    pub(super) fn target(&self) -> Option<&'a TargetAttempt> {
        self.settled()?.attempts.target()
    }

    pub(super) fn duration(&self) -> Duration {
        self.ended.since(self.arrival.started)
    }

    pub(super) fn time_to_first_byte(&self) -> Option<Duration> {
        Some(self.settled()?.times.first_byte?.since(self.arrival.started))
    }

    pub(super) fn country(&self) -> Option<String> {
        match self.arrival.connection.location {
            ClientLocation::Country(country) => Some(country.as_str().to_owned()),
            ClientLocation::Unknown | ClientLocation::Stored | ClientLocation::StoredFrom(_) => None,
        }
    }

    pub(super) fn guardrails(&self) -> Vec<GuardrailRecord> {
        self.details.policy.as_ref().map(|policy| policy.guardrail_records()).unwrap_or_default()
    }

    pub(super) fn prompts(&self) -> Vec<String> {
        self.details.policy.as_ref().map(|policy| policy.prompt_versions()).unwrap_or_default()
    }
}

impl SettledCall<'_> {
    /// Whether the call completed without a failed hop.
    pub(super) fn is_faultless(&self) -> bool {
        self.receipt.outcome == Outcome::Complete && self.attempts.hops.iter().all(|hop| hop.result.is_ok())
    }
}

/// The outcome of a call that was not admitted.
pub(super) fn outcome(code: Code) -> Outcome {
    if code == Code::CallerGone { Outcome::CallerGone } else { Outcome::Failed }
}
