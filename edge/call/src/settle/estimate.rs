//! The usage that a request is charged when its upstream's report is missing or partial.
//!
//! The estimate is of what the model really read and generated. It never exceeds the bounds of the hold, except where a
//! model was stopped for ignoring its cap.

use std::time::Duration;

use base::{Mono, NanoUsd, Tokens, ToolUses, Usage};
use edge_core::bound::CostBound;
use edge_core::estimate::Calibration;
use edge_core::generation::max_output;
use wire::call::CallTail;
use wire::catalog::{Dialect, Operation};
use wire::ledger::Outcome;

use super::bill::amount;
use super::output::OutputText;
use super::{CallBill, OpenCall};

/// Time that a model may keep generating after its stream was closed.
const CANCELLATION_DELAY: Duration = Duration::from_secs(2);

/// A minute of speech has about 900 characters, and OpenAI bills about 1,250 audio tokens for it.
const SPEECH_TOKENS_PER_100_CHARACTERS: u64 = 140;

impl OpenCall {
    /// The usage in `tail`, if it covers the whole request.
    pub(super) fn final_usage(&self, tail: &CallTail) -> Option<Usage> {
        let reports_early =
            self.details.stream && self.dialect().is_some_and(|dialect| dialect != Dialect::Openai);
        tail.usage.filter(|usage| !self.lacks_input(usage) && (!reports_early || self.is_finished(tail)))
    }

    /// Whether the upstream finished its response, whether or not the client stayed for it.
    pub(super) fn is_finished(&self, tail: &CallTail) -> bool {
        tail.outcome == Outcome::Complete || self.billing.upstream_finished
    }

    /// The usage of an attempt that ended at `ended` without a final report.
    pub(super) fn estimated_usage(&self, tail: &CallTail, ended: Mono) -> Usage {
        let Some((attempt, bound)) = &self.attempts.last else { return tail.usage.unwrap_or_default() };
        let calibration = self.services.node.token_counter.calibration(&attempt.candidate.model.name);
        let (elapsed, input) = match self.billing.paid.last {
            Some((at, input)) => (ended.since(at), input),
            None => (self.upstream_time(tail, ended), estimated_input(bound, &calibration)),
        };
        let output = match (tail.usage.filter(|partial| !self.has_only_tools(partial)), &self.billing.output)
        {
            (Some(partial), _) => self.output_since(&partial, tail, &calibration),
            (None, _) if self.is_speech_priced_by_output() && self.is_finished(tail) => {
                Tokens(bound.likely.0.saturating_mul(SPEECH_TOKENS_PER_100_CHARACTERS).div_ceil(100))
            }
            // The output of a polled response is unseen until it ends, like that of a response that does not stream.
            (None, Some(text)) if text.bytes() == 0 && self.is_polled() && is_abandoned(tail) => {
                calibration.output_after(elapsed)
            }
            (None, Some(text)) => text.tokens(&calibration),
            // A stream sends its output as it is generated, so one that sent nothing has none.
            (None, None) if self.details.stream && self.times.head.is_none() => Tokens(0),
            (None, None) => calibration.output_after(elapsed),
        };
        let output = if self.may_hide_reasoning(tail) {
            output.max(calibration.output_after(elapsed))
        } else {
            output
        };
        let capped = bound.output.map_or(output, |cap| cap.min(output));
        let output = self.billing.budget_stop.as_ref().map_or(capped, |stopped| stopped.written.max(capped));
        match tail.usage {
            Some(partial) if self.lacks_input(&partial) => Usage {
                web_searches: partial.web_searches,
                tool_uses: partial.tool_uses,
                ..Usage::of_text(input, output)
            },
            // A cost that was reported before the end does not cover the later output.
            Some(partial) => {
                Usage { output, reasoning: partial.reasoning.min(output), reported_cost: None, ..partial }
            }
            None => Usage::of_text(input, output),
        }
    }

    /// Calibrates the model's estimates from a complete response with reported usage.
    pub(super) fn calibrate(&self, tail: &CallTail, ended: Mono) {
        let Some((attempt, bound)) = &self.attempts.last else { return };
        let is_sample = self.is_finished(tail)
            && self.arrival.operation != Operation::Realtime
            && self.arrival.tap().is_none();
        let Some(usage) = self.final_usage(tail).filter(|usage| is_sample && usage.input > Tokens(0)) else {
            return;
        };
        // A later attempt may have been repaired, and a threshold may have removed the tools.
        if let Some(conversation) = &self.permit.conversation
            && self.attempts.count == 1
            && !self.permit.downgrade.features_off
        {
            conversation.record(&self.services.node, &attempt.candidate, bound, usage.input);
        }
        // Reasoning may be hidden, and a client that left early has not received all the text.
        let is_visible = usage.reasoning == Tokens(0) && tail.outcome == Outcome::Complete;
        let text = self.billing.output.as_ref().filter(|_| is_visible).map(OutputText::estimate);
        let elapsed = self.upstream_time(tail, ended);
        self.services.node.token_counter.calibrate(&attempt.candidate.model.name, |calibration| {
            if bound.predicts_input() && bound.images == 0 {
                calibration.observe_input(bound.likely, usage.input);
                calibration.has_other_tokenizer |= bound.input.is_some_and(|most| usage.input > most);
            }
            if let Some(estimated) = text {
                calibration.observe_output(estimated, usage.output);
            }
            if usage.output > Tokens(0) {
                calibration.observe_speed(usage.output, elapsed);
            }
        });
    }

    /// An empty count of the response's text.
    pub(super) fn new_output(&self) -> OutputText {
        let counting = &self.services.node.token_counter;
        let tokenizer =
            self.attempts.last.as_ref().and_then(|(attempt, _)| counting.tokenizer(&attempt.candidate.model));
        OutputText::new(tokenizer.filter(|tokenizer| counting.is_built(tokenizer)))
    }

    /// How long the upstream had the request: by the serving node's last hop, which excludes queueing, else by this node.
    pub(super) fn upstream_time(&self, tail: &CallTail, ended: Mono) -> Duration {
        match tail.hops.last() {
            Some(hop) => Duration::from_micros(hop.total_us.saturating_sub(hop.connected_us).into()),
            None => {
                let busy_ms = self.current.timer.map_or(0, |timer| timer.busy_ms(ended));
                Duration::from_millis(busy_ms.into())
            }
        }
    }

    /// Whether a client has left a provider's stream whose text may be only a small part of its output. Gemini reports its
    /// reasoning in every event.
    fn may_hide_reasoning(&self, tail: &CallTail) -> bool {
        let Some((attempt, _bound)) = &self.attempts.last else { return false };
        let model = &attempt.candidate.model;
        (self.billing.asks_reasoning || model.profile.traits.reasons_by_default == Some(true))
            && self.details.stream
            && attempt.path.is_provider()
            && is_abandoned(tail)
            && !self.is_finished(tail)
            && (model.dialect != Dialect::Gemini || tail.usage.is_none())
    }

    /// The last reported output plus the tokens of the text after that report.
    fn output_since(&self, partial: &Usage, tail: &CallTail, calibration: &Calibration) -> Tokens {
        let empty = OutputText::new(None);
        let text = self.billing.output.as_ref().unwrap_or(&empty);
        // Anthropic's API reports only before and after all text.
        let assumed = if self.dialect() == Some(Dialect::Anthropic) { text.bytes() } else { 0 };
        let unreported = tail.unreported_bytes.unwrap_or(assumed).min(partial.output.0);
        Tokens(partial.output.0 - unreported).saturating_add(text.tokens_of(unreported, calibration))
    }

    /// Whether a report has only tools, or only the output, as a mapping without `input_tokens` gives it.
    fn lacks_input(&self, usage: &Usage) -> bool {
        if self.arrival.operation.takes_audio() {
            let is_measured_here = self
                .attempts
                .last
                .as_ref()
                .is_some_and(|(attempt, _)| attempt.candidate.model.policy.inference.tensors.is_some());
            return usage.audio_input == Tokens(0) && !is_measured_here && self.is_priced_by_duration();
        }
        usage.input == Tokens(0)
            && (self.dialect() == Some(Dialect::Mapped) || self.has_only_tools(usage))
            && self.arrival.operation.is_capped()
    }

    /// Whether the model's input tokens stand for seconds of audio, so that the server's own tokens say nothing of them.
    fn is_priced_by_duration(&self) -> bool {
        let rate =
            self.attempts.last.as_ref().and_then(|(attempt, _)| attempt.candidate.model.audio?.tokens_per_s);
        rate.is_some()
            && self.price().is_some_and(|price| price.is_free_by_output() && !price.is_free_by_token())
    }

    fn is_speech_priced_by_output(&self) -> bool {
        self.arrival.operation == Operation::Speech
            && self.price().is_some_and(|price| !price.is_free_by_output() && !price.extras.is_estimate)
    }

    /// Whether the last attempt is a background response that its provider is polled for.
    pub(super) fn is_polled(&self) -> bool {
        self.attempts.last.as_ref().is_some_and(|(attempt, _)| {
            attempt.path.is_provider()
                && self.arrival.background_at(&attempt.candidate.model)
                    == Some(wire::call::BackgroundMode::Polled)
        })
    }

    /// Whether a report has only the hosted tools that ran before a stream ended without its usage. Anthropic's API
    /// reports its input first, and that can be 0.
    pub(super) fn has_only_tools(&self, usage: &Usage) -> bool {
        usage.input == Tokens(0)
            && (usage.web_searches > 0 || usage.tool_uses != ToolUses::NONE)
            && self.dialect() != Some(Dialect::Anthropic)
    }

    /// Whether a provider has failed a background response without output or usage. Another request would have failed
    /// before its first content, and so cost nothing.
    pub(super) fn has_failed_in_background(&self, tail: &CallTail) -> bool {
        use base::Code::{
            ContextTooLong, InvalidRequest, ModelOverloaded, UpstreamError, UpstreamRateLimited,
        };
        self.arrival.background.is_some()
            && tail.usage.is_none()
            && self.billing.output.as_ref().is_none_or(|text| text.bytes() == 0)
            && matches!(
                tail.code,
                Some(InvalidRequest | ContextTooLong | UpstreamError | UpstreamRateLimited | ModelOverloaded)
            )
    }

    fn dialect(&self) -> Option<Dialect> {
        self.attempts.last.as_ref().map(|(attempt, _)| attempt.candidate.model.dialect)
    }

    /// The worst-case usage and cost of the last attempt. `stops`: the upstream stops generating when its connection closes,
    /// which a provider need not do for a request that does not stream.
    pub(super) fn worst_case(&self, tail: &CallTail, stops: bool, ended: Mono) -> Option<(Usage, NanoUsd)> {
        let (_attempt, bound) = self.attempts.last.as_ref()?;
        let text = self.billing.output.as_ref().map(OutputText::bytes).map(Tokens);
        let in_time = max_output(self.upstream_time(tail, ended) + CANCELLATION_DELAY);
        let output = match text {
            Some(text) if self.is_finished(tail) => text,
            _ if stops => in_time.max(text.unwrap_or_default()),
            _ => bound.output.unwrap_or(in_time),
        };
        let output = bound.output.map_or(output, |cap| cap.min(output));
        let reported = tail.usage.map(|usage| usage.input).filter(|input| *input > Tokens(0));
        let is_one_pass = bound.extras.input_passes(bound.input) == 1;
        let input = reported.filter(|_| is_one_pass).or(bound.input).unwrap_or(bound.likely);
        let usage = self.complete_usage(Usage::of_text(input, output), ended);
        let costs = bound.extras.worst_cases(usage).filter_map(|most| Some(self.price()?.upper_bound(&most)));
        let cost = costs.max().unwrap_or(NanoUsd(0));
        Some((usage, bound.cost.map_or(cost, |held| held.min(cost))))
    }

    /// The overhead of an estimated `bill`: the worst case beyond it. `None` when no provider's budget pays. The tenant pays
    /// the estimate, which may be too low, but a provider's strict budget must never be overspent.
    ///
    /// A budget's hold is settled once, so a budget that also pays for responses is charged its whole amount here.
    pub(super) fn remaining_risk(&self, bill: &CallBill, tail: &CallTail, ended: Mono) -> Option<CallBill> {
        let (attempt, _bound) = self.attempts.last.as_ref().filter(|_| bill.estimated)?;
        let mut payers = self.permit.payers.iter().filter(|payer| payer.pays_overhead(attempt)).peekable();
        payers.peek()?;
        // The cancellation of a background response may not reach its provider.
        let stops = self.details.stream && self.arrival.background_at(&attempt.candidate.model).is_none();
        let (worst, worst_cost) = self.worst_case(tail, stops, ended)?;
        let beyond = |worst: Tokens, billed: Tokens| Tokens(worst.0.saturating_sub(billed.0));
        let usage =
            Usage::of_text(beyond(worst.input, bill.usage.input), beyond(worst.output, bill.usage.output));
        let cost = NanoUsd(worst_cost.0.saturating_sub(bill.cost.0));
        if usage == Usage::default() && cost == NanoUsd(0) {
            return None;
        }
        let total = Usage::of_text(worst.input.max(bill.usage.input), worst.output.max(bill.usage.output));
        let actual = payers.map(|payer| {
            let (usage, cost) =
                if payer.pays(attempt) { (&total, worst_cost.max(bill.cost)) } else { (&usage, cost) };
            (payer.id(), amount(payer.budget.unit, usage, cost))
        });
        Some(CallBill { actual: actual.collect(), usage, estimated: true, price_from: bill.price_from, cost })
    }
}

/// Whether the gateway or its client ended a response that had not failed.
fn is_abandoned(tail: &CallTail) -> bool {
    tail.outcome != Outcome::Cut || tail.code == Some(base::Code::DeadlineExceeded)
}

/// Calibration applies to text only: speech is priced by exact characters, and media by configured sizes.
pub(super) fn estimated_input(bound: &CostBound, calibration: &Calibration) -> Tokens {
    let is_text = bound.likely_is_complete && bound.images == 0;
    let input = if is_text { calibration.input(bound.likely) } else { bound.likely };
    bound.input.map_or(input, |most| most.min(input))
}
