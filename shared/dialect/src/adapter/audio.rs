//! Audio for mapped APIs. The response text is a transcript or base64-encoded audio.

use base::base64;
use bytes::Bytes;
use serde_json::json;

use super::values::object;
use crate::canon::{ChatResponse, ContentPart};
use crate::openai::{BadResponseError, StreamReadError};

/// Incremental base64 decoder. Chunks may be padded individually or split at any point.
#[derive(Debug, Default)]
pub(super) struct Base64Decoder {
    /// Undecoded remainder of fewer than four characters.
    carry: Vec<u8>,
}

impl Base64Decoder {
    pub(super) fn push(&mut self, text: &str, out: &mut Vec<u8>) -> Result<(), StreamReadError> {
        for run in text.split_inclusive('=') {
            self.carry.extend(run.bytes().filter(|byte| !byte.is_ascii_whitespace()));
            let rest = self.carry.split_off(self.carry.len() / 4 * 4);
            out.extend(
                base64::decode(std::mem::replace(&mut self.carry, rest))
                    .map_err(|_no_base64| StreamReadError::Malformed)?,
            );
        }
        Ok(())
    }

    /// Decodes the remainder, whose padding may be missing.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), StreamReadError> {
        self.push(&"=".repeat((4 - self.carry.len()) % 4), out)
    }
}

pub(super) fn decode_audio(answer: &ChatResponse) -> Result<Bytes, BadResponseError> {
    let mut decoder = Base64Decoder::default();
    let mut out = Vec::new();
    texts(answer).try_for_each(|text| decoder.push(text, &mut out))?;
    decoder.finish(&mut out)?;
    Ok(out.into())
}

pub(super) fn write_transcript(answer: &ChatResponse) -> Bytes {
    let usage = answer.usage.map(|of| json!({"type": "tokens", "input_tokens": of.input, "output_tokens": of.output, "total_tokens": of.input.saturating_add(of.output)}));
    object([("text", texts(answer).collect::<String>().into()), ("usage", json!(usage))]).to_string().into()
}

fn texts(answer: &ChatResponse) -> impl Iterator<Item = &str> {
    answer
        .choices
        .iter()
        .flat_map(|choice| &choice.parts)
        .filter(|part| matches!(part, ContentPart::Text { .. }))
        .filter_map(ContentPart::as_text)
}
