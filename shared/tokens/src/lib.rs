//! Token counts of texts: exact if the model's tokenizer is known, and otherwise estimated from the characters.
//!
//! An exact count can bound a call's cost. An estimate is within [`estimate::ERROR_PER_MILLE`] of it on ordinary text
//! and is not a bound. Nothing here does I/O, reads a clock or uses randomness.

pub mod estimate;
mod file;
mod tokenizer;
mod vocabulary;

pub use estimate::TokenEstimator;
pub use file::{ContentDigest, FileTokenizer, TokenizerLoadError};
pub use tokenizer::{Tokenizer, TokenizerId};
