//! The canonical non-streaming response.

use serde_json::Value;

use super::{ContentPart, ReportedUsage};

/// A complete response to a chat call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChatResponse {
    /// The provider's response id; empty if it gave none.
    pub id: String,
    /// The model name reported by the provider.
    pub model: String,
    /// Creation time in Unix seconds, if reported.
    pub created: Option<u64>,
    /// The choices, ordered by index.
    pub choices: Vec<ChatChoice>,
    /// Token usage, if reported.
    pub usage: Option<ReportedUsage>,
    /// The service tier that served the call.
    pub service_tier: Option<String>,
}

/// One generated alternative of a response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChatChoice {
    /// The content, in order.
    pub parts: Vec<ContentPart>,
    /// The stop reason; `None` means that the choice is incomplete.
    pub stop: Option<StopReason>,
    /// Token log probabilities, in the format of OpenAI's `logprobs`.
    pub logprobs: Option<Value>,
}

/// The reason why generation stopped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The model finished.
    End,
    /// A stop sequence matched; holds the sequence if it was reported.
    Sequence(Option<String>),
    /// The output token limit was reached.
    Length,
    /// The context window is full.
    ContextWindow,
    /// The model is waiting for tool results.
    ToolCalls,
    /// A content filter blocked the output, or the model refused.
    ContentFilter,
    /// The provider paused the turn. Sending the response back unchanged continues it.
    Pause,
    /// A dialect-specific reason.
    Other(String),
}
