//! Follows a call that takes part in a rollout, and reports what became of it at the model of its arm.

use std::time::Duration;

use base::{Blame, Code, Mono};
use bytes::Bytes;
use canary::{Answer, Observation};
use edge_core::plan::ModelCandidate;
use edge_route::routing::CallRoute;
use edge_route::routing::rollouts::RolloutCall;
use wire::catalog::Operation;
use wire::ledger::{Outcome, Receipt};
use wire::rollout::{Arm, RolloutArm};

use super::OpenCall;
use super::answer_check::AnswerCheck;

/// An edge that has not heard from central for this long judges its own counts.
const CUT_OFF_AFTER: Duration = Duration::from_secs(2);
/// The speed of a shorter output says little.
const MIN_TIMED_TOKENS: u32 = 8;

/// The attempts of one call at the models of a rollout.
#[derive(Debug)]
pub(super) struct RolloutProbe {
    call: RolloutCall,
    /// Whether an attempt was made at either model.
    is_reached: bool,
    /// Whether the arm's model was still a candidate at the last choice. If it was not, the call was never its to serve.
    is_expected: bool,
    /// The last attempt's start and the index of its first hop, while it is at the arm's model and has not failed.
    attempt: Option<(Mono, usize)>,
    /// Whether the arm's model failed an attempt, and whether it rejected one as the client's fault.
    has_failed: bool,
    has_rejected: bool,
    answer: AnswerCheck,
}

/// Whether an error counts against a model: not if the client or this node caused it.
const fn is_models_fault(code: Code) -> bool {
    !matches!(code.blame(), Blame::Caller | Blame::Node)
}

impl OpenCall {
    /// Notes that `model` is chosen for the next attempt. The first rollout that the call reaches is the one observed.
    pub(super) fn enter_rollout(&mut self, route: &CallRoute, model: &ModelCandidate) {
        let Some(call) = route.rollout_at(model) else { return };
        let probe = self.rollout.get_or_insert_with(|| {
            Box::new(RolloutProbe {
                call: call.clone(),
                is_reached: false,
                is_expected: false,
                attempt: None,
                has_failed: false,
                has_rejected: false,
                answer: AnswerCheck::default(),
            })
        });
        probe.is_expected = route.has_model(probe.call.model());
    }

    pub(super) fn begin_rollout_attempt(&mut self, model: &ModelCandidate) {
        let Some(probe) = &mut self.rollout else { return };
        probe.is_reached |= probe.call.involves(model.index);
        probe.attempt =
            (model.index == probe.call.model()).then(|| (self.services.now(), self.attempts.hops.len()));
    }

    pub(super) fn fail_rollout_attempt(&mut self, code: Code) {
        // A client's own account says nothing about either model.
        if matches!(code, Code::InvalidClientCredential | Code::ClientCredentialLimited) {
            self.rollout = None;
        }
        // A call that runs out of time was waiting, like one whose client leaves.
        if let Some(probe) =
            self.rollout.as_mut().filter(|_| !matches!(code, Code::DeadlineExceeded | Code::CallerGone))
            && probe.attempt.take().is_some()
        {
            probe.has_failed |= is_models_fault(code);
            probe.has_rejected |= code.blame() == Blame::Caller;
        }
    }

    /// Reads whole `events` of the target's stream.
    pub(super) fn check_events(&mut self, events: &Bytes) {
        let Some((attempt, _)) = self.attempts.last.as_ref().filter(|_| self.rollout.is_some()) else {
            return;
        };
        let api = egress::target_of(attempt.candidate.model.dialect);
        if let Some(answer) = self.rollout_answer() {
            answer.add_events(api, events);
        }
    }

    /// Reads a buffered response in the client's API.
    pub(super) fn check_body(&mut self, body: &[u8]) {
        let api = self.arrival.target.form.api;
        if let Some(answer) = self.rollout_answer() {
            answer.add_body(api, body);
        }
    }

    /// The check of the response's content, if the arm's model gives a chat response that is being judged.
    fn rollout_answer(&mut self) -> Option<&mut AnswerCheck> {
        let probe = self
            .rollout
            .as_mut()
            .filter(|probe| probe.attempt.is_some() && !probe.call.rollout.is_promoted)?;
        (self.arrival.operation == Operation::Chat).then_some(&mut probe.answer)
    }

    /// The call's arm, for its receipt.
    pub(super) fn rollout_arm(&self) -> Option<RolloutArm> {
        let call = &self.rollout.as_ref().filter(|probe| probe.is_reached)?.call;
        Some(RolloutArm { rollout: call.rollout.name.clone(), arm: call.assignment.arm })
    }

    /// Counts the settled call for its rollout. A continued stream counts once, when it is first cut.
    pub(super) fn report_to_rollout(&self, receipt: &Receipt) {
        let Some(probe) = self.rollout.as_deref().filter(|probe| probe.is_reached && self.segments.is_none())
        else {
            return;
        };
        // A client that chooses its own region or timeouts could make either arm look bad.
        if self.arrival.overrides.region().is_some() || self.arrival.overrides.has_timeouts() {
            return;
        }
        let services = &self.services;
        let now = self.services.now();
        let Some(outcome) = self.rollout_outcome(probe, receipt, now) else { return };
        // The serving node may have tried other replicas first.
        let hops =
            probe.attempt.and_then(|(_began, first)| self.attempts.hops.get(first..)).unwrap_or_default();
        let earlier = hops.split_last().map_or(hops, |(_last, earlier)| earlier);
        let has_failed_attempt =
            probe.has_failed || earlier.iter().any(|hop| hop.result.is_err_and(is_models_fault));
        let RolloutCall { tracker, rollout, assignment, .. } = &probe.call;
        tracker.record(
            (rollout, *assignment),
            &Observation { is_stream: self.details.stream, has_failed_attempt, outcome },
            &services.node.metrics.rollouts,
            services.node.snapshots.age(now) > CUT_OFF_AFTER,
        );
    }

    /// `None` if the call says nothing about the arm's model.
    fn rollout_outcome(&self, probe: &RolloutProbe, receipt: &Receipt, now: Mono) -> Option<canary::Outcome> {
        let Some((began, _first_hop)) = probe.attempt else {
            let responder = self.attempts.last.as_ref().filter(|_| self.times.head.is_some());
            let is_replaced = probe.call.assignment.arm == Arm::Canary
                && responder.is_some_and(|(attempt, _)| attempt.candidate.index == probe.call.baseline);
            // A request that the baseline accepts was not the client's fault.
            if is_replaced && (probe.has_failed || probe.has_rejected || probe.is_expected) {
                return Some(canary::Outcome::Replaced);
            }
            return probe.has_failed.then_some(canary::Outcome::Failed);
        };
        let Some(first_byte) = self.times.first_byte.or(self.times.head) else {
            return Some(canary::Outcome::Abandoned(now.since(began)));
        };
        let after = first_byte.since(began);
        Some(match receipt.outcome {
            Outcome::Complete => canary::Outcome::Complete(after, self.measure_answer(probe, receipt)),
            Outcome::Cut if receipt.code.is_none_or(is_cut_by_model) => canary::Outcome::Cut(after),
            Outcome::Cut | Outcome::CallerGone | Outcome::Failed | Outcome::Lost => {
                canary::Outcome::Stopped(after)
            }
        })
    }

    fn measure_answer(&self, probe: &RolloutProbe, receipt: &Receipt) -> Answer {
        let tokens = u32::try_from(receipt.usage.output.0).ok().filter(|tokens| *tokens >= MIN_TIMED_TOKENS);
        let times = self.times.first_byte.zip(self.times.last_chunk).filter(|_| self.details.stream);
        Answer {
            time_per_token: times.zip(tokens).map(|((first, last), tokens)| last.since(first) / (tokens - 1)),
            cost: receipt.price_from.map(|_priced| receipt.cost),
            ..probe.answer.result()
        }
    }
}

const fn is_cut_by_model(code: Code) -> bool {
    matches!(code.blame(), Blame::Upstream | Blame::Mesh)
}
