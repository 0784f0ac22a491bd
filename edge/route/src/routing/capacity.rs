//! Leaves out the models that cannot hold a call.
//!
//! An estimate decides only which models are asked. A call is refused here only if an exact count exceeds every context.

use std::sync::Arc;

use base::Tokens;
use edge_core::bound::CostBound;
use edge_core::plan::ModelCandidate;
use wire::catalog::{Model, Operation};

use super::filters::{Candidates, ExclusionReason};
use super::{CallRoute, RouteError};
use crate::convert::ParsedCall;

/// A model is passed over if the estimate exceeds its context by more than one part in this many.
const ESTIMATE_TOLERANCE: u64 = 4;

/// Removes the models that lack vision, tools or context for the call, as long as one remains.
///
/// # Errors
/// [`RouteError::ContextTooLong`] if the call certainly fits none.
pub(super) fn retain_suitable(
    left: &mut Candidates<'_, CostBound>,
    call: &ParsedCall,
) -> Result<(), RouteError> {
    left.prefer(|candidate, _| {
        (!call.is_supported_by(&candidate.model)).then_some(ExclusionReason::Capability)
    });
    // Other operations can have many inputs, each of which may fill the context.
    if call.operation() != Operation::Chat {
        return Ok(());
    }
    let too_small = |candidate: &ModelCandidate| ExclusionReason::Context { context: room(&candidate.model) };
    let largest = left.models().max_by_key(|candidate| room(&candidate.model));
    let may_fit = left.require(|candidate, _| {
        (call.certain_input(&candidate.model) > room(&candidate.model)).then(|| too_small(candidate))
    });
    if !may_fit && let Some(largest) = largest {
        let input = call.certain_input(&largest.model);
        let context = room(&largest.model);
        return Err(RouteError::ContextTooLong { input, context });
    }
    let is_likely_to_fit = left.prefer(|candidate, bound| {
        let Tokens(room) = room(&candidate.model);
        // The bound's estimate stops at the context.
        let fits = bound.likely.0 < room
            || call.size(&candidate.model).likely.0 <= room.saturating_add(room / ESTIMATE_TOLERANCE);
        (!fits).then(|| too_small(candidate))
    });
    if !is_likely_to_fit {
        let most = left.models().map(|candidate| room(&candidate.model)).max();
        left.require(|candidate, _| (Some(room(&candidate.model)) != most).then(|| too_small(candidate)));
    }
    Ok(())
}

/// The model's context. An unknown one may hold anything.
pub fn room(model: &Model) -> Tokens {
    model.context.unwrap_or(Tokens(u64::MAX))
}

impl CallRoute {
    /// Removes a model that found the call too long, and all whose context is known to be no larger.
    pub fn exclude_too_small(&mut self, refusing: &ModelCandidate) {
        // An unproven canary's configured context may be wrong, so it says nothing about the baseline.
        let baseline = self.baseline_behind(refusing.index);
        let is_too_small = |other: &&Arc<ModelCandidate>| {
            other.index == refusing.index
                || (Some(other.index) != baseline
                    && refusing.model.context.is_some_and(|tried| room(&other.model) <= tried))
        };
        let too_small: Vec<_> = self.resolved_route.candidates().filter(is_too_small).cloned().collect();
        for other in too_small {
            let reason = other
                .model
                .context
                .map_or(ExclusionReason::TooLong, |context| ExclusionReason::Context { context });
            self.exclude_models(&[other.index], &reason);
        }
    }
}
