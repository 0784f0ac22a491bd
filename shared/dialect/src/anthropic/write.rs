//! Writes a canonical call as an upstream request.

mod block;
mod options;

use json::tree::{Json, Object, object};
use serde_json::{Map, Value, json};
use wire::catalog::traits::{Keyword as _, ReasoningControl};

use super::support::feature_support;
use crate::canon::{
    ApiFeature, ChatCall, ChatRole, ChatTurn, ContentPart, ConversionError, Effort, LossReport,
    ReasoningConfig, ToolChoice, put_conversation_last, reasoning_feature,
};
use crate::history::continues_without_thinking;
use block::blocks;

/// The smallest thinking budget that the API accepts, in tokens.
const MIN_BUDGET: u64 = 1_024;
const FORCED_TOOL_CALL: &str = "reasoning cannot be combined with a forced tool call";
const LIMIT_TOO_LOW: &str =
    "the output limit is too low for reasoning: the budget must be at least 1024 tokens and below it";
pub(crate) const NO_BUDGET: &str = "the model chooses how much to reason";
const UNSIGNED_TOOL_CALL: &str = "an earlier tool call lacks the signed reasoning that the model requires";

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

    /// Writes the conversation. Adjacent turns with the same role are merged, as the API would do. Assistant turns with
    /// no supported content are skipped.
    fn conversation(
        &mut self,
        system: &'a [ContentPart],
        turns: &'a [ChatTurn],
    ) -> Result<(), ConversionError> {
        let instructions = blocks(system, self.losses)?;
        let mut messages: Vec<AnthropicMessage<'a>> = Vec::with_capacity(turns.len());
        for turn in turns {
            let ChatTurn { role, name, parts } = turn;
            if name.is_some() {
                self.check_feature(ApiFeature::SpeakerName)?;
            }
            let turn_blocks = blocks(parts, self.losses)?;
            if turn_blocks.is_empty() && *role != ChatRole::User {
                continue;
            }
            // A later system message stays in its place, so that the start of the prompt does not change.
            let role = if *role == ChatRole::System { ChatRole::User } else { *role };
            match messages.last_mut() {
                Some(last) if last.role == role => last.blocks.extend(turn_blocks),
                Some(_) | None => messages.push(AnthropicMessage { role, blocks: turn_blocks }),
            }
        }
        if let Some(AnthropicMessage { role: ChatRole::Assistant, .. }) = messages.last() {
            self.check_feature(ApiFeature::Prefill)?;
        }
        self.put_some("system", (!instructions.is_empty()).then(|| content(instructions)));
        if messages.is_empty() {
            return Err(ConversionError::new(
                "messages",
                "contains only system messages; add a user message",
            ));
        }
        // A user message must keep its form when the mark moves on to a later one.
        let has_marks = turns.iter().flat_map(|turn| &turn.parts).any(ContentPart::is_cached);
        let messages =
            messages.into_iter().map(|one| message(one, has_marks)).collect::<Result<Vec<_>, _>>()?;
        self.put("messages", messages);
        Ok(())
    }

    /// Gives every cache mark written so far a lifetime of one hour.
    fn cache_for_one_hour(&mut self) {
        self.fields.0.iter_mut().for_each(|(_name, value)| extend_cache_lifetime(value));
    }
}

impl AnthropicBodyBuilder<'_> {
    /// Writes the thinking settings. `cap` is the output token limit, if any.
    fn thinking(
        &mut self,
        call: &ChatCall,
        mode: ThinkingMode,
        cap: Option<u64>,
    ) -> Result<(), ConversionError> {
        let Some(thinking) = call.thinking else { return Ok(()) };
        let feature = reasoning_feature(thinking);
        if !self.check_feature(feature)? {
            return Ok(());
        }
        if thinking == ReasoningConfig::Off {
            self.put("thinking", json!({"type": "disabled"}));
            return Ok(());
        }
        if !call.tools.is_empty() && matches!(call.tool_choice, Some(ToolChoice::Any | ToolChoice::Named(_)))
        {
            self.report_loss(feature, FORCED_TOOL_CALL);
            return Ok(());
        }
        match mode {
            ThinkingMode::ByEffort => self.by_effort(thinking),
            ThinkingMode::ByBudget if continues_without_thinking(call) => {
                self.report_loss(feature, UNSIGNED_TOOL_CALL);
            }
            ThinkingMode::ByBudget => self.by_budget(thinking, cap),
        }
        Ok(())
    }

    fn by_effort(&mut self, thinking: ReasoningConfig) {
        match thinking {
            ReasoningConfig::Off | ReasoningConfig::Adaptive => {}
            ReasoningConfig::Effort(effort) => {
                self.config.insert("effort".to_owned(), effort.max(Effort::Low).as_str().into());
            }
            ReasoningConfig::Budget(_) => self.report_loss(ApiFeature::ThinkingBudget, NO_BUDGET),
        }
        self.is_thinking = true;
        self.put("thinking", json!({"type": "adaptive"}));
    }

    fn by_budget(&mut self, thinking: ReasoningConfig, cap: Option<u64>) {
        let Some(tokens) = thinking_budget(thinking, cap) else {
            return self.report_loss(reasoning_feature(thinking), LIMIT_TOO_LOW);
        };
        self.is_thinking = true;
        self.put("thinking", json!({"type": "enabled", "budget_tokens": tokens}));
    }
}

/// Returns a budget that is at least the minimum and below the output limit; `None` if both cannot hold.
pub(crate) fn thinking_budget(thinking: ReasoningConfig, cap: Option<u64>) -> Option<u64> {
    let wanted = match thinking {
        ReasoningConfig::Off => return None,
        ReasoningConfig::Adaptive => budget(Effort::High),
        ReasoningConfig::Effort(effort) => budget(effort),
        ReasoningConfig::Budget(tokens) => tokens,
    };
    let max_budget = cap.map_or(u64::MAX, |cap| cap.saturating_sub(1));
    (max_budget >= MIN_BUDGET).then(|| wanted.clamp(MIN_BUDGET, max_budget))
}

/// Maps effort to a token budget. The highest is the most that the API advises without streaming.
const fn budget(effort: Effort) -> u64 {
    match effort {
        Effort::Minimal => MIN_BUDGET,
        Effort::Low => 4_096,
        Effort::Medium => 8_192,
        Effort::High => 16_384,
        Effort::ExtraHigh => 24_576,
        Effort::Max => 32_768,
    }
}

/// A user or assistant message under construction.
struct AnthropicMessage<'a> {
    role: ChatRole,
    blocks: Vec<Json<'a>>,
}

fn extend_cache_lifetime(list: &mut Json<'_>) {
    let Json::Array(items) = list else { return };
    for item in items {
        if let Some(Json::Object(mark)) = item.get_mut("cache_control") {
            mark.insert("ttl", "1h".into());
        }
        item.get_mut("content").into_iter().for_each(extend_cache_lifetime);
    }
}

fn message(message: AnthropicMessage<'_>, always_array: bool) -> Result<Json<'_>, ConversionError> {
    let AnthropicMessage { role, mut blocks } = message;
    if blocks.is_empty() {
        let hint = "contains a blank user message, which this model's API rejects; remove it";
        return Err(ConversionError::new("messages", hint));
    }
    Ok(match role {
        ChatRole::Assistant => object! {"role": "assistant", "content": content(blocks)},
        ChatRole::User | ChatRole::System => {
            // Tool results come first.
            blocks.sort_by_key(|block| block.text("type") != "tool_result");
            object! {"role": "user", "content": if always_array { blocks.into() } else { content(blocks) }}
        }
    })
}

/// Writes a single plain text block as a string, which every server accepts, and anything else as an array.
fn content(mut blocks: Vec<Json<'_>>) -> Json<'_> {
    if let [block] = blocks.as_mut_slice()
        && block.text("type") == "text"
        && block.get("cache_control").is_none()
        && let Some(text) = block.get_mut("text")
    {
        return std::mem::take(text);
    }
    blocks.into()
}
