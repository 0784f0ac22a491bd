use fearless_simd::{Level, dispatch};
use proptest::prelude::*;

use super::*;
use crate::Tokenizer;

const TEXTS: [(&str, &str); 8] = [
    ("English prose", include_str!("../../texts/english.txt")),
    ("German prose", include_str!("../../texts/german.txt")),
    ("Chinese prose", include_str!("../../texts/chinese.txt")),
    ("Japanese prose", include_str!("../../texts/japanese.txt")),
    ("Russian prose", include_str!("../../texts/russian.txt")),
    ("Rust code", include_str!("../../texts/rust.txt")),
    ("JSON", include_str!("../../texts/json.txt")),
    ("a page of all sorts", include_str!("../../texts/mixed.txt")),
];

#[test]
fn an_estimate_is_near_the_count_whatever_the_script() {
    for (name, text) in TEXTS {
        let counted = Tokenizer::O200kBase.count(text).unwrap().0;
        let estimated = TokenEstimator::estimate_text(text).0;
        let error = counted.abs_diff(estimated) * 1_000;
        assert!(error <= counted * ERROR_PER_MILLE, "{name}: {estimated} for {counted}");
    }
}

/// The common rule of four bytes per token is not accurate enough.
#[test]
fn a_plain_ratio_of_bytes_would_fail_on_the_same_texts() {
    let fails = TEXTS.iter().filter(|(_name, text)| {
        let counted = Tokenizer::O200kBase.count(text).unwrap().0;
        let ratio = text.len() as u64 / 4;
        counted.abs_diff(ratio) * 1_000 > counted * ERROR_PER_MILLE
    });
    assert!(fails.count() >= 4);
}

#[test]
fn nothing_has_no_tokens() {
    assert_eq!(TokenEstimator::estimate_text(""), Tokens(0));
}

fn one_by_one(text: &str) -> TokenEstimator {
    let mut estimator = TokenEstimator::default();
    text.chars().for_each(|character| estimator.add_char(CharClass::classify(character)));
    estimator
}

fn in_blocks(text: &str) -> TokenEstimator {
    let mut estimator = TokenEstimator::default();
    estimator.add(text);
    estimator
}

#[test]
fn blocks_cost_what_their_characters_do_in_real_texts_and_for_every_pair_of_ascii() {
    let pairs: String =
        (0..=127_u8).flat_map(|one| (0..=127).flat_map(move |other| [one, other])).map(char::from).collect();
    for (name, text) in TEXTS.into_iter().chain([("pairs", pairs.as_str())]) {
        assert_eq!(in_blocks(text), one_by_one(text), "{name}");
        assert_every_spelling_costs_the_same(text);
    }
}

/// The sets of vector instructions that this processor has.
fn levels() -> impl Iterator<Item = Level> {
    let best = Level::new();
    #[cfg(target_arch = "x86_64")]
    let between = [best.as_sse4_2().map(Level::Sse4_2), best.as_avx2().map(Level::Avx2)];
    #[cfg(not(target_arch = "x86_64"))]
    let between = [None];
    between.into_iter().flatten().chain([Level::baseline(), best])
}

/// Compares a text, its JSON string, and that string in ASCII with the text's characters.
fn assert_every_spelling_costs_the_same(text: &str) {
    let json = serde_json::to_string(text).unwrap();
    let ascii: String = text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect();
    let expected = one_by_one(text).milli_tokens;
    for (spelling, has_escapes) in [(text, false), (&json[1..json.len() - 1], true), (&ascii, true)] {
        assert_eq!(blocks::milli_tokens(spelling.as_bytes(), has_escapes), expected);
        // The estimate can be billed, so it must not depend on the processor.
        for level in levels() {
            let cost = dispatch!(level, simd => blocks::count(simd, spelling.as_bytes(), has_escapes));
            assert_eq!(cost, expected, "{level:?}");
        }
    }
}

proptest! {
    #[test]
    fn a_text_costs_the_same_with_and_without_escapes(
        text in r#"([a-zé']{1,14}|[A-ZÉ]{1,14}|[0-9]{1,11}|[ \t\n\r]{1,4}|[\\"/nu]{1,5}|[жα]{1,9}|[漢か—😀𠀀]{1,3}|[\x00-\x7f]|.|a{70}|0{70}|ж{70}){0,300}"#,
    ) {
        assert_every_spelling_costs_the_same(&text);
    }

    #[test]
    fn any_bytes_cost_at_most_two_tokens_each(
        bytes in prop::collection::vec(prop_oneof![any::<u8>(), prop::sample::select(&b"\\ud8c0"[..])], 0..3_000),
    ) {
        for has_escapes in [false, true] {
            prop_assert!(TokenEstimator::milli_tokens(&bytes, has_escapes) <= 2_000 * bytes.len() as u64);
        }
    }

    #[test]
    fn blocks_cost_what_their_characters_do_for_runs_of_any_length(
        text in "([a-z']{1,14}|[A-Z]{1,14}|[0-9]{1,11}|[ \t\n\r]{1,4}|[!-/]{1,3}|[\x00-\x7f]|[aé0ж😀]|[a0 ]{60,70}|a{70}|0{70}){0,60}",
    ) {
        prop_assert_eq!(in_blocks(&text), one_by_one(&text));
    }

    /// Estimating in pieces equals estimating the whole text, and adding text never lowers the estimate.
    #[test]
    fn pieces_estimate_as_their_whole(text in "[a-zA-Z0-9 ,.\n{}\"ß漢字かなжα😀]{0,120}", at in 0usize..200) {
        let at = text.floor_char_boundary(at);
        let (first, second) = text.split_at(at);
        let mut pieces = TokenEstimator::default();
        pieces.add(first);
        prop_assert!(pieces.tokens() <= TokenEstimator::estimate_text(&text));
        pieces.add(second);
        prop_assert_eq!(pieces.tokens(), TokenEstimator::estimate_text(&text));
    }
}
