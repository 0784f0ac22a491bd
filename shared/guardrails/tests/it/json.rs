//! JSON text, whole and in pieces.

use guardrails::Action::{Block, Mask};
use guardrails::limits::MAX_JSON_NUMBER_BYTES;
use guardrails::{JsonStream, RuleSet, StreamStatus};

use crate::{builtins, compile, pattern, splits, stream_json, words};

#[test]
fn escape_sequences_do_not_hide_a_value() {
    let set = builtins(Mask);
    check(&set, r#"{"to":"alice\u0040example\u002Ecom"}"#, r#"{"to":"[EMAIL]"}"#);
    check(&set, r#"["a\n4111\u00201111 1111 1111\tb"]"#, r#"["a\n[CARD]\tb"]"#);
    let set = compile(&[words("w", &["𠮷田", "blue sky"], Mask)]);
    check(&set, r#""\ud83d\ude00\uD842\uDFB7\u7530 blue\nsky""#, r#""\ud83d\ude00<w> <w>""#);
}

#[test]
fn unchanged_parts_keep_their_bytes() {
    let json = "{ \"a\\/b\" :\t[1.50E+3 , -0 ,true,null\n], \"\\u00E9\\ud800 \\udc00\\\\\\\"\": \"é\\b\\f\\r\\u0000\" } ";
    check(&builtins(Mask), json, json);
}

#[test]
fn json_without_matches_or_escapes_is_scanned_without_allocation() {
    let set = builtins(Mask);
    let json = format!("[{}null]", r#"{"path": "src/lib.rs", "line": -1.5e3, "all": true}, "#.repeat(500));
    let allocations = allocation_counter::measure(|| assert_eq!(set.scan_json(&json).text, json));
    assert_eq!(allocations.count_total, 0);
}

#[test]
fn keys_are_scanned_and_no_match_spans_two_values() {
    let set = compile(&[pattern("p", r#"1,2|a","b|key|null"#, Mask)]);
    check(&set, r#"{"key":[1,2,"a","b",null,"1,2"]}"#, r#"{"<p>":[1,2,"a","b",null,"<p>"]}"#);
}

#[test]
fn a_masked_number_becomes_a_string() {
    let set = builtins(Mask);
    check(&set, r#"{"card": 4111111111111111 , "n": 5}"#, r#"{"card": "[CARD]" , "n": 5}"#);
    check(&set, "[-4111111111111111.0]", r#"["-[CARD].0"]"#);
    check(&set, "4111111111111111", r#""[CARD]""#);
}

#[test]
fn a_number_too_long_to_hold_is_cut_off_at_its_masked_value() {
    let set = compile(&[pattern("p", "77", Mask)]);
    let ones = "1".repeat(MAX_JSON_NUMBER_BYTES);
    check(&set, &format!("[{ones}23,77]"), &format!("[{ones}23,\"<p>\"]"));
    check(&set, &format!("[{ones}2773,4]"), &format!("[{ones}2,4]"));
    check(&set, &format!("[{ones}.775]"), &format!("[{ones}.0]"));
    check(&set, &format!("[77{ones}]"), "[0]");
}

#[test]
fn invalid_json_is_still_scanned() {
    let set = builtins(Mask);
    check(&set, "{'to': 'alice\\u0040example.com'}", "{'to': '[EMAIL]'}");
    check(&set, "4111 1111 1111 1111", "[CARD]");
    check(&set, r#"{"a": "say "hi" to tom@example.com"}"#, r#"{"a": "say "hi" to [EMAIL]"}"#);
    check(&set, "{a: +1 415 555 0132}", "{a: [PHONE]}");
    check(&set, "[true@example.com]", "[[EMAIL]]");
    check(&set, r#"{"cut": "\x \u12 alice@example.com\ud83d\u"#, r#"{"cut": "\x \u12 [EMAIL]\ud83d\u"#);
}

#[test]
fn a_block_releases_nothing_from_the_value_on() {
    let set = builtins(Block);
    check(&set, r#"{"a":"x\ny\u0040example.com","b":1}"#, r#"{"a":"x\n"#);
    check(&set, r#"{"a":4111111111111111 ,"b":1}"#, r#"{"a":"#);
    assert_eq!(set.scan_json("[4111111111111111]").findings.blocked_by(), Some("card"));
}

#[test]
fn a_string_is_released_before_it_ends() {
    let mut stream = JsonStream::new(&builtins(Mask));
    let mut out = String::new();
    assert_eq!(stream.push(r#"{"n":12,"text":"one\ntwo thr"#, &mut out), StreamStatus::Open);
    assert_eq!(out, r#"{"n":12,"text":"one\ntwo "#);
}

fn check(set: &RuleSet, json: &str, expected: &str) {
    let whole = set.scan_json(json);
    assert_eq!(whole.text, expected);
    for pieces in splits(json) {
        assert_eq!(stream_json(set, &pieces), (expected.to_owned(), whole.findings.clone()), "{pieces:?}");
    }
}
