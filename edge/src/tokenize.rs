//! Counts a call's input tokens with the model's tokenizer, or estimates them from characters if none is known.
//!
//! Only exact counts tighten a call's cost bound. Long texts that recur (instructions, earlier turns) are counted once
//! and cached by digest. Short calls are counted inline and long ones on the compute pool; no lock is held while
//! counting. Beyond the cached texts, only a limited number of bytes per call is counted. The rest, and any text that
//! the tokenizer rejects, is bounded by its byte length.

mod files;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use base::{ModelName, Tokens};
use bytes::Bytes;
use dialect::openai::{self, CountedInput, InputTexts};
use edge_core::estimate::Calibration;
use edge_core::plan::ResolvedRoute;
use runtime::{Host, Lock};
use tokens::{ContentDigest, TokenCountCache, TokenEstimator, Tokenizer};
use wire::catalog::{Model, Operation};
use wire::control::MissingTokenizer;

use files::TokenizerFiles;

/// Longer bodies are counted on the compute pool: a built-in tokenizer takes about 0.3 ms for 16 KiB.
const MAX_INLINE_BYTES: usize = 16 * 1024;
/// The same for a tokenizer file, which takes 0.2 to 1.3 us per byte.
const MAX_INLINE_BYTES_FILE: usize = 1024;

/// Bytes per call that a built-in tokenizer counts, about 20 ms of work. Cached texts are free.
const MAX_COUNTED_BYTES: usize = 1024 * 1024;
/// The same for a tokenizer file: 60 ms on prose, 330 ms on the worst input found.
const MAX_COUNTED_BYTES_FILE: usize = 256 * 1024;

/// Bytes per call that are estimated; the rest is extrapolated.
const MAX_ESTIMATED_BYTES: usize = 256 * 1024;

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

    /// Counts the input in `body` for each model of `offer`.
    pub(crate) async fn count_input(
        &self,
        host: &Host,
        operation: Operation,
        body: &Bytes,
        offer: &ResolvedRoute,
    ) -> InputTokens {
        let known = |model: &Model| Some((model.tokenizer.clone()?, self.tokenizer(model)?));
        let mut tokenizers: Vec<_> =
            offer.candidates().filter_map(|candidate| known(&candidate.model)).collect();
        tokenizers.sort_unstable();
        tokenizers.dedup();
        let is_quick = |(_name, tokenizer): &(String, Tokenizer)| {
            body.len() <= max_inline_bytes(tokenizer) && self.is_built(tokenizer)
        };
        if body.len() <= MAX_INLINE_BYTES && tokenizers.iter().all(is_quick) {
            return self.0.count_input(operation, body, tokenizers);
        }
        let (shared, body) = (Arc::clone(&self.0), body.clone());
        let counting = host.compute(move || shared.count_input(operation, &body, tokenizers));
        // Without a count, the byte length bounds the input.
        counting.await.unwrap_or_default()
    }
}

/// Estimates the tokens of a call's text without a tokenizer.
pub(crate) fn estimate_input(operation: Operation, body: &[u8]) -> Tokens {
    TextEstimates::of(&texts_of(operation, body)).total()
}

fn texts_of(operation: Operation, body: &[u8]) -> InputTexts<'_> {
    match operation {
        Operation::Chat => openai::chat_texts(body),
        _other => openai::input_texts(body),
    }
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
        body: &[u8],
        tokenizers: Vec<(String, Tokenizer)>,
    ) -> InputTokens {
        let texts = texts_of(operation, body);
        let estimates = TextEstimates::of(&texts);
        let exact = tokenizers.into_iter().map(|(tokenizer_name, tokenizer)| {
            let (counted, rest) = self.exact(&tokenizer, operation, body, &texts, &estimates);
            ExactCount { tokenizer_name, counted, rest }
        });
        InputTokens { exact: exact.collect(), estimated: estimates.total() }
    }

    /// The exact count, and an estimate of the uncounted rest.
    fn exact(
        &self,
        tokenizer: &Tokenizer,
        operation: Operation,
        body: &[u8],
        texts: &InputTexts<'_>,
        estimates: &TextEstimates,
    ) -> (CountedInput, Tokens) {
        // Chat texts are concatenated; each embedding input gets its own special tokens.
        let around = match operation {
            Operation::Chat => Tokens(0),
            _other => tokenizer.special_tokens(),
        };
        let growth = tokenizer.max_tokens_per_byte().saturating_sub(1);
        let grown = |json: &[u8]| if growth == 0 { 0 } else { growth.saturating_mul(expandable_bytes(json)) };
        let (mut counted, mut rest) = (CountedInput::default(), estimates.other);
        let (mut beyond, mut remaining_bytes) = (grown(body), max_counted_bytes(tokenizer));
        for (content, estimate) in texts.contents.iter().zip(&estimates.contents) {
            match self.count(tokenizer, &content.text, &mut remaining_bytes) {
                Some(count) => {
                    counted.bytes += content.raw.len();
                    counted.tokens = counted.tokens.saturating_add(count).saturating_add(around);
                    beyond = beyond.saturating_sub(grown(content.raw.as_bytes()));
                }
                None => rest = rest.saturating_add(*estimate),
            }
        }
        counted.expansion = Tokens(beyond);
        (counted, rest)
    }

    /// The cached count of a text, or a new count if `remaining_bytes` allows it.
    fn count(&self, tokenizer: &Tokenizer, text: &str, remaining_bytes: &mut usize) -> Option<Tokens> {
        if text.len() < MIN_CACHED_BYTES {
            return self.tokenize(tokenizer, text, remaining_bytes);
        }
        let (id, digest) = (tokenizer.id(), digest(text));
        let known = self.counts.lock().get(id, &digest);
        known.or_else(|| {
            let count = self.tokenize(tokenizer, text, remaining_bytes)?;
            self.counts.lock().insert(id, digest, count);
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

/// Token estimates for each text of a call.
struct TextEstimates {
    contents: Vec<Tokens>,
    /// Estimate of the input that no tokenizer counts.
    other: Tokens,
}

impl TextEstimates {
    fn of(texts: &InputTexts<'_>) -> Self {
        let mut remaining_bytes = MAX_ESTIMATED_BYTES;
        let contents =
            texts.contents.iter().map(|content| estimate(&content.text, &mut remaining_bytes)).collect();
        let beside = texts.templated_json.iter().map(|json| estimate(json, &mut remaining_bytes));
        let numbers = Tokens(u64::try_from(texts.token_ids).unwrap_or(u64::MAX));
        Self { contents, other: beside.fold(numbers, Tokens::saturating_add) }
    }

    fn total(&self) -> Tokens {
        self.contents.iter().copied().fold(self.other, Tokens::saturating_add)
    }
}

/// Estimates a text from as much of it as `remaining_bytes` allows.
fn estimate(text: &str, remaining_bytes: &mut usize) -> Tokens {
    let end =
        (0..=text.len().min(*remaining_bytes)).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    *remaining_bytes -= end;
    let read = TokenEstimator::estimate_text(text.get(..end).unwrap_or_default());
    let unread = text.len() - end;
    if unread == 0 {
        return read;
    }
    // With no sample at all, assume four bytes per token.
    let (tokens, bytes) = if end == 0 { (1, 4) } else { (u128::from(read.0), end as u128) };
    let more = u64::try_from(tokens * unread as u128 / bytes).unwrap_or(u64::MAX);
    read.saturating_add(Tokens(more))
}

#[cfg(test)]
mod tests;
