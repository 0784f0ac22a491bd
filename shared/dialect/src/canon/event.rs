//! The canonical streaming response.
//!
//! Event order: [`ChatEvent::Start`]; for each part [`ChatEvent::Open`], any number of [`ChatEvent::Delta`] and
//! [`ChatEvent::Close`]; for each choice [`ChatEvent::Stop`]; then [`ChatEvent::End`]. Parts of different choices may
//! interleave, as may tool calls within one choice. [`ChatEvent::Usage`] may come at any time, and the latest wins. A
//! stream without [`ChatEvent::End`] was truncated.

use serde_json::Value;

use super::{Media, ReportedUsage, StopReason};

/// One event of a streaming response.
#[derive(Clone, Debug, PartialEq)]
pub enum ChatEvent {
    /// The response starts.
    Start {
        /// The provider's response id; empty if it gave none.
        id: String,
        /// The model name reported by the provider.
        model: String,
        /// Creation time in Unix seconds, if reported.
        created: Option<u64>,
    },
    /// A part begins.
    Open {
        /// Choice index, from 0.
        choice: u32,
        /// Part index within the choice, from 0.
        part: u32,
        /// The kind of part.
        opening: PartStart,
    },
    /// Content is appended to a part.
    Delta {
        /// Choice index.
        choice: u32,
        /// Part index.
        part: u32,
        /// The appended content.
        delta: PartDelta,
    },
    /// A part is complete.
    Close {
        /// Choice index.
        choice: u32,
        /// Part index.
        part: u32,
    },
    /// Token log probabilities, in the format of OpenAI's `logprobs`.
    Logprobs {
        /// Choice index.
        choice: u32,
        /// Covers the tokens since the previous such event.
        logprobs: Value,
    },
    /// A choice ended.
    Stop {
        /// Choice index.
        choice: u32,
        /// The stop reason.
        stop: StopReason,
    },
    /// Cumulative usage so far.
    Usage(ReportedUsage),
    /// A keep-alive.
    Ping,
    /// The response is complete.
    End,
}

/// The kind and initial data of a part that starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartStart {
    /// Text.
    Text,
    /// Reasoning text.
    Reasoning,
    /// Complete reasoning that only the provider can read.
    EncryptedReasoning(String),
    /// A complete picture or other media that the model generated.
    Media(Box<Media>),
    /// A refusal.
    Refusal,
    /// A tool call.
    ToolCall {
        /// The tool call id. Never empty.
        id: String,
        /// The tool's name.
        name: String,
        /// The provider's signature of the reasoning that led to the call.
        signature: Option<String>,
    },
}

/// Content appended to a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartDelta {
    /// Text for a text, reasoning or refusal part.
    Text(String),
    /// The signature of a reasoning part.
    Signature(String),
    /// A fragment of the JSON arguments.
    Arguments(String),
}
