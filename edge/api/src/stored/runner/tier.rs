//! Decides when the lines of a batch leave the `flex` tier for the standard one.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use base::{Code, ServiceTier};
use edge_front::rejection::Rejection;
use edge_route::arrival::origin::BatchCall;

/// Once this many models have rejected `flex`, the whole batch uses the standard tier.
const MAX_MODELS: usize = 64;

/// The tier of one batch.
pub(super) struct TierChoice {
    chosen: Option<ServiceTier>,
    /// In Unix seconds.
    standard_from: u64,
    pub(super) without_flex: Arc<BTreeSet<String>>,
}

impl TierChoice {
    /// The last quarter of the time in which the batch `may_run` during its `window` belongs to the standard tier.
    pub(super) fn new(
        chosen: Option<ServiceTier>,
        window: Range<u64>,
        may_run: impl Fn(u64) -> bool,
    ) -> Self {
        let minutes: Vec<u64> = window.step_by(60).filter(|at| may_run(*at)).collect();
        let standard_from = minutes.get(minutes.len() * 3 / 4).copied().unwrap_or_default();
        Self { chosen, standard_from, without_flex: Arc::default() }
    }

    pub(super) fn at(&self, now: u64) -> Option<ServiceTier> {
        let has_ended = now >= self.standard_from || self.without_flex.len() >= MAX_MODELS;
        if has_ended { Some(ServiceTier::Standard) } else { self.chosen }
    }

    /// Returns whether a model has rejected the tier that the gateway added. Its lines then go without.
    pub(super) fn note_rejection(&mut self, call: &BatchCall, rejection: &Rejection) -> bool {
        let Some(model) = call.flex_model.get().filter(|model| !call.without_flex.contains(*model)) else {
            return false;
        };
        let message = rejection.message().to_ascii_lowercase();
        let is_about_tier = matches!(rejection.code(), Code::InvalidRequest | Code::Forbidden)
            && (message.contains("tier") || message.contains("flex"));
        if is_about_tier {
            Arc::make_mut(&mut self.without_flex).insert(model.clone());
        }
        is_about_tier
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_quarter_of_the_allowed_hours_has_the_standard_tier() {
        let flex = Some(ServiceTier::Flex);
        for (allowed_hours, last_flex) in [(24, 18 * 3_600 - 1), (4, 3 * 3_600 - 1)] {
            let choice = TierChoice::new(flex, 0..86_400, |at| at / 3_600 < allowed_hours);
            assert_eq!([choice.at(last_flex), choice.at(last_flex + 1)], [flex, Some(ServiceTier::Standard)]);
        }
    }
}
