//! Holds the web searches of a converted call, and decides whether a call can do without its hosted tools. A target that
//! takes a limit gets the number that is held.

use base::ChargeableExtras;
use dialect::ClientApi;
use dialect::canon::WebSearch;
use json::index::Value;
use wire::catalog::{Dialect, Model, UnpricedAction};

use super::ParsedCall;

/// The fields by which a tool is the client's own function, in the APIs of OpenAI, Anthropic and Gemini.
const FUNCTION_FIELDS: [&str; 4] =
    ["function", "input_schema", "functionDeclarations", "function_declarations"];

impl ParsedCall {
    /// Whether the model need not call a hosted tool. A request with no other tool is made for it, and a model without it
    /// would invent the results, but clients of the Responses API offer a search by default.
    pub fn has_optional_tools(&self) -> bool {
        let choice = self.json.get("tool_choice").map(|choice| choice.get("type").unwrap_or(choice));
        let is_function = |tool: Value<'_>| FUNCTION_FIELDS.iter().any(|name| tool.get(name).is_some());
        choice.is_none_or(|mode| mode.is_null() || mode.is("auto") || mode.is("none"))
            && (self.form.api == ClientApi::Responses
                || self.json.get("tools").is_some_and(|tools| tools.elements().any(is_function)))
    }

    /// The most searches that the call allows, if it offers a search tool.
    fn searches(&self) -> Option<u32> {
        match &self.foreign {
            Some(foreign) => foreign.measured.searches,
            None => self.scanned.uses.search.then_some(WebSearch::DEFAULT_MAX_USES),
        }
    }

    /// Whether the call offers a search that `model` cannot run in a chat completion.
    pub(super) fn searches_beyond_chat(&self, model: &Model) -> bool {
        let traits = &model.profile.traits;
        // A model of an unknown family may take a chat client's own field.
        let is_rejected = self.foreign.is_some() || traits.family.is_some();
        self.searches().is_some()
            && traits.web_search.is_none()
            && is_rejected
            && matches!(model.dialect, Dialect::Openai | Dialect::Responses)
    }

    /// Adds the searches that `model` may run with its own tool in place of the client's.
    pub(super) fn with_converted_search(
        &self,
        mut extras: ChargeableExtras,
        model: &Model,
    ) -> ChargeableExtras {
        if let Some(searches) =
            self.searches().map(|own| self.max_tool_uses().map_or(own, |most| own.min(most)))
            && searches > 0
            && !self.can_pass_through(model)
            && model.profile.traits.for_dialect(model.dialect).web_search == Some(true)
        {
            // A chat completion has one search, which its usage does not report.
            extras.unreported = model.dialect == Dialect::Openai;
            (extras.web_searches, extras.unlimited_searches) = match model.dialect {
                Dialect::Openai => (1, 0),
                Dialect::Gemini => (0, WebSearch::HELD_WITHOUT_LIMIT),
                _with_limit => (searches, 0),
            };
            extras.max_rounds = (model.dialect == Dialect::Responses).then_some(searches);
            extras.result_tokens = dialect::search_result_tokens(model);
            extras.searches_allowed =
                model.request.unpriced.action_for("web_search") == UnpricedAction::Allow;
        }
        extras
    }
}

#[cfg(test)]
mod tests {
    use edge_front::ingress::CallTarget;
    use test_kit::fixtures;

    use super::*;

    #[test]
    fn a_clients_limit_lowers_the_hold_only_where_the_target_takes_it() {
        let mut target = CallTarget::default();
        target.form.api = ClientApi::Anthropic;
        let body = r#"{"model":"m","max_tokens":1,"messages":[],"tools":[{"type":"web_search_20250305","max_uses":1}]}"#;
        let call = super::super::read(&target, body.into()).unwrap();
        for (dialect, held) in
            [(Dialect::Responses, (1, 0)), (Dialect::Gemini, (0, 10)), (Dialect::Bedrock, (0, 0))]
        {
            let extras = call.size(&Model { dialect, ..fixtures::model("m", "http://127.0.0.1:1") }).extras;
            assert_eq!((extras.web_searches, extras.unlimited_searches), held, "{dialect:?}");
        }
    }
}
