//! A whole answer.

use serde_json::Value;

use super::{ContentPart, ReportedUsage};

/// A whole answer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChatResponse {
    /// The provider's id of it; empty where it gave none.
    pub id: String,
    /// The model that answered, in the provider's words.
    pub model: String,
    /// When it was made, in seconds since 1970; `None`: not said.
    pub created: Option<u64>,
    /// The answers, by their number.
    pub choices: Vec<ChatChoice>,
    /// What they used; `None`: not reported.
    pub usage: Option<ReportedUsage>,
    /// The provider's class of service that it was made in.
    pub service_tier: Option<String>,
}

/// One answer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ChatChoice {
    /// What is said, in order.
    pub parts: Vec<ContentPart>,
    /// Why it ended; `None`: not said, and so it is not whole.
    pub stop: Option<StopReason>,
    /// Probabilities of its tokens, in OpenAI's shape of `logprobs`.
    pub logprobs: Option<Value>,
}

/// Why an answer ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// The model was done.
    End,
    /// It came to one of the caller's texts; which, where that is said.
    Sequence(Option<String>),
    /// It came to the most tokens allowed.
    Length,
    /// It came to the end of what the model can read.
    ContextWindow,
    /// It waits for results of tools.
    ToolCalls,
    /// It was held back, or the model refused.
    ContentFilter,
    /// The provider paused it; sent back as it is, it goes on.
    Pause,
    /// For a reason that only its own dialect knows.
    Other(String),
}
