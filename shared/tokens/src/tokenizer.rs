//! Built-in tokenizers and those loaded from a file. A built-in name always means the same vocabulary, so it also
//! serves as the version. A file's version is its digest.

use std::cmp::Ordering;
use std::sync::Arc;

use base::Tokens;

use crate::ContentDigest;
use crate::file::FileTokenizer;
use crate::vocabulary::{CL100K_BASE, O200K_BASE};

/// An exact tokenizer. Cheap to clone. Text that looks like a special token is counted as plain text, which never gives
/// fewer tokens.
#[derive(Clone, Debug)]
pub enum Tokenizer {
    /// OpenAI's for GPT-3.5 and GPT-4.
    Cl100kBase,
    /// OpenAI's from GPT-4o on.
    O200kBase,
    /// A model's own, read from its `tokenizer.json`.
    File(Arc<FileTokenizer>),
}

/// Identifies a tokenizer and its version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TokenizerId {
    /// [`Tokenizer::Cl100kBase`].
    Cl100kBase,
    /// [`Tokenizer::O200kBase`].
    O200kBase,
    /// The tokenizer file with this digest.
    File(ContentDigest),
}

impl Tokenizer {
    /// Every built-in tokenizer.
    pub const BUILT_IN: [Self; 2] = [Self::Cl100kBase, Self::O200kBase];

    /// Returns the built-in tokenizer with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::BUILT_IN.into_iter().find(|known| known.name() == Some(name))
    }

    /// Returns the name used in configuration, if the tokenizer is built in.
    pub const fn name(&self) -> Option<&'static str> {
        match self {
            Self::Cl100kBase => Some("cl100k_base"),
            Self::O200kBase => Some("o200k_base"),
            Self::File(_) => None,
        }
    }

    /// Returns the tokenizer's id.
    pub fn id(&self) -> TokenizerId {
        match self {
            Self::Cl100kBase => TokenizerId::Cl100kBase,
            Self::O200kBase => TokenizerId::O200kBase,
            Self::File(vocabulary) => TokenizerId::File(vocabulary.digest()),
        }
    }

    /// Counts a text's tokens in about linear time. Only a file tokenizer can fail and return `None`. The first use of
    /// a built-in tokenizer in a process builds its vocabulary, which takes up to 50 ms and keeps 14 MB.
    pub fn count(&self, text: &str) -> Option<Tokens> {
        let vocabulary = match self {
            Self::Cl100kBase => CL100K_BASE.as_ref()?,
            Self::O200kBase => O200K_BASE.as_ref()?,
            Self::File(vocabulary) => return vocabulary.count(text),
        };
        Some(Tokens(u64::try_from(vocabulary.count(text)?).unwrap_or(u64::MAX)))
    }

    /// Returns the number of special tokens added around each text, such as the start and end markers of an embedding
    /// input.
    pub fn special_tokens(&self) -> Tokens {
        match self {
            Self::Cl100kBase | Self::O200kBase => Tokens(0),
            Self::File(vocabulary) => vocabulary.special_tokens(),
        }
    }

    /// Returns the maximum number of tokens per input byte. At least 1, and more if the tokenizer normalizes text
    /// first.
    pub fn max_tokens_per_byte(&self) -> u64 {
        match self {
            Self::Cl100kBase | Self::O200kBase => 1,
            Self::File(vocabulary) => vocabulary.max_tokens_per_byte(),
        }
    }
}

impl PartialEq for Tokenizer {
    fn eq(&self, other: &Self) -> bool {
        self.id() == other.id()
    }
}

impl Eq for Tokenizer {}

impl PartialOrd for Tokenizer {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Tokenizer {
    fn cmp(&self, other: &Self) -> Ordering {
        self.id().cmp(&other.id())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The expected counts come from OpenAI's tiktoken 0.12 (`encode_ordinary`).
    #[test]
    fn configuration_knows_the_built_in_names() {
        assert_eq!(Tokenizer::BUILT_IN.map(|known| known.name()), base::tokenizer::BUILT_IN.map(Some));
    }

    #[test]
    fn counts_are_those_of_the_reference() {
        for (text, cl100k, o200k) in [
            ("", 0, 0),
            ("hello world", 2, 2),
            ("Hello, world!  \n\n\tIt's 12345 o'clock.", 13, 13),
            ("<|endoftext|>", 7, 7),
            ("Grüße aus München", 5, 5),
            ("你好，世界", 6, 3),
            ("naïve 😀 café", 5, 5),
            ("    if x == 0 {\n        return;\n    }\n", 12, 12),
            ("supercalifragilisticexpialidocious", 11, 10),
            (include_str!("../texts/english.txt"), 207, 206),
            (include_str!("../texts/german.txt"), 285, 226),
            (include_str!("../texts/chinese.txt"), 345, 230),
            (include_str!("../texts/japanese.txt"), 393, 292),
            (include_str!("../texts/rust.txt"), 354, 349),
            (include_str!("../texts/json.txt"), 354, 351),
            (include_str!("../texts/mixed.txt"), 292, 258),
        ] {
            let counted = Tokenizer::BUILT_IN.map(|tokenizer| tokenizer.count(text));
            assert_eq!(counted, [cl100k, o200k].map(|count| Some(Tokens(count))), "{text:?}");
        }
    }

    #[test]
    fn only_known_names_stand_for_a_tokenizer() {
        assert_eq!(Tokenizer::from_name("o200k_base"), Some(Tokenizer::O200kBase));
        assert_eq!(Tokenizer::from_name("llama-3"), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Holds rely on this bound when no tokenizer is known.
        #[test]
        fn no_text_has_more_tokens_than_bytes(text in ".{0,200}") {
            for tokenizer in Tokenizer::BUILT_IN {
                prop_assert!(tokenizer.count(&text).unwrap().0 <= text.len() as u64);
            }
        }
    }
}
