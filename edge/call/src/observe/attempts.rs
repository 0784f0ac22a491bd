//! The attempts of a call, from which every record takes its own view of them.

use base::{Code, Mono, Name};
use dialect::ClientApi;
use dialect::canon::LossReport;
use edge_core::bound::CostBound;
use edge_core::plan::{TargetAttempt, UpstreamPath};
use telemetry::record::{AttemptRecord, OverheadRecord};
use wire::call::{AttemptNote, Hop};

/// The attempts of a call so far.
#[derive(Debug)]
pub struct AttemptHistory {
    /// Whether the last attempt's complete answer had no output.
    pub(crate) is_answer_empty: bool,
    /// The last attempt and its cost bound.
    pub last: Option<(TargetAttempt, CostBound)>,
    pub count: u16,
    /// Fields that the last attempt's API could not carry.
    pub losses: LossReport,
    /// The provider key of the last attempt, if it was reported.
    pub provider_key: Option<Name>,
    /// The replica that has answered, if it may have stored the response.
    pub replica: Option<Name>,
    /// The id that the upstream gave to the last attempt.
    pub upstream_request_id: Option<String>,
    pub hops: Vec<Hop>,
    /// Failed attempts that providers may bill.
    pub overhead: Vec<OverheadRecord>,
    /// Upstreams' error notes, each with the index of its hop.
    pub notes: Vec<(usize, AttemptNote)>,
    /// Set once the last attempt has ended. Kept apart from `earlier`, so that a single attempt allocates nothing.
    pub(crate) last_times: Option<AttemptTimes>,
    earlier: Vec<(TargetAttempt, AttemptTimes)>,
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

impl Default for AttemptHistory {
    fn default() -> Self {
        Self {
            last: None,
            count: 0,
            losses: ClientApi::Openai.losses(),
            provider_key: None,
            replica: None,
            upstream_request_id: None,
            hops: Vec::new(),
            overhead: Vec::new(),
            notes: Vec::new(),
            last_times: None,
            is_answer_empty: false,
            earlier: Vec::new(),
        }
    }
}

impl AttemptHistory {
    /// The target of the last attempt.
    pub fn target(&self) -> Option<&TargetAttempt> {
        self.last.as_ref().map(|(target, _bound)| target)
    }

    /// The records of the hops that have ended.
    pub fn records(&self) -> Vec<AttemptRecord> {
        self.hop_reports(self.hops.iter())
    }

    /// Keeps the finished attempt with its target, before the next replaces that.
    pub(crate) fn archive(&mut self) {
        if let (Some(times), Some((target, _bound))) = (self.last_times.take(), &self.last) {
            self.earlier.push((target.clone(), times));
        }
    }

    /// The finished attempts, in order.
    pub(crate) fn finished(&self) -> impl Iterator<Item = (&TargetAttempt, AttemptTimes)> {
        let last = self.last.as_ref().map(|(target, _bound)| target).zip(self.last_times);
        self.earlier.iter().map(|(target, times)| (target, *times)).chain(last)
    }

    /// The hops with their upstreams' notes, for records and debug output.
    pub(crate) fn hop_reports<'a>(&self, hops: impl Iterator<Item = &'a Hop>) -> Vec<AttemptRecord> {
        AttemptRecord::list(hops, &self.notes)
    }

    /// The provider, when the last attempt went to one.
    pub fn provider(&self) -> Option<Name> {
        let (attempt, _) = self.last.as_ref()?;
        attempt.candidate.model.provider.clone().filter(|_| attempt.path.is_provider())
    }
}

/// The node that serves an attempt of the edge `own`.
pub(crate) fn target_node<'a>(path: &'a UpstreamPath, own: &'a Name) -> &'a Name {
    match path {
        UpstreamPath::Local | UpstreamPath::Direct => own,
        UpstreamPath::Peer(link) | UpstreamPath::Central(link) => &link.node,
    }
}
