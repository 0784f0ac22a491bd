//! Turns the tool results of a passthrough call whose calls are not in its history into text of the user.

use std::collections::BTreeSet;

use json::IndexedJson;
use json::index::Value;
use serde_json::json;

use super::editor::{JsonEditor, ObjectView};
use super::{count_members, string_values};
use crate::ClientApi;
use crate::canon::LossReport;
use crate::history::conversation_path;
use crate::history::repair::{ORPHAN_LABEL, ORPHAN_RESULT};

/// Request fields with which the provider may hold the missing call.
const STORED_HISTORY: [&str; 6] =
    ["thread", "previous_response_id", "conversation", "prompt", "cachedContent", "cached_content"];

/// The parts of a tool result that a user's message accepts too, besides text.
const MEDIA_PARTS: [&str; 6] =
    ["image", "document", "search_result", "image_url", "input_image", "input_file"];

pub(super) fn to_text(body: &IndexedJson, client: ClientApi, losses: &mut LossReport) -> IndexedJson {
    if !may_have_orphan(body, client) {
        return body.clone();
    }
    let mut editor = JsonEditor::new(body);
    let root = editor.root();
    if STORED_HISTORY.iter().any(|name| root.get(name).is_some_and(|value| value != "null")) {
        return body.clone();
    }
    match client {
        ClientApi::Openai => edit_chat(&mut editor, &root.items("messages")),
        ClientApi::Anthropic => edit_messages(&mut editor, &root.items("messages")),
        ClientApi::Gemini => edit_gemini(&mut editor, &root.items("contents")),
        ClientApi::Responses => edit_responses(&mut editor, &root.items("input")),
    }
    let edited = editor.finish();
    if edited.body() != body.body() {
        losses.drop(conversation_path(client), ORPHAN_RESULT);
    }
    edited
}

/// Decides by the keys alone, wherever they stand.
fn may_have_orphan(body: &IndexedJson, client: ClientApi) -> bool {
    let has_unknown = |key| {
        // Results mostly have the order of their calls.
        let mut in_order = string_values(body, "id");
        let mut ids = None;
        string_values(body, key).any(|id| {
            !in_order.any(|call| call == id)
                && !ids.get_or_insert_with(|| string_values(body, "id").collect::<BTreeSet<_>>()).contains(id)
        })
    };
    match client {
        ClientApi::Openai => has_unknown("tool_call_id"),
        ClientApi::Anthropic => has_unknown("tool_use_id"),
        ClientApi::Gemini => {
            let results = count_members(body, &["functionResponse", "function_response"]);
            results > 0 && results > count_members(body, &["functionCall", "function_call"])
        }
        ClientApi::Responses => has_single_call_id(body),
    }
}

/// Whether a `call_id` occurs only once in a Responses request, so that a call or its output is missing.
pub(super) fn has_single_call_id(body: &IndexedJson) -> bool {
    let mut ids: Vec<_> = string_values(body, "call_id").collect();
    let has_single = |ids: &[&[u8]]| ids.chunk_by(|one, next| one == next).any(|same| same.len() == 1);
    // Most outputs follow their calls directly.
    if !has_single(&ids) {
        return false;
    }
    ids.sort_unstable();
    has_single(&ids)
}

/// Whether an item of a Responses request stands for content that only the provider can read.
pub(super) fn is_stored_item(item: &ObjectView<'_>) -> bool {
    item.is("type", "item_reference")
        || item.is("type", "compaction")
        || (item.get("id").is_some() && item.has_only(&["id", "type"]))
}

fn edit_chat(editor: &mut JsonEditor<'_>, messages: &[Value<'_>]) {
    let mut calls = BTreeSet::new();
    let is_result = |message: &Value<'_>| ObjectView::of(*message).is("role", "tool");
    for run in messages.chunk_by(|one, next| is_result(one) && is_result(next)) {
        replace_and_move_last(editor, run, |message| {
            calls.extend(
                message.items("tool_calls").into_iter().filter_map(|call| ObjectView::of(call).string("id")),
            );
            (message.is("role", "tool") && !calls.contains(&message.string("tool_call_id")?))
                .then(|| user_message(&labelled_parts(message, "content", "text")))
        });
    }
}

fn edit_messages(editor: &mut JsonEditor<'_>, messages: &[Value<'_>]) {
    let mut calls = BTreeSet::new();
    for message in messages {
        replace_and_move_last(editor, &ObjectView::of(*message).items("content"), |block| {
            calls.extend(block.string("id"));
            (block.is("type", "tool_result") && !calls.contains(&block.string("tool_use_id")?))
                .then(|| labelled_parts(block, "content", "text"))
        });
    }
}

/// Calls have no required id in this API, so a result is an orphan if its function was never called.
fn edit_gemini(editor: &mut JsonEditor<'_>, contents: &[Value<'_>]) {
    let mut calls = BTreeSet::new();
    for content in contents {
        replace_and_move_last(editor, &ObjectView::of(*content).items("parts"), |part| {
            calls.extend(
                ["functionCall", "function_call"].iter().filter_map(|name| part.object(name).string("name")),
            );
            let result =
                ObjectView::of(part.value("functionResponse").or_else(|| part.value("function_response"))?);
            (!calls.contains(&result.string("name")?)).then(|| {
                let response = result.get("response").unwrap_or_default();
                let text = json!({"text": format!("{ORPHAN_LABEL} {response}")}).to_string();
                result.items("parts").into_iter().fold(text, |parts, media| parts + "," + media.raw())
            })
        });
    }
}

fn edit_responses(editor: &mut JsonEditor<'_>, items: &[Value<'_>]) {
    let mut calls = BTreeSet::new();
    for element in items {
        let item = ObjectView::of(*element);
        // The call may be in an item that only the provider can read.
        if is_stored_item(&item) {
            return;
        }
        let Some(id) = item.string("call_id") else { continue };
        if !item.is("type", "function_call_output") && !item.is("type", "custom_tool_call_output") {
            calls.insert(id);
        } else if !calls.contains(&id) {
            editor.replace(element.raw(), user_message(&labelled_parts(&item, "output", "input_text")));
        }
    }
}

/// Replaces the elements for which `to_text` returns JSON, and moves them after the others, because the results of a call
/// must follow it directly.
fn replace_and_move_last(
    editor: &mut JsonEditor<'_>,
    items: &[Value<'_>],
    mut to_text: impl FnMut(&ObjectView<'_>) -> Option<String>,
) {
    let texts: Vec<_> = items.iter().map(|item| to_text(&ObjectView::of(*item))).collect();
    if texts.iter().all(Option::is_none) {
        return;
    }
    let kept =
        items.iter().zip(&texts).filter(|(_item, text)| text.is_none()).map(|(item, _text)| item.raw());
    for (item, json) in items.iter().zip(kept.chain(texts.iter().flatten().map(String::as_str))) {
        editor.replace(item.raw(), json.to_owned());
    }
}

/// The label and the content of a result, as the JSON of array elements.
fn labelled_parts(result: &ObjectView<'_>, name: &str, text_type: &str) -> String {
    let text_part = |text: &str| format!(r#"{{"type":"{text_type}","text":{}}}"#, json::quoted(text));
    let has_words = |text: &String| !text.trim().is_empty();
    let is_accepted = |part: &Value<'_>| {
        let part = ObjectView::of(*part);
        part.string("text").as_ref().is_some_and(has_words)
            || MEDIA_PARTS.iter().any(|kind| part.is("type", kind))
    };
    let mut parts = vec![text_part(ORPHAN_LABEL)];
    parts.extend(result.string(name).filter(has_words).as_deref().map(text_part));
    parts.extend(result.items(name).into_iter().filter(is_accepted).map(|part| part.raw().to_owned()));
    parts.join(",")
}

fn user_message(parts: &str) -> String {
    format!(r#"{{"role":"user","content":[{parts}]}}"#)
}
