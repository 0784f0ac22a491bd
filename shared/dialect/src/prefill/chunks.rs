//! Joins segments of OpenAI's chat and text completion chunks.

use base::Usage;
use json::tree::Json;
use serde_json::{Map, Value};

use super::Obstacle;
use super::splice::{Answer, Seam, is_filled};

/// The fields that identify a stream. Some SDKs reject a chunk whose id differs from the first one's.
const IDENTITY_FIELDS: [&str; 3] = ["id", "created", "model"];

/// The identity of the stream's first segment.
#[derive(Debug, Default)]
pub(super) struct ChunkIdentity(Vec<(&'static str, Value)>);

impl ChunkIdentity {
    /// Adds a chunk that the client gets to `answer`.
    pub(super) fn observe(&mut self, chunk: &Json<'_>, answer: &mut Answer) {
        for choice in chunk.get("choices").into_iter().flat_map(Json::items) {
            if self.0.is_empty() {
                self.0.extend(
                    IDENTITY_FIELDS.iter().filter_map(|name| Some((*name, chunk.get(name)?.to_value()))),
                );
            }
            if choice.get("index").and_then(Json::as_u64).is_some_and(|index| index > 0) {
                answer.block(Obstacle::Choices);
            }
            match choice.get("delta").filter(|delta| delta.is_object()) {
                Some(delta) => observe_delta(delta, answer),
                None => answer.add(choice.text("text")),
            }
            if !choice.text("finish_reason").is_empty() {
                answer.finish();
            }
        }
    }

    /// Writes a later segment's chunk as one of the first segment, unless nothing in it is new.
    pub(super) fn rewrite(&self, chunk: Value, seam: &mut Seam, out: &mut Vec<u8>) {
        let Value::Object(mut chunk) = chunk else { return };
        chunk.extend(self.0.iter().map(|(name, value)| ((*name).to_owned(), value.clone())));
        // llama.cpp's own token counts cover one segment only.
        chunk.shift_remove("timings");
        let mut is_new = false;
        for choice in chunk.get_mut("choices").and_then(Value::as_array_mut).into_iter().flatten() {
            is_new |= rewrite_choice(choice, seam);
        }
        if let Some(Value::Object(usage)) = chunk.get_mut("usage") {
            match seam.total() {
                Some(total) => write_usage(usage, &total, seam.is_estimated()),
                None => usage.clear(),
            }
            is_new = true;
        }
        if is_new {
            out.extend_from_slice(format!("data: {}\n\n", Value::Object(chunk)).as_bytes());
        }
    }
}

fn observe_delta(delta: &Json<'_>, answer: &mut Answer) {
    for (name, value) in delta.members().iter().filter(|(_name, value)| is_filled(value)) {
        match (name.as_ref(), value.as_str()) {
            ("role", _) => {}
            ("content", Some(text)) => answer.add(text),
            ("tool_calls" | "function_call", _) => answer.block(Obstacle::ToolCall),
            (name, _) if name.starts_with("reasoning") || name.starts_with("thinking") => {
                answer.block(Obstacle::Reasoning);
            }
            _other => answer.block(Obstacle::NotText),
        }
    }
}

/// Returns whether the choice still carries anything.
fn rewrite_choice(choice: &mut Value, seam: &mut Seam) -> bool {
    let carries = |value: &Value| !value.is_null() && value.as_str() != Some("");
    let has_finished = choice.get("finish_reason").is_some_and(carries);
    if let Some(Value::Object(delta)) = choice.get_mut("delta") {
        // SDKs concatenate the strings of deltas, the role included.
        delta.shift_remove("role");
        if let Some(Value::String(text)) = delta.get_mut("content") {
            seam.remove_repeated(text);
        }
        return has_finished || delta.values().any(carries);
    }
    let Some(Value::String(text)) = choice.get_mut("text") else { return has_finished };
    seam.remove_repeated(text);
    has_finished || !text.is_empty()
}

fn write_usage(usage: &mut Map<String, Value>, total: &Usage, is_estimated: bool) {
    let input = total.input.0;
    let output = total.output.0;
    let cached = total.cached_input.0;
    let counts = [
        ("prompt_tokens", input),
        ("completion_tokens", output),
        ("total_tokens", input.saturating_add(output)),
    ];
    usage.extend(counts.map(|(name, count)| (name.to_owned(), count.into())));
    let parts = [
        ("prompt_cache_hit_tokens", cached),
        ("prompt_cache_miss_tokens", input.saturating_sub(cached)),
        ("cached_tokens", cached),
        ("cache_write_tokens", total.cache_write.0),
    ];
    let replace_parts = |object: &mut Map<String, Value>| {
        for (name, count) in parts {
            object.get_mut(name).into_iter().for_each(|part| *part = count.into());
        }
    };
    replace_parts(usage);
    usage.get_mut("prompt_tokens_details").and_then(Value::as_object_mut).into_iter().for_each(replace_parts);
    usage.extend(is_estimated.then(|| ("estimated".to_owned(), true.into())));
}
