//! Mutated bodies and streams.

use content::{ContentError, GateMode, RuleScanner, TextCollector, list_texts};
use dialect::ClientApi;
use guardrails::Action::Mask;

use crate::prompts::{INSERTIONS, with_prompt, without_insertion};
use crate::samples::{FORMATS, Part, builtins, client_events, pieces};
use crate::{MAIL, REQUEST, bodies, bytes, filter, gate, joined};

#[test]
fn valid_json_is_read_and_stays_valid_without_its_values() {
    let set = builtins(Mask);
    fuzzing::check(&bodies::REQUESTS.map(|body| body.replace('$', &format!("<{MAIL}>"))), |input| {
        match RuleScanner::new(vec![set.clone()]).scan_body(REQUEST, &bytes(input)) {
            Ok(masked) => {
                let masked = masked.unwrap_or_else(|| bytes(input));
                assert!(is_json(&masked) || !is_json(input));
                let texts = list_texts(REQUEST, &masked).unwrap();
                assert!(texts.iter().all(|text| !text.text.contains(&format!("<{MAIL}>"))));
            }
            Err(error) => {
                assert!(error != ContentError::Uninspectable("it is not valid JSON") || !is_json(input));
            }
        }
    });
}

#[test]
fn an_accepted_request_has_the_prompt_once() {
    fuzzing::check(&INSERTIONS.map(|(_api, template)| without_insertion(template)), |input| {
        for inserted in ClientApi::ALL.into_iter().flat_map(|api| with_prompt(api, &bytes(input), "RULES")) {
            assert_eq!(is_json(&inserted), is_json(input));
            assert_eq!(String::from_utf8_lossy(&inserted).matches("RULES").count(), 1);
        }
    });
}

#[test]
fn bytes_after_the_end_of_a_stream_have_one_outcome_however_they_are_read() {
    let sets = [builtins(Mask)];
    for format in FORMATS {
        let reads =
            [joined(&client_events(format, &[Part::Text(pieces(MAIL, &[8]))])), "x".to_owned()].map(bytes);
        let whole = filter(format, &sets, &[bytes(reads.concat())]);
        let split = filter(format, &sets, &reads);
        assert_eq!((whole.result, whole.output), (split.result, split.output));
    }
}

#[test]
fn a_mutated_stream_has_one_outcome_however_it_is_read() {
    let sets = [builtins(Mask)];
    let parts = [
        Part::Reasoning(pieces("so", &[1]), "EqQB"),
        Part::Text(pieces(MAIL, &[8])),
        Part::Call(pieces(r#"{"a":"a@b.cd"}"#, &[8])),
    ];
    for format in FORMATS {
        fuzzing::check(&[joined(&client_events(format, &parts))], |input| {
            let reads: Vec<_> = input.chunks(97).map(bytes).collect();
            let whole = filter(format, &sets, &[bytes(input)]);
            let split = filter(format, &sets, &reads);
            assert_eq!((whole.result, whole.findings), (split.result, split.findings));
            let gated = gate(format, GateMode::Window { chars: 4, overlap_chars: 3 }, &reads, str::to_owned);
            assert!(gated.is_ok() || whole.result.is_err());

            let mut collector = TextCollector::new(40);
            collector.add_events(format, &bytes(input));
            assert!(collector.finish(&[]).texts.iter().map(|text| text.text.len()).sum::<usize>() <= 40);
        });
    }
}

fn is_json(bytes: &[u8]) -> bool {
    fuzzing::json::valid_text(bytes).is_some()
}
