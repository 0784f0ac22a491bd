//! Repairs a call whose history or added output cap an upstream has rejected, so that it can be sent there again.
//!
//! The account that issued a signature may be unavailable, and a provider can lose a response that it has stored. Only the
//! upstream's error tells. A repair stays within the call's hold: that covers the expanded history with all reasoning.

use std::sync::Arc;

use base::{Code, Tokens};
use dialect::history::{AccountTag, RefusalText, without_reasoning};
use edge_core::bound::{CostBound, is_cap_optional};
use edge_core::plan::ModelCandidate;
use json::RawObject;
use runtime::Host;
use wire::call::CallFailure;
use wire::catalog::{Model, Operation};

use super::write::SerializedCall;
use super::{BoundedModel, ParseError, ParsedCall, history};

/// Most attempts that repairs add to a call: two repairs at one model, and one more after a failover.
const MAX_REPAIRS: usize = 3;
/// Most further attempts with a lower cap at one model.
const MAX_CAP_STEPS: usize = 4;

/// The changes to a call's history for one model.
#[derive(Clone, Copy, Debug, Default)]
pub struct HistoryRepair {
    /// The stored history is sent instead of `previous_response_id`.
    expands: bool,
    removes_reasoning: bool,
    /// The summary of reasoning that a conversion asks for is left out.
    removes_summary: bool,
    /// The cap that the gateway has set is left out, because no budget relies on it.
    removes_cap: bool,
    /// The replacement of a cap that a budget relies on. The next attempt may reach a server with a larger context.
    lower_cap: Option<Tokens>,
    cap_steps: usize,
}

/// The repairs of one call in order, each with the index of its model.
#[derive(Debug, Default)]
pub struct HistoryRepairs(Vec<(usize, HistoryRepair)>);

impl HistoryRepairs {
    /// The changes so far for `candidate`.
    pub fn at(&self, candidate: &ModelCandidate) -> HistoryRepair {
        let latest = self.0.iter().rfind(|(index, _repair)| *index == candidate.index);
        latest.map(|(_index, repair)| *repair).unwrap_or_default()
    }

    /// Adds the repair that `failure` calls for. Returns false if there is none, or if it would not change the request.
    pub async fn add(
        &mut self,
        host: &Host,
        call: &ParsedCall,
        candidate: &Arc<ModelCandidate>,
        bound: &CostBound,
        failure: &CallFailure,
    ) -> bool {
        let is_refusal = matches!(failure.code, Code::InvalidRequest | Code::NotFound | Code::ContextTooLong);
        let done = self.at(candidate);
        // The steps of a cap have their own limit at each model.
        let counted = self.0.iter().filter(|(_index, repair)| repair.cap_steps == 0).count();
        if !is_refusal || !call.operation.is_capped() || counted >= MAX_REPAIRS {
            return false;
        }
        let failure = failure.clone();
        let finding =
            call.convert_with(host, candidate, bound, move |call, target| done.next(call, target, &failure));
        let repair = finding.await.flatten();
        self.0.extend(repair.map(|repair| (candidate.index, repair)));
        repair.is_some()
    }
}

impl HistoryRepair {
    /// These changes and the one that `failure` calls for.
    fn next(self, call: &ParsedCall, target: BoundedModel<'_>, failure: &CallFailure) -> Option<Self> {
        let text = RefusalText::new(&failure.message, failure.body.as_deref().unwrap_or_default());
        let has_reasoning = || {
            call.serialize_repaired(target, self)
                .is_ok_and(|mut sent| call.remove_reasoning(&mut sent, target.model))
        };
        let has_added_summary = || {
            !call.passes_through(target)
                && call
                    .serialize_repaired(target, self)
                    .is_ok_and(|mut sent| remove_summary(&mut sent).is_some())
        };
        let BoundedModel { model, bound } = target;
        let is_rejected = |cap: Tokens| {
            let may_overflow = model
                .context
                .is_some_and(|all| bound.input.is_none_or(|input| input.saturating_add(cap) > all));
            text.rejects_cap(cap.0) || (failure.code == Code::ContextTooLong && may_overflow)
        };
        if !self.removes_cap
            && is_cap_optional(call.operation, model.dialect)
            && let Some(cap) = self.lower_cap.or(bound.wire_cap).filter(|cap| is_rejected(*cap))
        {
            if bound.is_strict {
                self.below(cap, target, &text)
            } else {
                Some(Self { removes_cap: true, ..self })
            }
        } else if call.operation != Operation::Chat || failure.code == Code::ContextTooLong {
            None
        } else if !self.expands && text.lacks_previous_response() && call.unexpanded(target).is_some() {
            Some(Self { expands: true, ..self })
        } else if !self.removes_reasoning && text.rejects_reasoning() && has_reasoning() {
            Some(Self { removes_reasoning: true, ..self })
        } else if !self.removes_summary && text.rejects_summary() && has_added_summary() {
            Some(Self { removes_summary: true, ..self })
        } else {
            None
        }
    }

    /// These changes with the cap that the error allows, or else the room beside the likely input, or else a fraction of `cap`.
    fn below(self, cap: Tokens, target: BoundedModel<'_>, text: &RefusalText) -> Option<Self> {
        let context = text.context().map(Tokens).or(target.model.context).unwrap_or(Tokens(u64::MAX));
        // An input that seems too long by itself gets one more attempt.
        let max_steps = if target.bound.likely >= context { 1 } else { MAX_CAP_STEPS };
        let cap_steps = self.cap_steps + 1;
        // The margin starts at a sixteenth of the input, and grows fourfold with each step.
        let likely = target.bound.likely.0;
        let margin = (likely / 16).saturating_mul(1 << (2 * self.cap_steps));
        let room =
            context.0.checked_sub(likely.saturating_add(margin)).filter(|room| (1..cap.0).contains(room));
        let fraction = cap.min(context).0 >> cap_steps;
        let lower = Tokens(text.fitting_cap(cap.0).or(room).unwrap_or(fraction).max(1));
        (cap_steps <= max_steps && lower < cap).then_some(Self { lower_cap: Some(lower), cap_steps, ..self })
    }
}

/// Removes `reasoning.summary` from a request of the Responses API; `None` if it has none.
fn remove_summary(written: &mut SerializedCall) -> Option<()> {
    let sent = written.body.as_bytes()?.clone();
    let mut body = RawObject::parse(&sent)?;
    let mut reasoning = RawObject::parse(body.get("reasoning")?)?;
    reasoning.get("summary")?;
    reasoning.remove("summary");
    body.set("reasoning", reasoning.write());
    written.body = body.write().into();
    written.losses.drop("reasoning.summary", "the upstream gives no summary of its reasoning");
    Some(())
}

impl ParsedCall {
    /// Whether `failure` may reject a compaction in the call's history, which no repair can remove.
    pub fn has_rejected_compaction(&self, failure: &CallFailure) -> bool {
        matches!(failure.code, Code::InvalidRequest | Code::NotFound)
            && RefusalText::new(&failure.message, failure.body.as_deref().unwrap_or_default())
                .rejects_reasoning()
            && dialect::history::has_compaction(&self.json)
    }

    /// The request for a model, with the changes of `repair`.
    pub(super) fn serialize_repaired(
        &self,
        target: BoundedModel<'_>,
        repair: HistoryRepair,
    ) -> Result<SerializedCall, ParseError> {
        let lowered = repair.lower_cap.map(|cap| CostBound { wire_cap: Some(cap), ..*target.bound });
        let target = BoundedModel { bound: lowered.as_ref().unwrap_or(target.bound), ..target };
        let unexpanded = self.unexpanded(target).filter(|_call| !repair.expands);
        let mut written = unexpanded.unwrap_or(self).serialize(target)?;
        // The route may have had several accounts when the client got its items.
        if self.operation == Operation::Chat
            && !written.is_untagged
            && let Some(untagged) = written.body.as_bytes().and_then(AccountTag::remove_all)
        {
            written.body = untagged.into();
        }
        if (repair.removes_cap || target.bound.removes_cap)
            && let Some(uncapped) = written.body.as_bytes().and_then(|body| dialect::output_cap::remove(body))
        {
            written.body = uncapped.into();
        }
        if lowered.is_some() {
            written
                .losses
                .drop("max_tokens", "the upstream refused the budget's output cap, so a lower one was sent");
        }
        if repair.expands {
            written
                .losses
                .drop("previous_response_id", "the upstream cannot continue it, so the history was sent");
        }
        if repair.removes_reasoning {
            self.remove_reasoning(&mut written, target.model);
        }
        if repair.removes_summary {
            remove_summary(&mut written);
        }
        Ok(written)
    }

    /// Returns whether `written` had any reasoning.
    fn remove_reasoning(&self, written: &mut SerializedCall, model: &Model) -> bool {
        let target = history::target(self.form.api, model);
        let losses = &mut written.losses;
        let edited = written.body.as_bytes().and_then(|body| without_reasoning(body, target, losses));
        let Some(edited) = edited else { return false };
        written.body = edited.into();
        true
    }
}
