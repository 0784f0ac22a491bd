//! Finds and edits the texts of requests, responses and streams in every client API. A pure package.
//!
//! | Purpose | Whole bodies | Streams |
//! |---|---|---|
//! | Built-in rules | [`RuleScanner`] | [`StreamFilter`] |
//! | External guards | [`list_texts`], [`replace_texts`] | [`StreamGate`] |
//! | Content log | [`TextCollector`] | [`TextCollector`] |
//! | System prompts | [`insert_system_prompt`], [`hide_system_prompt`] | [`StreamFilter::hiding_prompt`] |
//!
//! Every string is a text unless its field is known to hold something else, so a new kind of part is inspected too.
//! Images, audio, PDFs and encrypted reasoning are not inspected. An edit replaces one JSON value and keeps all other
//! bytes. It depends only on that value, so the requests of a conversation keep their common prefix.

mod collect;
mod error;
mod escapes;
mod gate;
pub mod limits;
mod listing;
mod prompt;
mod rules;
mod stream;
mod text;
mod unique_keys;
mod walk;

pub use collect::{CollectedTexts, TextCollector};
pub use error::ContentError;
pub use gate::{GateMode, StreamGate};
pub use listing::{list_texts, replace_texts};
pub use prompt::{PromptError, hide_system_prompt, insert_system_prompt, prefix_completion_prompt};
pub use rules::{RuleScanner, StreamFilter};
pub use text::{Text, TextKind};
pub use walk::{BodyKind, has_response_text};
