//! Reads the prompt and the session id of a request in any client API, from its index.
//!
//! The model reads tools, then instructions, then turns, whatever their order in the body. Only values are hashed, so
//! neither a cache mark nor the list of parts that a client makes to carry one changes the chain.

use base::TenantId;
use json::IndexedJson;
use json::index::Value;
use wire::prompt::{ChainBuilder, PromptChain, Speaker, chain_name};

/// Lists and objects below this depth of a turn are hashed as they are written.
const MAX_DEPTH: u8 = 5;
/// Further values of a prompt are not hashed.
const MAX_VALUES: usize = 1 << 17;
/// Encoded media counts as this much text at most, which has about as many tokens as an image.
const MEDIA_BYTES: usize = 4_096;
/// Claude Code starts its system prompt with this line. It changes with each request, and no model reads it.
pub(super) const BILLING_LINE: &[u8] = b"x-anthropic-billing-header:";

/// The seed of a tenant's chains.
pub fn tenant_seed(tenant: &TenantId) -> u64 {
    chain_name(tenant.generation, tenant.name.as_str().as_bytes())
}

/// Describes a chat or completion request. `session` is the id from its headers, which precedes one in the body.
pub fn describe_prompt(json: &IndexedJson, seed: u64, session: Option<u64>) -> PromptChain {
    let mut reader = PromptReader { builder: ChainBuilder::new(seed), remaining_values: MAX_VALUES };
    let root = json.root().unwrap_or(Value::ABSENT);
    let mut id = None;
    let mut cache_key = None;
    for (name, value) in members(root) {
        match name {
            "tools" | "functions" | "cachedContent" | "cached_content" | "cache_salt" => {
                reader.read(value, Speaker::System, 2);
            }
            "prompt_cache_key" => cache_key = string(value),
            "session_id" | "litellm_session_id" => id = id.or_else(|| string(value)),
            "metadata" => id = id.or_else(|| metadata_session(value)),
            _other => {}
        }
    }
    for (name, value) in members(root) {
        if matches!(name, "system" | "instructions" | "systemInstruction" | "system_instruction") {
            reader.read(value, Speaker::System, MAX_DEPTH);
        }
    }
    for (name, value) in members(root) {
        if matches!(name, "messages" | "contents" | "input" | "prompt") {
            reader.read_turns(value);
        }
    }
    let is_cache_key = session.is_none() && id.is_none() && cache_key.is_some();
    let session = session.or_else(|| id.or(cache_key).map(|id| chain_name(seed, id)));
    PromptChain { session, is_cache_key, ..reader.builder.finish() }
}

/// Adds the values of a prompt to its chain.
struct PromptReader {
    builder: ChainBuilder,
    remaining_values: usize,
}

impl PromptReader {
    /// Reads a list of turns, a text, or a list of texts or token ids.
    fn read_turns(&mut self, turns: Value<'_>) {
        if !turns.elements().next().is_some_and(Value::is_object) {
            return self.read(turns, Speaker::User, 0);
        }
        for turn in turns.elements() {
            let kinds = members(turn).filter(|(name, _kind)| matches!(*name, "role" | "type"));
            let speaker = kinds.fold(Speaker::User, |speaker, (_name, kind)| match kind.between_quotes() {
                "system" | "developer" => Speaker::System,
                "assistant" | "model" | "reasoning" => Speaker::Model,
                kind if kind.ends_with("_call") => Speaker::Model,
                _other => speaker,
            });
            self.read(turn, speaker, MAX_DEPTH + 1);
        }
    }

    fn read(&mut self, value: Value<'_>, speaker: Speaker, depth: u8) {
        match depth.checked_sub(1) {
            _any if value.is_null() => {}
            _any if value.is_string() => {
                self.push(speaker, without_billing_line(value.between_quotes().as_bytes()));
            }
            Some(depth) if value.is_array() => {
                value.elements().for_each(|item| self.read(item, speaker, depth));
            }
            Some(depth) if value.is_object() => {
                members(value).for_each(|(name, member)| self.read_member(name, member, speaker, depth));
            }
            _other => self.push(speaker, value.bytes()),
        }
    }

    fn read_member(&mut self, name: &str, value: Value<'_>, speaker: Speaker, depth: u8) {
        match name {
            "type"
            | "role"
            | "id"
            | "status"
            | "cache_control"
            | "cachePoint"
            | "prompt_cache_breakpoint" => {}
            "url" | "image_url" | "data" | "file_data" if value.is_string() => {
                let file = value.between_quotes().as_bytes();
                // Files of one kind start alike, so the middle is taken.
                let margin = file.len().saturating_sub(MEDIA_BYTES) / 2;
                self.push(speaker, file.get(margin..file.len() - margin).unwrap_or_default());
            }
            _other => self.read(value, speaker, depth),
        }
    }

    fn push(&mut self, speaker: Speaker, content: &[u8]) {
        if let Some(remaining) = self.remaining_values.checked_sub(1) {
            self.remaining_values = remaining;
            self.builder.push(speaker, content);
        }
    }
}

/// The members of an object, with their names as they are written.
fn members(object: Value<'_>) -> impl Iterator<Item = (&str, Value<'_>)> {
    object.pairs().map(|(key, value)| (key.between_quotes(), value))
}

/// `session_id`, or a `user_id` that includes the session, as Claude Code's does.
fn metadata_session(metadata: Value<'_>) -> Option<&[u8]> {
    let ids = members(metadata)
        .filter(|(name, id)| *name == "session_id" || (*name == "user_id" && id.raw().contains("session_")));
    string(ids.last()?.1)
}

fn without_billing_line(text: &[u8]) -> &[u8] {
    let Some(line) = text.strip_prefix(BILLING_LINE) else { return text };
    line.windows(2).position(|pair| pair == b"\\n").and_then(|end| line.get(end + 2..)).unwrap_or_default()
}

/// The text between the quotes of a string that is not empty.
fn string(value: Value<'_>) -> Option<&[u8]> {
    value.has_text().then(|| value.between_quotes().as_bytes())
}
