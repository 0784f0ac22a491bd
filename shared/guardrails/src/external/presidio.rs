//! The `/analyze` endpoint of Microsoft's Presidio, which finds spans of personal data in one text.
//!
//! Presidio counts offsets in code points. They are converted to bytes here.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::{ResponseError, check_label, check_score, parse};
use crate::json::MaskedText;
use crate::placeholders::{PlaceholderSource, Placeholders};

/// The path below the analyzer's base URL.
pub const PATH: &str = "/analyze";

/// One call of the analyzer.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "it holds a prompt or a completion")]
pub struct AnalyzeRequest<'a> {
    /// The text. Presidio responds to an empty one with an error.
    pub text: &'a str,
    /// The text's language as an ISO 639-1 code.
    pub language: &'a str,
    /// The entity types to find, or all if empty.
    pub entities: &'a [String],
    /// The lowest score that counts, between 0 and 1.
    pub score_threshold: Option<f64>,
}

/// The entities in a text.
#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "it holds a prompt or a completion")]
pub struct Analysis<'a> {
    text: &'a str,
    spans: Vec<EntitySpan>,
}

/// One entity in a text.
#[derive(Clone, Debug, PartialEq)]
pub struct EntitySpan {
    /// The entity's type, such as `PERSON`.
    pub entity_type: String,
    /// The entity's place in the text, in bytes.
    pub bytes: Range<usize>,
    /// Presidio's confidence, between 0 and 1.
    pub score: f64,
}

#[derive(Deserialize)]
struct RawSpan {
    entity_type: String,
    start: usize,
    end: usize,
    score: f64,
}

impl<'a> AnalyzeRequest<'a> {
    /// The JSON body.
    pub fn body(&self) -> Vec<u8> {
        let fields = [
            ("text", Some(self.text.into())),
            ("language", Some(self.language.into())),
            ("entities", (!self.entities.is_empty()).then(|| self.entities.into())),
            ("score_threshold", self.score_threshold.map(Value::from)),
        ];
        let body: Map<_, _> =
            fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        Value::Object(body).to_string().into_bytes()
    }

    /// Parses the analyzer's response. Spans below the threshold are dropped, in case the server ignored it.
    ///
    /// # Errors
    /// [`ResponseError`] if the response is malformed, or a span does not fit the text.
    pub fn parse_response(&self, body: &[u8]) -> Result<Analysis<'a>, ResponseError> {
        let raw: Vec<RawSpan> = parse(body)?;
        let offsets = byte_offsets(self.text, raw.iter().flat_map(|span| [span.start, span.end]).collect());
        let mut spans = Vec::new();
        for (index, RawSpan { entity_type, start, end, score }) in raw.into_iter().enumerate() {
            let bytes = offsets.get(&start).zip(offsets.get(&end)).map(|(start, end)| *start..*end);
            let bytes = bytes.filter(|bytes| !bytes.is_empty()).ok_or(ResponseError::BadSpan { index })?;
            check_label(&entity_type)?;
            if check_score(score)? >= self.score_threshold.unwrap_or_default() {
                spans.push(EntitySpan { entity_type, bytes, score });
            }
        }
        spans.sort_by(|left, right| {
            let by_place =
                left.bytes.start.cmp(&right.bytes.start).then(right.bytes.end.cmp(&left.bytes.end));
            by_place
                .then(right.score.total_cmp(&left.score))
                .then_with(|| left.entity_type.cmp(&right.entity_type))
        });
        Ok(Analysis { text: self.text, spans })
    }
}

impl<'a> Analysis<'a> {
    /// The entities by their start, then the longest and the most certain first. They may overlap.
    pub fn spans(&self) -> &[EntitySpan] {
        &self.spans
    }

    /// Drops the parts of entities that are placeholders, which the analyzer may take for names.
    pub fn skip_placeholders(&mut self, placeholders: &Placeholders) {
        let text = self.text;
        let mut places = Vec::<Range<usize>>::new();
        while !self.spans.is_empty()
            && let Some((place, _value)) = placeholders.find(text, places.last().map_or(0, |last| last.end))
        {
            places.push(place);
        }
        for span in std::mem::take(&mut self.spans) {
            let Range { mut start, end } = span.bytes;
            let later = places.iter().skip(places.partition_point(|place| place.end <= start));
            for place in later.take_while(|place| place.start < end).chain([&(end..end)]) {
                if text.get(start..place.start).is_some_and(|part| !part.trim().is_empty()) {
                    self.spans.push(EntitySpan { bytes: start..place.start, ..span.clone() });
                }
                start = place.end;
            }
        }
        self.spans.sort_by_key(|span| span.bytes.start);
    }

    /// The text with each entity replaced by its type in brackets. Overlapping entities become one replacement, named
    /// after the first. Valid JSON stays valid.
    pub fn masked(&self) -> Cow<'a, str> {
        self.masked_with(None)
    }

    /// As [`Self::masked`], but reversibly if there are `placeholders`.
    pub fn masked_with(&self, placeholders: Option<PlaceholderSource>) -> Cow<'a, str> {
        let is_reversible = placeholders.is_some();
        let mut masked = MaskedText::new(self.text, placeholders);
        let is_json =
            !self.spans.is_empty() && self.text.trim_start().starts_with(['{', '[']) && masked.is_json();
        // A number alone may be a member of JSON. Its caller quotes a mask, and keeps a placeholder a number.
        if !is_json && !is_reversible {
            masked.treat_as_prose();
        }
        let scalars =
            if is_json { scalar_contents(self.text) } else { std::iter::once(0..self.text.len()).collect() };
        for EntitySpan { entity_type, bytes, .. } in &self.spans {
            let later = scalars.iter().skip(scalars.partition_point(|scalar| scalar.end <= bytes.start));
            for scalar in later.take_while(|scalar| scalar.start < bytes.end) {
                masked.mask(
                    scalar.start.max(bytes.start)..scalar.end.min(bytes.end),
                    &format!("[{entity_type}]"),
                );
            }
        }
        masked.finish(self.text.len())
    }
}

/// The parts of valid JSON that a mask may replace: all but its punctuation and escape sequences.
fn scalar_contents(json: &str) -> Vec<Range<usize>> {
    let mut parts = Vec::<Range<usize>>::new();
    let mut is_in_string = false;
    let mut escape_end = 0;
    for (at, byte) in json.bytes().enumerate() {
        match byte {
            _escaped if at < escape_end => {}
            b'\\' => escape_end = at + if json.as_bytes().get(at + 1) == Some(&b'u') { 6 } else { 2 },
            b'"' => is_in_string = !is_in_string,
            _structural if !is_in_string && b"{}[],: \t\r\n".contains(&byte) => {}
            _content => match parts.last_mut().filter(|last| last.end == at) {
                Some(last) => last.end += 1,
                None => parts.push(at..at + 1),
            },
        }
    }
    parts
}

/// Maps those of `code_points` that lie within `text` to byte offsets, in one pass over it.
fn byte_offsets(text: &str, mut code_points: Vec<usize>) -> BTreeMap<usize, usize> {
    code_points.sort_unstable();
    code_points.dedup();
    let mut boundaries = text.char_indices().map(|(offset, _)| offset).chain([text.len()]).enumerate();
    code_points
        .into_iter()
        .map_while(|wanted| boundaries.find(|(code_point, _)| *code_point == wanted))
        .collect()
}
