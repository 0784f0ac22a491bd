//! Fits the history of a passthrough call by editing the client's bytes in place. Everything else is preserved, and a
//! call that needs no edit is not copied.

mod chat;
mod editor;
mod gemini;
mod issuers;
mod marks;
mod media;
mod messages;
mod orphans;
mod rejected;
mod unanswered;

use bytes::Bytes;
use json::OutlinedJson;
use memchr::memmem;

use super::HistoryTarget;
use super::repair::is_json_object;
use crate::ClientApi;
use crate::canon::LossReport;
use editor::JsonEditor;
pub use issuers::{AccountTag, PassthroughTagger, has_compaction, separate_issuers};
pub use rejected::without_reasoning;

/// Returns `body` without the reasoning of other families, with what the target requires in its place, with its history
/// repaired, and with automatic cache marks. The target's API must be the client's.
#[must_use]
pub fn patch(body: &Bytes, target: HistoryTarget<'_>, losses: &mut LossReport) -> Bytes {
    let mut editor = JsonEditor::new(body);
    match target.client {
        ClientApi::Openai => chat::patch(&mut editor, target, losses),
        ClientApi::Anthropic => messages::patch(&mut editor, target, losses),
        ClientApi::Gemini => gemini::patch(&mut editor, target, losses),
        // The passthrough scan of this API finds the items of other models, and removes them itself.
        ClientApi::Responses => {}
    }
    let mut edited = editor.finish();
    if target.client == ClientApi::Gemini {
        edited = gemini::remove_empty(&edited, losses);
    }
    if target.is_repaired() {
        edited = media::correct_types(&edited, target.client, losses);
        edited = orphans::to_text(&edited, target.client, losses);
        edited = unanswered::add_results(&edited, target.client, losses);
    }
    if target.adds_cache_marks() { marks::add(&edited, target) } else { edited }
}

/// Whether [`patch`] may repair tool arguments or remove a blank text that the outline does not show. No other edit
/// depends on more than the start of a long string.
#[must_use]
pub fn outline_hides_repair(json: &OutlinedJson, target: HistoryTarget<'_>) -> bool {
    let is_valid = |quoted| serde_json::from_slice::<String>(quoted).is_ok_and(|text| is_json_object(&text));
    target.is_repaired() && (json.may_hide_blank() || !json.shortened_arguments().all(is_valid))
}

impl HistoryTarget<'_> {
    /// A chat completions server of which nothing is known gets the client's history as it is.
    fn is_repaired(&self) -> bool {
        self.client != ClientApi::Openai || self.traits.family.is_some() || self.traits.service.is_some()
    }
}

/// The string values of all members with the quoted `key`, at any depth, each up to its first quote and with its escapes.
fn string_values<'a>(json: &'a [u8], key: &'static str) -> impl Iterator<Item = &'a [u8]> {
    memmem::find_iter(json, key).filter_map(move |at| {
        let value = json.get(at + key.len()..)?.trim_ascii_start().strip_prefix(b":")?;
        let text = value.trim_ascii_start().strip_prefix(b"\"")?;
        text.get(..memchr::memchr(b'"', text)?)
    })
}

/// Whether JSON text contains any of `words`. This decides cheaply what needs no parsing.
fn mentions(json: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| memmem::find(json, word.as_bytes()).is_some())
}
