//! Compares the index with `serde_json`, and with the readers that scan text.

use fuzzing::json::{long_requests, texts};
use proptest::prelude::*;

use super::*;
use crate::{Cursor, for_each_string};

const SAMPLE: &str =
    r#" {"id":{"\u0069d":[0,-1.5e+2,true,null],"":"é\ud83d"},"a1a":{},"a2a":[{"id":"x","ie":" \n\u2003"}]} "#;

fn assert_agrees_with_other_readers(body: &[u8]) {
    let json = IndexedJson::from(body.to_vec());
    let shown = body.escape_ascii();
    let is_within_limits = shape::check(body, ShapeCheck::Size).is_ok();
    let expected = fuzzing::json::valid_text(body).filter(|_value| is_within_limits);
    assert_eq!(json.root().map(Value::raw), expected, "{shown}");
    let first = Cursor::new(body).skip_value().filter(|_span| str::from_utf8(body).is_ok());
    assert_eq!(json.first_value().map(Value::span), first, "{shown}");
    for mode in [ShapeCheck::Size, ShapeCheck::UniqueKeys] {
        assert_eq!(json.check_shape(mode), shape::check(body, mode), "{shown}");
    }
    let Some(root) = json.root() else { return };
    let mut indexed = Vec::new();
    let mut scanned = Vec::new();
    root.for_each_string(|keys, string| indexed.push((keys.to_vec(), string)));
    for_each_string(body, |keys, string| scanned.push((keys.to_vec(), string)));
    assert_eq!(indexed, scanned, "{shown}");
    assert!(root.flattened().all(|value| value.string() == crate::string::decode(value.raw())), "{shown}");
    let mut members: Vec<_> = root.flattened().flat_map(Value::members).collect();
    members.sort_by_key(|(_name, value)| value.span().start);
    for (name, _value) in &members {
        let expected =
            members.iter().filter(|(other, _value)| other == name).map(|(_name, value)| value.span());
        assert!(json.values_of(name).map(Value::span).eq(expected), "{name} in {shown}");
    }
    if let Ok(parsed) = serde_json::from_slice(body) {
        assert_same_value(root, &parsed);
    }
}

fn assert_same_value(value: Value<'_>, expected: &serde_json::Value) {
    assert_eq!(&value.raw().parse::<serde_json::Value>().unwrap(), expected);
    assert_eq!(value.string().as_deref(), expected.as_str());
    assert_eq!(value.has_words(), expected.as_str().is_some_and(|text| !text.trim().is_empty()));
    assert_eq!(value.elements().count(), expected.as_array().map_or(0, Vec::len));
    value.elements().enumerate().for_each(|(nth, element)| assert_same_value(element, &expected[nth]));
    for (name, member) in expected.as_object().into_iter().flatten() {
        assert_same_value(value.get(name).unwrap(), member);
    }
}

#[test]
fn mutated_requests_are_read_as_by_the_other_readers() {
    fuzzing::check(&long_requests(), assert_agrees_with_other_readers);
}

#[test]
fn every_change_of_one_byte_is_read_as_by_the_other_readers() {
    for (before, after) in (0..SAMPLE.len()).map(|at| SAMPLE.as_bytes().split_at(at)) {
        assert_agrees_with_other_readers(before);
        for new in *b"{}[],:\"\\ \n\x0c01-.edu\xff" {
            assert_agrees_with_other_readers(&[before, &[new], after].concat());
            assert_agrees_with_other_readers(&[before, &[new], &after[1..]].concat());
        }
    }
}

#[test]
fn the_limits_are_those_of_the_shape_check() {
    for depth in 126..=130 {
        let nested = format!(r#"{}"x"{}"#, r#"{"a":"#.repeat(depth), "}".repeat(depth));
        assert_agrees_with_other_readers(nested.as_bytes());
    }
    for (objects, is_accepted) in
        [(shape::ALWAYS_FEW_VALUES - 1, true), (shape::ALWAYS_FEW_VALUES + 1, false)]
    {
        let json = IndexedJson::from(format!("[{}]", vec!["{}"; objects].join(",")));
        assert!(!json.has_at_most(objects) && json.has_at_most(objects + 1));
        assert_eq!(json.check_shape(ShapeCheck::Size).is_ok(), is_accepted);
        assert_eq!(shape::check(json.body(), ShapeCheck::Size).is_ok(), is_accepted);
    }
}

#[test]
fn a_long_body_is_indexed_once_and_not_copied() {
    let body = Bytes::from(format!(r#"{{"model":"m","input":"{}"}}"#, r"é\n\u00e9".repeat(100_000)));
    let used = allocation_counter::measure(|| {
        let json = IndexedJson::new(body);
        let clone = json.clone();
        assert!(json.has_key(&["input"]) && clone.check_shape(ShapeCheck::UniqueKeys).is_ok());
    });
    assert!(used.count_total <= 3 && used.bytes_total < 40_000, "{used:?}");
}

proptest! {
    #[test]
    fn any_text_is_read_as_by_the_other_readers(text in texts()) {
        assert_agrees_with_other_readers(text.as_bytes());
    }

    #[test]
    fn a_repeated_key_is_found_in_any_spelling(keys in prop::collection::vec(r"([a-h]|\\u006[1-8]|\\ud80[01]){1,3}", 0..24)) {
        let members: Vec<_> = keys.iter().map(|key| format!(r#""{key}":0"#)).collect();
        assert_agrees_with_other_readers(format!("[{{{}}}]", members.join(",")).as_bytes());
    }

    #[test]
    fn the_pieces_of_an_edited_body_are_its_edited_copy(changes in prop::collection::vec((0..8_usize, 0..3_usize, "x{0,2}"), 0..5)) {
        let edits = || {
            let mut edits = Edits::default();
            changes.iter().for_each(|(at, len, text)| edits.replace(*at..at + len, text));
            edits
        };
        let body = Bytes::from("012345678");
        prop_assert_eq!(edits().into_pieces(&body).concat(), edits().apply_or_clone(&body));
    }
}
