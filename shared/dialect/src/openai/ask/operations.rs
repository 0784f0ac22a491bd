//! What a call of any operation asks. Read are the fields that route and bound it; all others pass unread.

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use wire::catalog::Operation;

use super::{
    Ask, BadRequest, Facts, Spans, Uses, cap, cap_spans, choices, filled, first_brace, flag, given, missing,
    model_name, no_synonyms, scan, scan_chat, scan_embeddings, stream_options, wrong,
};
use crate::extras::{OPENAI_FIELDS, PricedFields};

/// Tokens that a reranker's template may put around a query and a document; those that are chat models have instructions there.
const PAIR: usize = 128;

/// Reads the JSON of a call; of one that is no JSON, its fields as such.
///
/// # Errors
/// [`BadRequest`] when the body is not JSON, or a field that we read is missing or has the wrong type.
pub fn scan_call(operation: Operation, body: &Bytes) -> Result<Ask, BadRequest> {
    match operation {
        Operation::Chat => scan_chat(body),
        Operation::Embeddings | Operation::Moderations => scan_embeddings(body),
        Operation::Completions => completion(body),
        Operation::Rerank => rerank(body),
        Operation::Images | Operation::ImageEdits => images(body),
        Operation::Speech => speech(body),
        Operation::Transcriptions | Operation::Translations | Operation::Realtime | Operation::Infer => {
            let [model, stream] = scan::object(body, &["model", "stream"])?;
            let mut ask = plain(body, model, stream)?;
            ask.uses.audio = operation != Operation::Infer;
            ask.facts.unbounded = (operation == Operation::Realtime).then_some("conversation");
            Ok(ask)
        }
    }
}

fn plain(body: &Bytes, model: Option<&RawValue>, stream: Option<&RawValue>) -> Result<Ask, BadRequest> {
    let mut spans = Spans { start: first_brace(body), ..Spans::default() };
    let (model, stream) = (model_name(body, model, &mut spans)?, flag("stream", stream)?);
    let facts = Facts { bytes: body.len(), ..Facts::default() };
    Ok(Ask {
        model,
        stream,
        include_usage: false,
        cap: None,
        choices: 1,
        uses: Uses::default(),
        facts,
        priced: PricedFields::default(),
        spans,
    })
}

/// Each prompt is answered `best_of` times, of which `n` are told and all are billed.
fn completion(body: &Bytes) -> Result<Ask, BadRequest> {
    let ([model, stream, options, prompt, max_tokens, n, best_of, of_chats, n_predict, n_cmpl], priced) =
        scan::object_and(
            body,
            &[
                "model",
                "stream",
                "stream_options",
                "prompt",
                "max_tokens",
                "n",
                "best_of",
                "max_completion_tokens",
                "n_predict",
                "n_cmpl",
            ],
            OPENAI_FIELDS,
        )?;
    no_synonyms(&[
        ("max_completion_tokens", of_chats, "max_tokens"),
        ("n_predict", n_predict, "max_tokens"),
        ("n_cmpl", n_cmpl, "n"),
    ])?;
    let mut ask = plain(body, model, stream)?;
    let prompt = filled(prompt).ok_or_else(|| missing("prompt", "a text or an array of texts"))?;
    let is_tokens = !prompt.get().bytes().skip(1).any(|byte| matches!(byte, b'"' | b'['));
    let prompts = length(prompt).filter(|_items| !is_tokens).unwrap_or(1);
    let best_of = super::candidates(best_of)?;
    ask.choices = choices(n)?.max(best_of).saturating_mul(prompts.try_into().unwrap_or(u32::MAX));
    ask.uses.choices = choices(n)?.max(best_of) > 1;
    ask.include_usage = stream_options(body, options, &mut ask.spans)?;
    ask.cap = cap("max_tokens", max_tokens)?;
    ask.priced = PricedFields::of_openai(priced);
    // With `echo`, a cap of 0 scores the prompt; one token comes nearest to that.
    ask.priced.add_cap("max_tokens", ask.cap, Some(1));
    ask.spans.caps = cap_spans(body, [max_tokens, None], [ask.cap, None]);
    Ok(ask)
}

/// The model reads the query anew with each document.
fn rerank(body: &Bytes) -> Result<Ask, BadRequest> {
    let [model, query, documents] = scan::object(body, &["model", "query", "documents"])?;
    let mut ask = plain(body, model, None)?;
    let query = given(query).ok_or_else(|| missing("query", "a text"))?;
    let documents = documents
        .and_then(length)
        .filter(|count| *count > 0)
        .ok_or_else(|| missing("documents", "an array of at least one text"))?;
    ask.facts.bytes = documents.saturating_mul(query.get().len() + PAIR).saturating_add(body.len());
    Ok(ask)
}

fn images(body: &Bytes) -> Result<Ask, BadRequest> {
    let [model, stream, prompt, n, images, mask] =
        scan::object(body, &["model", "stream", "prompt", "n", "images", "mask"])?;
    let mut ask = plain(body, model, stream)?;
    given(prompt).ok_or_else(|| missing("prompt", "a text that says what to draw"))?;
    (ask.choices, ask.uses.images) = (choices(n)?, true);
    ask.uses.choices = ask.choices > 1;
    ask.facts.images = images.and_then(length).unwrap_or(0) + usize::from(given(mask).is_some());
    ask.facts.media_bytes = [images, mask].into_iter().flatten().map(|media| media.get().len()).sum();
    if ask.stream && ask.choices > 1 {
        return Err(BadRequest::field("n", "must be 1 in a stream; ask again for each image".to_owned()));
    }
    Ok(ask)
}

fn speech(body: &Bytes) -> Result<Ask, BadRequest> {
    let [model, input, format] = scan::object(body, &["model", "input", "stream_format"])?;
    let mut ask = plain(body, model, None)?;
    let text = |name, raw: &RawValue| {
        serde_json::from_str::<String>(raw.get()).map_err(|_other| wrong(name, "a text", raw))
    };
    let input = given(input).ok_or_else(|| missing("input", "the text to be spoken"))?;
    (ask.facts.characters, ask.uses.audio) = (Some(text("input", input)?.chars().count()), true);
    ask.stream = given(format)
        .map(|raw| text("stream_format", raw))
        .transpose()?
        .is_some_and(|format| format == "sse");
    Ok(ask)
}

fn length(list: &RawValue) -> Option<usize> {
    serde_json::from_str::<Vec<IgnoredAny>>(list.get()).ok().map(|items| items.len())
}
