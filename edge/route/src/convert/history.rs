//! Decides, for one model, how a call's earlier reasoning is held and how the response's reasoning is tagged.

use dialect::ClientApi;
use dialect::history::{HistoryTarget, PassthroughTagger, ResponseTagger};
use edge_core::plan::ResolvedRoute;
use wire::catalog::{Dialect, Model, Operation};

use super::ParsedCall;

/// The two ends of a call from `client` to `model`.
pub(super) fn target(client: ClientApi, model: &Model) -> HistoryTarget<'_> {
    HistoryTarget { client, dialect: model.dialect, traits: &model.profile.traits }
}

impl ParsedCall {
    /// The family of the signatures and encrypted items that `model` may return for this call.
    pub fn signature_family<'a>(&self, model: &'a Model) -> Option<&'a str> {
        let target = target(self.form.api, model);
        let signs = target.takes_reasoning()
            || target.traits.signature_family.is_some()
            || model.dialect == Dialect::Responses;
        (signs && self.operation == Operation::Chat).then(|| target.issuer())
    }

    /// Whether the response is already a chat completion, but can hold signatures of the model's own API, which must be
    /// tagged.
    pub(super) fn has_adapted_signatures(&self, model: &Model) -> bool {
        let uses = &self.scanned.uses;
        let may_reason =
            uses.tools || uses.reasoning || model.profile.traits.reasons_by_default == Some(true);
        (self.form.api, self.operation) == (ClientApi::Openai, Operation::Chat)
            && (model.dialect == Dialect::Responses || (model.dialect == Dialect::Bedrock && may_reason))
    }

    /// A tagger for the translated response of `model`.
    pub(super) fn tagger(&self, model: &Model) -> ResponseTagger {
        ResponseTagger::new(target(self.form.api, model))
    }

    /// Whether the models of `resolved_route` and of its fallback that would be sent a signature belong to several families.
    pub(super) fn mixes_issuers(&self, resolved_route: &ResolvedRoute) -> bool {
        if resolved_route.is_single_model() && resolved_route.last_resort().is_none() {
            return false;
        }
        // A chat completion passes through with its signatures, even to a model that takes no reasoning.
        let is_chat = self.form.api == ClientApi::Openai;
        let mut issuers = resolved_route
            .candidates()
            .chain(resolved_route.last_resort().into_iter().flat_map(|fallback| fallback.candidates()))
            .map(|candidate| if is_chat { candidate } else { self.other_api(candidate).unwrap_or(candidate) })
            .map(|candidate| target(self.form.api, &candidate.model))
            .filter(|target| is_chat || target.takes_reasoning())
            .map(|target| target.issuer());
        self.operation == Operation::Chat
            && issuers.next().is_some_and(|first| issuers.any(|other| other != first))
    }

    /// Takes the families of a route into account that has more models than the one of the requested name.
    pub(crate) fn add_issuers(&mut self, resolved_route: &ResolvedRoute) {
        self.has_several_issuers |= self.mixes_issuers(resolved_route);
        self.update_variants();
    }

    /// A tagger for the response of `model` in the client's own API, if the route's other families would mistake its
    /// signatures for theirs.
    pub(super) fn passthrough_tagger(&self, model: &Model) -> Option<PassthroughTagger> {
        PassthroughTagger::new(self.has_several_issuers.then(|| target(self.form.api, model))?)
    }
}
