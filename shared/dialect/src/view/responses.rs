//! The parts of a request of the Responses API.

use json::index::Value;

use super::{
    DEFINED_TOOL_BYTES, MediaType, PartKind, RequestWalk, for_each_item, parse_effort, parse_role, word,
};
use crate::canon::ChatRole;

/// Upper bound on the schema and the words that a custom tool gains as a function.
const CUSTOM_TOOL_BYTES: usize = 512;

pub(super) fn visit<'a>(walk: &mut RequestWalk<'_, 'a>, body: Value<'a>) {
    let [instructions, input, offered, reasoning, limit] =
        walk.pick(body, ["instructions", "input", "tools", "reasoning", "max_tool_calls"]);
    if !instructions.is_absent() {
        message(walk, ChatRole::System, instructions);
    }
    tools(walk, offered, None, limit);
    for_each_item(input, |one| item(walk, one, limit));
    let [effort] = walk.pick(reasoning, ["effort"]);
    walk.emit(PartKind::Thinking(parse_effort(effort)), reasoning);
}

fn tools<'a>(walk: &mut RequestWalk<'_, 'a>, list: Value<'a>, namespace: Option<&str>, limit: Value<'a>) {
    for_each_item(list, |tool| {
        let [kind, name, inner, is_online] =
            walk.pick(tool, ["type", "name", "tools", "external_web_access"]);
        let added = match &*word(kind) {
            "namespace" if namespace.is_none() => return tools(walk, inner, Some(name.raw()), limit),
            "" | "function" => 0,
            "custom" => CUSTOM_TOOL_BYTES,
            search if search.starts_with("web_search") => {
                if is_online.raw() != "false" {
                    walk.emit(PartKind::Search, limit);
                }
                0
            }
            _defined => DEFINED_TOOL_BYTES,
        };
        // The function's name repeats its namespace, and so does the result of a tool search.
        walk.emit(PartKind::Tool(added + 2 * namespace.map_or(0, str::len)), tool);
    });
}

fn item<'a>(walk: &mut RequestWalk<'_, 'a>, item: Value<'a>, limit: Value<'a>) {
    if item.is_string() {
        return message(walk, ChatRole::User, item);
    }
    let [kind, role, content, output, offered, summary, encrypted] =
        walk.pick(item, ["type", "role", "content", "output", "tools", "summary", "encrypted_content"]);
    match &*word(kind) {
        "" | "message" => message(walk, parse_role(role), content),
        "reasoning" => {
            walk.emit(PartKind::Message(ChatRole::Assistant), Value::ABSENT);
            walk.emit_present(PartKind::Reasoning, &[summary, content, encrypted]);
        }
        "compaction" | "compaction_trigger" | "image_generation_call" if content.is_absent() => {
            walk.emit(PartKind::Message(ChatRole::Assistant), Value::ABSENT);
            walk.emit(PartKind::ProviderState, item);
        }
        call if call.ends_with("_call") && content.is_absent() => {
            walk.emit(PartKind::Message(ChatRole::Assistant), Value::ABSENT);
            walk.emit_present(PartKind::Structured, &[item]);
        }
        result => {
            walk.emit(PartKind::Message(ChatRole::User), Value::ABSENT);
            parts(walk, content, None);
            let [form] = walk.pick(output, ["type"]);
            // A structured output is sent as text, whatever it holds.
            if result != "shell_call_output" && (output.is_array() || word(form) == "computer_screenshot") {
                parts(walk, output, None);
            } else {
                walk.emit_present(PartKind::Text(None), &[output]);
            }
            tools(walk, offered, None, limit);
        }
    }
}

fn message<'a>(walk: &mut RequestWalk<'_, 'a>, role: ChatRole, content: Value<'a>) {
    walk.emit(PartKind::Message(role), Value::ABSENT);
    parts(walk, content, Some(role));
}

fn parts<'a>(walk: &mut RequestWalk<'_, 'a>, content: Value<'a>, author: Option<ChatRole>) {
    for_each_item(content, |part| {
        let [kind, text, image, file] = walk.pick(part, ["type", "text", "image_url", "file_data"]);
        match &*word(kind) {
            "" | "refusal" => walk.emit_present(PartKind::Text(author), &[part]),
            "input_image" | "computer_screenshot" => {
                walk.emit(PartKind::Media(MediaType::Image, image), image);
            }
            "input_file" => walk.emit(PartKind::Media(MediaType::File, file), file),
            "encrypted_content" => {}
            _text if !text.is_absent() => walk.emit_present(PartKind::Text(author), &[text]),
            _other => walk.emit(PartKind::ProviderContent, part),
        }
    });
}
