//! The parts of a request of Anthropic's Messages API.

use json::index::Value;

use super::{
    DEFINED_TOOL_BYTES, MediaType, PartKind, RequestWalk, for_each_item, parse_effort, parse_role, word,
};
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

pub(super) fn visit<'a>(walk: &mut RequestWalk<'_, 'a>, body: Value<'a>) {
    let [system, messages, tools, thinking, config, container, servers] = walk
        .pick(body, ["system", "messages", "tools", "thinking", "output_config", "container", "mcp_servers"]);
    walk.emit_present(PartKind::ProviderState, &[container, servers]);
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
    let config = match &*word(kind) {
        "disabled" => Some(ReasoningConfig::Off),
        "enabled" => budget.raw().parse().ok().map(ReasoningConfig::Budget),
        "adaptive" => parse_effort(effort).or(Some(ReasoningConfig::Adaptive)),
        _unset => parse_effort(effort),
    };
    walk.emit(PartKind::Thinking(config), thinking);
}

fn tool<'a>(walk: &mut RequestWalk<'_, 'a>, tool: Value<'a>) {
    let [kind, limit] = walk.pick(tool, ["type", "max_uses"]);
    let kind = word(kind);
    let is_defined = !matches!(&*kind, "" | "custom");
    walk.emit(PartKind::Tool(if is_defined { DEFINED_TOOL_BYTES } else { 0 }), tool);
    if is_defined && !BOUNDED_TOOLS.iter().any(|known| kind.starts_with(known)) {
        walk.emit(PartKind::ProviderState, tool);
    }
    if kind.starts_with("web_search") {
        walk.emit(PartKind::Search, limit);
    }
}

fn message<'a>(walk: &mut RequestWalk<'_, 'a>, role: ChatRole, content: Value<'a>) {
    let mut has_own_content = false;
    for_each_item(content, |item| has_own_content |= !block(walk, item, Some(role), 0));
    if has_own_content {
        walk.emit(PartKind::Message(role), Value::ABSENT);
    }
}

fn nested_blocks<'a>(walk: &mut RequestWalk<'_, 'a>, content: Value<'a>, depth: u8) {
    if depth < MAX_BLOCK_DEPTH {
        for_each_item(content, |item| {
            block(walk, item, None, depth + 1);
        });
    } else {
        walk.emit(PartKind::Unknown, content);
    }
}

/// Returns whether the block is a message of its own.
fn block<'a>(walk: &mut RequestWalk<'_, 'a>, block: Value<'a>, author: Option<ChatRole>, depth: u8) -> bool {
    if block.is_string() {
        walk.emit(PartKind::Text(author), block);
        return false;
    }
    let [kind, text, content, source, caller, added, reasoning @ ..] = walk.pick(
        block,
        ["type", "text", "content", "source", "caller", "tool", "thinking", "signature", "data"],
    );
    match &*word(kind) {
        "text" => walk.emit_present(PartKind::Text(author), &[text]),
        "image" => {
            let [data] = walk.pick(source, ["data"]);
            walk.emit(PartKind::Media(MediaType::Image, data), source);
        }
        "document" => {
            let [kind, data, content] = walk.pick(source, ["type", "data", "content"]);
            match &*word(kind) {
                "text" => walk.emit_present(PartKind::Text(author.and(Some(ChatRole::User))), &[data]),
                "content" => nested_blocks(walk, content, depth),
                _file => walk.emit(PartKind::Media(MediaType::File, data), source),
            }
        }
        "tool_use" => {
            let [caller] = walk.pick(caller, ["type"]);
            if !matches!(&*word(caller), "" | "direct") {
                walk.emit(PartKind::ProviderState, caller);
            }
            walk.emit_present(PartKind::Structured, &[block]);
        }
        // Other APIs have a message for each of these.
        "tool_result" | "mid_conv_system" => {
            walk.emit(PartKind::Message(ChatRole::User), Value::ABSENT);
            nested_blocks(walk, content, depth);
            return true;
        }
        "thinking" | "redacted_thinking" => walk.emit_present(PartKind::Reasoning, &reasoning),
        "tool_addition" => {
            let [definition] = walk.pick(added, ["definition"]);
            walk.emit(PartKind::ProviderState, block);
            tool(walk, definition);
        }
        _other => walk.emit(PartKind::ProviderContent, block),
    }
    false
}
