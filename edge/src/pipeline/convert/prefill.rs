//! Adds the text of an interrupted stream to a call that is converted for its target.

use base::Tokens;
use dialect::apply_overrides;
use dialect::canon::ConversionError;
use dialect::prefill::{Obstacle, Prefill};

use super::repair::HistoryRepair;
use super::{BoundedModel, OutboundCall, OutboundError, ParsedCall};

impl ParsedCall {
    /// Checks that `prefill` continues the call correctly at a model.
    ///
    /// # Errors
    /// The [`Obstacle`] in the request, also one that the model's `request` settings add.
    pub(crate) fn check_prefill(
        &self,
        target @ BoundedModel { model, bound }: BoundedModel<'_>,
        prefill: &Prefill,
    ) -> Result<(), Obstacle> {
        // The provider's own tools and fallbacks run passes that no event shows.
        if bound.extras.input_passes(bound.input) > 1 || bound.extras.web_searches > 0 {
            return Err(Obstacle::ToolCall);
        }
        let written =
            self.variant_at(model).unwrap_or(self).serialize_repaired(target, HistoryRepair::default());
        let body =
            written.ok().and_then(|written| written.body.as_bytes().cloned()).ok_or(Obstacle::Request)?;
        let min_cap =
            Tokens(model.profile.traits.for_dialect(model.dialect).min_output_cap.unwrap_or(0).into());
        prefill.apply(&apply_overrides(&body, &model.request), min_cap)?;
        prefill.apply(&body, min_cap).map(drop)
    }
}

impl OutboundCall {
    /// Writes `prefill` into the body, which [`ParsedCall::check_prefill`] has accepted.
    pub(crate) fn add_prefill(&mut self, prefill: &Prefill) -> Result<(), OutboundError> {
        let body = self.body.as_bytes().and_then(|body| prefill.apply(body, Tokens(0)).ok());
        let unfit =
            || OutboundError::Unsupported(ConversionError::new("", "takes no prefill".to_owned()).into());
        self.body = body.ok_or_else(unfit)?.into();
        Ok(())
    }
}
