//! Reads the prompt and the session id of a request in any client API, in one pass over its outline.
//!
//! The model reads tools, then instructions, then turns, whatever their order in the body. Only values are hashed, so
//! neither a cache mark nor the list of parts that a client makes to carry one changes the chain.

use base::TenantId;
use json::{Cursor, OutlinedJson};
use wire::prompt::{PromptChain, chain_name};

use super::builder::{ChainBuilder, Speaker};

/// Lists and objects below this depth of a turn are hashed as they are written.
const MAX_DEPTH: u8 = 5;
/// Further values of the tools, the instructions or the turns are not hashed.
const MAX_VALUES: usize = 1 << 16;
/// Encoded media counts as this much text at most, which has about as many tokens as an image.
const MEDIA_BYTES: usize = 4_096;
/// Claude Code starts its system prompt with this line. It changes with each request, and no model reads it.
const BILLING_LINE: &[u8] = b"x-anthropic-billing-header:";

/// The seed of a tenant's chains.
#[must_use]
pub fn tenant_seed(tenant: &TenantId) -> u64 {
    chain_name(tenant.generation, tenant.name.as_str().as_bytes())
}

/// Describes a chat or completion request. `session` is the id from its headers, which precedes one in the body.
#[must_use]
pub fn describe_prompt(json: &OutlinedJson, seed: u64, session: Option<u64>) -> PromptChain {
    let [mut tools, mut system, mut turns] = [(); 3].map(|()| PromptSection { json, values: Vec::new() });
    let (text, mut id, mut cache_key) = (json.outline(), None, None);
    let read = Cursor::new(text).members(|cursor, key| match unquoted(text.get(key)?) {
        b"tools" | b"functions" | b"cachedContent" | b"cached_content" | b"cache_salt" => {
            tools.read(cursor, Speaker::System, 2)
        }
        b"system" | b"instructions" | b"systemInstruction" | b"system_instruction" => {
            system.read(cursor, Speaker::System, MAX_DEPTH)
        }
        b"messages" | b"contents" | b"input" | b"prompt" => turns.read_turns(cursor),
        name => {
            let value = text.get(cursor.skip_value()?)?;
            match name {
                b"prompt_cache_key" => cache_key = string(value),
                b"session_id" | b"litellm_session_id" => id = id.or_else(|| string(value)),
                b"metadata" => id = id.or_else(|| metadata_session(value)),
                _other => {}
            }
            Some(())
        }
    });
    let mut builder = ChainBuilder::new(seed);
    if read.is_some() {
        for (speaker, value) in [tools, system, turns].into_iter().flat_map(|section| section.values) {
            builder.push(speaker, value);
        }
    }
    let is_cache_key = session.is_none() && id.is_none() && cache_key.is_some();
    let session = session.or_else(|| id.or(cache_key).map(|id| chain_name(seed, id)));
    PromptChain { session, is_cache_key, ..builder.finish() }
}

/// The values of the tools, the instructions or the turns.
struct PromptSection<'a> {
    json: &'a OutlinedJson,
    values: Vec<(Speaker, &'a [u8])>,
}

impl<'a> PromptSection<'a> {
    /// Reads a list of turns, a text, or a list of texts or token ids.
    fn read_turns(&mut self, cursor: &mut Cursor<'a>) -> Option<()> {
        cursor.peek()?;
        match self.json.outline().get(cursor.offset()..)? {
            [b'[', rest @ ..] if rest.trim_ascii_start().starts_with(b"{") => {
                cursor.elements(|cursor| self.read_turn(cursor))
            }
            _other => self.read(cursor, Speaker::User, 0),
        }
    }

    fn read_turn(&mut self, cursor: &mut Cursor<'a>) -> Option<()> {
        let (text, first, mut speaker) = (self.json.outline(), self.values.len(), Speaker::User);
        cursor.members(|cursor, key| match unquoted(text.get(key)?) {
            b"role" | b"type" => {
                speaker = match unquoted(text.get(cursor.skip_value()?)?) {
                    b"system" | b"developer" => Speaker::System,
                    b"assistant" | b"model" | b"reasoning" => Speaker::Model,
                    kind if kind.ends_with(b"_call") => Speaker::Model,
                    _other => speaker,
                };
                Some(())
            }
            name => self.read_member(name, cursor, speaker, MAX_DEPTH),
        })?;
        self.values.get_mut(first..)?.iter_mut().for_each(|value| value.0 = speaker);
        Some(())
    }

    fn read(&mut self, cursor: &mut Cursor<'a>, speaker: Speaker, depth: u8) -> Option<()> {
        let text = self.json.outline();
        match (cursor.peek()?, depth.checked_sub(1)) {
            (b'[', Some(depth)) => cursor.elements(|cursor| self.read(cursor, speaker, depth)),
            (b'{', Some(depth)) => cursor
                .members(|cursor, key| self.read_member(unquoted(text.get(key)?), cursor, speaker, depth)),
            (b'n', _) => cursor.skip_value().map(drop),
            _other => self.value(cursor).map(|value| self.push(speaker, without_billing_line(value))),
        }
    }

    fn read_member(
        &mut self,
        name: &[u8],
        cursor: &mut Cursor<'a>,
        speaker: Speaker,
        depth: u8,
    ) -> Option<()> {
        match name {
            b"type"
            | b"role"
            | b"id"
            | b"status"
            | b"cache_control"
            | b"cachePoint"
            | b"prompt_cache_breakpoint" => cursor.skip_value().map(drop),
            b"url" | b"image_url" | b"data" | b"file_data" if cursor.peek()? == b'"' => {
                let value = self.value(cursor)?;
                // Files of one kind start alike, so the middle is taken.
                let margin = value.len().saturating_sub(MEDIA_BYTES) / 2;
                value.get(margin..value.len() - margin).map(|middle| self.push(speaker, middle))
            }
            _other => self.read(cursor, speaker, depth),
        }
    }

    fn value(&self, cursor: &mut Cursor<'a>) -> Option<&'a [u8]> {
        Some(unquoted(self.json.original(self.json.outline().get(cursor.skip_value()?)?)))
    }

    fn push(&mut self, speaker: Speaker, value: &'a [u8]) {
        if self.values.len() < MAX_VALUES {
            self.values.push((speaker, value));
        }
    }
}

/// `session_id`, or a `user_id` that includes the session, as Claude Code's does.
fn metadata_session(metadata: &[u8]) -> Option<&[u8]> {
    let mut id = None;
    json::for_each_member(str::from_utf8(metadata).ok()?, |key, value| {
        if key == "\"session_id\"" || (key == "\"user_id\"" && value.contains("session_")) {
            id = string(value.as_bytes());
        }
    })?;
    id
}

fn without_billing_line(text: &[u8]) -> &[u8] {
    let Some(line) = text.strip_prefix(BILLING_LINE) else { return text };
    line.windows(2).position(|pair| pair == b"\\n").and_then(|end| line.get(end + 2..)).unwrap_or_default()
}

/// The text between the quotes of a string that is not empty.
fn string(value: &[u8]) -> Option<&[u8]> {
    Some(unquoted(value)).filter(|text| !text.is_empty() && text.len() < value.len())
}

const fn unquoted(value: &[u8]) -> &[u8] {
    if let [b'"', text @ .., b'"'] = value { text } else { value }
}
