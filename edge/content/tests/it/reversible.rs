//! Reversible masks: whatever the model repeats reaches the client as it was sent.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use content::{RuleScanner, StreamRestorer, mask_known_values, restore_body};
use dialect::{ClientApi, ClientFormat};
use guardrails::Action::Mask;
use guardrails::Placeholders;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::json;

use crate::samples::{FORMATS, Part, agent_request, builtins, client_events, defaults, pieces};
use crate::{
    MAIL, REQUEST, RESPONSE, assemble, bytes, check_responses_stream, joined, json, part_texts, upstream,
};

const PEM: &str = concat!("-----BEGIN PRIVATE", " KEY-----\nq7Zk2Lm9Xw4Rb8Tn3Vc6\n-----END PRIVATE KEY-----");
const URL: &str = "postgres://app:q8Zr!2LmX0v@db.example.com/shop";
const FRAGMENTS: [&str; 12] =
    [MAIL, "zoë@example.org", "4111 1111 1111 1111", PEM, URL, "EMAIL_", "9", " ", " ", "\n", "\"", "é😀"];

thread_local! {
    static PLACEHOLDERS: RefCell<Placeholders> = RefCell::default();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn an_echo_is_restored_in_text_and_calls_but_not_in_reasoning(fragments in vec(select(&FRAGMENTS[..]), 1..8), lengths in vec(1..20_usize, 1..6)) {
        let text = fragments.concat();
        let (seen, placeholders) = mask_text("user", &text, 1);
        let call = |text: &str| json!({"to": text}).to_string();
        let parts = [Part::Reasoning(pieces(&seen, &lengths), "EqQB"), Part::Text(pieces(&seen, &lengths)), Part::Call(pieces(&call(&seen), &lengths))];
        let expected = [seen, text.clone(), call(&text)];
        for format in FORMATS {
            let events = client_events(format, &parts);
            let output = restore(format, &events, &placeholders);
            assert_eq!(part_texts(&assemble(format, &output)), expected, "{format:?}");
            assert!(output.contains("EqQB"));
            let whole = bytes(format.api.write_response(&assemble(format, &joined(&events)), &defaults()));
            let restored = restore_body(RESPONSE, &whole, &placeholders).unwrap().unwrap_or(whole);
            assert_eq!(part_texts(&upstream(format.api).read_response(&restored).unwrap()), expected, "{format:?}");
        }
    }
}

#[test]
fn a_placeholder_depends_only_on_its_value_and_the_key() {
    let (alone, placeholders) = mask_text("user", MAIL, 1);
    let other = mask_text("user", "bob@example.com", 1).0;
    assert_eq!(
        mask_text("tool", r#"["bob@example.com","ada\u0040example.com"]"#, 1).0,
        json!([other, alone]).to_string()
    );
    assert!(alone.starts_with("EMAIL_") && alone != other && alone != mask_text("user", MAIL, 2).0);
    assert_eq!(answered(&format!("{alone} {other}"), &placeholders), format!("{MAIL} {other}"));
}

#[test]
fn a_file_of_json_is_written_back_as_it_was_read() {
    let file = json!({"card": 4_111_111_111_111_111_u64, MAIL: PEM, "url": URL}).to_string();
    let (seen, placeholders) = mask_text("tool", &file, 1);
    assert!(
        json(&seen)["card"].is_u64()
            && ["4111111", "ada@", "q7Zk", "q8Zr"].iter().all(|part| !seen.contains(part)),
        "{seen}"
    );
    let call =
        |file: &str| bytes(json!({"content": [{"type": "tool_use", "input": {"text": file}}]}).to_string());
    assert_eq!(restore_body(RESPONSE, &call(&seen), &placeholders), Ok(Some(call(&file))));
}

#[test]
fn a_restored_value_is_masked_again_where_its_detector_misses_it() {
    for api in ClientApi::ALL {
        let texts = ["It is q8Zr2LmX0v.", "PGPASSWORD=q8Zr2LmX0v psql", "postgres://app:q8Zr2LmX0v@db/shop"];
        let request = agent_request(api, "s", &[texts.map(str::to_owned)]);
        let (masked, placeholders) = mask(&request, 1);
        assert!(!String::from_utf8_lossy(&masked).contains("q8Zr"));
        assert_eq!(restore_body(REQUEST, &masked, &placeholders), Ok(Some(request)));
    }
}

#[test]
fn a_placeholder_that_a_call_interrupts_is_restored() {
    let (seen, placeholders) = mask_text("user", &format!("to {MAIL}."), 1);
    for (format, cut) in FORMATS.into_iter().flat_map(|format| (1..seen.len()).map(move |cut| (format, cut)))
    {
        let parts = [
            Part::Text(pieces(&seen[..cut], &[5])),
            Part::Call(pieces("{}", &[2])),
            Part::Text(pieces(&seen[cut..], &[5])),
        ];
        let output = restore(format, &client_events(format, &parts), &placeholders);
        assert_eq!(
            part_texts(&assemble(format, &output)).concat().replace("{}", ""),
            format!("to {MAIL}."),
            "{format:?} {cut}"
        );
    }
}

#[test]
fn the_fields_that_a_response_repeats_are_restored() {
    let fields = bytes(json!({"instructions": MAIL, "user": MAIL, "metadata": {"owner": MAIL}}).to_string());
    let (masked, placeholders) = mask(&fields, 1);
    assert_eq!(restore_body(RESPONSE, &masked, &placeholders), Ok(Some(fields)));
}

fn mask(request: &Bytes, key: u8) -> (Bytes, Arc<Placeholders>) {
    PLACEHOLDERS.set(Placeholders::new([key; 32]));
    let set = builtins(Mask)
        .reversible(Arc::new(|label, value| PLACEHOLDERS.with_borrow_mut(|all| all.add(label, value))));
    let masked =
        RuleScanner::new(vec![set]).scan_body(REQUEST, request).unwrap().unwrap_or_else(|| request.clone());
    let placeholders = Arc::new(PLACEHOLDERS.take());
    (
        mask_known_values(REQUEST, &::json::IndexedJson::new(masked.clone()), &placeholders)
            .unwrap()
            .apply_or_clone(&masked),
        placeholders,
    )
}

fn mask_text(role: &str, text: &str, key: u8) -> (String, Arc<Placeholders>) {
    let (masked, placeholders) =
        mask(&bytes(json!({"messages": [{"role": role, "content": text}]}).to_string()), key);
    (json(masked)["messages"][0]["content"].as_str().unwrap().to_owned(), placeholders)
}

fn answered(text: &str, placeholders: &Arc<Placeholders>) -> String {
    let output =
        restore(FORMATS[0], &client_events(FORMATS[0], &[Part::Text(pieces(text, &[3]))]), placeholders);
    part_texts(&assemble(FORMATS[0], &output)).concat()
}

fn restore(format: ClientFormat, events: &[Bytes], placeholders: &Arc<Placeholders>) -> String {
    let mut restorer = StreamRestorer::new(format, Arc::clone(placeholders));
    let mut out = Vec::new();
    events.iter().map(Some).chain([None]).for_each(|event| restorer.push(event, &mut out).unwrap());
    let output = String::from_utf8(out).unwrap();
    check_responses_stream(format, &output);
    output
}
