//! Replaces tool names, tool call ids and user ids that the target rejects, and restores them in the response.
//!
//! A replacement depends only on the original text, so it is the same in every turn and on every node.

use std::collections::BTreeMap;

use bytes::Bytes;
use json::{Edits, quoted};
use wire::catalog::traits::{CharacterSet, ModelTraits};

use crate::canon::{
    ApiFeature, ChatCall, ChatEvent, ChatResponse, ContentPart, ConversionError, LossReport, PartStart,
    ToolCall, ToolChoice, ToolResult,
};

/// Base 62 digits that a 128-bit hash fills.
const HASH_DIGITS: usize = 21;
/// Digits of the hash that ends a shortened name.
const NAME_HASH_DIGITS: usize = 6;

const NAME_REPLACED: &str = "a tool is renamed for the model; the response has its original name";
const ID_REPLACED: &str = "tool call ids are replaced by ids that the model accepts";

/// The limits of a name or an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NameRule {
    min: usize,
    max: usize,
    characters: CharacterSet,
}

impl NameRule {
    /// The rule for tool names; `None` if any name is accepted.
    pub(super) fn for_names(traits: &ModelTraits) -> Option<Self> {
        Self::new(None, traits.max_tool_name_length, traits.tool_name_characters)
    }

    /// The rule for tool call ids; `None` if any id is accepted.
    pub(super) fn for_ids(traits: &ModelTraits) -> Option<Self> {
        Self::new(traits.min_tool_id_length, traits.max_tool_id_length, traits.tool_id_characters)
    }

    fn new(min: Option<u32>, max: Option<u32>, characters: Option<CharacterSet>) -> Option<Self> {
        (min.is_some() || max.is_some() || characters.is_some()).then(|| {
            let max = max.map_or(usize::MAX, |max| max as usize);
            let min = min.map_or(0, |min| min as usize).min(max);
            Self { min, max, characters: characters.unwrap_or(CharacterSet::Any) }
        })
    }

    pub(super) fn accepts(self, text: &str) -> bool {
        (self.min..=self.max).contains(&text.len())
            && self.allows_all(text)
            && text.bytes().next().is_none_or(|first| self.allows_first(first))
    }

    /// The characters of an id are random, so a branch for each would often be mispredicted.
    fn allows_all(self, text: &str) -> bool {
        self.characters == CharacterSet::Any
            || text.bytes().fold(true, |is_allowed, byte| is_allowed & self.allows(byte))
    }

    const fn allows(self, byte: u8) -> bool {
        byte.is_ascii_alphanumeric()
            | match self.characters {
                CharacterSet::Any => true,
                CharacterSet::Alphanumeric => false,
                CharacterSet::Word => matches!(byte, b'_' | b'-'),
                CharacterSet::Identifier => byte == b'_',
                CharacterSet::Dotted => matches!(byte, b'_' | b'-' | b'.' | b':'),
            }
    }

    const fn allows_first(self, byte: u8) -> bool {
        !matches!(self.characters, CharacterSet::Identifier | CharacterSet::Dotted)
            || byte.is_ascii_alphabetic()
            || byte == b'_'
    }

    /// A name that the model can still understand: the start and the end of the original, and a hash.
    fn replace_name(self, name: &str) -> String {
        let separator = self.allows(b'_').then_some('_');
        let readable = |letter: char| letter.is_ascii_alphanumeric().then_some(letter).or(separator);
        let mut text: String = name.chars().filter_map(readable).collect();
        if text.bytes().next().is_some_and(|first| !self.allows_first(first)) {
            text.insert(0, '_');
        }
        let room = self.max.saturating_sub(NAME_HASH_DIGITS + 1);
        if text.len() > room {
            // The end of an MCP tool's name tells it from the other tools of its server.
            let head = room.div_ceil(3);
            text.replace_range(head..text.len() - (room - head), "");
        }
        text.extend(separator);
        text + &hash(name, NAME_HASH_DIGITS)
    }

    fn replace_id(self, id: &str) -> String {
        hash(id, self.max.min(HASH_DIGITS).max(self.min))
    }
}

/// A hash of `text` as `length` letters and digits, of which the first is a letter. FNV-1a with 128 bits.
pub(super) fn hash(text: &str, length: usize) -> String {
    const DIGITS: &[u8; 62] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";
    const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) | 0x13b;
    let mut rest = text.bytes().fold(OFFSET, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME));
    let digit = |index: usize| {
        let base = if index == 0 { 52 } else { 62 };
        let digit = DIGITS.get((rest % base) as usize).copied().unwrap_or(b'a');
        rest /= base;
        char::from(digit)
    };
    (0..length).map(digit).collect()
}

/// The replacement for a user id that is longer than `max` bytes.
pub(super) fn shorten_user_id(id: &str, max: usize) -> String {
    hash(id, max.min(HASH_DIGITS))
}

/// The tool names and tool call ids that were replaced in one request. Its size is bounded by that of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplacedNames {
    /// Originals by replacement.
    originals: BTreeMap<String, String>,
}

impl ReplacedNames {
    /// Whether nothing was replaced.
    pub fn is_empty(&self) -> bool {
        self.originals.is_empty()
    }

    /// Returns the replacement for a tool name that `rule` rejects.
    pub(super) fn name(
        &mut self,
        name: &str,
        rule: NameRule,
        losses: &mut LossReport,
    ) -> Result<String, ConversionError> {
        losses.drop(losses.field_path(ApiFeature::Tools), NAME_REPLACED);
        self.add(rule.replace_name(name), name, losses)
    }

    /// Returns the replacement for a tool call id that `rule` rejects.
    pub(super) fn id(
        &mut self,
        id: &str,
        rule: NameRule,
        losses: &mut LossReport,
    ) -> Result<String, ConversionError> {
        losses.drop(conversation_path(losses), ID_REPLACED);
        self.add(rule.replace_id(id), id, losses)
    }

    fn add(
        &mut self,
        replacement: String,
        original: &str,
        losses: &LossReport,
    ) -> Result<String, ConversionError> {
        let known = self.originals.entry(replacement.clone()).or_insert_with(|| original.to_owned());
        if known == original { Ok(replacement) } else { Err(collision(losses)) }
    }

    /// Rejects a name that was kept and equals the replacement of another.
    pub(super) fn check_kept(&self, name: &str, losses: &LossReport) -> Result<(), ConversionError> {
        if self.originals.contains_key(name) { Err(collision(losses)) } else { Ok(()) }
    }

    fn restore(&self, text: &mut String) {
        if let Some(original) = self.originals.get(text) {
            text.clone_from(original);
        }
    }

    /// Restores the name and the id of a tool call that starts in a stream.
    pub fn restore_event(&self, event: &mut ChatEvent) {
        if let ChatEvent::Open { opening: PartStart::ToolCall { id, name, .. }, .. } = event {
            self.restore(id);
            self.restore(name);
        }
    }

    /// Restores the names and ids of a response's tool calls.
    pub fn restore_response(&self, response: &mut ChatResponse) {
        for part in response.choices.iter_mut().flat_map(|choice| &mut choice.parts) {
            if let ContentPart::ToolCall(call) = part {
                self.restore(&mut call.id);
                self.restore(&mut call.name);
            }
        }
    }

    /// Restores every JSON string that equals a replacement, in a body or in complete events of any API. Replacements
    /// contain nothing that JSON escapes.
    pub fn restore_json(&self, json: &Bytes) -> Bytes {
        if self.is_empty() {
            return json.clone();
        }
        let mut edits = Edits::default();
        let mut opening = None;
        for quote in memchr::memchr_iter(b'"', json) {
            let between = opening.and_then(|start: usize| json.get(start + 1..quote));
            let original = between.and_then(|text| self.originals.get(str::from_utf8(text).ok()?));
            if let (Some(start), Some(original)) = (opening, original) {
                edits.splice(start..quote + 1, quoted(original));
            }
            let is_escaped = quote.checked_sub(1).and_then(|before| json.get(before)) == Some(&b'\\');
            opening = (!is_escaped && original.is_none()).then_some(quote);
        }
        edits.apply_or_clone(json)
    }
}

fn collision(losses: &LossReport) -> ConversionError {
    ConversionError::new(
        losses.field_path(ApiFeature::Tools),
        "has two names or ids that are equal once shortened for this model; rename one",
    )
}

/// The field that holds the conversation in the client's API.
pub(super) fn conversation_path(losses: &LossReport) -> &'static str {
    let role = losses.field_path(ApiFeature::Prefill);
    role.split_once('[').map_or(role, |(list, _rest)| list)
}

/// Replaces the tool names and ids that the target rejects.
pub(super) fn fit(
    call: &mut ChatCall,
    traits: &ModelTraits,
    losses: &mut LossReport,
) -> Result<ReplacedNames, ConversionError> {
    let mut replaced = ReplacedNames::default();
    if let Some(rule) = NameRule::for_names(traits) {
        // A result's name is empty if the client's API has none.
        for name in names(call).filter(|name| !name.is_empty() && !rule.accepts(name)) {
            *name = replaced.name(name, rule, losses)?;
        }
    }
    if !replaced.is_empty() {
        let mut seen = std::collections::BTreeSet::new();
        for tool in call.tools.iter().filter(|tool| !seen.insert(&tool.name)) {
            replaced.check_kept(&tool.name, losses)?;
        }
    }
    if let Some(rule) = NameRule::for_ids(traits) {
        let uses = call.turns.iter_mut().flat_map(|turn| &mut turn.parts).filter_map(id_and_name);
        for (id, _name) in uses.filter(|(id, _name)| !rule.accepts(id)) {
            *id = replaced.id(id, rule, losses)?;
        }
    }
    Ok(replaced)
}

/// Every mention of a tool's name.
fn names(call: &mut ChatCall) -> impl Iterator<Item = &mut String> {
    let chosen = match &mut call.tool_choice {
        Some(ToolChoice::Named(names)) => names.as_mut_slice(),
        Some(_) | None => &mut [],
    };
    let uses = call.turns.iter_mut().flat_map(|turn| &mut turn.parts).filter_map(id_and_name);
    call.tools.iter_mut().map(|tool| &mut tool.name).chain(chosen).chain(uses.map(|(_id, name)| name))
}

const fn id_and_name(part: &mut ContentPart) -> Option<(&mut String, &mut String)> {
    match part {
        ContentPart::ToolCall(ToolCall { id, name, .. })
        | ContentPart::ToolResult(ToolResult { id, name, .. }) => Some((id, name)),
        _other => None,
    }
}
