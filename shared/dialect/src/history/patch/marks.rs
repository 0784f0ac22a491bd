//! Adds cache marks to a passthrough call that has none: on the tools, the system prompt and the last message.

use json::IndexedJson;

use super::editor::{JsonEditor, ObjectView};
use crate::ClientApi;
use crate::canon::CacheMarkField;
use crate::history::HistoryTarget;

/// The JSON before a string that becomes an array with one text part.
const TEXT_START: &str = r#"[{"type":"text","text":"#;
const INPUT_TEXT_START: &str = r#"[{"type":"input_text","text":"#;

pub(super) fn add(body: &IndexedJson, target: HistoryTarget<'_>) -> IndexedJson {
    let mut editor = JsonEditor::new(body);
    if target.client == ClientApi::Gemini || body.has_key(&["cache_control", "prompt_cache_breakpoint"]) {
        return body.clone();
    }
    let root = editor.root();
    let field = target.cache_mark_field();
    let limit = target.max_cache_marks();
    let is_responses = target.client == ClientApi::Responses;
    let (list, text_start) =
        if is_responses { ("input", INPUT_TEXT_START) } else { ("messages", TEXT_START) };
    let messages: Vec<_> = root.items(list).into_iter().map(ObjectView::of).collect();
    let is_system =
        |message: &&ObjectView<'_>| message.is("role", "system") || message.is("role", "developer");
    let system_messages = messages.iter().take_while(is_system).count();
    let has_system_field = root.get("system").is_some();
    for (number, message) in (1..).zip(&messages) {
        let is_marked =
            number == messages.len() || (number == system_messages && !has_system_field && limit >= 2);
        let mark = is_marked.then_some(field);
        if is_responses && message.is("type", "function_call_output") {
            mark_content(&mut editor, message, "output", text_start, mark);
        } else if message.get("role").is_some() && !message.is("role", "assistant") {
            mark_content(&mut editor, message, "content", text_start, mark);
        }
    }
    if limit >= 2 {
        mark_content(&mut editor, &root, "system", text_start, Some(field));
    }
    // Anthropic rejects a mark on a deferred tool.
    let mut tools = root.items("tools").into_iter().rev().map(ObjectView::of);
    if let Some(tool) = tools.find(|tool| tool.get("defer_loading").is_none_or(|flag| flag != "true"))
        && limit >= 3
        && field == CacheMarkField::CacheControl
    {
        let (name, mark) = field.member();
        editor.set(&tool, &name, mark);
    }
    editor.finish()
}

/// Marks the last part of some content. A string becomes an array even without a mark, so that a message keeps its form
/// when the mark moves on.
fn mark_content(
    editor: &mut JsonEditor<'_>,
    of: &ObjectView<'_>,
    name: &str,
    text_start: &'static str,
    field: Option<CacheMarkField>,
) {
    let is_text = |content: &&str| content.strip_prefix('"').is_some_and(|text| text.trim() != "\"");
    let mark = field.map(CacheMarkField::member);
    if let Some(text) = of.get(name).filter(is_text) {
        let mark = mark.map(|(name, value)| format!(",\"{name}\":{value}")).unwrap_or_default();
        editor.wrap(text, text_start, format!("{mark}}}]"));
    } else if let Some((field, value)) = mark
        && let Some(last) =
            of.items(name).into_iter().rev().map(ObjectView::of).find(|part| !part.is("text", ""))
    {
        editor.set(&last, &field, value);
    }
}
