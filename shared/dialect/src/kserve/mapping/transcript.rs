//! Writes a speech model's output tensors in the response formats of OpenAI's transcription API.

use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tensors::transcript::{SEGMENT_FIELDS, WORD_FIELDS};
use wire::catalog::Operation;
use wire::catalog::policy::inference::TensorMapping;

use super::bound_json;
use crate::canon::ConversionError;
use crate::kserve::InferMessage;
use crate::openai::results;

/// The form of a transcription response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TranscriptFormat {
    /// An object with the text.
    Json,
    /// Plain text.
    Text,
    /// An object with the text, its segments and its words.
    VerboseJson,
    /// `SubRip` subtitles.
    Srt,
    /// `WebVTT` subtitles.
    Vtt,
    /// Server-sent events, for `stream=true`.
    Events,
}

/// The parts of a transcription request that shape its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TranscriptRequest {
    operation: Operation,
    format: TranscriptFormat,
    language: Option<String>,
    wants_words: bool,
    duration_ms: u64,
}

/// A segment or a word, with its times in seconds.
#[derive(Debug, Deserialize)]
struct TimedText {
    text: String,
    start: f64,
    end: f64,
}

impl TranscriptRequest {
    /// The fields that the gateway itself reads.
    pub const FIELDS: [&str; 3] = ["response_format", "stream", "timestamp_granularities"];

    /// Reads the fields of a request whose recording lasts `duration_ms`.
    ///
    /// # Errors
    /// [`ConversionError`] for an unknown response format or granularity.
    pub fn read(
        operation: Operation,
        fields: &Map<String, Value>,
        stream: bool,
        duration_ms: u64,
    ) -> Result<Self, ConversionError> {
        let format = match fields.get("response_format").map_or(Some("json"), Value::as_str) {
            Some("json" | "text") if stream => Ok(TranscriptFormat::Events),
            _any if stream => Err("must be json or text in a stream"),
            Some("json") => Ok(TranscriptFormat::Json),
            Some("text") => Ok(TranscriptFormat::Text),
            Some("verbose_json") => Ok(TranscriptFormat::VerboseJson),
            Some("srt") => Ok(TranscriptFormat::Srt),
            Some("vtt") => Ok(TranscriptFormat::Vtt),
            _other => Err("must be json, text, verbose_json, srt or vtt"),
        };
        let format = format.map_err(|hint| ConversionError::new("response_format", hint))?;
        let granularities = fields.get("timestamp_granularities").cloned().map(flatten).unwrap_or_default();
        if granularities.iter().any(|one| one != "word" && one != "segment") {
            return Err(ConversionError::new("timestamp_granularities", "must be word or segment"));
        }
        let language = fields.get("language").and_then(Value::as_str).map(str::to_owned);
        let wants_words = granularities.iter().any(|one| one == "word");
        Ok(Self { operation, format, language, wants_words, duration_ms })
    }

    /// Whether the request asks for the times of words, which `mapping` does not have.
    pub fn lacks_words(&self, mapping: &TensorMapping) -> bool {
        self.wants_words && !mapping.outputs.iter().any(|output| WORD_FIELDS.contains(&output.field.as_str()))
    }

    /// The response's `Content-Type`.
    pub const fn media_type(&self) -> &'static str {
        match self.format {
            TranscriptFormat::Json | TranscriptFormat::VerboseJson => "application/json",
            TranscriptFormat::Text | TranscriptFormat::Srt => "text/plain; charset=utf-8",
            TranscriptFormat::Vtt => "text/vtt; charset=utf-8",
            TranscriptFormat::Events => "text/event-stream",
        }
    }

    /// Writes the response. Returns `None` if an output is missing or has the wrong type or length.
    pub fn write(&self, mapping: &TensorMapping, response: &InferMessage) -> Option<Bytes> {
        let mut outputs = Map::new();
        for binding in &mapping.outputs {
            outputs.insert(binding.field.clone(), bound_json(binding, response)?.parse().ok()?);
        }
        let mut segments = match outputs.shift_remove("segments") {
            Some(list) => serde_json::from_value(list).ok()?,
            None => timed_texts(&mut outputs, SEGMENT_FIELDS)?,
        };
        let text = match outputs.shift_remove("text") {
            Some(text) => join(strings(text)?.iter()),
            None => join(segments.iter().map(|segment| &segment.text)),
        };
        let duration = self.duration_ms as f64 / 1_000.0;
        if segments.is_empty() && !text.is_empty() {
            segments.push(TimedText { text: text.clone(), start: 0.0, end: duration });
        }
        let usage = json!({"type": "duration", "seconds": self.duration_ms.div_ceil(1_000)});
        let body = match self.format {
            TranscriptFormat::Json => json!({"text": text, "usage": usage}).to_string(),
            TranscriptFormat::Events => {
                let whole = json!({"text": text}).to_string();
                return Some(results::response_to_stream(self.operation, whole.as_bytes(), false));
            }
            TranscriptFormat::Text => text + "\n",
            TranscriptFormat::Srt | TranscriptFormat::Vtt => self.subtitles(&segments),
            TranscriptFormat::VerboseJson => {
                let detected =
                    outputs.shift_remove("language").map_or(Some(Vec::new()), strings)?.into_iter().next();
                let mut verbose = json!({
                    "task": if self.operation == Operation::Translations { "translate" } else { "transcribe" },
                    "language": detected.or_else(|| self.language.clone()).unwrap_or_default(),
                    "duration": duration,
                    "text": text,
                    "segments": segments.iter().enumerate().map(segment_json).collect::<Value>(),
                    "usage": usage,
                });
                if self.wants_words {
                    let word =
                        |one: TimedText| json!({"word": one.text.trim(), "start": one.start, "end": one.end});
                    let words = timed_texts(&mut outputs, WORD_FIELDS)?.into_iter().map(word).collect();
                    verbose.as_object_mut()?.insert("words".to_owned(), words);
                }
                verbose.to_string()
            }
        };
        Some(body.into())
    }

    /// Each cue is one line, because an empty line or an arrow in its text would start another.
    fn subtitles(&self, segments: &[TimedText]) -> String {
        let is_vtt = self.format == TranscriptFormat::Vtt;
        let cue = |(at, segment): (usize, &TimedText)| {
            let line = segment.text.split_whitespace().collect::<Vec<_>>().join(" ");
            let separator = if is_vtt { '.' } else { ',' };
            let [start, end] =
                [segment.start, segment.end.max(segment.start)].map(|at| timestamp(at, separator));
            if is_vtt {
                let escaped = line.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
                format!("{start} --> {end}\n{escaped}\n\n")
            } else {
                format!("{}\n{start} --> {end}\n{}\n\n", at + 1, line.replace("-->", "-- >"))
            }
        };
        let cues = segments.iter().filter(|segment| !segment.text.trim().is_empty()).enumerate().map(cue);
        is_vtt.then(|| "WEBVTT\n\n".to_owned()).into_iter().chain(cues).collect()
    }
}

/// Typed clients require the statistics of OpenAI's decoder, so they are present with zeros.
fn segment_json((id, segment): (usize, &TimedText)) -> Value {
    json!({
        "id": id, "seek": 0, "start": segment.start, "end": segment.end, "text": segment.text, "tokens": [],
        "temperature": 0.0, "avg_logprob": 0.0, "compression_ratio": 0.0, "no_speech_prob": 0.0,
    })
}

/// Combines three outputs of equal length. Outputs that are not mapped count as empty.
fn timed_texts(outputs: &mut Map<String, Value>, fields: [&str; 3]) -> Option<Vec<TimedText>> {
    let [texts, starts, ends] =
        fields.map(|field| outputs.shift_remove(field).map(flatten).unwrap_or_default());
    if texts.len() != starts.len() || texts.len() != ends.len() {
        return None;
    }
    let timed = |((text, start), end): ((Value, Value), Value)| {
        Some(TimedText { text: text.as_str()?.to_owned(), start: start.as_f64()?, end: end.as_f64()? })
    };
    texts.into_iter().zip(starts).zip(ends).map(timed).collect()
}

fn flatten(value: Value) -> Vec<Value> {
    match value {
        Value::Array(items) => items.into_iter().flat_map(flatten).collect(),
        one => vec![one],
    }
}

fn strings(value: Value) -> Option<Vec<String>> {
    flatten(value).into_iter().map(|text| serde_json::from_value(text).ok()).collect()
}

fn join<'a>(texts: impl Iterator<Item = &'a String>) -> String {
    texts.map(|text| text.trim()).filter(|text| !text.is_empty()).collect::<Vec<_>>().join(" ")
}

fn timestamp(seconds: f64, separator: char) -> String {
    let ms = Duration::try_from_secs_f64(seconds + 0.000_5).unwrap_or_default().as_millis();
    format!(
        "{:02}:{:02}:{:02}{separator}{:03}",
        ms / 3_600_000,
        ms / 60_000 % 60,
        ms / 1_000 % 60,
        ms % 1_000
    )
}
