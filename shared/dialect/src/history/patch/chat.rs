//! Fits the history of a passthrough chat completion.

use json::tree::Object;
use serde_json::{Value, json};
use wire::catalog::traits::EarlierReasoning;

use super::editor::{JsonEditor, ObjectView};
use crate::canon::signature::{self, GEMINI};
use crate::canon::{ApiFeature, ContentPart, LossReport, ObjectReader};
use crate::history::bundle::{self, MARKER, ReasoningBundle};
use crate::history::reasoning::{keep_own_parts, untag_if_own};
use crate::history::repair::{EMPTY_MESSAGE, repaired_arguments};
use crate::history::{
    HistoryTarget, OTHER_FAMILY, PLACEHOLDER_REASONING, PLACEHOLDER_SIGNATURE, conversation_path,
};
use crate::openai::chat::reasoning;

const REASONING_FIELDS: [&str; 3] = ["reasoning_content", "reasoning", "reasoning_details"];

/// The start of a JSON string that holds a tagged signature.
pub(super) const TAGGED: &str = "\"by:";

pub(super) fn patch(editor: &mut JsonEditor<'_>, target: HistoryTarget<'_>, losses: &mut LossReport) {
    let traits = target.traits;
    if target.is_repaired() && editor.has_answer() {
        repair_answers(editor, target, losses);
    }
    let strips_marks = traits.cache_marks == Some(0) && editor.json.has_key(&["cache_control"]);
    let may_need_edits = || {
        target.requires_reasoning()
            || traits.signed_tool_calls == Some(true)
            || editor.json.has_key(&["thought_signature"])
            || editor.has_string(&["id", "tool_call_id"], |id| id.contains(MARKER))
            || editor.json.values_of("reasoning_details").any(|details| details.raw().contains(TAGGED))
            || (rejects_reasoning(target) && editor.json.has_key(&REASONING_FIELDS))
    };
    if !(strips_marks || (editor.has_answer() && may_need_edits())) {
        return;
    }
    let root = editor.root();
    let tools = root.items("tools");
    for message in root.items("messages").into_iter().map(ObjectView::of) {
        let mut removed = Vec::new();
        if message.is("role", "assistant") {
            removed = edit_answer(editor, &message, !tools.is_empty(), target, losses);
        } else if let Some((id, _bundle)) =
            message.string("tool_call_id").as_deref().and_then(bundle::split_id)
        {
            editor.set(&message, "tool_call_id", id);
        }
        if strips_marks {
            removed.push("cache_control");
            for part in message.items("content") {
                editor.remove_members(&ObjectView::of(part), &["cache_control"]);
            }
        }
        editor.remove_members(&message, &removed);
    }
    if strips_marks {
        for object in tools.into_iter().map(ObjectView::of).chain([root]) {
            editor.remove_members(&object, &["cache_control"]);
        }
        losses.drop("cache_control", "the model takes no cache marks");
    }
}

/// Removes earlier assistant messages that are empty, and replaces tool arguments that are not a JSON object.
fn repair_answers(editor: &mut JsonEditor<'_>, target: HistoryTarget<'_>, losses: &mut LossReport) {
    let messages = editor.root().items("messages");
    let mut later = messages.len();
    editor.remove_items(&messages, |editor, message| {
        later -= 1;
        let message = ObjectView::of(message);
        if !message.is("role", "assistant") {
            return false;
        }
        for call in message.items("tool_calls") {
            let function = ObjectView::of(call).object("function");
            let Some(given) = function.string("arguments") else { continue };
            if let Some(arguments) = repaired_arguments(&given, target, losses) {
                editor.set(&function, "arguments", arguments);
            }
        }
        let is_removed = later > 0 && is_empty_answer(&message, target);
        if is_removed {
            losses.drop(conversation_path(target.client), EMPTY_MESSAGE);
        }
        is_removed
    });
}

/// Whether an assistant message has nothing that the target would read.
fn is_empty_answer(message: &ObjectView<'_>, target: HistoryTarget<'_>) -> bool {
    let lacks = |name: &str| message.get(name).is_none_or(|value| matches!(value, "null" | "\"\"" | "[]"));
    ["content", "tool_calls", "function_call", "audio", "refusal"].into_iter().all(lacks)
        && (rejects_reasoning(target) || REASONING_FIELDS.into_iter().all(lacks))
}

fn rejects_reasoning(target: HistoryTarget<'_>) -> bool {
    target.traits.earlier_reasoning == Some(EarlierReasoning::Never)
}

/// Edits an assistant message, and returns the names of the members to remove from it.
fn edit_answer(
    editor: &mut JsonEditor<'_>,
    message: &ObjectView<'_>,
    has_tools: bool,
    target: HistoryTarget<'_>,
    losses: &mut LossReport,
) -> Vec<&'static str> {
    let calls = message.items("tool_calls");
    let mut bundled = Vec::new();
    let mut is_translated = false;
    for (index, call) in calls.iter().enumerate() {
        is_translated |= edit_call(editor, &ObjectView::of(*call), index == 0, &mut bundled, target, losses);
    }
    is_translated |= message.get("reasoning_details").is_some_and(|details| details.contains(TAGGED));
    let mut parts;
    let mut fields = Object::new();
    let is_replaced = is_translated || rejects_reasoning(target);
    if is_replaced {
        parts = if bundled.is_empty() { read_reasoning(message) } else { bundled };
        // What another model wrote without a signature is not the target's either.
        let is_plain = |part: &ContentPart| matches!(part, ContentPart::Reasoning { signature: None, .. });
        if parts.iter().any(is_plain) {
            losses.drop(losses.field_path(ApiFeature::ThoughtText), OTHER_FAMILY);
            parts.retain(|part| !is_plain(part));
        }
        keep_own_parts(&mut parts, target, losses);
        write_reasoning(&parts, &mut fields);
    }
    let has_text = fields.get("reasoning_content").is_some()
        || (!is_replaced && message.string("reasoning_content").is_some_and(|text| !text.is_empty()));
    if target.requires_reasoning() && (has_tools || !calls.is_empty()) && !has_text {
        reasoning::add_plain(&mut fields, PLACEHOLDER_REASONING);
    }
    let removed =
        REASONING_FIELDS.into_iter().filter(|name| is_replaced && fields.get(name).is_none()).collect();
    fields.0.into_iter().for_each(|(name, value)| editor.set(message, &name, value));
    removed
}

/// Edits a tool call and collects the reasoning in its id. Returns whether another API's model made the call.
fn edit_call(
    editor: &mut JsonEditor<'_>,
    call: &ObjectView<'_>,
    is_first: bool,
    bundled: &mut Vec<ContentPart>,
    target: HistoryTarget<'_>,
    losses: &mut LossReport,
) -> bool {
    let given = call.object("extra_content").object("google").string("thought_signature");
    let mut wanted = given.clone();
    let mut is_translated = false;
    if let Some((id, text)) = call.string("id").as_deref().and_then(bundle::split_id) {
        let (reasoning, signature) = ReasoningBundle::read(text).unwrap_or_default().into_parts();
        bundled.extend(reasoning);
        (wanted, is_translated) = (signature.or(wanted), true);
        editor.set(call, "id", id);
    }
    // A server of which nothing is known may have issued an untagged signature itself.
    let is_known = target.traits.family.is_some() || target.traits.service.is_some();
    let is_foreign = |value: &mut String| match signature::untag(value) {
        (None, _) if target.issuer() == GEMINI || !(is_known || is_translated) => false,
        (Some(family), own) if family == target.issuer() && !rejects_reasoning(target) => {
            *value = own.to_owned();
            false
        }
        _other => !untag_if_own(value, GEMINI, target),
    };
    if wanted.take_if(is_foreign).is_some() {
        losses.drop("messages[].tool_calls[].extra_content", OTHER_FAMILY);
        is_translated = true;
    }
    if is_first && target.traits.signed_tool_calls == Some(true) {
        wanted.get_or_insert_with(|| PLACEHOLDER_SIGNATURE.to_owned());
    }
    match wanted {
        _any if wanted == given => {}
        Some(value) => editor.set(call, "extra_content", json!({"google": {"thought_signature": value}})),
        None => editor.remove_members(call, &["extra_content"]),
    }
    is_translated
}

fn read_reasoning(message: &ObjectView<'_>) -> Vec<ContentPart> {
    let field = |name: &str| Some((name.to_owned(), serde_json::from_str::<Value>(message.get(name)?).ok()?));
    let fields = ObjectReader::new("", REASONING_FIELDS.into_iter().filter_map(field).collect::<Value>());
    fields.and_then(|mut fields| reasoning::read_reasoning(&mut fields)).unwrap_or_default()
}

fn write_reasoning<'a>(parts: &'a [ContentPart], fields: &mut Object<'a>) {
    for (index, part) in parts.iter().enumerate() {
        match part {
            ContentPart::Reasoning { text, signature: None } => reasoning::add_plain(fields, text),
            ContentPart::Reasoning { text, signature } => {
                reasoning::add_reasoning(fields, index, text, signature.as_deref());
            }
            ContentPart::EncryptedReasoning { data } => reasoning::add_encrypted(fields, index, data),
            _other => {}
        }
    }
}
