//! The messages of external guards.

use std::collections::BTreeMap;

use guardrails::external::ResponseError;
use guardrails::external::litellm::{GuardRequest, InputType, MAX_REASON_BYTES, ToolCall, Verdict};
use guardrails::external::moderation::ModerationRequest;
use guardrails::external::presidio::AnalyzeRequest;
use serde_json::{Value, json};

const TEXTS: [&str; 2] = ["Hello", "I am Zoë"];

/// Its first character has four bytes and two UTF-16 units, but is one code point.
const ANALYZED: AnalyzeRequest<'_> =
    AnalyzeRequest {
        text: "😀 Zoë, zoe@example.com", language: "en", entities: &[], score_threshold: None
    };

#[test]
fn a_litellm_request_has_the_fields_of_that_api() {
    let parameters = json!({"level": 2});
    let request = GuardRequest {
        input_type: InputType::Response,
        tool_calls: &[ToolCall { id: "c1", name: "send", arguments: "{}" }],
        model: Some("chat"),
        call_id: Some("r1"),
        tenant: Some("acme"),
        parameters: parameters.as_object(),
        ..guard_request()
    };
    let expected = json!({
        "input_type": "response", "litellm_call_id": "r1", "litellm_trace_id": null, "model": "chat",
        "texts": TEXTS, "images": null, "tools": null, "structured_messages": null, "request_headers": null,
        "tool_calls": [{"id": "c1", "type": "function", "function": {"name": "send", "arguments": "{}"}}],
        "request_data": {"user_api_key_team_id": "acme"},
        "additional_provider_specific_params": {"level": 2},
    });
    assert_eq!(parsed(&request.body()), expected);
}

#[test]
fn a_litellm_guard_passes_blocks_or_rewrites() {
    let rewritten = Verdict::Rewrite(vec!["Hello".to_owned(), "I am X".to_owned()]);
    let long_reason = Some("é".repeat(MAX_REASON_BYTES / 2));
    let cases = [
        (json!({"action": "NONE", "texts": null, "images": [], "unknown": 1}), Verdict::Pass),
        (json!({"action": "GUARDRAIL_INTERVENED", "texts": TEXTS}), Verdict::Pass),
        (json!({"action": "GUARDRAIL_INTERVENED", "texts": ["Hello", "I am X"]}), rewritten.clone()),
        (json!({"action": "NONE", "texts": ["Hello", "I am X"]}), rewritten),
        (json!({"action": "BLOCKED", "texts": ["one"]}), Verdict::Block(None)),
        (
            json!({"action": "BLOCKED", "blocked_reason": "é".repeat(MAX_REASON_BYTES)}),
            Verdict::Block(long_reason),
        ),
    ];
    for (body, verdict) in cases {
        let response = guard_request().parse_response(&bytes(&body)).unwrap();
        assert_eq!((response.verdict, response.holdback_chars), (verdict, vec![0, 0]), "{body}");
    }
    let holding = bytes(&json!({"action": "NONE", "stream_holdback_chars": [0, 3]}));
    assert_eq!(guard_request().parse_response(&holding).unwrap().holdback_chars, [0, 3]);
}

#[test]
fn a_litellm_guard_may_change_a_text_in_a_message_or_a_call_but_nothing_else() {
    let message = |text: &str| json!({"role": "user", "content": text});
    let call = |name: &str, text: &str| json!([{"function": {"name": name, "arguments": json!({"a": text}).to_string()}}]);
    let request = GuardRequest {
        messages: &[message("Hello")],
        tool_calls: &[ToolCall { id: "c1", name: "send", arguments: r#"{"a": "Hello"}"# }],
        tools: &[json!({"type": "web_search"})],
        ..guard_request()
    };
    let rewritten = Ok(Verdict::Rewrite(vec!["Hi".to_owned(), TEXTS[1].to_owned()]));
    for (field, value, verdict) in [
        ("structured_messages", json!([message("Hello")]), Ok(Verdict::Pass)),
        ("structured_messages", json!([message("Hi")]), rewritten.clone()),
        ("tool_calls", call("send", "Hi"), rewritten),
        ("tool_calls", call("other", "Hello"), Err(ResponseError::UnsupportedChange)),
        ("tools", json!([{"type": "other"}]), Err(ResponseError::UnsupportedChange)),
    ] {
        let response =
            request.parse_response(&bytes(&json!({"action": "GUARDRAIL_INTERVENED", field: value})));
        assert_eq!(response.map(|response| response.verdict), verdict, "{value}");
    }
}

#[test]
fn presidios_masks_keep_json_valid_and_placeholders_whole() {
    let mut placeholders = guardrails::Placeholders::new([1; 32]);
    let placeholder = placeholders.add("[EMAIL]", "zoe@example.com");
    for (text, start, end, masked) in [
        (r#"{"n": 4111, "m": 1}"#, 6, 10, r#"{"n": "[X]", "m": 1}"#),
        (r#"["Ann", "Lee\nJr"]"#, 2, 13, r#"["[X]", "[X]\nJr"]"#),
        ("4111", 0, 4, "[X]"),
        ("Zoe,$", 0, 9, "[X]$"),
    ] {
        let text = text.replace('$', &placeholder);
        let spans = bytes(&json!([{"entity_type": "X", "start": start, "end": end, "score": 1}]));
        let mut analysis = AnalyzeRequest { text: &text, ..ANALYZED }.parse_response(&spans).unwrap();
        analysis.skip_placeholders(&placeholders);
        assert_eq!(analysis.masked(), masked.replace('$', &placeholder));
    }
}

#[test]
fn nonsense_from_a_litellm_guard_is_an_error_without_its_text() {
    let wrong_count = ResponseError::WrongCount { sent: 2, received: 1 };
    let cases = [
        ("<html>Zoë</html>", ResponseError::NotJson),
        ("{}", ResponseError::WrongShape { line: 1, column: 2 }),
        (r#"{"action":"NONE","texts":"Zoë"}"#, ResponseError::WrongShape { line: 1, column: 31 }),
        (r#"{"action":"Zoë"}"#, ResponseError::UnknownAction),
        (r#"{"action":"GUARDRAIL_INTERVENED","texts":["Zoë"]}"#, wrong_count),
        (r#"{"action":"NONE","stream_holdback_chars":[1]}"#, wrong_count),
        (r#"{"action":"GUARDRAIL_INTERVENED"}"#, ResponseError::UnsupportedChange),
        (r#"{"action":"NONE","images":["other"]}"#, ResponseError::UnsupportedChange),
        (r#"{"action":"NONE","structured_messages":[{}]}"#, ResponseError::UnsupportedChange),
    ];
    for (body, error) in cases {
        assert_eq!(guard_request().parse_response(body.as_bytes()), Err(error), "{body}");
    }
}

#[test]
fn moderation_follows_the_models_flags_or_the_thresholds() {
    let body = bytes(&json!({"id": "modr-1", "results": [
        {"flagged": false, "categories": {"hate": false, "illicit": null}, "category_scores": {"hate": 0.3}},
        {"flagged": true, "categories": {"hate": false, "self-harm/intent": true}, "category_scores": {"hate": 0.1}},
    ]}));
    assert_eq!(moderate(&[], &body), Ok(json!([[], ["self-harm/intent"]])));
    assert_eq!(moderate(&[("hate", 0.3)], &body), Ok(json!([["hate"], ["self-harm/intent"]])));
    let lenient = json!({"flagged": true, "categories": {"hate": true}, "category_scores": {"hate": 0.6}});
    assert_eq!(
        moderate(&[("hate", 0.9)], &bytes(&json!({"results": [lenient, lenient]}))),
        Ok(json!([[], []]))
    );
    assert_eq!(moderate(&[("illicit", 0.3)], &body), Err(ResponseError::MissingScore));
    let bare = br#"{"results": [{"flagged": true}, {"flagged": false}]}"#;
    assert_eq!(moderate(&[], bare), Ok(json!([["unspecified"], []])));
    let request = ModerationRequest { model: "guard", texts: &TEXTS, thresholds: &BTreeMap::new() };
    assert_eq!(parsed(&request.body()), json!({"model": "guard", "input": TEXTS}));
}

#[test]
fn nonsense_from_a_moderation_model_is_an_error() {
    let twice = |result: Value| bytes(&json!({"results": [result, result]}));
    assert_eq!(moderate(&[], br#"{"results":[]}"#), Err(ResponseError::WrongCount { sent: 2, received: 0 }));
    assert!(matches!(moderate(&[], &twice(json!({}))), Err(ResponseError::WrongShape { .. })));
    let bad_label = twice(json!({"flagged": true, "categories": {"zoe@example.com": true}}));
    assert_eq!(moderate(&[], &bad_label), Err(ResponseError::BadLabel));
    let bad_score = twice(json!({"flagged": false, "category_scores": {"hate": -1}}));
    assert_eq!(moderate(&[("hate", 0.5)], &bad_score), Err(ResponseError::BadScore));
}

#[test]
fn a_presidio_request_leaves_out_absent_fields() {
    assert_eq!(parsed(&ANALYZED.body()), json!({"text": ANALYZED.text, "language": "en"}));
    let narrowed =
        AnalyzeRequest { entities: &["PERSON".to_owned()], score_threshold: Some(0.5), ..ANALYZED };
    let expected =
        json!({"text": ANALYZED.text, "language": "en", "entities": ["PERSON"], "score_threshold": 0.5});
    assert_eq!(parsed(&narrowed.body()), expected);
}

#[test]
fn presidios_code_points_become_bytes_and_overlaps_merge() {
    let body = bytes(&json!([
        span("URL", 11, 22, 0.5),
        span("EMAIL_ADDRESS", 7, 22, 1.0),
        span("PERSON", 2, 5, 0.85)
    ]));
    let analysis = ANALYZED.parse_response(&body).unwrap();
    let found: Vec<_> = analysis.spans().iter().map(|span| &ANALYZED.text[span.bytes.clone()]).collect();
    assert_eq!(found, ["Zoë", "zoe@example.com", "example.com"]);
    assert_eq!(analysis.masked(), "😀 [PERSON], [EMAIL_ADDRESS]");
    let certain = AnalyzeRequest { score_threshold: Some(0.9), ..ANALYZED };
    assert_eq!(certain.parse_response(&body).unwrap().masked(), "😀 Zoë, [EMAIL_ADDRESS]");
    assert_eq!(ANALYZED.parse_response(b"[]").unwrap().masked(), ANALYZED.text);
}

#[test]
fn nonsense_from_presidio_is_an_error() {
    let cases = [
        (span("PERSON", 7, 23, 0.5), ResponseError::BadSpan { index: 1 }),
        (span("PERSON", 5, 2, 0.5), ResponseError::BadSpan { index: 1 }),
        (span("PERSON", 2, 2, 0.5), ResponseError::BadSpan { index: 1 }),
        (span("PERSON", 2, 5, 1.5), ResponseError::BadScore),
        (span("\"Zoë\"", 2, 5, 0.5), ResponseError::BadLabel),
    ];
    for (bad, error) in cases {
        let body = bytes(&json!([span("PERSON", 2, 5, 0.85), bad]));
        assert_eq!(ANALYZED.parse_response(&body).err(), Some(error));
    }
    let failure = ANALYZED.parse_response(br#"{"error": "No text provided"}"#).err();
    assert!(matches!(failure, Some(ResponseError::WrongShape { .. })));
}

#[test]
fn a_damaged_response_is_an_error_or_fits_the_request() {
    let responses = [
        json!({"action": "GUARDRAIL_INTERVENED", "texts": ["a", "b"], "stream_holdback_chars": [1, 2]}),
        json!({"results": [{"flagged": true, "categories": {"hate": true}}, {"flagged": false}]}),
        json!([span("PERSON", 2, 5, 0.85), span("URL", 11, 22, 0.5)]),
    ];
    fuzzing::check(&responses.each_ref().map(bytes), |body| {
        if let Ok(response) = guard_request().parse_response(body) {
            assert_eq!(response.holdback_chars.len(), TEXTS.len());
            assert!(!matches!(response.verdict, Verdict::Rewrite(texts) if texts.len() != TEXTS.len()));
        }
        if let Ok(results) = moderate(&[], body) {
            assert_eq!(results.as_array().unwrap().len(), TEXTS.len());
        }
        if let Ok(analysis) = ANALYZED.parse_response(body) {
            assert!(analysis.spans().iter().all(|span| ANALYZED.text.get(span.bytes.clone()).is_some()));
        }
    });
}

fn guard_request() -> GuardRequest<'static> {
    GuardRequest { texts: &TEXTS, ..GuardRequest::default() }
}

fn moderate(thresholds: &[(&str, f64)], body: &[u8]) -> Result<Value, ResponseError> {
    let thresholds = thresholds.iter().map(|(name, score)| (name.to_string(), *score)).collect();
    let request = ModerationRequest { model: "guard", texts: &TEXTS, thresholds: &thresholds };
    request.parse_response(body).map(|categories| json!(categories))
}

fn span(entity_type: &str, start: usize, end: usize, score: f64) -> Value {
    json!({"analysis_explanation": null, "entity_type": entity_type, "start": start, "end": end, "score": score})
}

fn bytes(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn parsed(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap()
}
