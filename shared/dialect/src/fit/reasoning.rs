//! Fits the reasoning settings: whether reasoning can be disabled, the effort levels, and the range of budgets.
//!
//! The writers of APIs that have both efforts and budgets convert between them.

use wire::catalog::Dialect;
use wire::catalog::traits::{ModelTraits, ReasoningControl};

use super::FitTarget;
use crate::ClientApi;
use crate::canon::{Effort, LossReport, ReasoningConfig, reasoning_feature};
use crate::openai::chat::effort_for_budget;

pub(super) const NO_REASONING: &str = "the model has no reasoning settings";
pub(super) const DEFAULT_USED: &str = "the model's default reasoning is used";
const LEAST_USED: &str = "the model cannot disable reasoning, so it reasons as little as it can";
const NEAREST_EFFORT: &str = "changed to the nearest effort that the model accepts";
const NEAREST_BUDGET: &str = "changed to the nearest budget that the model accepts";

/// Returns the setting to send; `None` uses the model's default.
pub(super) fn fit(
    asked: ReasoningConfig,
    target: FitTarget<'_>,
    losses: &mut LossReport,
) -> Option<ReasoningConfig> {
    let (fitted, note) = nearest(asked, target);
    if let Some(note) = note {
        losses.drop(losses.field_path(reasoning_feature(asked)), note);
    }
    fitted
}

fn nearest(asked: ReasoningConfig, target: FitTarget<'_>) -> (Option<ReasoningConfig>, Option<&'static str>) {
    let traits = target.traits;
    if !traits.may_reason() {
        return (None, (asked != ReasoningConfig::Off).then_some(NO_REASONING));
    }
    let only_efforts = matches!(target.dialect, Dialect::Openai | Dialect::Responses);
    match asked {
        ReasoningConfig::Off => off(target),
        // Such a model would not reason without an effort.
        ReasoningConfig::Adaptive if only_efforts && traits.reasons_by_default == Some(false) => {
            (Some(ReasoningConfig::Effort(nearest_effort(Effort::Medium, traits))), None)
        }
        ReasoningConfig::Adaptive => (Some(asked), None),
        ReasoningConfig::Effort(effort) => {
            let nearest = nearest_effort(effort, traits);
            (Some(ReasoningConfig::Effort(nearest)), (nearest != effort).then_some(NEAREST_EFFORT))
        }
        ReasoningConfig::Budget(tokens) if only_efforts => {
            (Some(ReasoningConfig::Effort(nearest_effort(effort_for_budget(tokens), traits))), None)
        }
        ReasoningConfig::Budget(tokens) => {
            let max = traits.max_reasoning_budget.map_or(u64::MAX, u64::from);
            let nearest = tokens.max(traits.min_reasoning_budget.map_or(0, u64::from)).min(max);
            (Some(ReasoningConfig::Budget(nearest)), (nearest != tokens).then_some(NEAREST_BUDGET))
        }
    }
}

fn off(target: FitTarget<'_>) -> (Option<ReasoningConfig>, Option<&'static str>) {
    let traits = target.traits;
    // Many compatible servers reject the effort `none`, so an unknown one gets it only if the client wrote it.
    let is_uncertain = traits.reasoning.is_none()
        && target.dialect == Dialect::Openai
        && !matches!(target.client, ClientApi::Openai | ClientApi::Responses);
    if traits.accepts_reasoning(ReasoningControl::Off) && !is_uncertain {
        return (Some(ReasoningConfig::Off), None);
    }
    match least_reasoning(traits) {
        _any if traits.reasons_by_default == Some(false) => (None, None),
        None => (None, Some(DEFAULT_USED)),
        // Gemini's writer asks for the least reasoning without its text. Google's lowest level means none.
        Some(least) if target.dialect == Dialect::Gemini => (
            Some(ReasoningConfig::Off),
            (least != ReasoningConfig::Effort(Effort::Minimal)).then_some(LEAST_USED),
        ),
        Some(ReasoningConfig::Budget(_))
            if matches!(target.dialect, Dialect::Openai | Dialect::Responses) =>
        {
            (Some(ReasoningConfig::Effort(Effort::Low)), Some(LEAST_USED))
        }
        Some(least) => (Some(least), Some(LEAST_USED)),
    }
}

/// The lowest setting of a model that cannot disable reasoning, if that is known.
pub(crate) fn least_reasoning(traits: &ModelTraits) -> Option<ReasoningConfig> {
    let accepted = traits.reasoning.filter(|accepted| !accepted.contains(ReasoningControl::Off))?;
    if traits.reasons_by_default != Some(true) {
        None
    } else if accepted.contains(ReasoningControl::Effort) {
        traits.efforts?.items().next().map(ReasoningConfig::Effort)
    } else {
        traits.min_reasoning_budget.map(|tokens| ReasoningConfig::Budget(tokens.into()))
    }
}

/// The accepted effort with the least distance from `asked`; the higher of two. A model that takes a budget instead
/// accepts every effort.
fn nearest_effort(asked: Effort, traits: &ModelTraits) -> Effort {
    let accepted = traits.efforts.filter(|_efforts| traits.accepts_reasoning(ReasoningControl::Effort));
    let distance = |effort: &Effort| (*effort as u8).abs_diff(asked as u8);
    accepted.and_then(|accepted| accepted.items().rev().min_by_key(distance)).unwrap_or(asked)
}
