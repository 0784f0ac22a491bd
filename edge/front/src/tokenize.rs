//! Counts a call's input tokens with the model's tokenizer, or estimates them from characters if none is known.
//!
//! Only exact counts tighten a call's cost bound. Long texts that recur (instructions, earlier turns) are counted once
//! and cached by fingerprint. A little new text is counted inline and more on the compute pool; no lock is held while
//! counting. Beyond the cached texts, only a limited number of bytes per call is counted. The rest, and any text that
//! the tokenizer rejects, is bounded by its byte length.

mod contexts;
mod files;
pub mod media;
mod sample;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use base::{GenerationCache, ModelName, Tokens};
use dialect::measure::TextSpans;
use dialect::openai::{self, CountedInput, InputText, InputTexts};
use edge_core::estimate::Calibration;
use edge_core::plan::ResolvedRoute;
use json::IndexedJson;
use runtime::{Host, Lock};
use telemetry::metrics::TextBytes;
use tokens::{ContentDigest, Tokenizer};
use wire::catalog::{Model, Operation};
use wire::control::MissingTokenizer;

use crate::reuse::{Fingerprints, ResultKey, ResultTable};
pub use contexts::ServerContexts;
use files::TokenizerFiles;
use sample::BodyText;
pub use sample::Sampling;

/// More new text is counted on the compute pool: a built-in tokenizer takes about 0.3 ms for 16 KiB.
const MAX_INLINE_BYTES: usize = 16 * 1024;
/// The same for a tokenizer file, which takes 0.2 to 1.3 us per byte.
const MAX_INLINE_BYTES_FILE: usize = 1024;
/// The same for the texts that are looked up, at 0.2 ns per byte.
const MAX_INLINE_HASHED_BYTES: usize = 1024 * 1024;
/// The same for the keys and values among which the texts are found. An estimate takes a bounded time.
const MAX_INLINE_VALUES: usize = 32 * 1024;

/// Bytes per call that a built-in tokenizer counts, about 20 ms of work. Cached texts are free.
const MAX_COUNTED_BYTES: usize = 1024 * 1024;
/// The same for a tokenizer file: 60 ms on prose, 330 ms on the worst input found.
const MAX_COUNTED_BYTES_FILE: usize = 256 * 1024;

/// Shorter texts are faster to count than to cache.
const MIN_CACHED_BYTES: usize = 64;

/// The memory for about 170,000 counts.
const CACHE_BYTES: usize = 32 << 20;
const CACHE_IDLE_LIFETIME: Duration = Duration::from_secs(900);

/// The most models whose calibration is retained.
const MAX_CALIBRATED_MODELS: usize = 32 * 1024;

/// Counts input tokens. Clones share one cache.
#[derive(Clone, Debug)]
pub struct TokenCounter(Arc<TokenCounterInner>);

/// Cached counts, calibrations and tokenizers, shared by all clones of a `TokenCounter`.
#[derive(Debug)]
struct TokenCounterInner {
    counts: ResultTable<Tokens>,
    calibrations: Lock<GenerationCache<ModelName, Calibration>>,
    /// Whether each vocabulary of [`Tokenizer::BUILT_IN`] has been built; the first use is slow.
    built: [AtomicBool; Tokenizer::BUILT_IN.len()],
    /// Limits the requests whose files are being read.
    file_readers: Arc<tokio::sync::Semaphore>,
    /// Tokenizer files that models reference.
    files: ArcSwap<TokenizerFiles>,
    /// Unavailable tokenizers, as reported to central.
    missing: ArcSwap<Vec<MissingTokenizer>>,
}

/// The input of a call, and the way to count it.
#[derive(Debug)]
pub struct CallInput {
    pub operation: Operation,
    pub json: IndexedJson,
    /// The positions of the texts. A body without them is in OpenAI's API.
    pub spans: Option<Arc<TextSpans>>,
    pub sampling: Sampling,
    /// The tokenizers by their configured names.
    pub tokenizers: Vec<(String, Tokenizer)>,
    /// Whether the model gets the text of a tool's result as it is, so that it can be counted.
    pub counts_results: bool,
    /// `None` if no count is reused or kept.
    pub fingerprints: Option<Arc<Fingerprints>>,
}

/// A call's input token counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InputTokens {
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

impl Default for TokenCounter {
    fn default() -> Self {
        Self(Arc::new(TokenCounterInner {
            counts: ResultTable::new(CACHE_BYTES, CACHE_IDLE_LIFETIME),
            calibrations: Lock::new(GenerationCache::with_capacity(MAX_CALIBRATED_MODELS)),
            built: Default::default(),
            file_readers: Arc::new(tokio::sync::Semaphore::new(1)),
            files: ArcSwap::default(),
            missing: ArcSwap::default(),
        }))
    }
}

impl TokenCounter {
    /// The model's tokenizer, if it is built in or its file has been loaded.
    pub fn tokenizer(&self, model: &Model) -> Option<Tokenizer> {
        let name = model.tokenizer.as_deref()?;
        Tokenizer::from_name(name).or_else(|| self.0.files.load().find(name))
    }

    /// How the model's recent reported usage compares with the estimates.
    pub fn calibration(&self, model: &ModelName) -> Calibration {
        self.0.calibrations.lock().get(model).unwrap_or_default()
    }

    /// Updates the model's calibration.
    pub fn calibrate(&self, model: &ModelName, update: impl FnOnce(&mut Calibration)) {
        let mut calibrations = self.0.calibrations.lock();
        if let Some(calibration) = calibrations.get_mut(model) {
            return update(calibration);
        }
        let mut calibration = Calibration::default();
        update(&mut calibration);
        calibrations.insert(model.clone(), calibration);
    }

    /// Whether a vocabulary is ready for use.
    pub fn is_built(&self, tokenizer: &Tokenizer) -> bool {
        self.0.is_built(tokenizer)
    }

    /// Builds a vocabulary on the compute pool unless it is ready.
    pub fn build(&self, host: &Host, tokenizer: &Tokenizer) {
        if self.is_built(tokenizer) {
            return;
        }
        let shared = Arc::clone(&self.0);
        let of = host.clone();
        let tokenizer = tokenizer.clone();
        let building = async move { of.compute(move || shared.tokenize(&tokenizer, "", &mut 0)).await };
        drop(host.spawn("vocabulary", building));
    }

    /// The cached counts.
    pub fn counts(&self) -> &ResultTable<Tokens> {
        &self.0.counts
    }

    /// The distinct tokenizers of a route's models, by name.
    pub fn tokenizers(&self, resolved_route: &ResolvedRoute) -> Vec<(String, Tokenizer)> {
        let known = |model: &Model| Some((model.tokenizer.clone()?, self.tokenizer(model)?));
        let mut tokenizers: Vec<_> =
            resolved_route.candidates().filter_map(|candidate| known(&candidate.model)).collect();
        tokenizers.sort_unstable();
        tokenizers.dedup();
        tokenizers
    }

    /// Estimates a call's input, and counts it with each of its tokenizers.
    pub async fn count_input(&self, host: &Host, input: CallInput) -> (InputTokens, TextBytes) {
        if let Some(counted) = self.0.count_input(&input, true) {
            return counted;
        }
        let shared = Arc::clone(&self.0);
        let counting = Box::pin(host.compute_for_request(move || shared.count_input(&input, false)));
        // Without a count, the byte length bounds the input.
        counting.await.ok().flatten().unwrap_or_default()
    }
}

impl CallInput {
    /// An input that is estimated with the largest sample, and not counted.
    pub const fn new(operation: Operation, json: IndexedJson, spans: Option<Arc<TextSpans>>) -> Self {
        Self {
            operation,
            json,
            spans,
            sampling: Sampling::Largest,
            tokenizers: Vec::new(),
            counts_results: false,
            fingerprints: None,
        }
    }

    /// Estimates the tokens of the whole input without a tokenizer.
    pub fn estimate(&self) -> Tokens {
        let texts = self.texts();
        self.estimate_part(&texts, &texts.contents)
    }

    fn texts(&self) -> InputTexts<'_> {
        match (&self.spans, self.operation) {
            (Some(spans), _) => spans.in_body(&self.json),
            (None, Operation::Chat) => openai::chat_texts(&self.json),
            (None, _) => openai::input_texts(&self.json),
        }
    }

    /// Estimates `contents` and the part of `texts` that no tokenizer counts.
    fn estimate_part(&self, texts: &InputTexts<'_>, contents: &[InputText<'_>]) -> Tokens {
        let contents = contents.iter().map(|content| BodyText::string(content.raw.as_bytes()));
        let templated = texts.templated_json.iter().map(|value| BodyText::json(value.as_bytes()));
        let ids = Tokens(u64::try_from(texts.token_ids).unwrap_or(u64::MAX));
        sample::estimate(contents.chain(templated), self.sampling).saturating_add(ids)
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
    pub fn counted(&self, model: &Model) -> CountedInput {
        self.exact(model).map(|exact| exact.counted).unwrap_or_default()
    }

    /// The count of the first tokenizer.
    pub fn first_count(&self) -> Option<CountedInput> {
        Some(self.exact.first()?.counted)
    }

    /// Best estimate of the whole input at a model.
    pub fn likely(&self, model: &Model) -> Tokens {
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

    /// `None` if the work `is_inline` and would take too long.
    fn count_input(&self, input: &CallInput, is_inline: bool) -> Option<(InputTokens, TextBytes)> {
        if is_inline && input.json.value_count() > MAX_INLINE_VALUES {
            return None;
        }
        let mut texts = input.texts();
        if input.counts_results {
            let results = texts.templated_json.extract_if(.., |json| json.starts_with('"'));
            texts.contents.extend(results.map(|raw| InputText { raw }));
        }
        let mut exact = Vec::new();
        let mut bytes = TextBytes::default();
        for (name, tokenizer) in &input.tokenizers {
            if is_inline && (input.json.body().len() > MAX_INLINE_HASHED_BYTES || !self.is_built(tokenizer)) {
                return None;
            }
            let cached = texts.contents.iter().map(|content| {
                let known = cache_key(input, tokenizer, content)
                    .and_then(|(request, key)| self.counts.get(request, key));
                bytes.add(content.raw.len(), known.is_some());
                known
            });
            let cached: Vec<_> = cached.collect();
            if is_inline && bytes.new > max_inline_bytes(tokenizer) {
                return None;
            }
            let (counted, rest) = self.exact(tokenizer, input, &texts, cached);
            exact.push(ExactCount { tokenizer_name: name.clone(), counted, rest });
        }
        Some((InputTokens { exact, estimated: input.estimate_part(&texts, &texts.contents) }, bytes))
    }

    /// The exact count, and an estimate of the uncounted rest. `cached` has an entry for each of the contents.
    fn exact(
        &self,
        tokenizer: &Tokenizer,
        input: &CallInput,
        texts: &InputTexts<'_>,
        cached: Vec<Option<Tokens>>,
    ) -> (CountedInput, Tokens) {
        // Chat texts are concatenated; each embedding input gets its own special tokens.
        let around = match input.operation {
            Operation::Chat => Tokens(0),
            _other => tokenizer.special_tokens(),
        };
        let growth = tokenizer.max_tokens_per_byte().saturating_sub(1);
        let grown = |json: &[u8]| if growth == 0 { 0 } else { growth.saturating_mul(expandable_bytes(json)) };
        let mut counted = CountedInput::default();
        let mut uncounted = Vec::new();
        let mut beyond = grown(input.json.body());
        let mut remaining_bytes = max_counted_bytes(tokenizer);
        for (content, cached) in texts.contents.iter().zip(cached) {
            let count = cached.or_else(|| {
                let count = self.tokenize(tokenizer, &content.text()?, &mut remaining_bytes)?;
                if let Some((request, key)) = cache_key(input, tokenizer, content) {
                    self.counts.insert(request, key, count, 0);
                }
                Some(count)
            });
            match count {
                Some(count) => {
                    counted.bytes += content.raw.len();
                    counted.tokens = counted.tokens.saturating_add(count).saturating_add(around);
                    beyond = beyond.saturating_sub(grown(content.raw.as_bytes()));
                }
                None => uncounted.push(InputText { raw: content.raw }),
            }
        }
        counted.expansion = Tokens(beyond);
        (counted, input.estimate_part(texts, &uncounted))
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
    // Sums that fit a byte are vectorized.
    let wide: usize =
        json.chunks(128).map(|chunk| usize::from(chunk.iter().map(|byte| byte >> 7).sum::<u8>())).sum();
    let escapes = memchr::memmem::find_iter(json, br"\u").count();
    u64::try_from(escapes.saturating_mul(ESCAPE).saturating_add(wide)).unwrap_or(u64::MAX)
}

/// The key of a text's count, unless that is not cached.
fn cache_key<'a>(
    input: &'a CallInput,
    tokenizer: &Tokenizer,
    text: &InputText<'_>,
) -> Option<(&'a Fingerprints, ResultKey)> {
    let request = input.fingerprints.as_deref().filter(|_request| text.raw.len() >= MIN_CACHED_BYTES)?;
    let written = text.raw.as_bytes().get(1..text.raw.len() - 1)?;
    let key = match tokenizer {
        Tokenizer::File(file) => request.key(&[&file.digest(), written]),
        built_in => request.key(&[built_in.name()?.as_bytes(), written]),
    };
    Some((request, key))
}

fn sha256(bytes: &[u8]) -> ContentDigest {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests;
