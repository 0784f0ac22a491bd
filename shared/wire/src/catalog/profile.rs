//! The behaviour of an upstream, as a provider declares it for its models and a model for itself.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::apis::OtherApis;
use super::errors::ErrorPatterns;
use super::response::ResponseRules;
use super::traits::ModelTraits;
use super::{Model, Provider};

/// What an upstream accepts, and how its responses are read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpstreamProfile {
    pub traits: ModelTraits,
    pub apis: OtherApis,
    pub errors: ErrorPatterns,
    pub response: ResponseRules,
}

impl UpstreamProfile {
    /// Merges with `below`; this profile takes precedence.
    pub fn merged_over(&self, below: &Self) -> Self {
        Self {
            traits: self.traits.merged_over(&below.traits),
            apis: self.apis.merged_over(&below.apis),
            errors: self.errors.merged_over(&below.errors),
            response: self.response.merged_over(&below.response),
        }
    }
}

impl Model {
    /// The model's profile, completed by its provider's and by the shipped traits.
    pub fn profile_at(&self, provider: &Provider) -> Arc<UpstreamProfile> {
        let traits = self.resolved_traits(Some(provider));
        Arc::new(UpstreamProfile { traits, ..self.profile.merged_over(&provider.profile) })
    }

    /// The profile of a model without a provider, completed by the shipped traits.
    pub fn own_profile(&self) -> Arc<UpstreamProfile> {
        Arc::new(UpstreamProfile {
            traits: self.resolved_traits(None),
            ..UpstreamProfile::clone(&self.profile)
        })
    }
}
