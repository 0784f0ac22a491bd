//! Compares outlines with `serde_json`, and scans of an outline with scans of its body.

use base::Tokens;
use fearless_simd::{Level, dispatch};
use proptest::prelude::*;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use wire::catalog::Operation;

use super::*;
use crate::openai::{DisabledFeatures, RequestPatch, scan_call, scan_outlined};
use crate::{ClientApi, PassthroughRequest, UnconvertedPart, UrlParams};

const LINE: &str = "a \"quoted\" café\\path,\r\n\t漢字 😀 \u{1} and: {more} ";

/// Outlines a body of any length.
fn outlined(body: &[u8]) -> OutlinedJson {
    OutlinedJson { outline: Outline::of(body).map(Arc::new), body: Bytes::copy_from_slice(body) }
}

fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<&RawValue>(text).is_ok()
}

fn samples() -> Vec<String> {
    let (text, data) = (LINE.repeat(14), "UklGRiQA".repeat(100));
    let call = json!({"id": "c", "function": {"name": "f", "arguments": json!({"text": text}).to_string()}});
    let parts = json!([
        {"type": "text", "text": text, "cache_control": {"ttl": "1h"}},
        {"type": "image_url", "image_url": {"url": format!("data:image/png;base64,{data}")}},
        {"type": "input_audio", "input_audio": {"data": data}},
        {"type": "file", "file": {"file_data": data}},
    ]);
    let agent = json!({
        "messages": [{"role": "assistant", "tool_calls": [call]}, {"role": "tool", "content": text}],
        "n": 2, "stream": true, "stream_options": {"other": 1},
        "tools": [{"type": "function", "function": {"description": text}}],
        "max_tokens": 900, "reasoning_effort": "high", "model": "m",
    });
    let media = json!({"model": "m", "messages": [{"role": "user", "content": parts}], "stream": true, "max_tokens": 9});
    let gemini = json!({"contents": [{"parts": [{"text": text}]}], "generationConfig": {"topK": 1}});
    let escaped = r"\ud83d\ude00\u00e9\/".repeat(50);
    let escaped =
        format!(r#" {{"messages":[{{"content" : "{escaped}"}}],"model":"m","stream_options":null}}"#);
    vec![agent.to_string(), format!("{media:#}"), gemini.to_string(), escaped]
}

/// Asserts that each value of the outline has the same value of the body as its original.
fn assert_originals(json: &OutlinedJson, value: &RawValue, expected: &Value) {
    assert_eq!(&serde_json::from_slice::<Value>(json.original(value.get().as_bytes())).unwrap(), expected);
    if let Some(items) = expected.as_array() {
        let values: Vec<&RawValue> = serde_json::from_str(value.get()).unwrap();
        values.iter().zip(items).for_each(|(value, item)| assert_originals(json, value, item));
    } else if expected.is_object() {
        let members: std::collections::BTreeMap<String, &RawValue> =
            serde_json::from_str(value.get()).unwrap();
        members.iter().for_each(|(name, value)| assert_originals(json, value, &expected[name]));
    }
}

#[test]
fn an_outline_is_json_exactly_if_its_body_is_and_leads_back_to_it() {
    assert!(samples().iter().all(|sample| outlined(sample.as_bytes()).is_shortened()));
    fuzzing::check(&samples(), |body| {
        let json = outlined(body);
        assert_eq!(is_json(json.outline()), is_json(body));
        if let Ok(expected) = serde_json::from_slice::<Value>(body) {
            serde_json::from_slice::<Value>(json.outline()).unwrap();
            assert_originals(&json, serde_json::from_slice(json.outline()).unwrap(), &expected);
        }
    });
}

#[test]
fn a_scan_of_the_outline_gives_the_result_or_the_error_of_a_scan_of_the_body() {
    let off = DisabledFeatures { tools: true, choices: true, reasoning: true };
    let patch = RequestPatch { model: Some("other"), include_usage: true, cap: Some(Tokens(5)), off };
    fuzzing::check(&samples(), |body| {
        let json = outlined(body);
        let scanned = scan_outlined(Operation::Chat, &json);
        assert_eq!(scanned, scan_call(Operation::Chat, json.body()));
        if let Ok(scanned) = scanned {
            let expected = scan_call(Operation::Chat, json.outline()).unwrap().patch(json.outline(), &patch);
            assert_eq!(scanned.patch_outline(&json, &patch), expected);
        }
        for api in [ClientApi::Anthropic, ClientApi::Gemini, ClientApi::Responses] {
            let (place, part) = (UrlParams::default(), UnconvertedPart::All);
            assert_eq!(
                PassthroughRequest::scan_outlined(api, place, &json, part),
                PassthroughRequest::scan(api, place, body, part)
            );
        }
    });
}

#[test]
fn only_long_contents_of_long_bodies_are_shortened() {
    let long = "x".repeat(MIN_BODY_BYTES);
    let outline = |body: String| OutlinedJson::new(body.into()).outline().clone();
    assert_eq!(
        outline(format!(r#"{{"text":"{long}"}}"#)),
        format!(r#"{{"text":"{}..."}}"#, &long[..HEAD_BYTES])
    );
    assert_eq!(outline(format!(r#"{{"arguments":"{long}"}}"#)), r#"{"arguments":"{}"}"#);
    for kept in [
        format!(r#"{{"text":"{}"}}"#, &long[..MIN_BODY_BYTES / 2 + 1]),
        format!(r#"{{"model":"{long}"}}"#),
        format!(r#"{{"a":"text","{long}":1}}"#),
        format!(r#"["text","{long}"]"#),
        format!(r#":"{long}""#),
        format!(r#"{{"text":"{long}","user":"{long}"}}"#),
    ] {
        assert_eq!(outline(kept.clone()), kept);
    }
}

fn assert_validated_as_by_serde_json(contents: &[u8]) {
    let text = [b"\"", contents].concat();
    let mut values = serde_json::Deserializer::from_slice(&text).into_iter::<serde::de::IgnoredAny>();
    let expected = values.next().unwrap().ok().map(|_string| values.byte_offset() - 2);
    assert_eq!(strings::validated_len(contents), expected, "{}", contents.escape_ascii());
    let on_oldest_cpus = dispatch!(Level::baseline(), simd => strings::validate(simd, contents));
    assert_eq!(on_oldest_cpus, expected, "{}", contents.escape_ascii());
}

#[test]
fn every_byte_is_validated_as_by_serde_json_at_the_ends_of_blocks() {
    for offset in (0..3).chain(58..67).chain(252..258).chain(380..386) {
        for byte in 0..=u8::MAX {
            for before in [&b""[..], b"\\", b"\\\\", b"\\\\\\", b"\\u00a"] {
                for after in [&b""[..], b"00e9\"\\x"] {
                    assert_validated_as_by_serde_json(
                        &[&vec![b'x'; offset], before, &[byte], after].concat(),
                    );
                }
            }
        }
    }
}

proptest! {
    #[test]
    fn runs_of_escapes_are_validated_as_by_serde_json(
        contents in r#"((\\\\){1,70}|\\["/bfnrt]|\\u[0-9a-fA-F]{4}|[n-u ]{1,70}|x{330}|é){0,20}[\\\x00-\x1f]?[n-z]?"[\\"x]{0,70}"#,
    ) {
        assert_validated_as_by_serde_json(contents.as_bytes());
    }

    #[test]
    fn a_head_is_a_start_of_the_decoded_text(text in r#"([aé漢😀]|\\n|\\\\|\\u00e9|\\ud83d\\uDE00|ud){0,12}"#, min in 0_usize..40) {
        let decode = |text: &str| serde_json::from_str::<String>(&format!("\"{text}\"")).unwrap();
        let head = &text[..strings::head_len(text.as_bytes(), min)];
        prop_assert!(decode(&text).starts_with(&decode(head)));
        prop_assert!(head.len() >= min.min(text.len()) && head.len() < min + 12);
    }
}
