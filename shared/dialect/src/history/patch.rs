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

use json::IndexedJson;
use json::index::Value;
use memchr::memmem;

use super::HistoryTarget;
use crate::ClientApi;
use crate::canon::LossReport;
use editor::JsonEditor;
pub use issuers::{AccountTag, PassthroughTagger, has_compaction, separate_issuers};
pub use rejected::without_reasoning;

/// Returns `body` without the reasoning of other families, with what the target requires in its place, with its history
/// repaired, and with automatic cache marks. The target's API must be the client's.
pub fn patch(body: &IndexedJson, target: HistoryTarget<'_>, losses: &mut LossReport) -> IndexedJson {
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

impl HistoryTarget<'_> {
    /// A chat completions server of which nothing is known gets the client's history as it is.
    fn is_repaired(&self) -> bool {
        self.client != ClientApi::Openai || self.traits.family.is_some() || self.traits.service.is_some()
    }
}

/// The values of all members with this name, at any depth. As for the editor, a key with escapes does not count.
fn values<'a>(json: &'a IndexedJson, name: &'static str) -> impl Iterator<Item = Value<'a>> {
    json.members_named(name).filter(|(key, _value)| !key.has_escape()).map(|(_key, value)| value)
}

/// The strings among the [`values`], with their escapes.
fn string_values<'a>(json: &'a IndexedJson, name: &'static str) -> impl Iterator<Item = &'a [u8]> {
    values(json, name).filter(|value| value.is_string()).map(|value| value.between_quotes().as_bytes())
}

/// The number of [`values`] of all `names`.
fn count_members(json: &IndexedJson, names: &[&'static str]) -> usize {
    names.iter().map(|name| values(json, name).count()).sum()
}

/// Whether JSON text contains any of `words`. This decides cheaply what needs no parsing.
fn mentions(json: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| memmem::find(json, word.as_bytes()).is_some())
}
