//! The forms of a call for those targets of its rule that have parameters of their own.
//!
//! Each is parsed from its own body, so that its cost bound, its choice of API and its conversion all see them.

use base::ModelName;
use wire::catalog::Model;

use super::ParsedCall;

/// The call as some models get it.
#[derive(Debug)]
pub(crate) struct CallVariant {
    pub(crate) models: Vec<ModelName>,
    pub(crate) call: ParsedCall,
}

impl ParsedCall {
    pub(crate) fn set_variants(&mut self, variants: Vec<CallVariant>) {
        self.variants = variants;
    }

    /// The call for `model`, if that differs from this one.
    pub(super) fn variant_at(&self, model: &Model) -> Option<&Self> {
        self.variants.iter().find(|variant| variant.models.contains(&model.name)).map(|variant| &variant.call)
    }

    /// Gives the variants what has been decided about the call since it was parsed.
    pub(super) fn update_variants(&mut self) {
        for CallVariant { call, .. } in &mut self.variants {
            call.undated.clone_from(&self.undated);
            call.input_tokens.clone_from(&self.input_tokens);
            call.refinement.clone_from(&self.refinement);
            call.server_contexts.clone_from(&self.server_contexts);
            call.has_long_context = self.has_long_context;
            call.disabled_features.clone_from(&self.disabled_features);
            call.flex_providers.clone_from(&self.flex_providers);
            call.rule_outcome.clone_from(&self.rule_outcome);
            call.has_several_issuers = self.has_several_issuers;
        }
    }
}
