//! Rules on requests and whole responses.

use base::base64;
use content::{BodyKind, ContentError, RuleScanner};
use dialect::{ClientApi, UrlParams};
use guardrails::Action::{Block, Mask, Observe};
use json::index::MAX_VALUES;
use json::shape::MAX_DEPTH;
use wire::catalog::Operation;

use crate::samples::{agent_request, builtins};
use crate::{MAIL, REQUEST, RESPONSE, bytes, json, match_count};

/// `$` stands for a value that is masked, and `%` for one that is kept.
pub(crate) const REQUESTS: [&str; 17] = [
    r#"{ "user" : "%", "n": 1.50, "messages": [ {"role":"user","name":"$","content":"a\n$"}, {"content":"\u00e9"} ] }"#,
    r#"{"messages":[{"refusal":"$","reasoning_content":"$","function_call":{"arguments":"{\"$\":\"$\"}"}}],"prediction":{"content":"$"}}"#,
    r#"{"messages":[{"content":[{"type":"image_url","image_url":{"url":"https://h/?to=%"}},{"type":"text","text":"$"}]}]}"#,
    r#"{"messages":[{"role":"tool","content":{"signature":"$","$":1}}],"chat_template_kwargs":{"signature":"$"}}"#,
    r#"{"messages":[{"content":"$","content":"$","c\u006fntent":"$","Content":"$"}],"m\u0065ssages":["$"],"MESSAGES":["$"]}"#,
    r#"{"messages":[{"content":[{"type":"new","data":"$","url":"$","id":"$","more":[{"status":"$"}]}]}]}"#,
    r#"{"system":"$","messages":[{"content":[{"type":"document","title":"$","source":{"type":"text","media_type":"text/plain","data":"$"}}]}]}"#,
    r#"{"messages":[{"content":[{"type":"text","text":"x","citations":[{"cited_text":"$"}]},{"type":"redacted_thinking","data":"%"}]}]}"#,
    r#"{"messages":[{"content":[{"type":"tool_use","input":{"signature":"$","logprobs":["$"]}},{"type":"tool_result","content":[{"type":"text","text":"$"}]}]}]}"#,
    r#"{"input":[{"type":"custom_tool_call","input":"$"},{"type":"local_shell_call","action":{"command":["mail","$"],"env":{"id":"$"}}}]}"#,
    r#"{"input":[{"type":"reasoning","summary":[{"text":"$"}],"encrypted_content":"gAAA"}],"prompt":{"id":"p","variables":{"name":"$"}}}"#,
    r#"{"tools":[{"type":"mcp","headers":{"from":"%"}},{"description":"$","parameters":{"properties":{"headers":{"enum":["$"]}}}}]}"#,
    r#"{"system_instruction":{"parts":{"text":"$"}},"contents":[{"parts":[{"function_call":{"args":{"a":"$"}}},{"function_response":{"response":{"signature":"$"}}}]}]}"#,
    r#"{"generateContentRequest":{"labels":{"a":"%"},"contents":[{"parts":[{"text":"$","thought":true,"thoughtSignature":"AA=="},{"executableCode":{"code":"$"}}]}]}}"#,
    r#"{"requests":[{"model":"%","title":"$","content":{"parts":[{"text":"$"}]}}]}"#,
    r#"{"query":"$","documents":["$",{"text":"$","signature":"$"}]}"#,
    r#"{"prompt":["$"],"suffix":"$","input":"$","instructions":"$"}"#,
];

#[test]
fn every_text_of_a_request_is_masked_and_all_other_bytes_are_kept() {
    for template in REQUESTS {
        // The frozen outputs need the samples as they are.
        check(REQUEST, &template.replace(r#""user" : "%""#, r#""user" : "$""#));
    }
}

#[test]
fn values_among_settings_are_masked_though_they_look_like_identifiers() {
    for template in [
        r#"{"tools":[{"name":"%","input_schema":{"properties":{"to":{"enum":["$"],"default":"$"},"default":{"type":"%"}}}}]}"#,
        r#"{"response_format":{"json_schema":{"schema":{"const":"$","title":"$","examples":[{"to":"$"}]}}}}"#,
        r#"{"user":"$","safety_identifier":"$","prompt_cache_key":"$","metadata":{"user_id":"$"},"stop":["$"]}"#,
        r#"{"messages":[{"role":"user","name":"$"}],"filename\n1":"$"}"#,
    ] {
        let template = template.replace('%', "+14155550132");
        assert_eq!(
            mask(REQUEST, &template.replace('$', "+14155550132")),
            Ok(Some(template.replace('$', "[PHONE]")))
        );
    }
    assert_eq!(
        mask(REQUEST, r#"{"tools":[{"enum":[4111111111111111,2]}]}"#).unwrap().unwrap(),
        r#"{"tools":[{"enum":["[CARD]",2]}]}"#
    );
}

#[test]
fn names_of_properties_and_keys_of_metadata_are_masked() {
    for template in [
        r#"{"tools":[{"input_schema":{"properties":{"$":{"type":"string"}},"required":["$"]}}]}"#,
        r#"{"response_format":{"json_schema":{"schema":{"examples":[{"$":"owner"}]}}}}"#,
        r#"{"metadata":{"$":"owner"}}"#,
    ] {
        check(REQUEST, template);
    }
}

#[test]
fn a_secret_is_known_by_its_name_in_a_structured_result() {
    let body =
        |key: &str| format!(r#"{{"contents":[{{"response":{{"SecretAccessKey":"{key}","Key":"a"}}}}]}}"#);
    assert_eq!(mask(REQUEST, &body(&"aB3dE6gH9j".repeat(4))), Ok(Some(body("[SECRET]"))));
}

#[test]
fn every_text_of_a_response_is_masked() {
    let cases = [
        (
            Operation::Chat,
            r#"{"model":"%","choices":[{"message":{"audio":{"data":"%","transcript":"$"},"annotations":[{"url_citation":{"title":"$"}}]}}]}"#,
        ),
        (
            Operation::Chat,
            r#"{"instructions":"%","output_text":"$","output":[{"type":"mcp_call","arguments":"[\"$\"]","output":"$"}]}"#,
        ),
        (
            Operation::Chat,
            r#"{"candidates":[{"finishMessage":"$","groundingMetadata":{"webSearchQueries":["$"]}}]}"#,
        ),
        (Operation::Completions, r#"{"choices":[{"text":"$"}]}"#),
        (Operation::Rerank, r#"{"results":[{"index":0,"document":{"text":"$"}}]}"#),
        (Operation::Images, r#"{"data":[{"revised_prompt":"$","url":"https://h/?to=%"}]}"#),
        (Operation::Transcriptions, "1\n00:00:00,000 --> 00:00:01,000\nWrite to $\n"),
    ];
    for (operation, template) in cases {
        check(BodyKind::Response(operation), template);
    }
}

#[test]
fn an_agents_turns_are_masked_alike_however_many_follow() {
    for (api, turns) in ClientApi::ALL.into_iter().flat_map(|api| [(api, 1), (api, 3)]) {
        let request = |value: &str| {
            agent_request(api, value, &vec![[0, 1, 2].map(|n| format!("\"{n}\"\n{value}")); turns])
        };
        let mut scanner = RuleScanner::new(vec![builtins(Mask)]);
        let masked = scanner.scan_body(REQUEST, &request(MAIL)).unwrap().unwrap();
        assert_eq!(masked, request("[EMAIL]"));
        assert_eq!(match_count(scanner.findings()), 1 + 3 * turns as u64);
        api.read_call(UrlParams { model: "m", stream: false }, &masked, &mut api.losses()).unwrap();
    }
}

#[test]
fn the_requests_of_the_dialects_fixtures_pass_unchanged() {
    let fixtures = [
        include_str!("../../../../shared/dialect/tests/fixtures/anthropic/call-agent.json"),
        include_str!("../../../../shared/dialect/tests/fixtures/anthropic/call-media.json"),
        include_str!("../../../../shared/dialect/tests/fixtures/anthropic/call-tools.json"),
        include_str!("../../../../shared/dialect/tests/fixtures/gemini/call-media.json"),
        include_str!("../../../../shared/dialect/tests/fixtures/gemini/call-tools.json"),
    ];
    for fixture in fixtures.map(json) {
        assert_eq!(mask(REQUEST, &fixture.get("asked").unwrap_or(&fixture).to_string()), Ok(None));
    }
}

#[test]
fn a_body_without_matches_is_not_copied() {
    let body =
        agent_request(ClientApi::Openai, "s", &vec![[0, 1, 2].map(|_| "a line of text\n".repeat(400)); 40]);
    let mut scanner = RuleScanner::new(vec![builtins(Mask)]);
    let usage = allocation_counter::measure(|| assert_eq!(scanner.scan_body(REQUEST, &body), Ok(None)));
    assert!(usage.bytes_max < body.len() as u64 / 8, "{usage:?}");
}

#[test]
fn an_mcp_message_keeps_the_fields_of_the_protocol() {
    let request = BodyKind::Request(Operation::Mcp);
    let response = BodyKind::Response(Operation::Mcp);
    check(
        request,
        r#"{"id":"%","params":{"uri":"%","requestState":"%","arguments":{"blob":"$"},"argument":{"value":"$"}}}"#,
    );
    check(request, r#"{"id":1,"result":{"action":"accept","content":{"requestId":"$"}}}"#);
    check(
        response,
        r#"{"result":{"content":[{"text":"$"},{"type":"image","data":"%"}],"structuredContent":{"blob":"$"}}}"#,
    );
    check(response, r#"{"params":{"progressToken":"%","message":"$","data":"$"},"error":{"message":"$"}}"#);
}

#[test]
fn escapes_hide_no_value() {
    let body = r#"{"messages":[{"content":"ada\u0040example.com","tool_calls":[{"function":{"arguments":"[\"ada\\u0040example.com\",4111111111111111]"}}]}]}"#;
    let masked = r#"{"messages":[{"content":"[EMAIL]","tool_calls":[{"function":{"arguments":"[\"[EMAIL]\",\"[CARD]\"]"}}]}]}"#;
    assert_eq!(mask(REQUEST, body).unwrap().unwrap(), masked);
}

#[test]
fn text_files_in_base64_are_masked_and_other_files_are_not() {
    let parts = [
        (r#"{"inlineData":{"mimeType":"text/csv","data":"$"}}"#, true),
        (r#"{"inline_data":{"data":"$","mime_type":"application/json"}}"#, true),
        (r#"{"source":{"type":"base64","media_type":"text/plain","data":"$"}}"#, true),
        (r#"{"file":{"file_data":"data:text/plain;charset=utf-8;base64,$"}}"#, true),
        (r#"{"type":"input_file","file_data":"$"}"#, true),
        (r#"{"inlineData":{"mimeType":"application/octet-stream","data":"$"}}"#, true),
        (r#"{"inlineData":{"mimeType":"image/png","data":"$"}}"#, false),
    ];
    for (part, is_text) in parts {
        let body = |text: &str| format!(r#"{{"contents":[{}]}}"#, part.replace('$', &base64::encode(text)));
        assert_eq!(mask(REQUEST, &body(MAIL)), Ok(is_text.then(|| body("[EMAIL]"))), "{part}");
    }
}

#[test]
fn masked_reasoning_loses_the_signature_that_covers_it() {
    let bundle = |text: &str, signature: &str| {
        base64::encode_url(format!(r#"portolan:{{"r":[["{text}","{signature}"]]}}"#))
    };
    let parts = |text: &str, signature: &str| {
        [
            format!(r#"{{"type":"thinking","thinking":"{text}","signature":"{signature}"}}"#),
            format!(r#"{{"reasoning_details":[{{"type":"reasoning.text","text":"{text}","signature":"{signature}"}}]}}"#),
            format!(r#"{{"type":"reasoning","summary":[{{"text":"{text}"}}],"encrypted_content":"signed:{signature}"}}"#),
            format!(r#"{{"tool_calls":[{{"id":"call_1__{}"}}]}}"#, bundle(text, signature)),
        ]
        .map(|part| format!(r#"{{"messages":[{part}]}}"#))
    };
    for (signature, voided) in [("EqQB", ""), ("by:anthropic:EqQB", "by:anthropic:")] {
        assert_eq!(
            parts(MAIL, signature).map(|body| mask(REQUEST, &body).unwrap().unwrap()),
            parts("[EMAIL]", voided)
        );
        assert!(parts("clean", signature).iter().all(|body| mask(REQUEST, body) == Ok(None)));
    }
    for unbound in ["", "by:deepseek:", "by:gemini:EqQB"] {
        assert_eq!(
            parts(MAIL, unbound).map(|body| mask(REQUEST, &body).unwrap().unwrap()),
            parts("[EMAIL]", unbound)
        );
    }
}

#[test]
fn unreadable_requests_are_refused_with_the_reason() {
    let cases = [
        (r#"{"prompt":[1,2]}"#, "token ids"),
        (r#"{"input":["a",[1]]}"#, "token ids"),
        (r#"{"prompt_embeds":"AAAA"}"#, "embeddings"),
        (r#"{"messages":[{"type":"text","t\u0079pe":"redacted_thinking","data":"a"}]}"#, "repeats a key"),
        (r#"{"input":[{"file_data":"data:text/plain,ada%40example.com"}]}"#, "text file"),
        (r#"{"contents":[{"mimeType":"text/plain","data":"YQBiAA=="}]}"#, "text file"),
        (r#"{"input":"a"}{"input":"b"}"#, "not valid JSON"),
        (r#"{"input":["a",]}"#, "not valid JSON"),
        ("[]", "not a JSON object"),
        (&"[".repeat(MAX_DEPTH + 1), "128 levels"),
        (&format!("[{}", "0,".repeat(MAX_VALUES)), "4,194,304"),
    ];
    for (body, reason) in cases {
        let error = mask(REQUEST, body).unwrap_err().to_string();
        assert!(error.contains(reason), "{reason}: {error}");
    }
    assert!(mask(BodyKind::Request(Operation::Infer), "{}").is_err());
}

#[test]
fn tokens_are_dropped_only_if_a_rule_masks() {
    let body = r#"{"choices":[{"text":"a","logprobs":{"tokens":["a"]},"token_ids":[7]}]}"#;
    assert_eq!(
        mask(RESPONSE, body).unwrap().unwrap(),
        r#"{"choices":[{"text":"a","logprobs":null,"token_ids":[]}]}"#
    );
    assert_eq!(RuleScanner::new(vec![builtins(Block)]).scan_body(RESPONSE, &bytes(body)), Ok(None));
}

#[test]
fn a_masked_transcript_loses_the_pieces_that_repeat_it() {
    let kind = BodyKind::Response(Operation::Transcriptions);
    let body = r#"{"text":"4111 1111 1111 1111","segments":[{"text":"4111 1111"},{"text":" 1111 1111"}],"words":[{"word":"4111"}]}"#;
    assert_eq!(mask(kind, body).unwrap().unwrap(), r#"{"text":"[CARD]","segments":[],"words":[]}"#);
    assert_eq!(mask(kind, &body.replace("4111", "four")), Ok(None));
}

#[test]
fn a_block_names_its_set_and_rule() {
    let mut scanner = RuleScanner::new(vec![builtins(Observe), builtins(Block)]);
    assert_eq!(scanner.scan_body(REQUEST, &bytes(r#"{"input":"a@b.cd"}"#)), Err(ContentError::Blocked));
    assert_eq!((scanner.blocked_by(), match_count(scanner.findings())), (Some((1, "email")), 2));
}

fn check(kind: BodyKind, template: &str) {
    let template = template.replace('%', MAIL);
    assert_eq!(mask(kind, &template.replace('$', MAIL)), Ok(Some(template.replace('$', "[EMAIL]"))));
    assert_eq!(mask(kind, &template), Ok(None));
}

#[test]
fn escapes_hide_no_value_in_a_tool_result_that_is_a_string() {
    for (result, expected) in [
        (r#"{"to": "ada\u0040example.com"}"#, r#"{"to": "[EMAIL]"}"#),
        (
            r#"["\u0022\u002B44 20 7946 0958\u0022 \ud83d\ude00 \\u0040"]"#,
            r#"["\u0022[PHONE]\u0022 \ud83d\ude00 \\u0040"]"#,
        ),
        (r#""to ada\u0040example.com""#, r#""to [EMAIL]""#),
        (r#"Result: {"to": "ada\u0040example.com"}"#, r#"Result: {"to": "[EMAIL]"}"#),
        (r#"print('\u00e9', 'ada@example.com')"#, r#"print('\u00e9', '[EMAIL]')"#),
        (r#"[cut off] "ada\u0040example.com \u00"#, r#"[cut off] "[EMAIL] \u00"#),
        (r#"{"v":"a\u00004111111111111111 \f415-555-0132"}"#, r#"{"v":"a\u0000[CARD] \f[PHONE]"}"#),
        (r#"{"v":"\u001bada@example.com \bada@example.com"}"#, r#"{"v":"\u001b[EMAIL] \b[EMAIL]"}"#),
        (r#"{"v":"one\\nada@example.com"}"#, r#"{"v":"one\\n[EMAIL]"}"#),
        (
            r#"{"aws_secret_access_key": "wJalrXUtnFEMI\/K7MDENG\/bPxRfiCYEXAMPLEKEY"}"#,
            r#"{"aws_secret_access_key": "[SECRET]"}"#,
        ),
    ] {
        for template in [
            r#"{"messages":[{"role":"tool","content":$}]}"#,
            r#"{"messages":[{"content":[{"type":"tool_result","content":[{"type":"text","text":$}]}]}]}"#,
            r#"{"input":[{"type":"function_call_output","output":$}]}"#,
        ] {
            let body = |text: &str| template.replace('$', &serde_json::to_string(text).unwrap());
            assert_eq!(mask(REQUEST, &body(result)), Ok(Some(body(expected))));
            assert_eq!(mask(REQUEST, &body(r#"{"name": "M\u00fcller"}"#)), Ok(None));
        }
    }
}

fn mask(kind: BodyKind, body: &str) -> Result<Option<String>, ContentError> {
    let masked = RuleScanner::new(vec![builtins(Mask)]).scan_body(kind, &bytes(body))?;
    Ok(masked.map(|masked| String::from_utf8_lossy(&masked).into_owned()))
}
