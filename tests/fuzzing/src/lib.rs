//! Generates inputs for the tests of parsers: valid samples with a few mutations, and noise. Noise alone rarely gets
//! past a parser's first check.
//!
//! `PROPTEST_RNG_SEED` selects the inputs, and `PROPTEST_CASES` sets their number.

pub mod frozen;
pub mod json;

use std::fmt;

use proptest::collection::vec;
use proptest::prelude::{Arbitrary, Strategy, any};
use proptest::sample::Index;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, TestRunner};

/// Boundary values and delimiters of the formats that are parsed.
const TOKENS: [&[u8]; 28] = [
    b"",
    b"0",
    b"-1",
    b"0.5",
    b"1e308",
    b"4294967296",
    b"18446744073709551615",
    b"NaN",
    b"null",
    b"true",
    b"[]",
    b"{}",
    b"[{}]",
    b"\"\"",
    b"\\",
    b"\\ud83d",
    b"\xc3\xa9",
    b"\xf0\x9f",
    b"\xff\xff\xff\xff",
    b"\0\0\0\0",
    b"\r\n",
    b"\n\n",
    b"/../",
    b"%2e%2e%2f",
    b"%",
    b"@",
    b":",
    b"?#",
];

const MAX_MUTATIONS: usize = 3;
const MAX_NOISE_BYTES: usize = 64;

/// A kind, a position and an operand.
type Mutation = (u8, Index, Index);

/// An input that a failure prints as a byte string.
struct Input(Vec<u8>);

impl fmt::Debug for Input {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "b\"{}\"", self.0.escape_ascii())
    }
}

/// Runs `property` on each sample, and then on generated inputs.
///
/// # Panics
/// If `property` does. The message has the smallest failing input that was found.
pub fn check(samples: &[impl AsRef<[u8]>], property: impl Fn(&[u8])) {
    let samples = owned(samples);
    for sample in &samples {
        property(sample);
    }
    let outcome = runner().run(&strategy(samples), |input: Input| {
        property(&input.0);
        Ok(())
    });
    assert!(outcome.is_ok(), "{outcome:?}");
}

/// As [`check`], with invalid UTF-8 replaced.
pub fn check_text(samples: &[impl AsRef<[u8]>], property: impl Fn(&str)) {
    check(samples, |input| property(&String::from_utf8_lossy(input)));
}

/// Runs `property` on generated values, for a test that derives its input from them.
///
/// # Panics
/// If `property` does. The message has the smallest failing value that was found.
pub fn check_values<T: Arbitrary>(property: impl Fn(&T)) {
    let outcome = runner().run(&any::<T>(), |value| {
        property(&value);
        Ok(())
    });
    assert!(outcome.is_ok(), "{outcome:?}");
}

/// Returns `count` generated inputs, for an async test. A failing one is not shrunk.
pub fn inputs(samples: &[impl AsRef<[u8]>], count: usize) -> Vec<Vec<u8>> {
    let strategy = strategy(owned(samples));
    let mut runner = runner();
    (0..count).filter_map(|_case| strategy.new_tree(&mut runner).ok()).map(|tree| tree.current().0).collect()
}

fn owned(samples: &[impl AsRef<[u8]>]) -> Vec<Vec<u8>> {
    samples.iter().map(|sample| sample.as_ref().to_vec()).collect()
}

fn runner() -> TestRunner {
    TestRunner::new(Config { failure_persistence: None, ..Config::default() })
}

/// One input in eight is noise.
fn strategy(samples: Vec<Vec<u8>>) -> impl Strategy<Value = Input> {
    let mutations = vec(any::<Mutation>(), 1..=MAX_MUTATIONS);
    let noise = vec(any::<u8>(), 0..=MAX_NOISE_BYTES);
    (0..8_u8, any::<Index>(), mutations, noise).prop_map(move |(source, sample, mutations, noise)| {
        let sample = (source < 7).then(|| sample.get(&samples).clone());
        Input(sample.map_or(noise, |sample| mutations.into_iter().fold(sample, mutated)))
    })
}

fn mutated(mut bytes: Vec<u8>, (kind, position, operand): Mutation) -> Vec<u8> {
    let len = bytes.len();
    let at = position.index(len + 1);
    let other = operand.index(len + 1);
    let run = |from: usize, count: usize| from..len.min(from + count);
    let token = operand.get(&TOKENS).to_vec();
    let (old, new) = match kind % 8 {
        0 => (run(at, 1), vec![u8::try_from(operand.index(256)).unwrap_or_default()]),
        1 => (run(at, 1 + operand.index(8)), Vec::new()),
        2 => (at..len, Vec::new()),
        3 => (at..at, bytes.get(run(other, 16)).unwrap_or_default().to_vec()),
        4 => (at..at, token),
        5 => (run(at, token.len()), token),
        _ => (word_from(&bytes, at, kind % 8 == 7), token),
    };
    drop(bytes.splice(old, new));
    bytes
}

/// The next word, or with `is_value` the next scalar after a colon. Replacing one often leaves a text well-formed.
fn word_from(bytes: &[u8], at: usize, is_value: bool) -> std::ops::Range<usize> {
    let find = |from: usize, is_wanted: fn(&u8) -> bool| {
        bytes.iter().skip(from).position(is_wanted).map_or(bytes.len(), |offset| from + offset)
    };
    if is_value {
        let start = bytes.len().min(find(at, |byte| *byte == b':') + 1);
        return start..find(start, |byte| b",}]\n".contains(byte));
    }
    let start = find(at, u8::is_ascii_alphanumeric);
    start..find(start, |byte| !byte.is_ascii_alphanumeric())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_inputs_are_near_a_sample_and_differ_from_it() {
        let sample = br#"{"model":"tiny","messages":[{"role":"user","content":"hi"}]}"#;
        let all = inputs(&[sample], 200);
        let near = all.iter().filter(|input| input.starts_with(b"{") && input.as_slice() != sample).count();
        assert_eq!(all.len(), 200);
        assert!((120..195).contains(&near), "{near}");
    }

    #[test]
    #[should_panic(expected = "too short")]
    fn a_property_that_holds_only_for_the_sample_fails() {
        check(&["sample"], |input| assert!(input.len() >= 6, "too short"));
    }
}
