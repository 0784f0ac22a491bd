//! The held-back text and the memory use of a stream.

use guardrails::Action::{Block, Mask, Observe};
use guardrails::limits::MAX_MATCH_BYTES;
use guardrails::{JsonStream, RuleSet, StreamStatus, TextStream};

use crate::samples::{self, filler};
use crate::{builtins, compile, counts, pattern, split, stream_json, stream_text, words};

#[test]
fn only_a_tail_that_could_match_is_held_back() {
    let set = compile(&[pattern("p", r"EMP-\d{3}", Mask), words("w", &["blue sky"], Mask)]);
    let pieces = ["Hello ", "E", "MP-1", "x EMP-12", "3", ". Blue ", "sk", "ies, blue sky", "!"];
    let expected = ["Hello ", "", "", "EMP-1x ", "", "<p>. ", "", "Blue skies, ", "<w>!"];
    assert_eq!(released_by_piece(&set, &pieces), expected);
}

#[test]
fn the_built_in_detectors_hold_back_the_last_word_of_prose() {
    let pieces = ["The pilot", " counted", " 12 boats, ", "船が十二隻"];
    assert_eq!(
        released_by_piece(&builtins(Mask), &pieces),
        ["The ", "pilot ", "counted 12 boats, ", "船が十二隻"]
    );
}

#[test]
fn rules_that_observe_hold_nothing_back() {
    let pieces = ["Write to al", "ice@exam", "ple.com"];
    assert_eq!(released_by_piece(&builtins(Observe), &pieces), pieces);
    assert_eq!(counts(&stream_text(&builtins(Observe), &pieces).1), [("email", 1)]);
}

#[test]
fn a_block_ends_the_stream_before_the_value() {
    let mut stream = TextStream::new(&builtins(Block));
    let mut out = String::new();
    let statuses = ["Pay with 4111 1111", " 1111 1111", ", please", " and more"]
        .map(|piece| stream.push(piece, &mut out));
    assert_eq!(
        statuses,
        [StreamStatus::Open, StreamStatus::Open, StreamStatus::Blocked, StreamStatus::Blocked]
    );
    assert_eq!(stream.finish(&mut out).blocked_by(), Some("card"));
    assert_eq!(out, "Pay with ");
}

#[test]
fn a_value_at_the_very_end_blocks_at_the_flush() {
    let (out, findings) = stream_text(&builtins(Block), &["to alice@", "example.com"]);
    assert_eq!((out.as_str(), findings.blocked_by()), ("to ", Some("email")));
}

#[test]
fn values_are_found_throughout_a_long_text() {
    let set = builtins(Mask);
    let mut text = String::new();
    let mut masked = String::new();
    for (round, (value, mask)) in samples::all().iter().cycle().take(2_000).enumerate() {
        let gap = format!(";{} ", "é".repeat(round % 7));
        text.extend([value, gap.as_str()]);
        masked.extend([mask, gap.as_str()]);
    }
    assert!(set.scan(&text).text == masked);
    for lengths in [&[3, 1, 7][..], &[40_000]] {
        assert!(stream_text(&set, &split(&text, lengths)).0 == masked);
    }
    let quoted = |text| serde_json::to_string(text).unwrap();
    assert!(stream_json(&set, &split(&quoted(&text), &[5, 2, 20_000])).0 == quoted(&masked));
}

#[test]
fn a_token_is_masked_up_to_the_longest_match() {
    let set = builtins(Mask);
    let token = format!("sk-{}", filler(2 * MAX_MATCH_BYTES));
    let expected = format!("[SECRET]{}", &token[MAX_MATCH_BYTES..]);
    assert!(set.scan(&token).text == expected);
    assert!(stream_text(&set, &split(&token, &[1])).0 == expected);
}

#[test]
fn memory_does_not_grow_with_the_stream() {
    let chained = compile(&[pattern("a", "a\nb", Mask), pattern("b", "b\na", Mask)]);
    let cases = [
        (builtins(Mask), "", "word "),
        (builtins(Mask), "eyJ", "a"),
        (builtins(Mask), "", "1"),
        (chained, "\"", r"a\nb\n"),
    ];
    for (set, start, unit) in cases {
        let piece = unit.repeat(1_000 / unit.len());
        let peak_bytes = |pieces: usize| {
            let usage = allocation_counter::measure(|| {
                let mut text = TextStream::new(&set);
                let mut json = JsonStream::new(&set);
                for piece in [start].into_iter().chain(std::iter::repeat_n(piece.as_str(), pieces)) {
                    assert_eq!(text.push(piece, &mut String::new()), StreamStatus::Open);
                    assert_eq!(json.push(piece, &mut String::new()), StreamStatus::Open);
                }
            });
            usage.bytes_max
        };
        assert_eq!(peak_bytes(100), peak_bytes(20), "{start}{unit}");
    }
}

fn released_by_piece(set: &RuleSet, pieces: &[&str]) -> Vec<String> {
    let mut stream = TextStream::new(set);
    let release = |piece: &&str| {
        let mut out = String::new();
        assert_eq!(stream.push(piece, &mut out), StreamStatus::Open);
        out
    };
    pieces.iter().map(release).collect()
}
