//! Carries a request's long texts through a conversion without decoding them.
//!
//! The conversion gets a placeholder for each text. Its output then gets the texts as the client wrote them. If it has
//! dropped, repeated or encoded a placeholder, the caller converts the whole request instead.

use std::ops::Range;

use bytes::Bytes;
use json::index::Value;
use json::{Edits, IndexedJson};
use memchr::memmem::{self, Finder};

/// A shorter text is decoded as fast as it is replaced.
const MIN_TEXT_BYTES: usize = 256;

/// A text with one of these must be read: surrogates may be unpaired, and generated pictures are removed.
const NEEDS_READING: [&str; 3] = [r"\ud", r"\uD", "[generated image]"];

/// The texts that were taken out of a request of any API.
#[derive(Debug)]
pub struct ElidedTexts {
    body: Bytes,
    /// The start of each placeholder, which its number and a semicolon follow. It has an escape, so it no longer matches
    /// once a conversion has put it into nested JSON.
    prefix: String,
    /// The texts in `body`, without their quotes.
    spans: Vec<Range<usize>>,
}

impl ElidedTexts {
    /// Returns the texts, and the request with placeholders; `None` if it has no long text. The client must not be able to
    /// guess `nonce`, or it could move a text past its guardrails and cost bound.
    pub fn take(request: &IndexedJson, nonce: u64) -> Option<(Self, Bytes)> {
        let mut texts = Vec::new();
        for (name, value) in request.root()?.members() {
            if matches!(
                &*name,
                "messages" | "input" | "contents" | "system" | "instructions" | "systemInstruction"
            ) {
                find_texts(value, &mut texts);
            }
        }
        let finders = NEEDS_READING.map(Finder::new);
        texts.retain(|text| finders.iter().all(|finder| finder.find(text.as_bytes()).is_none()));
        let body = request.body();
        let prefix = format!(r#"{nonce:016x}\""#);
        let mut edits = Edits::default();
        let spans: Vec<_> = texts.into_iter().map(|text| json::span(body, text)).collect();
        for (number, span) in spans.iter().enumerate() {
            edits.splice(span.clone(), format!("{prefix}{number};"));
        }
        Some((Self { body: body.clone(), prefix, spans }, edits.apply(body)?))
    }

    /// The `converted` request with the texts; `None` unless it has each placeholder once.
    pub fn restore(&self, converted: &[u8]) -> Option<Bytes> {
        let mut unused: Vec<_> = self.spans.iter().map(|span| self.body.get(span.clone())).collect();
        let mut restored =
            Vec::with_capacity(converted.len() + self.spans.iter().map(Range::len).sum::<usize>());
        let mut copied = 0;
        // The search is for the nonce alone, so that it also finds a placeholder that is escaped twice.
        for at in memmem::find_iter(converted, self.prefix.trim_end_matches(['\\', '"'])) {
            let rest = converted.get(at..)?.strip_prefix(self.prefix.as_bytes())?;
            let digits = rest.get(..memchr::memchr(b';', rest)?)?;
            let number: usize = str::from_utf8(digits).ok()?.parse().ok()?;
            restored.extend_from_slice(converted.get(copied..at)?);
            restored.extend_from_slice(unused.get_mut(number)?.take()?);
            copied = at + self.prefix.len() + digits.len() + 1;
        }
        restored.extend_from_slice(converted.get(copied..)?);
        unused.iter().all(Option::is_none).then(|| restored.into())
    }
}

/// Collects the long texts of messages and tool results, as they are written. The index bounds the depth.
fn find_texts<'a>(value: Value<'a>, texts: &mut Vec<&'a str>) {
    if value.span().len() < MIN_TEXT_BYTES {
        return;
    }
    // A conversion drops blank texts, and a line that starts with `x-anthropic-billing-header:`.
    if value.has_words() && !value.between_quotes().starts_with("x-") {
        return texts.push(value.between_quotes());
    }
    value.elements().for_each(|element| find_texts(element, texts));
    // Most models get no reasoning of another API.
    if value.get("thought").is_some() || value.get("type").is_some_and(|kind| kind.is("reasoning")) {
        return;
    }
    for (name, member) in value.members() {
        match &*name {
            "content" | "parts" | "text" | "output" | "functionResponse" => find_texts(member, texts),
            // Any other result of Gemini's API becomes nested JSON.
            "response" if member.members().all(|(name, output)| name == "output" && output.is_string()) => {
                find_texts(member, texts);
            }
            _other => {}
        }
    }
}
