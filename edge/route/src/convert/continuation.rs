//! Sends `previous_response_id` instead of the expanded history to the model whose upstream has stored that response,
//! so that its reasoning and the state of its hosted tools carry over.

use base::{ModelName, Tokens};
use wire::catalog::{Dialect, Model};

use super::{BoundedModel, ParsedCall};

/// The unexpanded form of a call, for one model.
#[derive(Debug)]
pub struct Continuation {
    pub model: ModelName,
    pub call: ParsedCall,
    /// Upper bound on the input that the upstream adds from its own store.
    pub stored: Tokens,
}

impl ParsedCall {
    pub fn set_continuation(&mut self, continuation: Continuation) {
        self.continuation = Some(Box::new(continuation));
    }

    /// The form of the call with `previous_response_id`, if `model` can be sent that.
    pub(super) fn unexpanded(&self, target: BoundedModel<'_>) -> Option<&Self> {
        let continuation = self.continuation_at(target.model).filter(|_one| self.passes_through(target));
        continuation.map(|continuation| &continuation.call)
    }

    /// The tokens that `model` may be given beyond the expanded call.
    pub(super) fn stored_tokens(&self, model: &Model) -> Tokens {
        self.continuation_at(model).map_or(Tokens(0), |continuation| continuation.stored)
    }

    fn continuation_at(&self, model: &Model) -> Option<&Continuation> {
        self.continuation
            .as_deref()
            .filter(|one| one.model == model.name && model.dialect == Dialect::Responses)
    }
}
