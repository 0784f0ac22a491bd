//! However a stream is split into deltas and reads, its result is that of the whole text.

use content::{ContentError, GateMode, RuleScanner};
use dialect::ClientApi;
use guardrails::Action::{Block, Mask, Observe};
use guardrails::{Detector, RuleSet, RuleSpec};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use crate::samples::{FORMATS, Part, builtins, client_events, defaults, pieces, sse};
use crate::{
    MAIL, RESPONSE, assemble, bytes, check_responses_stream, filter, gate, joined, json, match_count,
    part_texts, payloads, upstream,
};

const FRAGMENTS: [&str; 14] = [
    MAIL,
    "4111 1111 1111 1111",
    "DE89370400440532013000",
    "blue sky",
    "ada@",
    "4111",
    "word",
    " ",
    " ",
    "\n",
    "\"",
    "\\",
    "é😀",
    ".",
];

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_masked_stream_equals_the_masked_response(texts in texts(""), lengths in lengths(), read in 1..400_usize) {
        let words = RuleSpec::new("w", Detector::Words(vec!["blue sky".to_owned()]), Mask);
        let sets = [builtins(Mask), RuleSet::compile(&[words]).unwrap()];
        let expected = expected(&texts, |text| sets[1].scan(&sets[0].scan(text).text).text.into_owned());
        for format in FORMATS {
            let stream = joined(&client_events(format, &parts(&texts, &lengths)));
            let filtered = filter(format, &sets, &stream.as_bytes().chunks(read).map(bytes).collect::<Vec<_>>());
            assert_eq!(part_texts(&assemble(format, &filtered.output)), expected, "{format:?}");
            check_responses_stream(format, &filtered.output);

            let whole = bytes(format.api.write_response(&assemble(format, &stream), &defaults()));
            let mut scanner = RuleScanner::new(sets.to_vec());
            let masked = scanner.scan_body(RESPONSE, &whole).unwrap().unwrap_or(whole);
            assert_eq!(part_texts(&upstream(format.api).read_response(&masked).unwrap()), expected, "{format:?}");
            assert_eq!(match_count(&filtered.findings), match_count(scanner.findings()), "{format:?}");
        }
    }

    #[test]
    fn a_blocked_stream_ends_exactly_before_the_match([text, ..] in texts(""), lengths in lengths()) {
        let sets = [builtins(Block)];
        let whole = sets[0].scan(&text);
        for format in FORMATS {
            let filtered = filter(format, &sets, &client_events(format, &[Part::Text(pieces(&text, &lengths))]));
            assert_eq!(filtered.result.err(), whole.findings.blocked_by().map(|_rule| ContentError::Blocked));
            assert_eq!(part_texts(&assemble(format, &filtered.output)).concat(), whole.text, "{format:?}");
            check_responses_stream(format, &filtered.output);
        }
    }

    #[test]
    fn an_observed_stream_keeps_its_bytes_and_counts_each_match_once(texts in texts(""), lengths in lengths()) {
        let sets = [builtins(Observe)];
        let count = match_count(&texts.each_ref().map(|text| sets[0].scan(text).findings));
        for format in FORMATS {
            let events = client_events(format, &parts(&texts, &lengths));
            let filtered = filter(format, &sets, &events);
            assert_eq!((filtered.output, match_count(&filtered.findings)), (joined(&events), count));
        }
    }

    #[test]
    fn a_gate_changes_every_value_that_fits_its_overlap(texts in texts(", "), lengths in lengths(), chars in 1..40_usize) {
        let set = builtins(Mask);
        let guard = |text: &str| set.scan(text).text.into_owned();
        for format in FORMATS {
            let events = client_events(format, &parts(&texts, &lengths));
            assert_eq!(gate(format, GateMode::Whole, &events, str::to_owned), Ok(joined(&events)));
            for mode in [GateMode::Whole, GateMode::Window { chars, overlap_chars: 22 }] {
                let output = gate(format, mode, &events, guard).unwrap();
                assert_eq!(part_texts(&assemble(format, &output)), expected(&texts, guard), "{format:?} {mode:?}");
                check_responses_stream(format, &output);
            }
        }
    }
}

#[test]
fn keys_that_masks_make_equal_are_numbered_within_their_object() {
    let template = r#"{"$1": {"$2": "\\", "a\"": "$3"}, "$4": [{"$5": 1}, "$6", "$7"], "$8": 3}"#;
    let fill = |value: &dyn Fn(usize) -> String| {
        (1..=8).fold(template.to_owned(), |text, n| text.replace(&format!("${n}"), &value(n)))
    };
    let arguments = fill(&|n| format!("user{n}@example.com"));
    let suffix = |n| match n {
        4 => " 2",
        8 => " 3",
        _first => "",
    };
    let expected = [json(fill(&|n| format!("[EMAIL]{}", suffix(n)))).to_string()];
    let sets = [builtins(Mask)];
    for (format, length) in FORMATS.into_iter().flat_map(|format| [1, 7, 999].map(|length| (format, length)))
    {
        let events = client_events(format, &[Part::Call(pieces(&arguments, &[length]))]);
        let by_rule = filter(format, &sets, &events).output;
        let by_guard =
            gate(format, GateMode::Whole, &events, |text| sets[0].scan(text).text.into_owned()).unwrap();
        for output in [by_rule, by_guard] {
            assert_eq!(part_texts(&assemble(format, &output)), expected, "{format:?}");
            check_responses_stream(format, &output);
        }
        let whole = bytes(format.api.write_response(&assemble(format, &joined(&events)), &defaults()));
        let masked = RuleScanner::new(sets.to_vec()).scan_body(RESPONSE, &whole).unwrap().unwrap();
        assert_eq!(part_texts(&upstream(format.api).read_response(&masked).unwrap()), expected, "{format:?}");
    }
}

#[test]
fn keys_that_a_call_repeats_are_numbered_alike_in_every_split() {
    let arguments = format!(r#"{{"a":1,"a":2,"to":"{MAIL}","b":3,"b":4}}"#);
    let expected = r#"{"a":1,"a":2,"to":"[EMAIL]","b":3,"b 2":4}"#;
    let sets = [builtins(Mask)];
    let format = sse(ClientApi::Openai);
    for length in 1..=arguments.len() {
        let events = client_events(format, &[Part::Call(pieces(&arguments, &[length]))]);
        let streamed: String = payloads(format, &filter(format, &sets, &events).output)
            .iter()
            .filter_map(|event| event.pointer("/choices/0/delta/tool_calls/0/function/arguments")?.as_str())
            .collect();
        assert_eq!(streamed, expected, "pieces of {length}");
    }
    let response = |arguments: &str| {
        let message = serde_json::json!({"tool_calls": [{"function": {"arguments": arguments}}]});
        bytes(serde_json::json!({"choices": [{"message": message}]}).to_string())
    };
    let whole = RuleScanner::new(sets.to_vec()).scan_body(RESPONSE, &response(&arguments));
    assert_eq!(whole, Ok(Some(response(expected))));
}

#[test]
fn a_short_text_is_masked_in_each_of_its_splits() {
    let text = "é a@b.cd";
    let sets = [builtins(Mask)];
    for cuts in 0..1_u32 << (text.chars().count() - 1) {
        let marked = text
            .chars()
            .enumerate()
            .map(|(at, c)| format!("{c}{}", if cuts >> at & 1 == 1 { "|" } else { "" }));
        let split: Vec<_> = marked.collect::<String>().split('|').map(str::to_owned).collect();
        for format in FORMATS {
            let events =
                client_events(format, &[Part::Reasoning(split.clone(), ""), Part::Text(split.clone())]);
            assert_eq!(
                part_texts(&assemble(format, &filter(format, &sets, &events).output)),
                ["é [EMAIL]"; 2]
            );
        }
    }
}

/// Reasoning, an answer, and the argument of each of two calls.
fn texts(separator: &'static str) -> impl Strategy<Value = [String; 4]> {
    proptest::array::uniform4(
        vec(select(&FRAGMENTS[..]), 1..10).prop_map(move |fragments| fragments.join(separator)),
    )
}

fn lengths() -> impl Strategy<Value = Vec<usize>> {
    vec(1..20_usize, 1..8)
}

fn arguments(text: &str) -> String {
    serde_json::json!({"to": text}).to_string().replace('@', r"\u0040").replace('😀', r"\ud83d\ude00")
}

fn parts([reasoning, answer, first, second]: &[String; 4], lengths: &[usize]) -> [Part; 4] {
    let call = |text| Part::Call(pieces(&arguments(text), lengths));
    [
        Part::Reasoning(pieces(reasoning, lengths), ""),
        Part::Text(pieces(answer, lengths)),
        call(first),
        call(second),
    ]
}

fn expected(texts: &[String; 4], mask: impl Fn(&str) -> String) -> [String; 4] {
    let [reasoning, answer, first, second] = texts.each_ref().map(|text| mask(text));
    [reasoning, answer, json(arguments(&first)).to_string(), json(arguments(&second)).to_string()]
}
