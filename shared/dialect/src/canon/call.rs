//! The canonical chat call: a conversation for a model to continue.

use std::collections::BTreeSet;

use json::tree::JsonText;
use serde_json::{Map, Number, Value};
pub use wire::catalog::traits::Effort;
use wire::catalog::traits::ModelTraits;

use super::{ApiFeature, ContentPart, ConversationOptions, WebSearch};

/// An API-neutral chat request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChatCall {
    /// The model name, as given by the client or as known to the upstream.
    pub model: String,
    /// Whether a streaming response is requested.
    pub stream: bool,
    /// The system prompt that precedes the conversation, in order.
    pub system: Vec<ContentPart>,
    /// The conversation, oldest first.
    pub turns: Vec<ChatTurn>,
    /// Functions that the model may call.
    pub tools: Vec<ToolDefinition>,
    /// The provider's web search, if the model may use it.
    pub search: Option<Box<WebSearch>>,
    /// The tools that the model may or must call; `None` uses the upstream's default.
    pub tool_choice: Option<ToolChoice>,
    /// Whether the model may call several tools in one turn; `None` uses the upstream's default.
    pub parallel_tools: Option<bool>,
    /// Maximum output tokens per choice, including reasoning.
    pub max_tokens: Option<u64>,
    /// Stop sequences.
    pub stops: Vec<String>,
    /// Sampling parameters.
    pub sampling: SamplingParams,
    /// Reasoning settings; `None` uses the upstream's default.
    pub thinking: Option<ReasoningConfig>,
    /// The required output format.
    pub format: ResponseFormat,
    /// Number of choices requested; 0 means 1.
    pub choice_count: u32,
    /// Number of most likely alternatives to return with each token's log probability; `None` disables log
    /// probabilities.
    pub logprobs: Option<u8>,
    /// The client's identifier for the end user.
    pub user: Option<String>,
    /// Client metadata to attach to the call.
    pub metadata: Map<String, Value>,
    /// The requested service tier.
    pub service_tier: Option<String>,
    /// The Responses API tools that the functions in `tools` represent.
    pub client_tools: crate::openai::responses::ClientTools,
    /// Prompt caching and the return of earlier reasoning.
    pub conversation: ConversationOptions,
    /// The target model's traits. Empty until the call is fitted.
    pub traits: ModelTraits,
}

impl ChatCall {
    /// Returns the tools to offer. If one of several named tools must be called, only those are returned.
    pub(crate) fn offered_tools(&self) -> impl Iterator<Item = &ToolDefinition> {
        let only: Option<BTreeSet<_>> = match &self.tool_choice {
            Some(ToolChoice::Named(names)) if names.len() > 1 => Some(names.iter().collect()),
            Some(_) | None => None,
        };
        self.tools.iter().filter(move |tool| only.as_ref().is_none_or(|only| only.contains(&tool.name)))
    }
}

/// One turn of the conversation.
#[derive(Clone, Debug, PartialEq)]
pub struct ChatTurn {
    /// The author's role.
    pub role: ChatRole,
    /// The author's name, to distinguish participants with the same role.
    pub name: Option<String>,
    /// The content, in order. Never empty.
    pub parts: Vec<ContentPart>,
}

/// The author of a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum ChatRole {
    /// A system message in the middle of the conversation.
    System,
    /// The user, or a tool result.
    User,
    /// The model.
    Assistant,
}

impl ChatRole {
    /// Returns the name that most APIs use.
    pub(crate) const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// A function that the model may call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ToolDefinition {
    /// The function name.
    pub name: String,
    /// A description for the model.
    pub description: Option<String>,
    /// JSON Schema of the arguments; `None` if there are none.
    pub schema: Option<JsonText>,
    /// Whether arguments must follow the schema.
    pub strict: Option<bool>,
    /// Whether the provider may cache the prompt up to this point.
    pub cache: bool,
}

/// Constraint on which tool the model calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ToolChoice {
    /// The model decides.
    Auto,
    /// No tool may be called.
    None,
    /// Some tool must be called.
    Any,
    /// One of these tools must be called. Never empty.
    Named(Vec<String>),
}

/// Sampling parameters, with numbers exactly as the client wrote them. `None` uses the upstream's default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SamplingParams {
    /// 0 picks the most likely token; the upper bound depends on the dialect.
    pub temperature: Option<Number>,
    /// Cumulative probability to sample from, 0 to 1.
    pub top_p: Option<Number>,
    /// Number of most likely tokens to sample from.
    pub top_k: Option<Number>,
    /// Minimum probability relative to the most likely token, 0 to 1.
    pub min_p: Option<Number>,
    /// Makes sampling repeatable.
    pub seed: Option<Number>,
    /// Penalty proportional to how often a token has occurred, −2 to 2.
    pub frequency_penalty: Option<Number>,
    /// Penalty for tokens that have occurred, −2 to 2.
    pub presence_penalty: Option<Number>,
    /// Multiplicative penalty for tokens that have occurred.
    pub repetition_penalty: Option<Number>,
    /// Bias added to the logits, by token.
    pub logit_bias: Map<String, Value>,
}

impl SamplingParams {
    /// Returns each numeric parameter with its feature and its usual field name.
    pub(crate) const fn numbers(&self) -> [(ApiFeature, &'static str, &Option<Number>); 8] {
        [
            (ApiFeature::Temperature, "temperature", &self.temperature),
            (ApiFeature::TopP, "top_p", &self.top_p),
            (ApiFeature::TopK, "top_k", &self.top_k),
            (ApiFeature::MinP, "min_p", &self.min_p),
            (ApiFeature::Seed, "seed", &self.seed),
            (ApiFeature::FrequencyPenalty, "frequency_penalty", &self.frequency_penalty),
            (ApiFeature::PresencePenalty, "presence_penalty", &self.presence_penalty),
            (ApiFeature::RepetitionPenalty, "repetition_penalty", &self.repetition_penalty),
        ]
    }
}

/// How much the model reasons before it responds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReasoningConfig {
    /// No reasoning.
    Off,
    /// The model decides.
    Adaptive,
    /// A reasoning effort level.
    Effort(Effort),
    /// A budget in tokens.
    Budget(u64),
}

/// The required format of the response text.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum ResponseFormat {
    /// Any text.
    #[default]
    Text,
    /// One JSON object.
    Json,
    /// JSON that follows a schema.
    Schema(Schema),
}

/// A JSON Schema for structured output.
#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    /// The schema's name; empty if the dialect has none.
    pub name: String,
    /// A description for the model.
    pub description: Option<String>,
    /// JSON Schema.
    pub schema: Value,
    /// Whether the response must follow the schema.
    pub strict: Option<bool>,
}
