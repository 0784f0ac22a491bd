//! How many tokens a call says to its model: counted where the model's tokenizer is known, estimated from its characters
//! elsewhere.
//!
//! What is counted bounds what the call can need; what is estimated does not. Long texts that come again (instructions, what
//! was said before) are counted once and remembered by their digest. Short calls are counted in place, long ones away
//! from the tasks; no lock is held while a text is counted. Of a very long call only a part is counted beside what is remembered, and
//! of a text that its tokenizer cannot read nothing is: bytes bound the rest.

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

/// Calls with longer bodies are counted away from the tasks: a tokenizer of this build reads 16 KiB in some 0.3 ms.
const MAX_INLINE_BYTES: usize = 16 * 1024;
/// The same for one of a file, which takes 0.2 to 1.3 us for a byte.
const MAX_INLINE_BYTES_FILE: usize = 1024;

/// Most bytes of one call that a tokenizer of this build reads, some 20 ms of work; what is remembered is not read.
const MAX_COUNTED_BYTES: usize = 1024 * 1024;
/// The same for one of a file: 60 ms of work on prose, 330 ms on the worst text that was found.
const MAX_COUNTED_BYTES_FILE: usize = 256 * 1024;

/// Most bytes of one call that are estimated; what follows is taken to be alike.
const MAX_ESTIMATED_BYTES: usize = 256 * 1024;

/// Shorter texts are counted in less time than it takes to remember them.
const MIN_CACHED_BYTES: usize = 1024;

/// Counts that are remembered, some 80 bytes each.
const MAX_CACHED_COUNTS: usize = 16 * 1024;

/// Models whose calibration is retained; beyond that all start again.
const MAX_CALIBRATED_MODELS: usize = 16 * 1024;

/// Counts calls. Cheap to clone; all clones remember the same.
#[derive(Clone, Debug)]
pub(crate) struct TokenCounter(Arc<TokenCounterInner>);

#[derive(Debug)]
struct TokenCounterInner {
    counts: Lock<TokenCountCache>,
    calibrations: Lock<BTreeMap<ModelName, Calibration>>,
    /// Tokenizers whose vocabulary was built, in the order of [`Tokenizer::BUILT_IN`]: the first use takes long.
    built: [AtomicBool; Tokenizer::BUILT_IN.len()],
    /// Tokenizers of files that models name.
    files: ArcSwap<TokenizerFiles>,
    /// What central is told of those that are not at hand.
    missing: ArcSwap<Vec<MissingTokenizer>>,
}

/// What a call says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct InputTokens {
    /// Tokens of all of it, estimated.
    estimated: Tokens,
    exact: Vec<ExactCount>,
}

/// What a call says, as one tokenizer counts it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ExactCount {
    /// The tokenizer, as models name it.
    tokenizer_name: String,
    counted: CountedInput,
    /// Tokens of what was not counted, estimated.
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

    /// The tokenizer of a model, if it is one that this build has, or of a file that was read.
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

    /// Whether a vocabulary is at hand.
    pub(crate) fn is_built(&self, tokenizer: &Tokenizer) -> bool {
        self.0.is_built(tokenizer)
    }

    /// Builds a vocabulary away from the tasks, if it is not at hand.
    pub(crate) fn build(&self, host: &Host, tokenizer: &Tokenizer) {
        if self.is_built(tokenizer) {
            return;
        }
        let (shared, of, tokenizer) = (Arc::clone(&self.0), host.clone(), tokenizer.clone());
        let building = async move { of.compute(move || shared.tokenize(&tokenizer, "", &mut 0)).await };
        drop(host.spawn("vocabulary", building));
    }

    /// Counts what `body` says to the models that `offer` may come to.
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
        // Uncounted, its bytes bound it.
        counting.await.unwrap_or_default()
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
    /// What was counted for a model; nothing where its tokenizer is not known.
    pub(crate) fn counted(&self, model: &Model) -> CountedInput {
        self.exact(model).map(|exact| exact.counted).unwrap_or_default()
    }

    /// Tokens that all of it likely has for a model.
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
            // What is read of a file is at hand.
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
        let texts = match operation {
            Operation::Chat => openai::chat_texts(body),
            _other => openai::input_texts(body),
        };
        let estimates = TextEstimates::of(&texts);
        let exact = tokenizers.into_iter().map(|(tokenizer_name, tokenizer)| {
            let (counted, rest) = self.exact(&tokenizer, operation, body, &texts, &estimates);
            ExactCount { tokenizer_name, counted, rest }
        });
        InputTokens { exact: exact.collect(), estimated: estimates.total() }
    }

    /// What is counted, and an estimate of what is not.
    fn exact(
        &self,
        tokenizer: &Tokenizer,
        operation: Operation,
        body: &[u8],
        texts: &InputTexts<'_>,
        estimates: &TextEstimates,
    ) -> (CountedInput, Tokens) {
        // Texts of a chat become one; each that is embedded is wrapped.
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

    /// The count of a text that is remembered, or of one that there is still room to read.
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

/// Bytes of a JSON text that a tokenizer may make more of: ASCII stays as it is, unless it spells another character.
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

/// Estimates of a call's texts, one by one.
struct TextEstimates {
    contents: Vec<Tokens>,
    /// Of what no tokenizer counts.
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

    /// Of the whole call.
    fn total(&self) -> Tokens {
        self.contents.iter().copied().fold(self.other, Tokens::saturating_add)
    }
}

/// Estimates a text by as much of it as there is room to read.
fn estimate(text: &str, remaining_bytes: &mut usize) -> Tokens {
    let end =
        (0..=text.len().min(*remaining_bytes)).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    *remaining_bytes -= end;
    let read = TokenEstimator::estimate_text(text.get(..end).unwrap_or_default());
    let unread = text.len() - end;
    if unread == 0 {
        return read;
    }
    // Of what nothing is read, four bytes are taken for a token.
    let (tokens, bytes) = if end == 0 { (1, 4) } else { (u128::from(read.0), end as u128) };
    let more = u64::try_from(tokens * unread as u128 / bytes).unwrap_or(u64::MAX);
    read.saturating_add(Tokens(more))
}

#[cfg(test)]
mod tests;
