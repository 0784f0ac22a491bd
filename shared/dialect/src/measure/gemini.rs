//! Measures a request of Gemini's API: for content, a token count or embeddings.

use json::index::Value;

use super::{RequestWalk, for_each_item, letters, parse_effort, parse_role, word};
use crate::canon::{ChatRole, ReasoningConfig};
use crate::openai::AudioInput;

/// Base64 characters per token of typical text.
const ENCODED_BYTES_PER_TOKEN: usize = 5;

/// The tools, besides search, whose own prompt is short. The results of those that the provider runs are held as extras.
const BOUNDED_TOOLS: [&str; 5] =
    ["functiondeclarations", "codeexecution", "filesearch", "googlemaps", "urlcontext"];

const PART_FIELDS: [&str; 11] = [
    "text",
    "thought",
    "thoughtSignature",
    "functionCall",
    "functionResponse",
    "inlineData",
    "fileData",
    "executableCode",
    "codeExecutionResult",
    "toolCall",
    "toolResponse",
];

pub(super) fn measure(walk: &mut RequestWalk, body: Value<'_>) {
    for nested in request(walk, body) {
        for_each_item(nested, |item| {
            request(walk, item);
        });
    }
}

/// Returns the requests that a token count or a batch of embeddings holds.
fn request<'a>(walk: &mut RequestWalk, body: Value<'a>) -> [Value<'a>; 2] {
    let [system, contents, embedded, tools, config, cached, nested @ ..] = walk.pick(
        body,
        [
            "systemInstruction",
            "contents",
            "content",
            "tools",
            "generationConfig",
            "cachedContent",
            "generateContentRequest",
            "requests",
        ],
    );
    walk.found.is_opaque |= !cached.is_absent();
    content(walk, system, Some(ChatRole::System));
    content(walk, embedded, Some(ChatRole::User));
    for_each_item(contents, |item| content(walk, item, None));
    for_each_item(tools, |item| tool(walk, item));
    let [thinking] = walk.pick(config, ["thinkingConfig"]);
    let [level, budget, shown] = walk.pick(thinking, ["thinkingLevel", "thinkingBudget", "includeThoughts"]);
    let by_budget = match budget.raw().parse::<u64>() {
        Ok(0) => Some(ReasoningConfig::Off),
        Ok(tokens) => Some(ReasoningConfig::Budget(tokens)),
        Err(_unset) => (budget.raw() == "-1" || shown.is_true()).then_some(ReasoningConfig::Adaptive),
    };
    walk.found.thinking = walk.found.thinking.or_else(|| parse_effort(level)).or(by_budget);
    nested
}

fn tool(walk: &mut RequestWalk, tool: Value<'_>) {
    for (key, value) in tool.pairs().filter(|(_key, value)| !matches!(value.raw(), "null" | "[]")) {
        let name: Vec<u8> = letters(&word(key)).collect();
        walk.add_tool(value);
        if name.starts_with(b"googlesearch") {
            walk.add_search(Value::ABSENT);
        } else {
            walk.found.is_opaque |= !BOUNDED_TOOLS.iter().any(|known| known.as_bytes() == name);
        }
    }
}

fn content(walk: &mut RequestWalk, content: Value<'_>, author: Option<ChatRole>) {
    let [role, parts] = walk.pick(content, ["role", "parts"]);
    let role = author.unwrap_or_else(|| parse_role(role));
    let mut has_own_content = false;
    for_each_item(parts, |part| {
        let [text, thought, signature, call, result, inline, file, hosted @ ..] =
            walk.pick(part, PART_FIELDS);
        if thought.is_true() && role == ChatRole::Assistant {
            walk.add_reasoning(&[text]);
        } else {
            walk.add_text(text, Some(role));
        }
        walk.add_reasoning(&[signature]);
        walk.add_templated(call);
        media(walk, [inline, file]);
        hosted.into_iter().filter(|block| !block.is_absent()).for_each(|block| walk.add_opaque(block));
        if result.is_absent() {
            has_own_content = true;
        } else {
            tool_result(walk, result);
        }
    });
    if has_own_content {
        walk.add_message(role);
    }
}

fn tool_result(walk: &mut RequestWalk, result: Value<'_>) {
    let [response, parts] = walk.pick(result, ["response", "parts"]);
    walk.add_message(ChatRole::User);
    walk.add_templated(response);
    for_each_item(parts, |part| {
        let blobs = walk.pick(part, ["inlineData", "fileData"]);
        media(walk, blobs);
    });
}

fn media(walk: &mut RequestWalk, [inline, file]: [Value<'_>; 2]) {
    for (blob, is_inline) in [(inline, true), (file, false)].into_iter().filter(|(blob, _)| !blob.is_absent())
    {
        let [media_type, data] = walk.pick(blob, ["mimeType", "data"]);
        let data = if is_inline { data } else { Value::ABSENT };
        match word(media_type).to_ascii_lowercase().split('/').next() {
            Some("image") => walk.add_image(data),
            Some("audio") => {
                let size = &mut walk.found.size;
                size.audio = size.audio.combine(AudioInput::from_base64(&word(data)));
                size.media_bytes += data.span().len();
            }
            Some("text") if is_inline => {
                walk.texts.encoded_tokens += data.span().len() / ENCODED_BYTES_PER_TOKEN;
            }
            // A URI without a type may be that of a video.
            Some("video" | "") => walk.found.size.unbounded = Some("content part"),
            _document => walk.add_file(data),
        }
    }
}
