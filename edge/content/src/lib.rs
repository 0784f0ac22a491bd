//! Finds and edits the texts of requests, responses and streams in every client API. A pure package.
//!
//! | Purpose | Whole bodies | Streams |
//! |---|---|---|
//! | Built-in rules | [`RuleScanner`], [`ScanCache`] | [`StreamFilter`] |
//! | External guards | [`Listing`], [`replace_texts`] | [`StreamGate`] |
//! | Reversible masks | [`mask_known_values`], [`restore_body`] | [`StreamRestorer`] |
//! | Content log | [`TextCollector`] | [`TextCollector`] |
//! | System prompts | [`insert_system_prompt`], [`hide_system_prompt`] | [`StreamFilter::hiding_prompt`] |
//!
//! Every string is a text unless its field is known to hold something else, so a new kind of part is inspected too.
//! A PDF is read but never edited, and images and audio are reported as unread. An edit replaces one JSON value and keeps
//! all other bytes. It depends only on that value, so the requests of a conversation keep their common prefix.

mod collect;
mod error;
mod escapes;
mod gate;
pub mod limits;
mod listing;
pub mod pdf;
mod prompt;
mod restore;
mod rules;
mod stream;
mod text;
mod unique_keys;
mod walk;

pub use collect::{CollectedTexts, TextCollector};
pub use error::ContentError;
pub use gate::{GateMode, StreamGate};
pub use listing::{
    ListedCall, ListedImage, Listing, Origin, list_texts, replace_texts, replace_texts_reading,
};
pub use pdf::DocumentReader;
pub use prompt::{PromptError, hide_system_prompt, insert_system_prompt, prefix_completion_prompt};
pub use restore::{StreamRestorer, mask_known_values, restore_body};
pub use rules::{RuleScanner, ScanCache, ScanOptions, StreamFilter, TextScan};
pub use text::{BLOCKED_NOTICE, Place, Text, TextKind};
pub use walk::{BodyKind, has_response_text};
