//! Numbers the keys of a JSON object that masks have made equal: `[EMAIL]`, `[EMAIL] 2`. A parser would keep only one of
//! their values, and a provider may refuse the object.

use std::collections::BTreeMap;
use std::mem;

use json::index::JsonIndex;
use json::shape::MAX_DEPTH;

use crate::error::{ContentError, Result};
use crate::limits::MAX_STREAMED_KEYS;
use crate::text::common_prefix_len;

/// The parameters of the 64-bit FNV-1a hash.
const FNV_OFFSET: u64 = 0xCBF2_9CE4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01B3;

/// Numbers the keys of a JSON text that arrives in pieces, as [`with_unique_keys_after_change`] does. It holds nothing back.
#[derive(Default)]
pub(crate) struct StreamedKeys {
    keys: UniqueKeys,
    /// The original text that has not been compared with the masked one. Unused once they differ.
    unmatched: String,
    is_changed: bool,
}

/// Follows the objects of a JSON text.
#[derive(Default)]
struct UniqueKeys {
    /// The open containers up to [`MAX_DEPTH`]. An object has the last number of each key by its hash, and an array has `None`.
    open: Vec<Option<BTreeMap<u64, u32>>>,
    depth: usize,
    key_count: usize,
    place: Place,
    is_escaped: bool,
}

#[derive(Clone, Copy, Default)]
enum Place {
    #[default]
    Outside,
    BeforeKey,
    /// In a key, with the hash of its bytes so far.
    Key(u64),
    String,
}

impl StreamedKeys {
    /// Takes the next piece of the text before masking, and appends `masked`, the next piece after masking, to `out`.
    pub(crate) fn push(&mut self, original: &str, masked: &str, out: &mut String) -> Result<()> {
        let mut unchanged = 0;
        if !self.is_changed {
            self.unmatched.push_str(original);
            unchanged = common_prefix_len(&self.unmatched, masked);
            self.unmatched.drain(..unchanged);
            self.is_changed = unchanged < masked.len();
        }
        self.keys.push_changed(masked, unchanged, out);
        if self.keys.key_count > MAX_STREAMED_KEYS {
            return Err(ContentError::Uninspectable("a streamed tool call has more than 65,536 keys"));
        }
        Ok(())
    }
}

impl UniqueKeys {
    /// Appends `piece` to `out`, and numbers the repeated keys that end after its first `unchanged` bytes.
    fn push_changed(&mut self, piece: &str, unchanged: usize, out: &mut String) {
        let (before, after) = piece.split_at_checked(unchanged).unwrap_or(("", piece));
        for (part, is_masked) in [(before, false), (after, true)] {
            if !part.is_empty() {
                self.push(part, is_masked, out);
            }
        }
    }

    /// Appends `piece` to `out`. Repeated keys are numbered only if `is_masked`.
    fn push(&mut self, piece: &str, is_masked: bool, out: &mut String) {
        let bytes = piece.as_bytes();
        let mut at = 0;
        let mut copied = 0;
        loop {
            if matches!(self.place, Place::String) && !self.is_escaped {
                at += self.skip_to_quote(bytes.get(at..).unwrap_or_default());
            }
            let Some(byte) = bytes.get(at) else { break };
            if let Some(number) = self.read(*byte).and_then(|key| self.add_key(key, is_masked)) {
                out.extend([piece.get(copied..at).unwrap_or_default(), &format!(" {number}")]);
                copied = at;
            }
            at += 1;
        }
        out.push_str(piece.get(copied..).unwrap_or_default());
    }

    /// The bytes of a string before its next quote, escaped or not. A search for each backslash would be slow in source code.
    fn skip_to_quote(&mut self, rest: &[u8]) -> usize {
        let len = memchr::memchr(b'"', rest).unwrap_or(rest.len());
        self.is_escaped = rest.iter().take(len).rev().take_while(|byte| **byte == b'\\').count() % 2 == 1;
        len
    }

    /// Adds a key to its object, and returns the number that makes it unique if it needs one.
    fn add_key(&mut self, key: u64, is_masked: bool) -> Option<u32> {
        self.key_count += 1;
        let keys = self.object()?;
        let last = *keys.entry(key).and_modify(|count| *count = count.saturating_add(1)).or_insert(1);
        if last == 1 || !is_masked {
            return None;
        }
        let numbered = |number| (number, format!(" {number}").bytes().fold(key, hashed));
        let (number, unique) =
            (last..u32::MAX).map(numbered).find(|(_number, key)| !keys.contains_key(key))?;
        keys.extend([(key, number), (unique, 1)]);
        Some(number)
    }

    /// If `byte` ends a key, returns the key's hash.
    fn read(&mut self, byte: u8) -> Option<u64> {
        let is_escaped = mem::take(&mut self.is_escaped);
        self.is_escaped = byte == b'\\' && !is_escaped;
        self.place = match (self.place, byte == b'"' && !is_escaped) {
            (Place::Key(hash), true) => {
                self.place = Place::Outside;
                return Some(hash);
            }
            (Place::Key(hash), false) => Place::Key(hashed(hash, byte)),
            (Place::BeforeKey, true) => Place::Key(FNV_OFFSET),
            (Place::Outside, true) | (Place::String, false) => Place::String,
            (Place::String, true) => Place::Outside,
            (Place::Outside | Place::BeforeKey, false) => self.after_structure(byte),
        };
        None
    }

    fn after_structure(&mut self, byte: u8) -> Place {
        match byte {
            b'{' | b'[' => {
                self.depth += 1;
                self.open.extend((self.depth <= MAX_DEPTH).then(|| (byte == b'{').then(BTreeMap::new)));
            }
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                self.open.truncate(self.depth);
                return Place::Outside;
            }
            b',' => {}
            _other => return self.place,
        }
        if self.object().is_some() { Place::BeforeKey } else { Place::Outside }
    }

    /// The keys of the innermost container, if that is an object.
    fn object(&mut self) -> Option<&mut BTreeMap<u64, u32>> {
        self.open.get_mut(self.depth.checked_sub(1)?)?.as_mut()
    }
}

/// Numbers the repeated keys of a masked text that is meant to be JSON.
pub(crate) fn with_unique_keys(masked: &str) -> String {
    with_unique_keys_after_change("", masked)
}

/// As [`with_unique_keys`], but keeps the start that `masked` shares with `original`, which a stream would have sent.
pub(crate) fn with_unique_keys_after_change(original: &str, masked: &str) -> String {
    let mut out = String::with_capacity(masked.len());
    UniqueKeys::default().push_changed(masked, common_prefix_len(original, masked), &mut out);
    out
}

/// As [`with_unique_keys`], if the text is valid JSON or JSON Lines. Source code keeps its strings.
pub(crate) fn with_unique_keys_if_json(masked: String) -> String {
    let mut index = JsonIndex::default();
    let mut is_json = |text: &str| text.trim().is_empty() || index.parse(text.as_bytes()).is_ok();
    if is_json(&masked) || masked.lines().all(is_json) { with_unique_keys(&masked) } else { masked }
}

fn hashed(hash: u64, byte: u8) -> u64 {
    (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME)
}
