//! The features that a call uses, and those that a budget's threshold has disabled.

use std::collections::BTreeSet;

use wire::catalog::{CallFeature, Operation};

use super::{FeatureUse, ParsedCall};

impl ParsedCall {
    /// How the call uses a feature, if it does.
    pub(crate) fn uses(&self, feature: CallFeature) -> Option<FeatureUse> {
        // A call that could not be converted may use any feature.
        if self.foreign.as_ref().is_some_and(|foreign| foreign.conversion_error().is_some()) {
            return Some(FeatureUse::Required);
        }
        let uses = &self.scanned.uses;
        match feature {
            CallFeature::Tools if uses.needs_tool => Some(FeatureUse::Required),
            CallFeature::Tools if uses.tools => Some(FeatureUse::Optional),
            CallFeature::Choices if uses.choices && self.operation != Operation::Chat => {
                Some(FeatureUse::Required)
            }
            CallFeature::Choices if uses.choices => Some(FeatureUse::Optional),
            CallFeature::Reasoning if uses.reasoning => Some(FeatureUse::Optional),
            CallFeature::Images if uses.images => Some(FeatureUse::Required),
            CallFeature::Audio if uses.audio => Some(FeatureUse::Required),
            CallFeature::Tools
            | CallFeature::Choices
            | CallFeature::Reasoning
            | CallFeature::Images
            | CallFeature::Audio => self.variants.iter().find_map(|variant| variant.call.uses(feature)),
        }
    }

    /// Disables these features for the rest of the call.
    pub(crate) fn disable_features(&mut self, features: &BTreeSet<CallFeature>) {
        self.disabled_features.extend(features);
        self.update_variants();
    }

    pub(crate) const fn disabled_features(&self) -> &BTreeSet<CallFeature> {
        &self.disabled_features
    }
}
