//! Compares the vocabularies and the encoder with `bpe-openai`, whose counts equal tiktoken's.

use proptest::prelude::*;

use super::*;

fn with_references() -> [(&'static Vocabulary, &'static bpe_openai::Tokenizer); 2] {
    [
        (CL100K_BASE.as_ref().unwrap(), bpe_openai::cl100k_base()),
        (O200K_BASE.as_ref().unwrap(), bpe_openai::o200k_base()),
    ]
}

#[test]
fn every_token_has_the_rank_of_the_reference() {
    for (Vocabulary { ranks, .. }, reference) in with_references() {
        let pairs = ranks.pairs.iter().filter(|&&rank| rank != NO_TOKEN).count();
        let count = 256 + pairs + ranks.short.len() + ranks.long.len();
        assert_eq!(count, reference.bpe.num_tokens());
        for rank in 256..u32::try_from(count).unwrap() {
            assert_eq!(ranks.of(reference.bpe.token_bytes(rank)), rank);
        }
        assert!(ranks.longest <= usize::from(u8::MAX));
    }
}

/// The lengths cross the size of a window and that of the longest token.
#[test]
fn runs_count_as_in_the_reference() {
    for (own, reference) in with_references() {
        for unit in [" ", "-", "a", "\n", " \n", "ab", "=-", "界", "😀", "\0"] {
            for times in (1..4).chain(20..23).chain(61..66).chain([127, 128, 129, 257, 700]) {
                let text = unit.repeat(times) + if times % 2 == 0 { "x" } else { "" };
                assert_eq!(own.count(&text), Some(reference.count(text.as_str())), "{text:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn an_ascii_piece_is_that_of_the_pattern(text in "[astAST019 ./_'\t\r\n\u{b}\u{1}éÉ²—\u{301}]{400}") {
        for rest in text.char_indices().map(|(start, _character)| &text[start..]) {
            let Some(len) = ascii_piece(rest.as_bytes()) else { continue };
            for vocabulary in [&CL100K_BASE, &O200K_BASE] {
                prop_assert_eq!(vocabulary.as_ref().unwrap().first_piece(rest), Some(len), "{:?}", rest);
            }
        }
    }

    #[test]
    fn texts_count_as_in_the_reference(
        text in "(.{1,8}|[ \t\r\n\u{a0}\u{3000}]{1,4}|'[sStTdD]|'ll|/|[0-9]{1,5}|[A-Z]{0,3}[a-z]{1,90}|[-=*]{1,90}|[的一是在人们国中あのです]{1,40}){1,12}"
    ) {
        for (own, reference) in with_references() {
            prop_assert_eq!(own.count(&text), Some(reference.count(text.as_str())));
        }
    }
}
