//! Fits the history of a passthrough call by editing the client's bytes in place. Everything else is preserved, and a
//! call that needs no edit is not copied.

mod chat;
mod editor;
mod gemini;
mod marks;
mod messages;
mod rejected;

use bytes::Bytes;
use memchr::memmem;

use super::HistoryTarget;
use crate::ClientApi;
use crate::canon::LossReport;
use editor::JsonEditor;
pub use rejected::without_reasoning;

/// Returns `body` without the reasoning of other families, with what the target requires in its place, and with automatic
/// cache marks. The target's API must be the client's.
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
    let edited = editor.finish();
    if target.adds_cache_marks() { marks::add(&edited, target) } else { edited }
}

/// Whether JSON text contains any of `words`. This decides cheaply what needs no parsing.
fn mentions(json: &[u8], words: &[&str]) -> bool {
    words.iter().any(|word| memmem::find(json, word.as_bytes()).is_some())
}
