//! Fits the history of a passthrough call of Gemini's API.

use json::IndexedJson;
use json::index::Value;

use super::editor::{JsonEditor, ObjectView};
use super::{count_members, values};
use crate::canon::signature::GEMINI;
use crate::canon::{ApiFeature, LossReport};
use crate::history::bundle::MARKER;
use crate::history::repair::EMPTY_MESSAGE;
use crate::history::{HistoryTarget, OTHER_FAMILY, PLACEHOLDER_SIGNATURE};

const CALL_FIELDS: [&str; 2] = ["functionCall", "function_call"];
pub(super) const SIGNATURE_FIELDS: [&str; 2] = ["thoughtSignature", "thought_signature"];

pub(super) fn patch(editor: &mut JsonEditor<'_>, target: HistoryTarget<'_>, losses: &mut LossReport) {
    let signs_calls = target.traits.signed_tool_calls;
    if !(has_bundle(editor) || (signs_calls == Some(true) && editor.json.has_key(&CALL_FIELDS))) {
        return;
    }
    if replace_signatures(editor, target, |value| value.starts_with(MARKER)) {
        losses.drop(losses.field_path(ApiFeature::ThoughtSignature), OTHER_FAMILY);
    }
}

/// Whether a signature holds the reasoning of another family.
pub(super) fn has_bundle(editor: &JsonEditor<'_>) -> bool {
    editor.has_string(&SIGNATURE_FIELDS, |value| value.starts_with(MARKER))
}

/// Removes the earlier contents without parts, which clients keep from an empty response and the API rejects.
pub(super) fn remove_empty(body: &IndexedJson, losses: &mut LossReport) -> IndexedJson {
    let is_empty_list = |parts: Value<'_>| parts.is_array() && parts.elements().next().is_none();
    // A content can also lack the member. Each has a role, except perhaps the system instruction.
    let contents = count_members(body, &["role", "systemInstruction", "system_instruction"]);
    if contents <= count_members(body, &["parts"]) && !values(body, "parts").any(is_empty_list) {
        return body.clone();
    }
    let mut editor = JsonEditor::new(body);
    let contents = editor.root().items("contents");
    let mut later = contents.len();
    let left = editor.remove_items(&contents, |_editor, content| {
        later -= 1;
        let content = ObjectView::of(content);
        later > 0 && content.is("role", "model") && content.value("parts").is_none_or(is_empty_list)
    });
    if left < contents.len() {
        losses.drop("contents[]", EMPTY_MESSAGE);
    }
    editor.finish()
}

/// Removes the signatures that are `unusable` and the thoughts of their turns, and signs calls with the placeholder.
/// Returns whether there was such a signature.
pub(super) fn replace_signatures(
    editor: &mut JsonEditor<'_>,
    target: HistoryTarget<'_>,
    unusable: fn(&str) -> bool,
) -> bool {
    let signs_calls = target.traits.signed_tool_calls;
    let mut has_foreign = false;
    let contents = editor.root().items("contents");
    let parsed: Vec<_> = contents.iter().copied().map(ObjectView::of).collect();
    let mut is_emptied = Vec::with_capacity(contents.len());
    // Some clients keep each chunk of a streamed turn as a content of its own.
    for turn in parsed.chunk_by(|one, next| one.is("role", "model") && next.is("role", "model")) {
        let is_foreign =
            turn.iter().any(|content| content.is("role", "model") && has_signature(content, unusable));
        has_foreign |= is_foreign;
        let mut needs_signature = signs_calls.unwrap_or_else(|| is_foreign && target.issuer() == GEMINI);
        for content in turn {
            let parts = if content.is("role", "model") { content.items("parts") } else { Vec::new() };
            let left = editor.remove_items(&parts, |editor, part| {
                edit_part(editor, part, unusable, is_foreign, &mut needs_signature)
            });
            is_emptied.push(left == 0 && !parts.is_empty());
        }
    }
    let mut is_emptied = is_emptied.into_iter();
    editor.remove_items(&contents, |_editor, _content| is_emptied.next() == Some(true));
    has_foreign
}

fn has_signature(content: &ObjectView<'_>, unusable: fn(&str) -> bool) -> bool {
    let is_unusable = |part: Value<'_>| {
        let part = ObjectView::of(part);
        SIGNATURE_FIELDS.iter().filter_map(|name| part.string(name)).any(|value| unusable(&value))
    };
    content.items("parts").into_iter().any(is_unusable)
}

/// Returns whether the part is to be removed. Only the first call of a turn needs a signature.
fn edit_part(
    editor: &mut JsonEditor<'_>,
    part: Value<'_>,
    unusable: fn(&str) -> bool,
    is_foreign: bool,
    needs_signature: &mut bool,
) -> bool {
    let part = ObjectView::of(part);
    let is_call = CALL_FIELDS.iter().any(|name| part.get(name).is_some_and(|call| call != "null"));
    let name =
        SIGNATURE_FIELDS.into_iter().find(|name| part.get(name).is_some()).unwrap_or("thoughtSignature");
    let signature = part.string(name).unwrap_or_default();
    if is_call && std::mem::take(needs_signature) {
        if signature.is_empty() || unusable(&signature) {
            editor.set(&part, name, PLACEHOLDER_SIGNATURE);
        }
    } else if unusable(&signature) {
        editor.remove_members(&part, &SIGNATURE_FIELDS);
    }
    is_foreign
        && !is_call
        && (part.is("text", "")
            || part.has_only(&SIGNATURE_FIELDS)
            || part.get("thought").is_some_and(|flag| flag == "true"))
}
