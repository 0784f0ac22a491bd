//! Bills a stream that several upstreams served in turn, one segment each.
//!
//! The client pays for the prompt once and for each output token once, from its original hold. A provider bills each
//! segment in full, with the resent text as input. Its budgets therefore hold for each segment and pay all of it, and
//! whatever the client does not pay for is overhead.

use base::{Code, Mono, Name, NanoUsd, Tokens, Usage};
use dialect::prefill::{CarriedUsage, Prefill, StreamSplicer};
use edge_core::bound::{CallSize, CostBound};
use edge_core::plan::TargetAttempt;
use edge_route::convert::{OutboundCall, ParsedCall};
use egress::CallProgress;
use wire::call::{CallPurpose, CallTail};
use wire::catalog::policy::PrefillStyle;
use wire::ledger::Outcome;

use super::bill::amount;
use super::{CallBill, CallState, OpenCall, ended};

/// Tokens that a chat template may add around a prefill.
const PREFILL_FRAMING: u64 = 64;

/// An upstream is taken to send one token per delta while the count of the text is at most this percentage of the
/// deltas: with the model's tokenizer, and with an estimate from characters.
const MAX_PERCENT_COUNTED: u64 = 105;
const MAX_PERCENT_ESTIMATED: u64 = 200;

/// The interrupted segments of a stream.
#[derive(Debug)]
pub(super) struct ClosedSegments {
    carried: CarriedUsage,
    /// Set from the end of one segment until the next one starts.
    prefill: Option<Prefill>,
    failed_replicas: Vec<Name>,
    /// The bound of the client's own request, which its budgets hold.
    first_bound: CostBound,
    /// The bound of the request with the prefill, which its provider's budgets hold.
    next_bound: CostBound,
    /// The attempt and the provider key that served the last segment.
    served: (TargetAttempt, Option<Name>),
}

impl CallState {
    /// Keeps what another attempt needs after the response has started.
    pub fn allow_continuation(&mut self) {
        if let Some(open) = &mut self.0 {
            open.may_continue = true;
        }
    }

    /// The usage that the client owes if the current segment ends with `tail`.
    pub fn usage_until_cut(&self, tail: &CallTail, splicer: &StreamSplicer) -> Option<CarriedUsage> {
        let open = self.view()?;
        let (_attempt, bound) = open.attempts.last.as_ref()?;
        let now = open.services.now();
        let estimate = open.estimated_usage(tail, now);
        let text_bytes = splicer.text_bytes();
        let output = open.segment_output(tail, estimate.output, splicer.deltas());
        let reported = splicer.prompt().or(tail.usage).filter(|usage| usage.input > Tokens(0));
        let segment =
            open.complete_usage(Usage { output, reported_cost: None, ..reported.unwrap_or(estimate) }, now);
        let mut carried = match &open.segments {
            Some(closed) => CarriedUsage { usage: closed.carried.with_output(segment), ..closed.carried },
            None => CarriedUsage {
                usage: segment,
                is_prompt_reported: reported.is_some(),
                text_bytes,
                max_input: bound.input,
                max_output: bound.capped_output(),
            },
        };
        (carried.text_bytes, carried.usage.output) =
            (text_bytes, carried.usage.output.min(Tokens(text_bytes)));
        Some(carried)
    }

    /// Ends the current segment with `tail`. From here on the client owes `carried`, whatever follows, and attempts
    /// carry `prefill`.
    pub fn close_segment(
        &mut self,
        call: &ParsedCall,
        tail: &CallTail,
        carried: CarriedUsage,
        prefill: Prefill,
    ) {
        let Some(open) = self.0.as_deref_mut() else { return };
        let (Some((attempt, bound)), now) = (open.attempts.last.clone(), open.services.now()) else { return };
        let overhead = open.segment_overhead(&carried.usage, tail, now);
        open.finish_attempt(tail, now);
        if let Some(overhead) = overhead {
            open.pay_overhead(&overhead, tail.outcome, tail.code);
        }
        let cut = open.receipt(&CallBill::of_usage(open, carried.usage, true, true), tail.outcome, tail.code);
        open.report_to_rollout(&cut);
        open.report_to_routing(&cut);
        let (first_bound, mut failed_replicas) = match open.segments.take() {
            Some(closed) => (closed.first_bound, closed.failed_replicas),
            None => (bound, Vec::new()),
        };
        let replica = tail.hops.last().filter(|_hop| !attempt.path.is_provider());
        failed_replicas.extend(replica.map(|hop| hop.upstream.clone()));
        let model = &attempt.candidate.model;
        let size = with_prefill(call.size(model), &carried);
        let next_bound = CostBound::of(&size, call.operation(), model, true, open.arrival.at);
        open.resize_provider_holds(&attempt, &next_bound);
        let prefill = Some(prefill);
        let served = (attempt, open.attempts.provider_key.clone());
        let closed = ClosedSegments { carried, prefill, failed_replicas, first_bound, next_bound, served };
        (open.segments, open.billing.output) = (Some(Box::new(closed)), Some(open.new_output()));
        (open.current.in_flight, open.current.progress) = (None, CallProgress::Unknown);
        open.end_intent();
    }

    /// Records that an upstream has started the next segment. Returns the continuation's number, from 1.
    pub fn begin_segment(&mut self) -> u8 {
        let Some(open) = self.0.as_deref_mut() else { return 0 };
        if let Some((attempt, _bound)) = &open.attempts.last {
            open.services.reporter.metrics.answered(&attempt.path);
        }
        if let Some(closed) = &mut open.segments {
            closed.prefill = None;
            open.response.continuations = open.response.continuations.saturating_add(1);
        }
        open.response.continuations
    }

    /// Records why an interrupted stream was not continued.
    pub fn set_not_continued(&mut self, reason: &'static str) {
        if let Some(open) = &mut self.0 {
            open.response.not_continued = Some(reason);
        }
    }

    /// Returns the tail to settle with if no upstream continues a stream that was cut with `code`. The receipt names the
    /// upstream that served last, unless the client's own timeout left an attempt that may be billed.
    pub fn abandon_stream(&mut self, code: Code) -> CallTail {
        if let Some(open) = self.0.as_deref_mut() {
            if let Some(tail) = open.current.timed_out.take() {
                return CallTail { outcome: Outcome::Cut, ..*tail };
            }
            if let Some(closed) = &open.segments {
                let (attempt, provider_key) = closed.served.clone();
                (open.attempts.last, open.attempts.provider_key) =
                    (Some((attempt, closed.first_bound)), provider_key);
            }
        }
        ended(Outcome::Cut, code, false)
    }
}

fn with_prefill(size: CallSize, carried: &CarriedUsage) -> CallSize {
    let resent = carried.usage.output;
    let most = Tokens(carried.text_bytes.saturating_add(PREFILL_FRAMING));
    CallSize {
        input: size.input.map(|input| input.saturating_add(most)),
        likely: size.likely.saturating_add(resent),
        cap: carried.max_output.map(|cap| Tokens(cap.0.saturating_sub(resent.0).max(1))),
        ..size
    }
}

impl OpenCall {
    /// Whether a segment has ended and no later one has started.
    pub fn is_between_segments(&self) -> bool {
        self.segments.as_ref().is_some_and(|closed| closed.prefill.is_some())
    }

    /// The replicas that failed during the stream.
    pub fn failed_replicas(&self) -> &[Name] {
        self.segments.as_ref().map_or(&[], |closed| closed.failed_replicas.as_slice())
    }

    /// The usage of the closed segments.
    pub(super) fn carried_usage(&self) -> Option<Usage> {
        self.segments.as_ref().map(|closed| closed.carried.usage)
    }

    /// The bound of an attempt whose request, without any prefill, has `bound`.
    pub(super) fn attempt_bound(&self, bound: CostBound) -> CostBound {
        self.segments.as_ref().map_or(bound, |closed| closed.next_bound)
    }

    /// The bound of the client's own request.
    pub(super) fn first_bound(&self) -> Option<&CostBound> {
        let of_attempt = self.attempts.last.as_ref().map(|(_attempt, bound)| bound);
        self.segments.as_ref().map(|closed| &closed.first_bound).or(of_attempt)
    }

    /// The text so far, between two segments.
    pub fn prefill(&self) -> Option<&Prefill> {
        self.segments.as_ref()?.prefill.as_ref()
    }

    /// Marks an attempt between two segments as a continuation. Its response is not translated, because the stream's own
    /// translator goes on.
    pub(crate) fn mark_continuation(&self, outbound: &mut OutboundCall) {
        let Some(closed) = self.segments.as_ref().filter(|closed| closed.prefill.is_some()) else { return };
        let head = &mut outbound.head;
        (head.tokens, head.input) = (closed.next_bound.likely_tokens(), closed.next_bound.likely);
        head.purpose = CallPurpose::Continuation(closed.failed_replicas.clone());
        outbound.translation = None;
    }

    /// The client's bill for a stream with closed segments, and the overhead of its last segment.
    pub(super) fn bill_segments(&self, tail: &CallTail, ended: Mono) -> Option<(CallBill, Option<CallBill>)> {
        let ((attempt, _bound), closed) = self.attempts.last.as_ref().zip(self.segments.as_ref())?;
        let carried = &closed.carried;
        let has_segment = self.current.timer.is_some() && tail.reached_upstream;
        let reported = self.final_usage(tail).filter(|_usage| has_segment);
        let mut usage = match reported.map(|usage| self.complete_usage(usage, ended)) {
            Some(last) if base::mutant!(ResentTextBilled) => {
                Usage { input: last.input, ..carried.with_report(last) }
            }
            Some(last) => carried.with_report(last),
            None if has_segment => {
                carried.with_output(self.complete_usage(self.estimated_usage(tail, ended), ended))
            }
            None => carried.usage,
        };
        usage.busy_ms = usage.busy_ms.min(attempt.candidate.model.timeouts.total_ms);
        let mut bill =
            CallBill::of_usage(self, usage, reported.is_none() || !carried.is_prompt_reported, true);
        // A provider's budgets pay for each segment with its overhead.
        bill.actual.retain(|(budget, _amount)| {
            !self.permit.payers.iter().any(|payer| payer.id() == *budget && payer.is_of_provider())
        });
        Some((bill, self.segment_overhead(&usage, tail, ended).filter(|_overhead| has_segment)))
    }

    /// The output tokens of an interrupted segment whose text was counted or estimated as `counted`.
    fn segment_output(&self, tail: &CallTail, counted: Tokens, deltas: u64) -> Tokens {
        let Some((attempt, _bound)) = &self.attempts.last else { return counted };
        let model = &attempt.candidate.model;
        let is_within = |percent: u64| counted.0.saturating_mul(100) <= deltas.saturating_mul(percent);
        let is_token_per_delta = match model.policy.continuation.map(|settings| settings.prefill) {
            None | Some(PrefillStyle::Anthropic) => false,
            Some(_openai) if self.services.node.token_counter.tokenizer(model).is_some() => {
                is_within(MAX_PERCENT_COUNTED)
            }
            Some(PrefillStyle::LlamaCpp) => true,
            // vLLM merges the tokens that are ready when it writes.
            Some(PrefillStyle::Vllm) => is_within(MAX_PERCENT_ESTIMATED),
        };
        let output = match self.final_usage(tail) {
            Some(running) => running.output,
            None if is_token_per_delta => Tokens(deltas),
            None => counted,
        };
        output.max(Tokens(deltas))
    }

    /// The amount that a provider may bill for the current segment, beyond the growth of the client's usage to `total`.
    fn segment_overhead(&self, total: &Usage, tail: &CallTail, ended: Mono) -> Option<CallBill> {
        let (attempt, _bound) = self.attempts.last.as_ref().filter(|_| self.attempts.provider().is_some())?;
        let cost_of = |usage: &Usage| self.price().map_or(NanoUsd(0), |price| price.cost(usage));
        let reported = self.final_usage(tail).filter(|_usage| self.is_finished(tail));
        let (whole, whole_cost) = match reported.map(|usage| self.complete_usage(usage, ended)) {
            Some(usage) => (usage, cost_of(&usage)),
            None => self.worst_case(tail, true, ended)?,
        };
        let earlier = self.carried_usage();
        let before = earlier.unwrap_or_default();
        let before_cost = earlier.as_ref().map_or(NanoUsd(0), cost_of);
        let beyond = |whole: u64, before: u64, total: u64| whole.saturating_add(before).saturating_sub(total);
        let usage = Usage::of_text(
            Tokens(beyond(whole.input.0, before.input.0, total.input.0)),
            Tokens(beyond(whole.output.0, before.output.0, total.output.0)),
        );
        let cost = NanoUsd(beyond(whole_cost.0, before_cost.0, cost_of(total).0));
        let actual = self.permit.payers.iter().filter(|payer| payer.pays_overhead(attempt)).map(|payer| {
            // The overhead exceeds the whole segment if its report lowers the client's earlier estimate.
            let (usage, cost) = if payer.pays(attempt) { (&whole, whole_cost) } else { (&usage, cost) };
            (payer.id(), amount(payer.budget.unit, usage, cost))
        });
        let price_from = self.price().map(|price| price.from);
        Some(CallBill { actual: actual.collect(), usage, estimated: reported.is_none(), price_from, cost })
    }

    /// Releases the holds of provider budgets, and sets what they must hold before the next attempt at the provider.
    fn resize_provider_holds(&mut self, attempt: &TargetAttempt, bound: &CostBound) {
        let permit = &mut self.permit;
        for payer in permit.payers.iter().filter(|payer| payer.is_of_provider()) {
            permit.hold.iter_mut().for_each(|hold| hold.release_part(payer.id()));
            let needed = bound.hold(&payer.budget).filter(|_| payer.pays_for(attempt.candidate.index));
            let held = permit.hold_amounts.iter_mut().find(|(budget, _amount)| *budget == payer.id());
            if let Some(((_budget, held), needed)) = held.zip(needed) {
                *held = needed;
            }
        }
    }
}
