//! Matches a call to a model: whether the model can take it, and through which API if it offers several.

use std::sync::Arc;

use base::Tokens;
use dialect::ClientApi;
use dialect::canon::ReasoningConfig;
use edge_core::plan::{ModelCandidate, ResolvedRoute};
use wire::catalog::traits::ToolsNeedResponses;
use wire::catalog::{Dialect, Model, Operation};

use super::ParsedCall;

impl ParsedCall {
    /// Whether the model may accept the call's images and tools.
    pub(crate) fn is_supported_by(&self, model: &Model) -> bool {
        let uses = &self.scanned.uses;
        let traits = &model.profile.traits;
        (!uses.images || traits.accepts_images()) && (!uses.tools || traits.accepts_tools())
    }

    /// Whether a chat call has images that the model does not accept. It is then converted, which rejects a user's image
    /// by name and replaces a tool's with a note.
    pub(super) fn has_unreadable_images(&self, model: &Model) -> bool {
        self.operation == Operation::Chat
            && self.scanned.uses.images
            && !model.profile.traits.accepts_images()
    }

    /// Input tokens that the model will certainly have to hold: those that its own tokenizer counted.
    pub(crate) fn certain_input(&self, model: &Model) -> Tokens {
        match self.form.api {
            ClientApi::Openai | ClientApi::Gemini => self.input_tokens.counted(model).tokens,
            // These APIs let a client ask the provider to shorten the conversation.
            ClientApi::Anthropic | ClientApi::Responses if self.shares_api_with(model) => Tokens(0),
            ClientApi::Anthropic | ClientApi::Responses => self.input_tokens.counted(model).tokens,
        }
    }

    /// The route with each model as it is called for this request.
    pub(crate) fn with_chosen_apis(&self, resolved_route: &Arc<ResolvedRoute>) -> Arc<ResolvedRoute> {
        resolved_route
            .replacing(|candidate| self.other_api(candidate))
            .map_or_else(|| Arc::clone(resolved_route), Arc::new)
    }

    /// The model through another API than its main one, if that suits the call better: Responses where the
    /// model takes the call's tools only there, and otherwise the client's own API.
    pub(super) fn other_api<'a>(&self, candidate: &'a ModelCandidate) -> Option<&'a Arc<ModelCandidate>> {
        if self.operation != Operation::Chat || candidate.other_apis.is_empty() {
            return None;
        }
        let own = match self.form.api {
            ClientApi::Openai => Dialect::Openai,
            ClientApi::Anthropic => Dialect::Anthropic,
            ClientApi::Gemini => Dialect::Gemini,
            ClientApi::Responses => Dialect::Responses,
        };
        let through = |dialect| {
            let is_offered = candidate.model.profile.apis.offers(dialect)
                || (dialect == own && self.detected_apis.contains(&candidate.model.name));
            candidate.other_apis.iter().find(|other| is_offered && other.model.dialect == dialect)
        };
        let responses = through(Dialect::Responses);
        let is_chat = own == Dialect::Openai || (own != candidate.model.dialect && through(own).is_none());
        if is_chat && self.variant_at(&candidate.model).unwrap_or(self).needs_responses(&candidate.model) {
            // A model whose main dialect is Responses stays there.
            return responses;
        }
        through(own)
            .filter(|_native| own != Dialect::Responses || !self.is_refused_natively(&candidate.model))
    }

    /// Whether the request has the search tool of Codex, which xAI's Responses API rejects.
    fn is_refused_natively(&self, model: &Model) -> bool {
        model.profile.traits.family.as_deref().is_some_and(|family| family.starts_with("grok"))
            && self.json.get("tools").is_some_and(|tools| tools.raw().contains("\"external_web_access\""))
    }

    /// Whether `model` rejects the call, or its tools, in a chat completion.
    fn needs_responses(&self, model: &Model) -> bool {
        let rule = model.profile.traits.tools_need_responses.unwrap_or(ToolsNeedResponses::Never);
        let uses = &self.scanned.uses;
        // The Responses API has neither several choices nor audio.
        if uses.choices || uses.audio {
            return false;
        }
        // The models whose tools always need it have no chat completions at all.
        if self.searches_beyond_chat(model) || rule == ToolsNeedResponses::Always {
            return true;
        }
        if rule == ToolsNeedResponses::Never || !uses.tools {
            return false;
        }
        let reasons = match &self.foreign {
            Some(foreign) => foreign.measured.thinking.map(|set| set != ReasoningConfig::Off),
            None => self
                .json
                .get("reasoning_effort")
                .and_then(json::index::Value::string)
                .map(|effort| effort != "none"),
        };
        let reasons = reasons.or_else(|| super::defaults::reasons(model));
        match rule {
            ToolsNeedResponses::Never => false,
            ToolsNeedResponses::WithEffort => reasons == Some(true),
            ToolsNeedResponses::UnlessReasoningOff => reasons != Some(false),
            ToolsNeedResponses::Always => true,
        }
    }
}
