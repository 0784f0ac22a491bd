//! Lists texts for an external guard, and puts its changes back.
//!
//! Each distinct text is listed once, and a change applies wherever that text occurs. JSON is listed as its decoded
//! strings, so that escapes hide nothing and no change can make it invalid.

mod calls;
mod tools;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use json::Edits;
use json::escape::unescape_json;
use json::index::{JsonIndex, JsonKind, Value};

use crate::error::{ContentError, Result};
use crate::escapes::{looks_like_json, with_original_escapes, without_optional_escapes};
use crate::pdf::DocumentReader;
use crate::text::{Place, Text, TextEditor, TextKind, TextTraits, starts_as_json};
use crate::unique_keys::{with_unique_keys_after_change, with_unique_keys_if_json};
use crate::walk::{BodyKind, edit_body, has_identifier_form};

pub use calls::ListedCall;
pub(crate) use calls::StreamedCalls;

/// A shorter JSON number is not listed. This is the length of a local phone number.
const MIN_NUMBER_BYTES: usize = 7;

/// What external guards can check of a body, or of a part of a stream. `Debug` shows none of it.
#[derive(Default)]
pub struct Listing {
    /// The distinct texts that are not blank, in the order of their first occurrences.
    pub texts: Vec<Text>,
    /// The origin of each of `texts`.
    pub origins: Vec<Origin>,
    /// The calls of tools. The strings of their arguments are in `texts` too.
    pub calls: Vec<ListedCall>,
    /// The images.
    pub images: Vec<ListedImage>,
    /// The places of the other parts that are not text.
    pub unread: Vec<Place>,
    /// The request's tools, as chat completions define them.
    pub tools: Vec<serde_json::Value>,
    positions: BTreeMap<String, usize>,
    current: Origin,
    documents: DocumentReader,
}

/// The place of a text: that of its first occurrence outside the history, or else of its first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The message or field.
    pub place: Place,
    /// Whether the text is a tool's result, or precedes the newest part of a conversation.
    pub is_history: bool,
    /// For a tool's result, the id of its call.
    pub call_id: Arc<str>,
}

/// An image of a request or response.
#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "it holds a part of a prompt")]
pub struct ListedImage {
    /// The message or field.
    pub place: Place,
    /// An address or a data URL.
    pub url: String,
}

/// The texts that a guard changed, and their replacements.
#[derive(Default)]
pub(crate) struct Replacements<'a>(BTreeMap<&'a str, &'a str>, DocumentReader);

/// Lists the distinct texts of a body, as [`Listing::texts`] has them.
///
/// # Errors
/// [`ContentError::Uninspectable`].
pub fn list_texts(kind: BodyKind, body: &Bytes) -> Result<Vec<Text>> {
    Listing::of(kind, body).map(|listing| listing.texts)
}

/// Replaces each of the `listed` texts of a body by the same entry of `changed`, and removes log probabilities. Returns
/// `None` if no text differs.
///
/// # Errors
/// [`ContentError`] if the lists differ in length.
pub fn replace_texts(
    kind: BodyKind,
    body: &Bytes,
    listed: &[Text],
    changed: &[String],
) -> Result<Option<Bytes>> {
    replace_texts_reading(kind, body, listed, changed, DocumentReader::default())
}

/// As [`replace_texts`], with another reader of PDFs.
///
/// # Errors
/// Also [`ContentError::Unmaskable`], if the text of a PDF differs.
pub fn replace_texts_reading(
    kind: BodyKind,
    body: &Bytes,
    listed: &[Text],
    changed: &[String],
    documents: DocumentReader,
) -> Result<Option<Bytes>> {
    let mut replacements = Replacements(Replacements::new(listed, changed)?.0, documents);
    if replacements.is_empty() { Ok(None) } else { edit_body(kind, body, &mut replacements) }
}

impl Listing {
    /// Lists the content of a body.
    ///
    /// # Errors
    /// [`ContentError::Uninspectable`].
    pub fn of(kind: BodyKind, body: &[u8]) -> Result<Self> {
        Self::reading(kind, body, DocumentReader::default())
    }

    /// As [`Self::of`], with another reader of PDFs.
    ///
    /// # Errors
    /// As [`Self::of`], or that of the reader.
    pub fn reading(kind: BodyKind, body: &[u8], documents: DocumentReader) -> Result<Self> {
        let mut listing = Self { documents, ..Self::default() };
        edit_body(kind, body, &mut listing)?;
        if matches!(kind, BodyKind::Request(_)) {
            listing.tools = tools::definitions(body);
        }
        listing.positions.clear();
        Ok(listing)
    }

    /// Replaces each text by the same entry of `changed`, also in calls and tools, for the next guard.
    pub fn replace(&mut self, changed: Vec<String>) {
        let replacements = Replacements::new(&self.texts, &changed).unwrap_or_default();
        let traits = TextTraits { is_json: true, ..TextTraits::plain(TextKind::ToolArguments) };
        for call in &mut self.calls {
            if let Some(changed) = replacements.apply(&call.arguments, traits) {
                call.arguments = changed;
            }
        }
        for tool in &mut self.tools {
            if let Some(changed) = replacements.apply(&tool.to_string(), traits) {
                *tool = changed.parse().unwrap_or_default();
            }
        }
        self.texts.iter_mut().zip(changed).for_each(|(listed, text)| listed.text = text);
    }

    pub(crate) fn add(&mut self, text: &str, traits: TextTraits) {
        let origin = Origin { is_history: traits.is_history, ..self.current.clone() };
        edit_listed(text, traits, &mut |text| {
            let known = self
                .positions
                .get(text)
                .and_then(|at| self.texts.get_mut(*at).zip(self.origins.get_mut(*at)));
            if let Some((listed, earlier)) = known {
                if (earlier.is_history && !origin.is_history) || listed.kind == TextKind::ToolDefinition {
                    (listed.kind, *earlier) = (traits.kind, Origin { is_history: false, ..origin.clone() });
                }
            } else if !text.trim().is_empty() {
                self.positions.insert(text.to_owned(), self.texts.len());
                self.texts.push(Text { kind: traits.kind, text: text.to_owned() });
                self.origins.push(origin.clone());
            }
            None
        });
    }
}

impl TextEditor for Listing {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        self.add(text, traits);
        Ok(None)
    }

    fn documents(&self) -> Option<&DocumentReader> {
        Some(&self.documents)
    }

    fn enter(&mut self, place: Place) {
        self.current.place = place;
    }

    fn visit(&mut self, object: Value<'_>) {
        self.calls.extend(ListedCall::read(object, self.current.place));
        if let Some(id) = calls::answered_id(object) {
            self.current.call_id = id.into();
        }
    }

    fn unread(&mut self, image_url: &dyn Fn() -> Option<String>) -> Result<()> {
        let place = self.current.place;
        match image_url() {
            Some(url) => self.images.push(ListedImage { place, url }),
            None => self.unread.push(place),
        }
        Ok(())
    }
}

impl fmt::Debug for Listing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listing").field("texts", &self.texts.len()).finish_non_exhaustive()
    }
}

impl<'a> Replacements<'a> {
    pub(crate) fn new(listed: &'a [Text], changed: &'a [String]) -> Result<Self> {
        if listed.len() != changed.len() {
            return Err(ContentError::Uninspectable("a guard returned the wrong number of texts"));
        }
        let pairs = listed.iter().zip(changed).map(|(old, new)| (old.text.as_str(), new.as_str()));
        Ok(Self(pairs.filter(|(old, new)| old != new).collect(), DocumentReader::default()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn apply(&self, text: &str, traits: TextTraits) -> Option<String> {
        edit_listed(text, traits, &mut |text| self.0.get(text).map(|new| keep_json_valid(text, new)))
            .map(|changed| traits.finish_masked(text, changed))
    }
}

impl TextEditor for Replacements<'_> {
    fn edit(&mut self, text: &str, traits: TextTraits) -> Result<Option<String>> {
        Ok(self.apply(text, traits))
    }

    fn documents(&self) -> Option<&DocumentReader> {
        Some(&self.1)
    }

    fn drops_tokens(&self) -> bool {
        true
    }
}

/// Passes the parts of `text` that a guard sees to `edit`, and returns the new text if one changed.
pub(crate) fn edit_listed(
    text: &str,
    traits: TextTraits,
    edit: &mut impl FnMut(&str) -> Option<String>,
) -> Option<String> {
    // Keywords and session ids among the settings are for rules only.
    if traits.kind == TextKind::ToolDefinition && (has_identifier_form(text) || text.starts_with('{')) {
        return None;
    }
    let mut index = JsonIndex::default();
    let mut edits = Edits::default();
    if traits.is_json
        && let Ok(root) = index.parse(text.as_bytes())
    {
        edit_leaves(root, &mut edits, &mut |leaf| {
            if traits.has_escapes && looks_like_json(leaf) {
                edit_text(leaf, true, edit).map(with_unique_keys_if_json)
            } else {
                edit_text(leaf, false, edit)
            }
        });
        return edits.apply_to_text(text);
    }
    edit_text(text, traits.has_escapes, edit)
}

fn edit_text(text: &str, has_escapes: bool, edit: &mut impl FnMut(&str) -> Option<String>) -> Option<String> {
    match has_escapes.then(|| without_optional_escapes(text)).flatten() {
        Some(listed) => edit(&listed).map(|changed| with_original_escapes(text, &changed)),
        None => edit(text),
    }
}

/// Keys of only letters and underscores are parameter names, and are left out.
fn edit_leaves(value: Value<'_>, edits: &mut Edits, edit: &mut impl FnMut(&str) -> Option<String>) {
    let edited = match value.kind() {
        JsonKind::String => edit(&value.text()),
        JsonKind::Number if value.raw().len() >= MIN_NUMBER_BYTES => edit(value.raw()),
        JsonKind::Null | JsonKind::Bool | JsonKind::Number | JsonKind::Array | JsonKind::Object => None,
    };
    let is_integer = |text: &str| text.parse::<u64>().is_ok_and(|number| number.to_string() == text);
    match edited {
        Some(edited) if value.kind() == JsonKind::Number && is_integer(&edited) => {
            edits.replace(value.span(), &edited);
        }
        Some(edited) => edits.replace_with_string(value.span(), &edited),
        None => {}
    }
    for (position, child) in value.children().enumerate() {
        let is_key = value.kind() == JsonKind::Object && position % 2 == 0;
        if !(is_key && child.text().bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')) {
            edit_leaves(child, edits, edit);
        }
    }
}

/// `changed`, with quotes around what replaces the numbers of `original` and with distinct keys, if `original` is JSON.
fn keep_json_valid(original: &str, changed: &str) -> String {
    let is_json = |text: &str| {
        starts_as_json(text) == Some(true) && JsonIndex::default().parse(text.as_bytes()).is_ok()
    };
    let valid = match is_json(original) {
        true if is_json(changed) => Some(changed.to_owned()),
        true => quote_changed_scalars(original, changed).filter(|quoted| is_json(quoted)),
        false => None,
    };
    valid.map_or_else(|| changed.to_owned(), |valid| with_unique_keys_after_change(original, &valid))
}

/// Reads both texts token by token. `None` if their structures differ.
fn quote_changed_scalars(mut original: &str, mut changed: &str) -> Option<String> {
    let mut out = String::with_capacity(changed.len());
    while let Some(first) = original.chars().next() {
        let is_scalar = first.is_ascii_alphanumeric() || first == '-';
        let token_len = |text: &str| match first {
            '"' => Some(text.len() - unescape_json(text.strip_prefix('"')?, &mut String::new()).len()),
            _any if is_scalar => scalar_len(text),
            _punctuation => text.starts_with(first).then_some(1),
        };
        let (old, new);
        (old, original) = original.split_at_checked(token_len(original)?)?;
        (new, changed) = changed.split_at_checked(token_len(changed)?)?;
        if is_scalar && old != new {
            out.push_str(&json::quoted(new));
        } else {
            out.push_str(new);
        }
    }
    Some(out + changed)
}

/// The bytes before the punctuation that ends a value. Brackets that open within it belong to it.
fn scalar_len(text: &str) -> Option<usize> {
    let mut depth = 0_isize;
    let end = text.find(|c| {
        depth += isize::from(matches!(c, '[' | '{')) - isize::from(matches!(c, ']' | '}'));
        depth < 0 || (depth == 0 && c == ',')
    })?;
    Some(text.get(..end)?.trim_end().len())
}
