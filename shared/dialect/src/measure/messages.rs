//! Measures a request of Anthropic's Messages API.

use json::index::Value;

use super::{DEFINED_TOOL_BYTES, RequestWalk, for_each_item, parse_effort, parse_role, word};
use crate::canon::{ChatRole, ReasoningConfig};

/// The API nests blocks no deeper than in a document in a tool result.
const MAX_BLOCK_DEPTH: u8 = 2;

/// The types of tools whose own prompt is short. The results of those that the provider runs are held as extras.
const BOUNDED_TOOLS: [&str; 9] = [
    "advisor_",
    "web_fetch_",
    "bash_",
    "code_execution_",
    "computer_2",
    "memory_",
    "text_editor_",
    "tool_search_",
    "web_search_",
];

pub(super) fn measure(walk: &mut RequestWalk, body: Value<'_>) {
    let [system, messages, tools, thinking, config, container, servers] = walk
        .pick(body, ["system", "messages", "tools", "thinking", "output_config", "container", "mcp_servers"]);
    walk.found.is_opaque = !container.is_absent() || !servers.is_absent();
    if !system.is_absent() {
        message(walk, ChatRole::System, system);
    }
    let [mut effort] = walk.pick(config, ["effort"]);
    for_each_item(messages, |item| {
        let [role, content, config] = walk.pick(item, ["role", "content", "output_config"]);
        let [later] = walk.pick(config, ["effort"]);
        effort = if later.is_absent() { effort } else { later };
        message(walk, parse_role(role), content);
    });
    for_each_item(tools, |item| tool(walk, item));
    let [kind, budget] = walk.pick(thinking, ["type", "budget_tokens"]);
    walk.found.thinking = match &*word(kind) {
        "disabled" => Some(ReasoningConfig::Off),
        "enabled" => budget.raw().parse().ok().map(ReasoningConfig::Budget),
        "adaptive" => parse_effort(effort).or(Some(ReasoningConfig::Adaptive)),
        _unset => parse_effort(effort),
    };
}

fn tool(walk: &mut RequestWalk, tool: Value<'_>) {
    let [kind, limit] = walk.pick(tool, ["type", "max_uses"]);
    let kind = word(kind);
    walk.add_tool(tool);
    if !matches!(&*kind, "" | "custom") {
        walk.found.is_opaque |= !BOUNDED_TOOLS.iter().any(|known| kind.starts_with(known));
        walk.found.size.bytes += DEFINED_TOOL_BYTES;
    }
    if kind.starts_with("web_search") {
        walk.add_search(limit);
    }
}

fn message(walk: &mut RequestWalk, role: ChatRole, content: Value<'_>) {
    let mut has_own_content = false;
    for_each_item(content, |item| {
        let before = walk.found.size.messages;
        block(walk, item, Some(role), 0);
        has_own_content |= walk.found.size.messages == before;
    });
    if has_own_content {
        walk.add_message(role);
    }
}

fn nested_blocks(walk: &mut RequestWalk, content: Value<'_>, depth: u8) {
    if depth < MAX_BLOCK_DEPTH {
        for_each_item(content, |item| block(walk, item, None, depth + 1));
    } else {
        walk.found.size.unbounded = Some("content part");
    }
}

fn block(walk: &mut RequestWalk, block: Value<'_>, author: Option<ChatRole>, depth: u8) {
    if block.is_string() {
        return walk.add_text(block, author);
    }
    let [kind, text, content, source, caller, added, reasoning @ ..] = walk.pick(
        block,
        ["type", "text", "content", "source", "caller", "tool", "thinking", "signature", "data"],
    );
    match &*word(kind) {
        "text" => walk.add_text(text, author),
        "image" => walk.add_image(source),
        "document" => {
            let [kind, data, content] = walk.pick(source, ["type", "data", "content"]);
            match &*word(kind) {
                "text" => walk.add_text(data, author.and(Some(ChatRole::User))),
                "content" => nested_blocks(walk, content, depth),
                _file => walk.add_file(source),
            }
        }
        "tool_use" => {
            let [caller] = walk.pick(caller, ["type"]);
            walk.found.is_opaque |= !matches!(&*word(caller), "" | "direct");
            walk.add_templated(block);
        }
        // Other APIs have a message for each of these.
        "tool_result" | "mid_conv_system" => {
            walk.add_message(ChatRole::User);
            nested_blocks(walk, content, depth);
        }
        "thinking" | "redacted_thinking" => walk.add_reasoning(&reasoning),
        "tool_addition" => {
            let [definition] = walk.pick(added, ["definition"]);
            walk.found.is_opaque = true;
            tool(walk, definition);
        }
        _other => walk.add_opaque(block),
    }
}
