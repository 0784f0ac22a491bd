//! Mid-stream continuation: a stream whose upstream fails goes on at another one, with the text so far as a prefill.

use serde::{Deserialize, Serialize};

use crate::catalog::Dialect;

/// The settings of mid-stream continuation for one model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamContinuation {
    /// The form in which the model's upstreams take the start of their own answer.
    pub prefill: PrefillStyle,
    /// Maximum continuations of one stream.
    pub attempts: u8,
    /// Bytes of text that an edge keeps per stream. A longer answer is not continued.
    pub max_text_bytes: u32,
}

impl StreamContinuation {
    /// The default of `attempts`.
    pub const DEFAULT_ATTEMPTS: u8 = 2;
    /// The upper limit of `attempts`.
    pub const MAX_ATTEMPTS: u8 = 5;
    /// The default of `max_text_bytes`: about 16,000 tokens.
    pub const DEFAULT_TEXT_BYTES: u32 = 64 * 1024;
    /// The upper limit of `max_text_bytes`.
    pub const MAX_TEXT_BYTES: u32 = 1024 * 1024;
}

/// The form in which an upstream takes an assistant prefill.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray, strum::IntoStaticStr,
)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum PrefillStyle {
    /// A final assistant message, which some releases repeat at the start of their answer.
    #[strum(serialize = "llama.cpp")]
    LlamaCpp,
    /// A final assistant message with `continue_final_message`.
    Vllm,
    /// A final assistant message that must not end in whitespace.
    Anthropic,
}

impl PrefillStyle {
    /// All styles.
    pub const ALL: [Self; 3] = base::variants();

    /// The name in configuration files.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }

    /// The API in which the prefill is sent.
    pub const fn dialect(self) -> Dialect {
        match self {
            Self::LlamaCpp | Self::Vllm => Dialect::Openai,
            Self::Anthropic => Dialect::Anthropic,
        }
    }
}
