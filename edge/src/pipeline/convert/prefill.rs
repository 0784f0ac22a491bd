//! Adds the text of an interrupted stream to a call that is converted for its target.

use std::sync::Arc;

use base::Tokens;
use dialect::apply_overrides;
use dialect::canon::ConversionError;
use dialect::prefill::{Obstacle, Prefill};
use edge_core::bound::CostBound;
use edge_core::plan::ModelCandidate;
use runtime::Host;

use super::repair::HistoryRepair;
use super::{BoundedModel, OutboundCall, OutboundError, ParsedCall};

impl ParsedCall {
    /// Returns `prefill` if it continues the call correctly at a model.
    ///
    /// # Errors
    /// The [`Obstacle`] in the request, also one that the model's `request` settings add.
    pub(crate) async fn check_prefill(
        &self,
        host: &Host,
        candidate: &Arc<ModelCandidate>,
        bound: &CostBound,
        prefill: Prefill,
    ) -> Result<Prefill, Obstacle> {
        let call = self.variant_at(&candidate.model).unwrap_or(self);
        let checking = call.convert_with(host, candidate, bound, move |call, target| {
            call.try_prefill(target, &prefill).map(|()| prefill)
        });
        checking.await.ok_or(Obstacle::Request)?
    }

    fn try_prefill(
        &self,
        target @ BoundedModel { model, bound }: BoundedModel<'_>,
        prefill: &Prefill,
    ) -> Result<(), Obstacle> {
        // The provider's own tools and fallbacks run passes that no event shows.
        if bound.extras.input_passes(bound.input) > 1 || bound.extras.web_searches > 0 {
            return Err(Obstacle::ToolCall);
        }
        let written = self.serialize_repaired(target, HistoryRepair::default());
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
    pub(crate) async fn with_prefill(
        mut self: Box<Self>,
        host: &Host,
        prefill: &Prefill,
    ) -> Result<Box<Self>, OutboundError> {
        let (len, body, prefill) =
            (usize::try_from(self.body.size()).unwrap_or(usize::MAX), self.body.clone(), prefill.clone());
        let writing = host.compute_if_large(len, move || prefill.apply(body.as_bytes()?, Tokens(0)).ok());
        let body = writing.await.ok().flatten();
        let unfit =
            || OutboundError::Unsupported(ConversionError::new("", "takes no prefill".to_owned()).into());
        self.body = body.ok_or_else(unfit)?.into();
        Ok(self)
    }
}
