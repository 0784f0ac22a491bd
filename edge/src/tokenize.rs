//! Counts a call's input tokens with the model's tokenizer, or estimates them from characters if none is known.
//!
//! Only exact counts tighten a call's cost bound. Long texts that recur (instructions, earlier turns) are counted once
//! and cached by digest. Short calls are counted inline and long ones on the compute pool; no lock is held while
//! counting. Beyond the cached texts, only a limited number of bytes per call is counted. The rest, and any text that
//! the tokenizer rejects, is bounded by its byte length.

mod files;
mod sample;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use base::{ModelName, Tokens};
use dialect::measure::TextSpans;
use dialect::openai::{self, CountedInput, InputText, InputTexts};
use edge_core::estimate::Calibration;
use edge_core::plan::ResolvedRoute;
use json::OutlinedJson;
use runtime::{Host, Lock};
use tokens::{ContentDigest, TokenCountCache, Tokenizer};
use wire::catalog::{Model, Operation};
use wire::control::MissingTokenizer;

use files::TokenizerFiles;
use sample::BodyText;

/// Longer bodies are counted on the compute pool: a built-in tokenizer takes about 0.3 ms for 16 KiB.
const MAX_INLINE_BYTES: usize = 16 * 1024;
/// The same for a tokenizer file, which takes 0.2 to 1.3 us per byte.
const MAX_INLINE_BYTES_FILE: usize = 1024;
/// The same for the outline of a body that is only estimated. The estimate itself takes a bounded time.
const MAX_INLINE_OUTLINE_BYTES: usize = 256 * 1024;

/// Bytes per call that a built-in tokenizer counts, about 20 ms of work. Cached texts are free.
const MAX_COUNTED_BYTES: usize = 1024 * 1024;
/// The same for a tokenizer file: 60 ms on prose, 330 ms on the worst input found.
const MAX_COUNTED_BYTES_FILE: usize = 256 * 1024;

/// Shorter texts are faster to count than to cache.
const MIN_CACHED_BYTES: usize = 1024;

/// Cache entries, of about 80 bytes each.
const MAX_CACHED_COUNTS: usize = 16 * 1024;

/// Models whose calibration is retained; beyond that all are reset.
const MAX_CALIBRATED_MODELS: usize = 16 * 1024;

/// Counts input tokens. Clones share one cache.
#[derive(Clone, Debug)]
pub(crate) struct TokenCounter(Arc<TokenCounterInner>);

/// Cached counts, calibrations and tokenizers, shared by all clones of a `TokenCounter`.
#[derive(Debug)]
struct TokenCounterInner {
    counts: Lock<TokenCountCache>,
    calibrations: Lock<BTreeMap<ModelName, Calibration>>,
    /// Whether each vocabulary of [`Tokenizer::BUILT_IN`] has been built; the first use is slow.
    built: [AtomicBool; Tokenizer::BUILT_IN.len()],
    /// Tokenizer files that models reference.
    files: ArcSwap<TokenizerFiles>,
    /// Unavailable tokenizers, as reported to central.
    missing: ArcSwap<Vec<MissingTokenizer>>,
}

/// A call's input token counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InputTokens {
    /// Estimate of the whole input.
    estimated: Tokens,
    exact: Vec<ExactCount>,
}

/// One tokenizer's count of a call's input.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ExactCount {
    tokenizer_name: String,
    counted: CountedInput,
    /// Estimate of the part that was not counted.
    rest: Tokens,
}

impl TokenCounter {
    pub(crate) fn new() -> Self {
        Self(Arc::new(TokenCounterInner {
            counts: Lock::new(TokenCountCache::with_capacity(MAX_CACHED_COUNTS)),
            calibrations: Lock::default(),
            built: Default::default(),
            files: ArcSwap::default(),
            missing: ArcSwap::default(),
        }))
    }

    /// The model's tokenizer, if it is built in or its file has been loaded.
    pub(crate) fn tokenizer(&self, model: &Model) -> Option<Tokenizer> {
        let name = model.tokenizer.as_deref()?;
        Tokenizer::from_name(name).or_else(|| self.0.files.load().find(name))
    }

    /// How the model's recent reported usage compares with the estimates.
    pub(crate) fn calibration(&self, model: &ModelName) -> Calibration {
        self.0.calibrations.lock().get(model).copied().unwrap_or_default()
    }

    /// Updates the model's calibration.
    pub(crate) fn calibrate(&self, model: &ModelName, update: impl FnOnce(&mut Calibration)) {
        let mut calibrations = self.0.calibrations.lock();
        if let Some(calibration) = calibrations.get_mut(model) {
            return update(calibration);
        }
        if calibrations.len() >= MAX_CALIBRATED_MODELS {
            calibrations.clear();
        }
        update(calibrations.entry(model.clone()).or_default());
    }

    /// Whether a vocabulary is ready for use.
    pub(crate) fn is_built(&self, tokenizer: &Tokenizer) -> bool {
        self.0.is_built(tokenizer)
    }

    /// Builds a vocabulary on the compute pool unless it is ready.
    pub(crate) fn build(&self, host: &Host, tokenizer: &Tokenizer) {
        if self.is_built(tokenizer) {
            return;
        }
        let (shared, of, tokenizer) = (Arc::clone(&self.0), host.clone(), tokenizer.clone());
        let building = async move { of.compute(move || shared.tokenize(&tokenizer, "", &mut 0)).await };
        drop(host.spawn("vocabulary", building));
    }

    /// Counts the input in `json` for each model of `resolved_route`.
    pub(crate) async fn count_input(
        &self,
        host: &Host,
        operation: Operation,
        json: &OutlinedJson,
        spans: Option<&Arc<TextSpans>>,
        resolved_route: &ResolvedRoute,
    ) -> InputTokens {
        let known = |model: &Model| Some((model.tokenizer.clone()?, self.tokenizer(model)?));
        let mut tokenizers: Vec<_> =
            resolved_route.candidates().filter_map(|candidate| known(&candidate.model)).collect();
        tokenizers.sort_unstable();
        tokenizers.dedup();
        let is_quick = |(_name, tokenizer): &(String, Tokenizer)| {
            json.body().len() <= max_inline_bytes(tokenizer) && self.is_built(tokenizer)
        };
        if json.outline().len() <= MAX_INLINE_OUTLINE_BYTES && tokenizers.iter().all(is_quick) {
            return self.0.count_input(operation, json, spans, tokenizers);
        }
        let (shared, json, spans) = (Arc::clone(&self.0), json.clone(), spans.cloned());
        let counting = host
            .compute_for_request(move || shared.count_input(operation, &json, spans.as_ref(), tokenizers));
        // Without a count, the byte length bounds the input.
        counting.await.unwrap_or_default()
    }
}

/// Estimates the tokens of a call's text without a tokenizer.
pub(crate) fn estimate_input(
    operation: Operation,
    json: &OutlinedJson,
    spans: Option<&Arc<TextSpans>>,
) -> Tokens {
    let texts = texts_of(operation, json, spans);
    estimate(json, &texts, texts.contents.iter())
}

/// The texts of the outline. A body without `spans` is in OpenAI's API.
fn texts_of<'a>(
    operation: Operation,
    json: &'a OutlinedJson,
    spans: Option<&Arc<TextSpans>>,
) -> InputTexts<'a> {
    match (spans, operation) {
        (Some(spans), _) => spans.in_body(json),
        (None, Operation::Chat) => openai::chat_texts(json),
        (None, _) => openai::input_texts(json),
    }
}

/// Estimates `contents` and the part of `texts` that no tokenizer counts.
fn estimate<'a>(
    json: &'a OutlinedJson,
    texts: &'a InputTexts<'a>,
    contents: impl Iterator<Item = &'a InputText<'a>> + Clone,
) -> Tokens {
    let contents = contents.map(|content| BodyText::string(json.original(content.raw.as_bytes())));
    let templated = texts.templated_json.iter().map(|value| BodyText::json(json.original(value.as_bytes())));
    let ids = Tokens(u64::try_from(texts.token_ids).unwrap_or(u64::MAX));
    sample::estimate(contents.chain(templated)).saturating_add(ids)
}

const fn max_inline_bytes(tokenizer: &Tokenizer) -> usize {
    match tokenizer {
        Tokenizer::Cl100kBase | Tokenizer::O200kBase => MAX_INLINE_BYTES,
        Tokenizer::File(_) => MAX_INLINE_BYTES_FILE,
    }
}

const fn max_counted_bytes(tokenizer: &Tokenizer) -> usize {
    match tokenizer {
        Tokenizer::Cl100kBase | Tokenizer::O200kBase => MAX_COUNTED_BYTES,
        Tokenizer::File(_) => MAX_COUNTED_BYTES_FILE,
    }
}

impl InputTokens {
    /// The exact count for a model; empty if its tokenizer is unknown.
    pub(crate) fn counted(&self, model: &Model) -> CountedInput {
        self.exact(model).map(|exact| exact.counted).unwrap_or_default()
    }

    /// Best estimate of the whole input at a model.
    pub(crate) fn likely(&self, model: &Model) -> Tokens {
        self.exact(model).map_or(self.estimated, |exact| exact.counted.tokens.saturating_add(exact.rest))
    }

    fn exact(&self, model: &Model) -> Option<&ExactCount> {
        let name = model.tokenizer.as_deref()?;
        self.exact.iter().find(|exact| exact.tokenizer_name == name)
    }
}

impl TokenCounterInner {
    fn is_built(&self, tokenizer: &Tokenizer) -> bool {
        match self.built_flag(tokenizer) {
            Some(built) => built.load(Ordering::Relaxed),
            // A tokenizer file is ready once it is loaded.
            None => true,
        }
    }

    fn built_flag(&self, tokenizer: &Tokenizer) -> Option<&AtomicBool> {
        let flags = self.built.iter().zip(&Tokenizer::BUILT_IN);
        flags.into_iter().find_map(|(built, of)| (of == tokenizer).then_some(built))
    }

    fn count_input(
        &self,
        operation: Operation,
        json: &OutlinedJson,
        spans: Option<&Arc<TextSpans>>,
        tokenizers: Vec<(String, Tokenizer)>,
    ) -> InputTokens {
        let texts = texts_of(operation, json, spans);
        let exact = tokenizers.into_iter().map(|(tokenizer_name, tokenizer)| {
            let (counted, rest) = self.exact(&tokenizer, operation, json, &texts);
            ExactCount { tokenizer_name, counted, rest }
        });
        InputTokens { exact: exact.collect(), estimated: estimate(json, &texts, texts.contents.iter()) }
    }

    /// The exact count, and an estimate of the uncounted rest.
    fn exact(
        &self,
        tokenizer: &Tokenizer,
        operation: Operation,
        json: &OutlinedJson,
        texts: &InputTexts<'_>,
    ) -> (CountedInput, Tokens) {
        // Chat texts are concatenated; each embedding input gets its own special tokens.
        let around = match operation {
            Operation::Chat => Tokens(0),
            _other => tokenizer.special_tokens(),
        };
        let growth = tokenizer.max_tokens_per_byte().saturating_sub(1);
        let grown = |json: &[u8]| if growth == 0 { 0 } else { growth.saturating_mul(expandable_bytes(json)) };
        let (mut counted, mut uncounted) = (CountedInput::default(), Vec::new());
        let (mut beyond, mut remaining_bytes) = (grown(json.body()), max_counted_bytes(tokenizer));
        for content in &texts.contents {
            match content.text().and_then(|text| self.count(tokenizer, &text, &mut remaining_bytes)) {
                Some(count) => {
                    let raw = json.original(content.raw.as_bytes());
                    counted.bytes += raw.len();
                    counted.tokens = counted.tokens.saturating_add(count).saturating_add(around);
                    beyond = beyond.saturating_sub(grown(raw));
                }
                None => uncounted.push(content),
            }
        }
        counted.expansion = Tokens(beyond);
        (counted, estimate(json, texts, uncounted.into_iter()))
    }

    /// The cached count of a text, or a new count if `remaining_bytes` allows it.
    fn count(&self, tokenizer: &Tokenizer, text: &str, remaining_bytes: &mut usize) -> Option<Tokens> {
        if text.len() < MIN_CACHED_BYTES {
            return self.tokenize(tokenizer, text, remaining_bytes);
        }
        let (id, digest) = (tokenizer.id(), digest(text));
        let known = self.counts.lock().get(&(id, digest));
        known.or_else(|| {
            let count = self.tokenize(tokenizer, text, remaining_bytes)?;
            self.counts.lock().insert((id, digest), count);
            Some(count)
        })
    }

    fn tokenize(&self, tokenizer: &Tokenizer, text: &str, remaining_bytes: &mut usize) -> Option<Tokens> {
        *remaining_bytes = remaining_bytes.checked_sub(text.len())?;
        let count = tokenizer.count(text);
        if let Some(built) = self.built_flag(tokenizer) {
            built.store(true, Ordering::Relaxed);
        }
        count
    }
}

/// Bytes of a JSON text that tokenizer normalization may expand: non-ASCII bytes and `\u` escapes.
fn expandable_bytes(json: &[u8]) -> u64 {
    const ESCAPE: usize = r"\u0000".len();
    let wide = json.iter().filter(|byte| !byte.is_ascii()).count();
    let escapes = json.windows(2).filter(|pair| *pair == br"\u").count();
    u64::try_from(escapes.saturating_mul(ESCAPE).saturating_add(wide)).unwrap_or(u64::MAX)
}

fn digest(text: &str) -> ContentDigest {
    sha256(text.as_bytes())
}

fn sha256(bytes: &[u8]) -> ContentDigest {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests;
