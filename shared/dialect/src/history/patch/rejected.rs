//! Removes all signed reasoning from a request that its upstream has rejected, and adds what the model requires instead.
//!
//! This edits the request as it was sent, in the target's API, so it applies to passthrough and converted calls alike.

use bytes::Bytes;
use json::IndexedJson;
use json::index::Value;
use wire::catalog::Dialect;
use wire::catalog::traits::EarlierReasoning;

use super::editor::{JsonEditor, ObjectView};
use super::{gemini, messages};
use crate::ClientApi;
use crate::canon::{ApiFeature, LossReport};
use crate::history::{HistoryTarget, PLACEHOLDER_REASONING, PLACEHOLDER_SIGNATURE};

const REJECTED: &str = "the upstream rejected earlier reasoning";

/// Items that the Responses API accepts only with the id that it gave them, and with the reasoning before them.
const HOSTED_CALLS: [&str; 5] =
    ["web_search_call", "file_search_call", "image_generation_call", "code_interpreter_call", "mcp_call"];

/// Returns `body`, a request in the API of `target`, without earlier reasoning. `None` if it has none.
pub fn without_reasoning(body: &Bytes, target: HistoryTarget<'_>, losses: &mut LossReport) -> Option<Bytes> {
    let json = IndexedJson::new(body.clone());
    let mut editor = JsonEditor::new(&json);
    match target.dialect {
        Dialect::Openai => edit_chat(&mut editor),
        Dialect::Anthropic => edit_messages(&mut editor, target),
        Dialect::Gemini => {
            let is_signed = |value: &str| !value.is_empty() && value != PLACEHOLDER_SIGNATURE;
            gemini::replace_signatures(&mut editor, target, is_signed);
        }
        Dialect::Responses => edit_responses(&mut editor, losses),
        Dialect::Bedrock => edit_converse(&mut editor, losses),
        _unsigned => {}
    }
    let edited = Some(editor.finish()).filter(|edited| edited.body() != body)?;
    losses.drop(losses.field_path(ApiFeature::ThoughtSignature), REJECTED);
    if target.dialect != Dialect::Anthropic {
        return Some(edited.into_body());
    }
    // This removes the messages that are now empty, and turns thinking off during a tool loop.
    let mut editor = JsonEditor::new(&edited);
    let client = ClientApi::Anthropic;
    let mut changes = client.losses();
    messages::patch(&mut editor, HistoryTarget { client, ..target }, &mut changes);
    if changes.listed().iter().any(|loss| loss.path == "thinking") {
        report_thinking_off(losses);
    }
    Some(editor.finish().into_body())
}

fn report_thinking_off(losses: &mut LossReport) {
    // Chat clients mostly set an effort, and Responses clients can set nothing else.
    let [budget, effort] =
        [ApiFeature::ThinkingBudget, ApiFeature::ThinkingEffort].map(|one| losses.field_path(one));
    losses.drop(
        if effort.starts_with("reasoning") { effort } else { budget },
        "thinking is off until the tool loop ends",
    );
}

/// Plain `reasoning_content` stays, because some models require it and none verifies it.
fn edit_chat(editor: &mut JsonEditor<'_>) {
    for message in editor.root().items("messages").into_iter().map(ObjectView::of) {
        editor.remove_members(&message, &["reasoning_details", "thinking_blocks"]);
        for (index, call) in message.items("tool_calls").into_iter().map(ObjectView::of).enumerate() {
            let google = call.object("extra_content").object("google");
            match google.get("thought_signature") {
                None => {}
                Some(_given) if index == 0 => editor.set(&google, "thought_signature", PLACEHOLDER_SIGNATURE),
                Some(_given) => editor.remove_members(&call, &["extra_content"]),
            }
        }
    }
}

fn edit_messages(editor: &mut JsonEditor<'_>, target: HistoryTarget<'_>) {
    let needs_block = target.traits.earlier_reasoning == Some(EarlierReasoning::Required);
    for message in editor.root().items("messages").into_iter().map(ObjectView::of) {
        editor.remove_items(&message.items("content"), |editor, block| {
            let block = ObjectView::of(block);
            if needs_block && block.is("type", "thinking") {
                editor.set(&block, "thinking", PLACEHOLDER_REASONING);
                editor.set(&block, "signature", "");
                return false;
            }
            block.is("type", "thinking") || block.is("type", "redacted_thinking")
        });
    }
}

fn edit_responses(editor: &mut JsonEditor<'_>, losses: &mut LossReport) {
    let items = editor.root().items("input");
    editor.remove_items(&items, |editor, item| {
        let item = ObjectView::of(item);
        if HOSTED_CALLS.iter().any(|kind| item.is("type", kind)) {
            losses.drop("input[]", "calls of hosted tools depend on the rejected reasoning");
            return true;
        }
        // With its id, a message or a call is accepted only after the reasoning that led to it.
        let is_complete = item.get("role").is_some() || item.get("call_id").is_some();
        if is_complete && !item.is("type", "computer_call") {
            editor.remove_members(&item, &["id"]);
        }
        item.is("type", "reasoning") || item.string("id").is_some_and(|id| id.starts_with("rs_"))
    });
}

fn edit_converse(editor: &mut JsonEditor<'_>, losses: &mut LossReport) {
    let has = |block: Value<'_>, name: &str| ObjectView::of(block).get(name).is_some();
    let root = editor.root();
    let mut has_reasoning = false;
    let mut is_in_loop = false;
    editor.remove_items(&root.items("messages"), |editor, message| {
        let message = ObjectView::of(message);
        let blocks = message.items("content");
        let left = editor.remove_items(&blocks, |_editor, block| has(block, "reasoningContent"));
        has_reasoning |= left < blocks.len();
        if message.is("role", "assistant") {
            is_in_loop = blocks.iter().any(|block| has(*block, "toolUse"));
        }
        left == 0 && !blocks.is_empty()
    });
    let fields = root.object("additionalModelRequestFields");
    if has_reasoning && is_in_loop && fields.object("thinking").is("type", "enabled") {
        editor.remove_members(&fields, &["thinking"]);
        report_thinking_off(losses);
    }
}
