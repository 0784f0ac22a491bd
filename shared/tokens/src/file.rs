//! Loads Hugging Face `tokenizer.json` files of any kind (byte-level BPE, Unigram, `WordPiece` and others).
//!
//! A count is the model's own tokenization of the text alone. Truncation and padding are disabled whatever the file
//! says, and special tokens in the text are treated as plain text. The library may panic on an unexpected file or text;
//! the file is then rejected, or the text is not counted.

use std::fmt;
use std::panic::{self, AssertUnwindSafe};

use base::Tokens;
use serde_json::Value;

/// The SHA-256 digest of a tokenizer file.
pub type ContentDigest = [u8; 32];

/// Sample text that any model's tokenizer must be able to encode.
const PROBE: &str = "It's 12 o'clock:\n\n\tGrüße, naïve café — 你好，世界! мир, مرحبا, नमस्ते 😀\u{200d}\u{fdfa}\u{1d160}\r\n  {\"a\": [0.5, -7]}";

/// Maximum UTF-8 expansion factor of canonical composition or decomposition (UAX #15, table 4).
const CANONICAL_EXPANSION: u64 = 3;
/// Maximum expansion factor of compatibility normalization.
const COMPATIBILITY_EXPANSION: u64 = 11;
/// Maximum expansion factor of lowercasing: some two-byte letters become three bytes.
const LOWERCASE_EXPANSION: u64 = 2;

/// A tokenizer that was read from a file.
pub struct FileTokenizer {
    digest: ContentDigest,
    inner: tokenizers::Tokenizer,
    special_tokens: Tokens,
    max_tokens_per_byte: u64,
}

/// A file is not a usable tokenizer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenizerLoadError {
    /// The file cannot be parsed.
    #[error("it is not a valid tokenizer.json: {0}")]
    Unparsable(String),
    /// The tokenizer skips merges at random.
    #[error("it has a `dropout`, which makes its counts non-deterministic")]
    HasDropout,
    /// The tokenizer fails on ordinary text.
    #[error("it cannot encode ordinary text")]
    EncodingFailed,
}

impl FileTokenizer {
    /// Loads a `tokenizer.json` with this digest. A 2 MB file takes a quarter of a second, and twenty times its size in
    /// memory.
    ///
    /// # Errors
    /// [`TokenizerLoadError`] says why the file is unusable.
    pub fn read(json: &[u8], digest: ContentDigest) -> Result<Self, TokenizerLoadError> {
        let unparsable = |error: &dyn fmt::Display| TokenizerLoadError::Unparsable(error.to_string());
        let file: Value = serde_json::from_slice(json).map_err(|error| unparsable(&error))?;
        if file.pointer("/model/dropout").and_then(Value::as_f64).is_some_and(|share| share > 0.0) {
            return Err(TokenizerLoadError::HasDropout);
        }
        let max_tokens_per_byte = max_expansion(file.get("normalizer").unwrap_or(&Value::Null));
        drop(file);
        let mut inner = catch_panic(|| tokenizers::Tokenizer::from_bytes(json))
            .ok_or(TokenizerLoadError::EncodingFailed)?
            .map_err(|error| unparsable(&error))?;
        inner.with_truncation(None).map_err(|error| unparsable(&error))?;
        inner.with_padding(None);
        inner.set_encode_special_tokens(true);
        let mut read = Self { digest, inner, special_tokens: Tokens(0), max_tokens_per_byte };
        read.special_tokens = read.count_tokens("", true).ok_or(TokenizerLoadError::EncodingFailed)?;
        let probed = read.count(PROBE).filter(|count| *count > Tokens(0));
        probed.map(|_count| read).ok_or(TokenizerLoadError::EncodingFailed)
    }

    /// Returns the file's digest.
    pub const fn digest(&self) -> ContentDigest {
        self.digest
    }

    /// Returns the number of special tokens added around a text.
    pub const fn special_tokens(&self) -> Tokens {
        self.special_tokens
    }

    /// Returns the maximum number of tokens per input byte; at least 1.
    pub const fn max_tokens_per_byte(&self) -> u64 {
        self.max_tokens_per_byte
    }

    /// Counts a text's tokens, in about a microsecond per byte at worst; `None` if the library fails.
    pub fn count(&self, text: &str) -> Option<Tokens> {
        self.count_tokens(text, false)
    }

    fn count_tokens(&self, text: &str, add_special_tokens: bool) -> Option<Tokens> {
        let encoding = catch_panic(|| self.inner.encode_fast(text, add_special_tokens))?.ok()?;
        Some(Tokens(u64::try_from(encoding.len()).unwrap_or(u64::MAX)))
    }
}

impl fmt::Debug for FileTokenizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileTokenizer").field("digest", &self.digest).finish_non_exhaustive()
    }
}

/// Runs library code; `None` if it panicked. This is unwind-safe: the library's only state between calls is a cache
/// behind a lock, which is not used once a panic has poisoned it.
fn catch_panic<T>(work: impl FnOnce() -> T) -> Option<T> {
    panic::catch_unwind(AssertUnwindSafe(work)).ok()
}

/// Returns the maximum factor by which a normalizer expands text. Unknown normalizers get the worst case.
fn max_expansion(normalizer: &Value) -> u64 {
    let kind = normalizer.get("type").and_then(Value::as_str);
    match kind {
        None => 1,
        Some("Sequence") => {
            let steps = normalizer.get("normalizers").and_then(Value::as_array).map(Vec::as_slice);
            steps.unwrap_or_default().iter().map(max_expansion).fold(1, u64::saturating_mul)
        }
        Some("Strip" | "StripAccents" | "Nmt" | "Prepend" | "ByteLevel") => 1,
        Some("Lowercase") => LOWERCASE_EXPANSION,
        Some("NFC" | "NFD") => CANONICAL_EXPANSION,
        Some("BertNormalizer") => CANONICAL_EXPANSION * LOWERCASE_EXPANSION,
        Some("Replace") => replacement_expansion(normalizer),
        Some(_) => COMPATIBILITY_EXPANSION,
    }
}

/// Replacements are counted in characters, because an inserted character, such as the space marker, is in the
/// vocabulary.
fn replacement_expansion(normalizer: &Value) -> u64 {
    let text = |pointer: &str| normalizer.pointer(pointer).and_then(Value::as_str);
    let length = |text: &str| u64::try_from(text.chars().count()).unwrap_or(u64::MAX);
    let old = text("/pattern/String").map_or(1, length);
    text("/content").map_or(COMPATIBILITY_EXPANSION, |new| length(new).div_ceil(old.max(1)).max(1))
}

#[cfg(test)]
mod tests;
