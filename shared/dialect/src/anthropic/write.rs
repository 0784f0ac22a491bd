//! Writes a canonical call as an upstream request.

mod block;
mod options;
mod thinking;
mod turn;

use json::tree::{Json, Object};
use serde_json::{Map, Value};
use wire::catalog::traits::ReasoningControl;

use super::support::feature_support;
use crate::canon::{
    ApiFeature, ChatCall, ConversionError, LossReport, ReasoningConfig, put_conversation_last,
};
pub(crate) use thinking::{NO_BUDGET, thinking_budget};

/// Properties that differ between the models of this API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AnthropicModelProfile {
    /// The model's maximum output tokens. The API requires a limit, so this is used for calls that have none.
    pub max_tokens: Option<u64>,
    /// How thinking is configured for the model.
    pub thinking_mode: ThinkingMode,
}

/// How thinking is configured for a model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ThinkingMode {
    /// By effort level, since Claude Opus 4.6.
    #[default]
    ByEffort,
    /// By token budget, for earlier models.
    ByBudget,
}

impl ThinkingMode {
    /// Returns the mode for a fitted call. A model that has both keeps the call's budget.
    pub fn of(call: &ChatCall) -> Self {
        let keeps_budget = matches!(call.thinking, Some(ReasoningConfig::Budget(_)))
            && call.traits.accepts_reasoning(ReasoningControl::Budget);
        let is_adaptive = call.traits.accepts_reasoning(ReasoningControl::Adaptive);
        if is_adaptive && !keeps_budget { Self::ByEffort } else { Self::ByBudget }
    }
}

/// Writes a Messages request. A call without an output limit gets the model's maximum, so it can generate as much as
/// with other APIs. If that is unknown the call is rejected, since any other number would silently truncate responses.
///
/// # Errors
/// [`ConversionError`] names the field that the API cannot express.
pub fn write_call(
    call: &ChatCall,
    target: AnthropicModelProfile,
    losses: &mut LossReport,
) -> Result<Vec<u8>, ConversionError> {
    let max_tokens = call.max_tokens.or(target.max_tokens);
    let max_tokens = max_tokens.ok_or_else(|| {
        ConversionError::new("max_tokens", "is required by this model's API; set an output token limit")
    })?;
    let ChatCall {
        model,
        stream,
        system,
        turns,
        tools,
        search,
        tool_choice,
        parallel_tools,
        max_tokens: _,
        stops,
        sampling,
        thinking: _,
        format,
        choice_count,
        logprobs,
        user,
        metadata,
        service_tier,
        conversation,
        traits: _,
        client_tools: _,
    } = call;
    let mut body = AnthropicBodyBuilder::new(model, losses);
    body.put("max_tokens", max_tokens);
    body.put_some("stream", stream.then_some(true));
    body.conversation(system, turns)?;
    body.tools(tools, tool_choice.as_ref(), *parallel_tools)?;
    body.search(search.as_deref());
    body.thinking(call, target.thinking_mode, Some(max_tokens))?;
    body.sampling(sampling)?;
    body.stops(stops)?;
    body.format(format)?;
    body.reject_unsupported(*choice_count, *logprobs)?;
    body.put_metadata(user.as_deref(), metadata, service_tier.as_deref())?;
    if conversation.one_hour_cache {
        body.cache_for_one_hour();
    }
    Ok(body.into_bytes())
}

/// Writes the fields that follow Claude's rules on any API: `thinking`, the effort in `output_config`, `temperature`,
/// `top_p` and `top_k`.
pub(crate) fn write_claude_options(
    call: &ChatCall,
    losses: &mut LossReport,
) -> Result<Map<String, Value>, ConversionError> {
    let mut body =
        AnthropicBodyBuilder { fields: Object::new(), config: Map::new(), is_thinking: false, losses };
    body.thinking(call, ThinkingMode::of(call), call.max_tokens)?;
    body.sampling(&call.sampling)?;
    Ok(body.into_fields().into())
}

/// A request body under construction.
struct AnthropicBodyBuilder<'a> {
    fields: Object<'a>,
    /// `output_config`, which is shared by several features.
    config: Map<String, Value>,
    /// Whether thinking is enabled. The API then rejects some other options.
    is_thinking: bool,
    losses: &'a mut LossReport,
}

impl<'a> AnthropicBodyBuilder<'a> {
    fn new(model: &'a str, losses: &'a mut LossReport) -> Self {
        let mut out =
            Self { fields: Object::with_capacity(8), config: Map::new(), is_thinking: false, losses };
        out.put("model", model);
        out
    }

    fn put(&mut self, name: &'a str, value: impl Into<Json<'a>>) {
        self.fields.insert(name, value.into());
    }

    fn put_some(&mut self, name: &'a str, value: Option<impl Into<Json<'a>>>) {
        if let Some(value) = value {
            self.put(name, value);
        }
    }

    fn check_feature(&mut self, feature: ApiFeature) -> Result<bool, ConversionError> {
        self.losses.check_feature(feature, feature_support(feature))
    }

    /// Reports that a feature's field is dropped for a reason specific to this call.
    fn report_loss(&mut self, feature: ApiFeature, note: &'static str) {
        self.losses.drop(self.losses.field_path(feature), note);
    }

    fn into_bytes(self) -> Vec<u8> {
        Json::from(self.into_fields()).to_bytes()
    }

    fn into_fields(mut self) -> Object<'a> {
        if !self.config.is_empty() {
            let config = std::mem::take(&mut self.config);
            self.put("output_config", config);
        }
        put_conversation_last(&mut self.fields);
        self.fields
    }
}
