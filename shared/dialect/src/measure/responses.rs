//! Measures a request of the Responses API.

use json::index::Value;

use super::{DEFINED_TOOL_BYTES, RequestWalk, for_each_item, parse_effort, parse_role, word};
use crate::canon::ChatRole;

/// Upper bound on the schema and the words that a custom tool gains as a function.
const CUSTOM_TOOL_BYTES: usize = 512;

pub(super) fn measure(walk: &mut RequestWalk, body: Value<'_>) {
    let [instructions, input, offered, reasoning, limit] =
        walk.pick(body, ["instructions", "input", "tools", "reasoning", "max_tool_calls"]);
    if !instructions.is_absent() {
        message(walk, ChatRole::System, instructions);
    }
    tools(walk, offered, None);
    for_each_item(input, |one| item(walk, one));
    if walk.found.searches.is_some() {
        walk.add_search(limit);
    }
    let [effort] = walk.pick(reasoning, ["effort"]);
    walk.found.thinking = parse_effort(effort);
}

fn tools(walk: &mut RequestWalk, list: Value<'_>, namespace: Option<&str>) {
    for_each_item(list, |tool| {
        let [kind, name, inner, is_online] =
            walk.pick(tool, ["type", "name", "tools", "external_web_access"]);
        let added = match &*word(kind) {
            "namespace" if namespace.is_none() => return tools(walk, inner, Some(name.raw())),
            "" | "function" => 0,
            "custom" => CUSTOM_TOOL_BYTES,
            search if search.starts_with("web_search") => {
                if is_online.raw() != "false" {
                    walk.add_search(Value::ABSENT);
                }
                0
            }
            _defined => DEFINED_TOOL_BYTES,
        };
        // The function's name repeats its namespace, and so does the result of a tool search.
        walk.found.size.bytes += added + 2 * namespace.map_or(0, str::len);
        walk.add_tool(tool);
    });
}

fn item(walk: &mut RequestWalk, item: Value<'_>) {
    if item.is_string() {
        return message(walk, ChatRole::User, item);
    }
    let [kind, role, content, output, offered, summary, encrypted] =
        walk.pick(item, ["type", "role", "content", "output", "tools", "summary", "encrypted_content"]);
    match &*word(kind) {
        "" | "message" => message(walk, parse_role(role), content),
        "reasoning" => {
            walk.add_message(ChatRole::Assistant);
            walk.add_reasoning(&[summary, content, encrypted]);
        }
        "compaction" | "compaction_trigger" | "image_generation_call" if content.is_absent() => {
            walk.add_message(ChatRole::Assistant);
            walk.found.is_opaque = true;
        }
        call if call.ends_with("_call") && content.is_absent() => {
            walk.add_message(ChatRole::Assistant);
            walk.add_templated(item);
        }
        result => {
            walk.add_message(ChatRole::User);
            parts(walk, content, None);
            let [form] = walk.pick(output, ["type"]);
            // A structured output is sent as text, whatever it holds.
            if result != "shell_call_output" && (output.is_array() || word(form) == "computer_screenshot") {
                parts(walk, output, None);
            } else {
                walk.add_templated(output);
            }
            tools(walk, offered, None);
        }
    }
}

fn message(walk: &mut RequestWalk, role: ChatRole, content: Value<'_>) {
    walk.add_message(role);
    parts(walk, content, Some(role));
}

fn parts(walk: &mut RequestWalk, content: Value<'_>, author: Option<ChatRole>) {
    for_each_item(content, |part| {
        let [kind, text, image, file] = walk.pick(part, ["type", "text", "image_url", "file_data"]);
        match &*word(kind) {
            "" | "refusal" => walk.add_text(part, author),
            "input_image" | "computer_screenshot" => walk.add_image(image),
            "input_file" => walk.add_file(file),
            "encrypted_content" => {}
            _text if !text.is_absent() => walk.add_text(text, author),
            _other => walk.add_opaque(part),
        }
    });
}
