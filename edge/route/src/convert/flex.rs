//! Chooses the `flex` service tier for the line of a batch, at the models that have a price for it.

use base::{ChargeableExtras, ServiceTier};
use wire::catalog::{Catalog, Model, Operation};

use super::{BoundedModel, ParsedCall};
use crate::arrival::origin::BatchCall;

impl ParsedCall {
    /// Notes the providers at which the line prefers `flex`.
    pub fn prefer_flex(&mut self, line: &BatchCall, catalog: &Catalog) {
        if self.operation != Operation::Chat || line.without_flex.contains(self.model()) {
            return;
        }
        let providers = catalog.providers.values().filter(|provider| {
            line.tier.map_or(provider.policy.flex_batches, |tier| tier == ServiceTier::Flex)
        });
        self.flex_providers = providers.map(|provider| provider.name.clone()).collect();
        self.update_variants();
    }

    /// The extras that the call can incur at `model`. Its bound drops a tier that has no price.
    pub(super) fn extras_at(&self, model: &Model, is_passthrough: bool) -> ChargeableExtras {
        let mut extras = self.priced().extras(model, is_passthrough, self.max_tool_uses());
        // A replica would get the same body and price as the provider.
        if model.provider.as_ref().is_some_and(|provider| self.flex_providers.contains(provider))
            && model.replicas.is_empty()
            && self.priced().allows_flex(model)
        {
            extras.service_tier = Some(ServiceTier::Flex);
        }
        self.with_converted_search(extras, model)
    }

    /// Whether the call's bound has the `flex` tier although neither its body nor the model's settings name one.
    pub(super) fn adds_flex(&self, BoundedModel { model, bound }: BoundedModel<'_>) -> bool {
        bound.extras.service_tier == Some(ServiceTier::Flex) && self.priced().allows_flex(model)
    }

    /// Returns the tier of an attempt of `line`, and tells its batch if the gateway chose `flex`.
    pub(super) fn note_tier(&self, line: &BatchCall, target: BoundedModel<'_>) -> ServiceTier {
        if self.adds_flex(target) {
            line.flex_model.get_or_init(|| self.model().to_owned());
        }
        target.bound.extras.service_tier.unwrap_or(ServiceTier::Standard)
    }
}
