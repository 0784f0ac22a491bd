//! The placeholders of reversible masks, such as `EMAIL_kqzbwrtmhdxc`.
//!
//! A placeholder is a label and a keyed hash of its value, so it is the same wherever the key is. It is one word without
//! punctuation, which a model need not quote or escape in code, and its hash has only consonants, which no detector takes
//! for a word or a number. A JSON number gets a number as its placeholder, and so keeps its type.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound::{Included, Unbounded};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use crate::limits::MAX_PLACEHOLDERS;
use crate::value_filter::ValueFilter;

/// Asks for a placeholder that is a number.
pub const NUMBER_LABEL: &str = "\0number";

/// Twelve of these hold 51 bits.
const CONSONANTS: &[u8; 20] = b"bcdfghjklmnpqrstvwxz";
const HASH_CHARS: usize = 12;

/// Numbers have 15 digits, which a double holds exactly, and begin with 9, as no card number does.
const NUMBER_RANGE: u64 = 100_000_000_000_000;

/// The lengths of the values that [`Placeholders::mask_known`] searches for.
const KNOWN_BYTES: RangeInclusive<usize> = 3..=128;
/// A shorter known value counts only as a whole word.
const MIN_INFIX_BYTES: usize = 8;
const FILTER_SLOTS: usize = 1 << 14;

/// Gives the placeholder for a label and a value.
pub type PlaceholderSource = Arc<dyn Fn(&str, &str) -> String + Send + Sync>;

/// The masked values of one request. `Debug` shows only their number.
#[derive(Default)]
pub struct Placeholders {
    key: [u8; 32],
    /// No placeholder is a prefix of another.
    values: BTreeMap<String, String>,
    by_value: BTreeMap<String, String>,
    /// Whether a key of `by_value` may start with three bytes, by their hash.
    starts: Vec<bool>,
    has_overflowed: bool,
}

impl Placeholders {
    /// Begins a request whose placeholders are derived with `key`.
    pub fn new(key: [u8; 32]) -> Self {
        Self { key, ..Self::default() }
    }

    /// Tells keys apart without revealing them.
    pub fn key_digest(&self) -> [u8; 32] {
        blake3::hash(&self.key).into()
    }

    /// Whether no value has been masked.
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Whether a value beyond [`MAX_PLACEHOLDERS`] was masked, and cannot be restored.
    pub const fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Returns the placeholder of `value`, which may itself contain placeholders. The letters of `label` name it.
    pub fn add(&mut self, label: &str, value: &str) -> String {
        let value = replace_all(value, |from| self.find(value, from)).unwrap_or_else(|| value.to_owned());
        let mut hashes = blake3::Hasher::new_keyed(&self.key).update(value.as_bytes()).finalize_xof();
        loop {
            let mut hash = [0; 8];
            hashes.fill(&mut hash);
            let placeholder = spell(label, u64::from_le_bytes(hash));
            match self.values.get(&placeholder) {
                Some(other) if *other != value => continue,
                Some(_same) => {}
                None if self.values.len() >= MAX_PLACEHOLDERS => self.has_overflowed = true,
                None => self.insert(&placeholder, value, label == NUMBER_LABEL),
            }
            return placeholder;
        }
    }

    /// The first placeholder in `text` from the offset `from` on, and its value.
    pub fn find(&self, text: &str, from: usize) -> Option<(Range<usize>, &str)> {
        possible_starts(text, from).find_map(|(start, rest)| {
            let (placeholder, value) = longest_prefix(&self.values, rest)?;
            Some((start..start + placeholder.len(), value))
        })
    }

    /// The offset of the incomplete placeholder that `text` may end with, or else its length.
    pub fn incomplete_start(&self, text: &str) -> usize {
        let is_incomplete = |rest: &str| {
            let next = self.values.range::<str, _>((Included(rest), Unbounded)).next();
            next.is_some_and(|(placeholder, _value)| {
                placeholder.len() > rest.len() && placeholder.starts_with(rest)
            })
        };
        possible_starts(text, 0)
            .find(|(_start, rest)| is_incomplete(rest))
            .map_or(text.len(), |(start, _rest)| start)
    }

    /// Masks the values that have a placeholder already. A model may have put one where its detector does not find the
    /// restored value, as with a password outside its URL. `None` if there are none.
    pub fn mask_known(&self, text: &str) -> Option<String> {
        let mut existing = Some(0..0);
        replace_all(text, |from| {
            let mut windows = text.as_bytes().windows(*KNOWN_BYTES.start()).enumerate().skip(from);
            windows.find_map(|(start, bytes)| {
                self.starts.get(filter_slot(bytes)).filter(|may_start| **may_start)?;
                let (value, placeholder) = longest_prefix(&self.by_value, text.get(start..)?)?;
                let end = start + value.len();
                while let Some(passed) = existing.take_if(|existing| existing.end <= start) {
                    existing = self.find(text, passed.end).map(|(place, _value)| place);
                }
                let is_word = !text.get(..start)?.ends_with(char::is_alphanumeric)
                    && !text.get(end..)?.starts_with(char::is_alphanumeric);
                let is_free = existing.as_ref().is_none_or(|existing| end <= existing.start);
                (is_free && (is_word || value.len() >= MIN_INFIX_BYTES)).then_some((start..end, placeholder))
            })
        })
    }

    /// A filter for the texts that [`Self::mask_known`] may change. `None` if a value is unsuited to one.
    pub fn known_filter(&self) -> Option<ValueFilter<'_>> {
        ValueFilter::new(self.by_value.keys().map(String::as_str))
    }

    fn insert(&mut self, placeholder: &str, value: String, is_number: bool) {
        if !is_number && KNOWN_BYTES.contains(&value.len()) {
            self.starts.resize(FILTER_SLOTS, false);
            if let Some(may_start) = self.starts.get_mut(filter_slot(value.as_bytes())) {
                *may_start = true;
            }
            self.by_value.entry(value.clone()).or_insert_with(|| placeholder.to_owned());
        }
        self.values.insert(placeholder.to_owned(), value);
    }
}

impl fmt::Debug for Placeholders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Placeholders").field("values", &self.values.len()).finish_non_exhaustive()
    }
}

fn spell(label: &str, hash: u64) -> String {
    if label == NUMBER_LABEL {
        return (9 * NUMBER_RANGE + hash % NUMBER_RANGE).to_string();
    }
    let words = label.split(|c: char| !c.is_ascii_alphabetic()).filter(|word| !word.is_empty());
    let mut placeholder = words.flat_map(|word| [word, "_"]).collect::<String>().to_ascii_uppercase();
    if placeholder.is_empty() {
        placeholder.push_str("VALUE_");
    }
    let radix = CONSONANTS.len() as u64;
    let digits = std::iter::successors(Some(hash), |rest| Some(rest / radix)).take(HASH_CHARS);
    let letters = digits.filter_map(|rest| CONSONANTS.get(usize::try_from(rest % radix).ok()?));
    placeholder.extend(letters.copied().map(char::from));
    placeholder
}

/// The offsets at which a placeholder can start, each with the rest of the text.
fn possible_starts(text: &str, from: usize) -> impl Iterator<Item = (usize, &str)> {
    let starts =
        text.bytes().enumerate().skip(from).filter(|(_start, byte)| matches!(byte, b'A'..=b'Z' | b'9'));
    starts.filter_map(|(start, _byte)| Some((start, text.get(start..)?)))
}

/// The entry with the longest key that `text` starts with.
fn longest_prefix<'a>(map: &'a BTreeMap<String, String>, mut text: &str) -> Option<(&'a str, &'a str)> {
    loop {
        let (key, value) = map.range::<str, _>((Unbounded, Included(text))).next_back()?;
        if text.starts_with(key) {
            return Some((key, value));
        }
        let ((common, _own), _other) =
            text.char_indices().zip(key.chars()).find(|((_at, own), other)| own != other)?;
        text = text.get(..common)?;
    }
}

fn filter_slot(value: &[u8]) -> usize {
    value.iter().take(*KNOWN_BYTES.start()).fold(0, |hash, byte| hash * 37 + usize::from(*byte))
        % FILTER_SLOTS
}

/// Replaces each part that `next` finds from an offset on. `None` if it finds none.
fn replace_all<'a>(
    text: &str,
    mut next: impl FnMut(usize) -> Option<(Range<usize>, &'a str)>,
) -> Option<String> {
    let mut out = None::<String>;
    let mut copied = 0;
    while let Some((place, replacement)) = next(copied) {
        out.get_or_insert_default().extend([text.get(copied..place.start)?, replacement]);
        copied = place.end;
    }
    Some(out? + text.get(copied..)?)
}
