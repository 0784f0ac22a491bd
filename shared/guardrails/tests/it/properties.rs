//! However a text is split, a stream gives the result of the whole text, which is that of the reference.
//!
//! A stream only appends to its output. If that output ends up equal to the reference's, then no byte of a blocked or
//! masked value was released at any time.

use std::collections::BTreeMap;

use guardrails::{Action, Findings, RuleSet, RuleSpec, SpecError};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use serde_json::Value;

use crate::reference::Reference;
use crate::{builtin_specs, builtins, compile, pattern, rule, samples, split, stream_json, stream_text};

const ACTIONS: [Action; 6] =
    [Action::Mask, Action::Mask, Action::Mask, Action::Observe, Action::Observe, Action::Block];

/// Few characters, so that matches are frequent and overlap.
const CHARACTERS: [char; 12] = ['a', 'a', 'b', 'b', 'A', 'é', 'É', '1', ' ', '\n', '"', '😀'];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_stream_and_the_whole_text_agree_with_the_reference(
        (specs, set) in rule_sets(),
        texts in vec(text(40), 1..8),
        lengths in piece_lengths(),
    ) {
        let reference = Reference::new(&specs);
        for text in &texts {
            let whole = set.scan(text);
            let (expected, names) = reference.scan(text);
            prop_assert_eq!(&whole.text, &expected);
            prop_assert_eq!(by_name(&whole.findings), tally(names));
            prop_assert_eq!(stream_text(&set, &split(text, &lengths)), (expected, whole.findings));
        }
    }

    #[test]
    fn every_split_of_a_short_text_gives_the_same_result((_, set) in rule_sets(), text in text(8)) {
        let whole = set.scan(&text);
        let starts: Vec<_> = text.char_indices().map(|(offset, _)| offset).skip(1).collect();
        for choice in 0..1_u32 << starts.len() {
            let cuts = starts.iter().enumerate().filter(|(bit, _)| choice >> bit & 1 == 1).map(|(_, cut)| *cut);
            let bounds: Vec<_> = [0].into_iter().chain(cuts).chain([text.len()]).collect();
            let pieces: Vec<_> = bounds.windows(2).map(|pair| &text[pair[0]..pair[1]]).collect();
            let (out, findings) = stream_text(&set, &pieces);
            prop_assert_eq!((out.as_str(), &findings), (&*whole.text, &whole.findings));
        }
    }

    #[test]
    fn a_long_stream_agrees_with_the_whole_text((specs, _) in rule_sets(), text in text(900), lengths in piece_lengths()) {
        let unblocked = |spec: RuleSpec| RuleSpec { action: spec.action.max(Action::Mask), ..spec };
        let set = compile(&specs.into_iter().map(unblocked).collect::<Vec<_>>());
        let whole = set.scan(&text);
        prop_assert_eq!(stream_text(&set, &split(&text, &lengths)), (whole.text.into_owned(), whole.findings));
    }

    #[test]
    fn built_in_detectors_agree_on_whole_and_damaged_samples(
        actions in vec(select(&ACTIONS[..]), 5),
        text in damaged_samples(),
        lengths in piece_lengths(),
    ) {
        let specs = builtin_specs(Action::Mask).into_iter().zip(actions).map(|(spec, action)| RuleSpec { action, ..spec });
        let set = compile(&specs.collect::<Vec<_>>());
        let whole = set.scan(&text);
        let json = set.scan_json(&text);
        let pieces = split(&text, &lengths);
        prop_assert_eq!(stream_text(&set, &pieces), (whole.text.into_owned(), whole.findings));
        prop_assert_eq!(stream_json(&set, &pieces), (json.text.into_owned(), json.findings));
    }

    #[test]
    fn an_escaped_text_is_scanned_as_its_decoded_form((_specs, set) in rule_sets(), value in json_scalar()) {
        let decode = |json: &str| match json.strip_prefix('"') {
            Some(_string) => format!("\"{}\"", serde_json::from_str::<String>(json).unwrap()),
            None => json.to_owned(),
        };
        let scanned = set.scan_escaped(&value, true);
        let decoded = decode(&value);
        let expected = set.scan(&decoded);
        let written = if value.starts_with('"') { &scanned.text } else { scanned.text.trim_matches('"') };
        // The quotes may be masked or cut off, so the pieces between them are decoded.
        let (mut text, mut rest) = (String::new(), format!("{written}."));
        while !rest.is_empty() {
            rest = json::escape::unescape_json(&rest, &mut text).to_owned();
            text.extend((!rest.is_empty()).then_some('"'));
        }
        prop_assert_eq!((text, scanned.findings), (format!("{}.", expected.text), expected.findings));
    }

    #[test]
    fn an_escaped_number_is_masked_as_a_number_of_json_is((_specs, set) in rule_sets(), value in json_scalar()) {
        let expected = set.scan_json(&value);
        if value.parse::<f64>().is_ok() && expected.findings.blocked_by().is_none() {
            prop_assert_eq!(set.scan_escaped(&value, true), expected);
        }
    }

    #[test]
    fn json_is_scanned_as_the_reference_scans_its_decoded_values(
        (specs, set) in rule_sets(),
        values in vec(json_scalar(), 1..6),
        lengths in piece_lengths(),
    ) {
        let json = format!("[ {}]", values.join(" ,"));
        let whole = set.scan_json(&json);
        prop_assert_eq!(stream_json(&set, &split(&json, &lengths)), (whole.text.to_string(), whole.findings.clone()));

        let reference = Reference::new(&specs);
        let mut all_names = Vec::new();
        let mut expected = Vec::new();
        for raw in &values {
            let value: Value = serde_json::from_str(raw).unwrap();
            let text = value.as_str().unwrap_or(raw);
            let (masked, names) = reference.scan(text);
            expected.push(if masked == text { value } else { masked.into() });
            all_names.extend(names);
            if specs.iter().any(|spec| spec.action == Action::Block && all_names.contains(&spec.name.as_str())) {
                break;
            }
        }
        prop_assert_eq!(by_name(&whole.findings), tally(all_names));
        if whole.findings.blocked_by().is_none() {
            prop_assert_eq!(serde_json::from_str::<Vec<Value>>(&whole.text).unwrap(), expected);
        }
    }
}

#[test]
fn damaged_json_is_scanned_alike_in_pieces_and_stays_valid_if_it_was() {
    let documents = [
        r#"{"to": ["alice\u0040example.com", "\ud83d\ude00\n+1 415 555 0132"], "card": 4111111111111111, "ok": true}"#,
        r#"[{"a":-1.5e+10,"b":null},"DE89 3704 0044 0532 0130 00\\","\"x\"", 378282246310005 ]"#,
    ];
    let masking = builtins(Action::Mask);
    let observing = builtins(Action::Observe);
    let is_valid = |json: &str| serde_json::from_str::<serde::de::IgnoredAny>(json).is_ok();
    fuzzing::check_text(&documents, |json| {
        let whole = masking.scan_json(json);
        let pieces = split(json, &[1]);
        assert!(is_valid(&whole.text) || !is_valid(json));
        assert_eq!(stream_json(&masking, &pieces), (whole.text.into_owned(), whole.findings));
        assert_eq!(stream_json(&observing, &pieces).0, json);
    });
}

#[test]
fn a_value_is_masked_at_each_level_of_escaping_and_no_prefix_reveals_it() {
    let set = builtins(Action::Mask);
    let mut text = r#"{"to": "\ud83d\ude00 ann\u0040example.com", "name": "M\u00fcller"}"#.to_owned();
    let mut expected = r#"{"to": "\ud83d\ude00 [EMAIL]", "name": "M\u00fcller"}"#.to_owned();
    for level in 1..=3 {
        let scanned = set.scan_escaped(&text, true);
        assert_eq!(scanned.text, expected, "level {level}");
        assert_eq!(by_name(&scanned.findings), tally(vec!["email"]), "level {level}");
        for end in 0..=text.len() {
            let released = set.scan_escaped(&text[..end], false).text;
            assert!(expected.starts_with(&*released), "{} gave {released}", &text[..end]);
        }
        [text, expected] = [text, expected].map(|inner| serde_json::json!({ "result": inner }).to_string());
    }
}

#[test]
fn a_damaged_pattern_is_refused_or_scans_alike_in_pieces() {
    let sources = [r"\bEMP-\d{2,6}\b", r"(?i)(?:a|é[\w.]{1,3})$", r"(?x) [^\D1] \B . # note"];
    let text = "EMP-123 Éa. 2a\n";
    fuzzing::check_text(&sources, |source| match RuleSet::compile(&[pattern("p", source, Action::Mask)]) {
        Ok(set) => assert_eq!(stream_text(&set, &split(text, &[1])).0, set.scan(text).text),
        Err(errors) => assert_eq!(errors.len(), 1),
    });
}

fn text(max_chars: usize) -> impl Strategy<Value = String> {
    vec(select(&CHARACTERS[..]), 0..=max_chars).prop_map(String::from_iter)
}

/// Pieces may be empty.
fn piece_lengths() -> impl Strategy<Value = Vec<usize>> {
    (vec(0..9_usize, 0..6), 1..4_usize).prop_map(|(lengths, last)| [lengths, vec![last]].concat())
}

fn rule_sets() -> impl Strategy<Value = (Vec<RuleSpec>, RuleSet)> {
    let entries =
        ["a", "b", "ab", "a b", "b a", "é", "aé", "a\"", "\"b", "😀", "1 1", "bb"].map(String::from);
    let words = vec(select(entries.to_vec()), 1..4).prop_map(guardrails::Detector::Words);
    let detector = prop_oneof![1 => words, 3 => pattern_source().prop_map(guardrails::Detector::Pattern)];
    vec((detector, select(&ACTIONS[..])), 1..5).prop_filter_map("a pattern is refused", |rules| {
        let named = (0..)
            .zip(rules)
            .map(|(number, (detector, action))| rule(&format!("r{number}"), detector, action));
        let specs: Vec<_> = named.collect();
        let set = RuleSet::compile(&specs)
            .map_err(|errors| assert_eq!(errors[0].reason, SpecError::NonAsciiBoundary));
        Some((specs, set.ok()?))
    })
}

fn pattern_source() -> impl Strategy<Value = String> {
    let atoms = ["a", "b", "[ab]", "é", "(?i:a)", "[^a]", ".", "[0-9]", r"\s", "(?:ab|b)", "(?:a|aab)", "😀"];
    let counts = ["", "", "", "?", "{2}", "{1,3}", "{0,4}"];
    let looks = ["", "", "", "", "", r"(?-u:\b)", r"(?-u:\B)", "(?m:^)", "(?m:$)"];
    let repeated = || vec((select(atoms.to_vec()), select(counts.to_vec())), 0..2);
    let look = || select(looks.to_vec());
    (look(), repeated(), select(atoms.to_vec()), repeated(), look()).prop_map(
        |(first, before, atom, after, last)| {
            let join =
                |parts: Vec<(&str, &str)>| parts.iter().flat_map(|part| [part.0, part.1]).collect::<String>();
            format!("{first}{}{atom}{}{last}", join(before), join(after))
        },
    )
}

/// Samples and their starts, joined by text that may extend or spoil them.
fn damaged_samples() -> impl Strategy<Value = String> {
    let values: Vec<_> = samples::all().into_iter().map(|(value, _)| value).collect();
    let joints = ["", " ", " ", "\n", r"\n", ".", "-", "_", "@", "1", "a", "é", "\"", "\\", ", "];
    let part = (select(values), proptest::option::weighted(0.3, any::<Index>()), select(joints.to_vec()));
    let damage = |(value, cut, joint): (String, Option<Index>, &str)| {
        let kept = cut.map_or(value.len(), |cut| cut.index(value.len()));
        value.chars().take(kept).chain(joint.chars()).collect::<String>()
    };
    vec(part.prop_map(damage), 1..10).prop_map(|parts| parts.concat())
}

/// A number, or a string in which any character may be escaped.
fn json_scalar() -> impl Strategy<Value = String> {
    let encode = |(character, is_escaped): (char, bool)| match character {
        _ if is_escaped => {
            character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")).collect()
        }
        '"' | '\n' => character.escape_default().to_string(),
        _ => character.to_string(),
    };
    let character = (select(&CHARACTERS[..]), proptest::bool::weighted(0.3)).prop_map(encode);
    let string = vec(character, 0..16).prop_map(|characters| format!("\"{}\"", characters.concat()));
    prop_oneof![4 => string, 1 => select(vec!["1", "-11", "1.25", "0", "11e1"]).prop_map(String::from)]
}

fn by_name(findings: &Findings) -> BTreeMap<&str, u64> {
    crate::counts(findings).into_iter().collect()
}

fn tally(names: Vec<&str>) -> BTreeMap<&str, u64> {
    let mut counts = BTreeMap::new();
    names.into_iter().for_each(|name| *counts.entry(name).or_default() += 1);
    counts
}
