//! Validates non-streaming 2xx responses of operations other than chat and embeddings, and reads their usage. The bytes
//! themselves pass through unchanged, except for rankings in other shapes.

use std::time::Duration;

use base::{Tokens, Usage, base64};
use bytes::Bytes;
use serde_json::{Value, json};
use wire::catalog::Operation;

use super::fields::ResponseFields;
use super::response::{self, BadResponseError, has_no_elements};
use super::upstream_error;
use crate::adapter::values::{count, object, text};
use crate::usage::{MAX_PLAUSIBLE_TOKENS, UsageCounts};

/// Validates a response of this `media_type` and reads its usage. Each reported second of audio counts as
/// `tokens_per_s` input tokens.
///
/// # Errors
/// [`BadResponseError`] if the body is not a valid response. An empty transcript is valid, since the audio may be
/// silent, and so is an empty ranking.
pub fn check(
    operation: Operation,
    media_type: &str,
    body: &[u8],
    tokens_per_s: Option<u32>,
) -> Result<Option<Usage>, BadResponseError> {
    let Some(members) = json::RawObject::parse(body) else {
        let is_transcript =
            operation.takes_audio() && !media_type.contains("html") && !body.starts_with(b"{");
        let is_audio = operation == Operation::Speech && may_be_audio(media_type) && !body.is_empty();
        return if is_transcript || is_audio { Ok(None) } else { Err(BadResponseError::Malformed) };
    };
    let member = |name| members.get(name).and_then(json::utf8);
    if member("error").is_some() || member("object").is_some_and(|kind| kind == "\"error\"") {
        return Err(BadResponseError::Error(upstream_error(body).unwrap_or_default()));
    }
    if operation == Operation::Completions
        && ResponseFields::read(body).is_some_and(|fields| fields.is_aborted)
    {
        return Err(response::aborted());
    }
    let result = match operation {
        Operation::Chat | Operation::Completions => member("choices"),
        Operation::Moderations | Operation::Rerank => member("results"),
        Operation::Embeddings | Operation::Images | Operation::ImageEdits => member("data"),
        Operation::Transcriptions | Operation::Translations => member("text"),
        Operation::Speech
        | Operation::Realtime
        | Operation::Infer
        | Operation::Mcp
        | Operation::Extension
        | Operation::Passthrough => None,
    };
    result
        .filter(|result| operation == Operation::Rerank || !has_no_elements(result))
        .ok_or(BadResponseError::Empty)?;
    Ok(member("usage").and_then(|raw| usage(raw, tokens_per_s)))
}

/// Gives `results` with `relevance_score` to a ranking that is in `data`, as at Fireworks, or is a bare list with `score`,
/// as at `SGLang`. Returns `None` for any other body.
pub fn normalize_ranking(body: &[u8]) -> Option<Bytes> {
    if json::RawObject::parse(body).is_some_and(|members| members.get("results").is_some()) {
        return None;
    }
    let (mut results, mut response) = match serde_json::from_slice(body).ok()? {
        Value::Object(mut members) => (members.shift_remove("data")?, members),
        list => (list, serde_json::Map::new()),
    };
    let rows = results.as_array_mut()?;
    let tokens =
        rows.iter().filter_map(|row| count(row, "/meta_info/prompt_tokens")).reduce(u64::saturating_add);
    for row in rows {
        let fields = row.as_object_mut()?;
        let score = fields.shift_remove("relevance_score").or_else(|| fields.shift_remove("score"))?;
        fields.insert("relevance_score".to_owned(), score);
        if let Some(document) = fields.get_mut("document").filter(|document| document.is_string()) {
            *document = object([("text", document.take())]);
        }
    }
    response.insert("results".to_owned(), results);
    response.extend(tokens.map(|tokens| ("usage".to_owned(), json!({"total_tokens": tokens}))));
    Some(Value::Object(response).to_string().into())
}

/// Whether a body of this media type may be audio.
pub fn may_be_audio(media_type: &str) -> bool {
    !media_type.starts_with("text/") && !media_type.contains("json")
}

/// Converts a non-streaming response to the stream that the client requested.
pub fn response_to_stream(operation: Operation, body: &[u8], with_usage: bool) -> Bytes {
    let mut response: Value = serde_json::from_slice(body).ok().filter(Value::is_object).unwrap_or_default();
    let usage = response.get("usage").cloned().unwrap_or_default();
    let last = |kind: &str, name, value: Value| {
        object([("type", kind.into()), (name, value), ("usage", usage.clone())])
    };
    let image = |kind| {
        let name = if text(&response, "/data/0/b64_json").is_empty() { "url" } else { "b64_json" };
        last(kind, name, text(&response, &format!("/data/0/{name}")).into())
    };
    let events = match operation {
        Operation::Images => vec![image("image_generation.completed")],
        Operation::ImageEdits => vec![image("image_edit.completed")],
        Operation::Speech => {
            let deltas = body
                .chunks(48 * 1024)
                .map(|piece| json!({"type": "speech.audio.delta", "audio": base64::encode(piece)}));
            deltas.chain([json!({"type": "speech.audio.done"})]).collect()
        }
        Operation::Transcriptions | Operation::Translations => {
            let transcript =
                response.get("text").cloned().unwrap_or_else(|| String::from_utf8_lossy(body).into());
            vec![
                json!({"type": "transcript.text.delta", "delta": transcript}),
                last("transcript.text.done", "text", transcript),
            ]
        }
        _completion => {
            if let Some(members) = response.as_object_mut().filter(|_members| !with_usage) {
                members.shift_remove("usage");
            }
            return format!("data: {response}\n\ndata: [DONE]\n\n").into();
        }
    };
    events
        .iter()
        .map(|event| format!("event: {}\ndata: {event}\n\n", text(event, "/type")))
        .collect::<String>()
        .into()
}

/// Parses a `usage` in any of its forms: that of chat, that of newer operations, a total only, or a duration.
pub(super) fn usage(raw: &str, tokens_per_s: Option<u32>) -> Option<Usage> {
    let reported: Value = raw.parse().ok()?;
    // Mistral bills a transcription by its duration, and leaves the audio out of `prompt_tokens`.
    let prompt_seconds =
        reported.get("prompt_audio_seconds").filter(|seconds| tokens_per_s.is_some() && seconds.is_number());
    if prompt_seconds.is_none() && reported.get("prompt_tokens").is_some() {
        return response::usage(raw);
    }
    let plausible = |count: u64| (count < MAX_PLAUSIBLE_TOKENS).then_some(Tokens(count));
    let counts = UsageCounts::read(raw);
    let reported_cost = counts.cost();
    if let Some(seconds) = reported.get("seconds").or(prompt_seconds) {
        let ms = Duration::try_from_secs_f64(seconds.as_f64()?).ok()?.as_millis();
        let audio_tokens = plausible((ms * u128::from(tokens_per_s?)).div_ceil(1_000).try_into().ok()?)?;
        return Some(Usage {
            input: audio_tokens,
            audio_input: audio_tokens,
            reported_cost,
            ..Usage::default()
        });
    }
    let tokens = |pointer: &str| plausible(count(&reported, pointer)?);
    let input =
        tokens(if reported.get("input_tokens").is_some() { "/input_tokens" } else { "/total_tokens" })?;
    let output = reported.get("output_tokens").map_or(Some(Tokens(0)), |_given| tokens("/output_tokens"))?;
    let part = |side, name| {
        ["token", "tokens"]
            .into_iter()
            .find_map(|spelling| tokens(&format!("/{side}_{spelling}_details/{name}")))
            .unwrap_or_default()
    };
    // Audio read from the cache is already counted in the cached tokens.
    let audio_tokens =
        part("input", "audio_tokens").0.saturating_sub(part("input", "cached_tokens_details/audio_tokens").0);
    Some(Usage {
        cached_input: part("input", "cached_tokens").min(input),
        audio_input: Tokens(audio_tokens).min(input),
        audio_output: part("output", "audio_tokens").min(output),
        image_output: part("output", "image_tokens").min(output),
        media: counts.media().map(|count| u32::try_from(count.unwrap_or(0).min(input.0)).unwrap_or(u32::MAX)),
        reported_cost,
        ..Usage::of_text(input, output)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rankings_of_other_shapes_get_results_and_usage() {
        let row = json!({"score": 0.5, "index": 1, "document": "a", "meta_info": {"prompt_tokens": 4}});
        let fireworks = json!({
            "data": [{"relevance_score": 0.5, "index": 1, "document": "a"}],
            "usage": {"prompt_tokens": 8, "total_tokens": 8},
        });
        for given in [json!([row, row]), fireworks] {
            let body = normalize_ranking(given.to_string().as_bytes()).unwrap();
            assert_eq!(check(Operation::Rerank, "", &body, None).unwrap().unwrap().input, Tokens(8));
            let ranking: Value = serde_json::from_slice(&body).unwrap();
            assert_eq!(ranking["results"][0]["relevance_score"], json!(0.5));
            assert_eq!(ranking["results"][0]["document"]["text"], "a");
            assert_eq!(normalize_ranking(&body), None);
        }
        assert_eq!(normalize_ranking(br#"{"data":[{"embedding":[1]}]}"#), None);
    }

    #[test]
    fn a_transcription_at_mistral_is_counted_by_its_duration() {
        for (seconds, tokens_per_s, input) in
            [(Some(90), Some(1), 90), (None, Some(1), 4), (Some(90), None, 4)]
        {
            let reported =
                json!({"prompt_audio_seconds": seconds, "prompt_tokens": 4, "completion_tokens": 7});
            let body = json!({"text": "Hello", "usage": reported}).to_string();
            let counted = check(Operation::Transcriptions, "application/json", body.as_bytes(), tokens_per_s);
            assert_eq!(counted.unwrap().unwrap().input, Tokens(input), "{body}");
        }
    }
}
