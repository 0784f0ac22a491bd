//! Fits the history of a passthrough call of Anthropic's Messages API.

use json::IndexedJson;
use json::index::Value;

use super::editor::{JsonEditor, ObjectView};
use super::string_values;
use crate::anthropic::escape;
use crate::canon::signature::ANTHROPIC;
use crate::canon::{ApiFeature, LossReport};
use crate::history::reasoning::{ToolLoop, untag_if_own};
use crate::history::repair::ToolCallIds;
use crate::history::{DUPLICATE_ID, HistoryTarget, OTHER_FAMILY};

/// The state while the messages are edited in order.
struct MessagesPatch<'a> {
    target: HistoryTarget<'a>,
    losses: &'a mut LossReport,
    ids: ToolCallIds,
    /// Whether all ids are valid and distinct, so that they need not be tracked.
    keeps_ids: bool,
    /// Whether a tool call of the latest assistant message got another id.
    has_renamed: bool,
    tool_loop: ToolLoop,
}

pub(super) fn patch(editor: &mut JsonEditor<'_>, target: HistoryTarget<'_>, losses: &mut LossReport) {
    if !editor.has_answer() {
        return;
    }
    let root = editor.root();
    let mut state = MessagesPatch {
        target,
        losses,
        ids: ToolCallIds::default(),
        keeps_ids: has_only_usable_ids(editor.json),
        has_renamed: false,
        tool_loop: ToolLoop::default(),
    };
    editor.remove_items(&root.items("messages"), |editor, message| state.edit_message(editor, message));
    if target.issuer() == ANTHROPIC
        && state.tool_loop.lacks_thinking()
        && root.object("thinking").is("type", "enabled")
    {
        state
            .losses
            .drop("thinking", "an earlier tool call lacks the signed reasoning that the model requires");
        // An edit that clears thinking blocks is rejected without thinking.
        let edits = root.object("context_management").items("edits");
        let clears_thinking =
            |edit| ObjectView::of(edit).string("type").is_some_and(|kind| kind.starts_with("clear_thinking"));
        editor.remove_items(&edits, |_editor, edit| clears_thinking(edit));
        editor.remove_members(&root, &["thinking"]);
    }
}

fn has_only_usable_ids(json: &IndexedJson) -> bool {
    let mut ids: Vec<_> = string_values(json, "id").collect();
    ids.sort_unstable();
    ids.iter().copied().all(is_valid_id) && ids.array_windows().all(|[one, next]| one != next)
}

/// Random ids would make a branch for each byte unpredictable.
fn is_valid_id(id: &[u8]) -> bool {
    id.iter().fold(true, |is_valid, byte| {
        is_valid & (byte.is_ascii_alphanumeric() | (*byte == b'_') | (*byte == b'-'))
    })
}

impl MessagesPatch<'_> {
    /// Returns whether the message is to be removed.
    fn edit_message(&mut self, editor: &mut JsonEditor<'_>, message: Value<'_>) -> bool {
        let message = ObjectView::of(message);
        if !message.is("role", "assistant") {
            if !self.has_renamed {
                return false;
            }
            for block in message.items("content").into_iter().map(ObjectView::of) {
                let given = block.string("tool_use_id").unwrap_or_default();
                if let Some(id) = self.ids.add_result(&given).filter(|id| *id != given) {
                    editor.set(&block, "tool_use_id", id);
                }
            }
            return false;
        }
        self.ids.end_step();
        self.has_renamed = false;
        let mut has_thinking = false;
        let mut first_id = None;
        let left = editor.remove_items(&message.items("content"), |editor, block| {
            let block = ObjectView::of(block);
            if block.is("type", "tool_use") {
                let id = self.edit_id(editor, &block);
                first_id.get_or_insert(id);
                false
            } else if block.is("type", "thinking") || block.is("type", "redacted_thinking") {
                let is_kept = self.edit_thinking(editor, &block);
                has_thinking |= is_kept;
                !is_kept
            } else {
                // Other models write blank text, which this API rejects.
                block.is("type", "text") && block.is_blank("text")
            }
        });
        let is_empty = message.is_blank("content")
            || (left == 0 && message.value("content").is_some_and(Value::is_array));
        if is_empty {
            self.losses.drop("messages[]", "an empty message is left out");
        } else {
            self.tool_loop.add_step(has_thinking, first_id.as_deref());
        }
        is_empty
    }

    fn edit_id(&mut self, editor: &mut JsonEditor<'_>, block: &ObjectView<'_>) -> String {
        let Some(given) = block.string("id") else { return String::new() };
        if self.keeps_ids {
            return given;
        }
        let wanted = if is_valid_id(given.as_bytes()) { given.as_str().into() } else { escape::id(&given) };
        let id = self.ids.add_call(&given, &wanted);
        if id != wanted {
            self.losses.drop("messages[]", DUPLICATE_ID);
        }
        if id != given {
            editor.set(block, "id", id.as_str());
            self.has_renamed = true;
        }
        id
    }

    /// Returns whether the block is kept.
    fn edit_thinking(&mut self, editor: &mut JsonEditor<'_>, block: &ObjectView<'_>) -> bool {
        let (name, feature) = match block.is("type", "thinking") {
            true => ("signature", ApiFeature::ThoughtSignature),
            false => ("data", ApiFeature::SealedThought),
        };
        let mut value = block.string(name).unwrap_or_default();
        let given_bytes = value.len();
        if escape::unwrap_tool_signature(&value).is_some()
            || !untag_if_own(&mut value, ANTHROPIC, self.target)
        {
            self.losses.drop(self.losses.field_path(feature), OTHER_FAMILY);
            return false;
        }
        if value.is_empty() && !self.target.takes_plain_reasoning() {
            let path = self.losses.field_path(ApiFeature::ThoughtText);
            self.losses.drop(path, "this API accepts only reasoning that it signed");
            return false;
        }
        if value.len() != given_bytes {
            editor.set(block, name, value);
        }
        true
    }
}
