//! Rules on streams in forms that providers write and the gateway does not.

use base::Code;
use bytes::Bytes;
use content::limits::{MAX_OPEN_TEXTS, MAX_STREAMED_KEYS};
use content::{ContentError, GateMode, ScanOptions, StreamFilter, TextCollector};
use dialect::ClientApi;
use dialect::ClientApi::{Anthropic, Gemini, Openai, Responses};
use guardrails::Action::{Block, Mask, Observe};
use json::framing::MAX_EVENT;
use serde_json::{Value, json};

use crate::samples::{FORMATS, Part, builtins, client_events, pieces, sse};
use crate::{Filtered, MAIL, assemble, bytes, filter, gate, match_count, part_texts, payloads};

#[test]
fn the_streams_of_the_dialects_fixtures_keep_their_meaning() {
    let fixtures = [
        (Anthropic, include_str!("../../../../shared/dialect/tests/fixtures/anthropic/stream-tools.sse")),
        (Anthropic, include_str!("../../../../shared/dialect/tests/fixtures/anthropic/stream-sequence.sse")),
        (
            Gemini,
            include_str!("../../../../shared/dialect/tests/fixtures/gemini/stream-thoughts-and-calls.sse"),
        ),
        (Gemini, include_str!("../../../../shared/dialect/tests/fixtures/gemini/stream-two-candidates.sse")),
    ];
    for (api, stream) in fixtures {
        let output = mask(api, &stream.as_bytes().chunks(1).map(bytes).collect::<Vec<_>>()).output;
        assert_eq!(assemble(sse(api), &output), assemble(sse(api), stream));
    }
}

#[test]
fn each_kind_of_delta_is_joined_and_flushed_in_its_own_form() {
    let cases = [
        (Openai, r#"{"choices":[{"text":"$"}]}"#, "/choices/0/text"),
        (Openai, r#"{"choices":[{"delta":{"c\u006fntent":"$"}}]}"#, "/choices/0/delta/content"),
        (Openai, "{\"choices\":\r\ndata: [{\"delta\":{\"refusal\":\"$\"}}]}", "/choices/0/delta/refusal"),
        (
            Openai,
            r#"{"choices":[{"delta":{"reasoning":"$","reasoning_content":"$"}}]}"#,
            "/choices/0/delta/reasoning",
        ),
        (
            Openai,
            r#"{"choices":[{"delta":{"audio":{"transcript":"$"}}}]}"#,
            "/choices/0/delta/audio/transcript",
        ),
        (
            Openai,
            r#"{"choices":[{"delta":{"function_call":{"arguments":"$"}}}]}"#,
            "/choices/0/delta/function_call/arguments",
        ),
        (
            Openai,
            r#"{"choices":[{"delta":{"tool_calls":[{"custom":{"input":"$"}}]}}]}"#,
            "/choices/0/delta/tool_calls/0/custom/input",
        ),
        (
            Openai,
            r#"{"choices":[{"delta":{"content":[{"thinking":[{"text":"$"}]}]}}]}"#,
            "/choices/0/delta/content/0/thinking/0/text",
        ),
        (Openai, r#"{"type":"transcript.text.delta","delta":"$"}"#, "/delta"),
        (Responses, r#"{"type":"response.custom_tool_call_input.delta","delta":"$"}"#, "/delta"),
        (Responses, r#"{"type":"response.new.delta","delta":"$"}"#, "/delta"),
        (
            Gemini,
            r#"{"candidates":[{"content":{"parts":[{"text":"$","thought_signature":"AA=="}]}}]}"#,
            "/candidates/0/content/parts/0/text",
        ),
    ];
    for (api, template, pointer) in cases {
        let filtered =
            mask(api, &["cc ada@ex", "ample.com"].map(|piece| event(template.replace('$', piece))));
        assert_eq!(strings(&filtered, pointer), ["cc ", "", "[EMAIL]"], "{template}");
        assert_eq!(match_count(&filtered.findings), 1, "{template}");
    }
}

#[test]
fn interleaved_choices_and_tool_calls_are_held_back_separately() {
    let call = |index: u8, piece: &str| json!({"tool_calls": [{"index": index, "function": {"name": "f", "arguments": piece}}]});
    let last = json!({"choices": [{"index": 0, "delta": {"content": "ple.com"}, "finish_reason": "stop"}, {"index": 1, "finish_reason": "stop"}]});
    let events = [
        chunk(0, &json!({"content": "ada@exam"})),
        chunk(1, &call(0, "[\"bob@")),
        chunk(1, &call(1, "[41111111")),
        chunk(1, &call(0, "example.com\"]")),
        chunk(1, &call(1, "11111111]")),
        event(last),
    ];
    let output = mask(Openai, &events).output;
    assert_eq!(part_texts(&assemble(sse(Openai), &output)), ["[EMAIL]", r#"["[EMAIL]"]"#, r#"["[CARD]"]"#]);
    assert_eq!(payloads(sse(Openai), &output).len(), events.len());
}

#[test]
fn a_value_that_a_tool_call_interrupts_is_masked_whole() {
    let call = json!({"tool_calls": [{"index": 0, "id": "c", "function": {"name": "f", "arguments": "{}"}}]});
    for (rest, expected) in [("example.com", "to [EMAIL]"), (" home", "to ada@ home")] {
        let events = [json!({"content": "to ada@"}), call.clone(), json!({"content": rest})]
            .map(|delta| chunk(0, &delta));
        assert_eq!(strings(&mask(Openai, &events), "/choices/0/delta/content").concat(), expected);
    }
}

#[test]
fn a_value_that_a_function_call_of_gemini_interrupts_is_masked_whole() {
    let parts =
        [json!({"text": "to ada@"}), json!({"functionCall": {"name": "f"}}), json!({"text": "example.com"})];
    let events = parts.map(|part| event(json!({"candidates": [{"content": {"parts": [part]}}]})));
    let texts = strings(&mask(Gemini, &events), "/candidates/0/content/parts/0/text");
    assert_eq!(texts.concat(), "to [EMAIL]");
}

#[test]
fn a_guard_of_whole_streams_and_the_log_see_an_interrupted_text_joined() {
    let call = json!({"tool_calls": [{"index": 0, "id": "c", "function": {"name": "f", "arguments": "{}"}}]});
    let deltas = [json!({"content": "to ada@"}), call, json!({"content": "example.com"})];
    let events = [&deltas.map(|delta| chunk(0, &delta))[..], &[event("[DONE]")]].concat();
    let output =
        gate(sse(Openai), GateMode::Whole, &events, |text: &str| text.replace(MAIL, "[EMAIL]")).unwrap();
    assert!(!output.contains("ada") && !output.contains("example"), "{output}");

    let mut collector = TextCollector::new(1_000);
    events.iter().for_each(|event| collector.add_events(sse(Openai), event));
    assert_eq!(collector.finish(&[builtins(Mask)]).texts[0].text, "to [EMAIL]");
}

#[test]
fn masked_reasoning_loses_its_signature() {
    for api in [Openai, Anthropic, Responses] {
        let run = |text| mask(api, &client_events(sse(api), &[Part::Reasoning(pieces(text, &[3]), "EqQB")]));
        let masked = run(MAIL);
        let clean = run("no address");
        assert_eq!((masked.result, clean.result), (Ok(()), Ok(())), "{api:?}");
        assert!(!masked.output.contains("EqQB") && !masked.output.contains("ada@"), "{}", masked.output);
        assert!(clean.output.contains("EqQB"));
        assert_eq!(part_texts(&assemble(sse(api), &clean.output)), ["no address"]);
    }
}

#[test]
fn keep_alives_pass_while_text_is_held_back() {
    let bare_comment = (sse(Responses), bytes(": after an id\n"));
    for (format, keep_alive) in
        FORMATS.map(|format| (format, format.keep_alive())).into_iter().chain([bare_comment])
    {
        let mut filter = StreamFilter::new(format, vec![builtins(Mask)]);
        let mut out = Vec::new();
        filter.push(&client_events(format, &[Part::Text(pieces(MAIL, &[5]))])[0], &mut Vec::new()).unwrap();
        filter.push(&keep_alive, &mut out).unwrap();
        assert_eq!(out, keep_alive);
    }
}

#[test]
fn an_error_event_passes_and_drops_the_held_text() {
    for format in ClientApi::ALL.map(sse) {
        let first = client_events(format, &[Part::Text(pieces("card 4111 1111 1111 1111", &[23]))]).remove(0);
        let filtered = mask(format.api, &[first, format.error_event(Code::GuardrailUnavailable, "gone")]);
        assert!(filtered.output.contains("gone") && !filtered.output.contains("4111"), "{}", filtered.output);
    }
}

#[test]
fn a_failed_response_does_not_repeat_the_held_text() {
    let output = json!([{"content": [{"text": "4111 1111 1111 111"}]}]);
    let events = [
        json!({"type": "response.output_text.delta", "delta": "4111 1111 1111 111"}),
        json!({"type": "error"}),
        json!({"type": "response.failed", "response": {"output": output}}),
    ];
    let filtered = mask(Responses, &events.map(event));
    assert_eq!(payloads(sse(Responses), &filtered.output)[2]["response"], json!({"output": []}));
}

#[test]
fn log_probabilities_do_not_reveal_held_text() {
    let first = event(
        json!({"choices": [{"delta": {"content": "ada@"}, "logprobs": {"content": [{"token": "ada@"}]}}]}),
    );
    for action in [Mask, Block] {
        let events = [first.clone(), chunk(0, &json!({"content": "example.com"}))];
        assert!(!filter(sse(Openai), &[builtins(action)], &events).output.contains("ada"));
    }
}

#[test]
fn an_unreadable_stream_fails_unless_it_is_only_observed() {
    let many = (0..=MAX_OPEN_TEXTS).flat_map(|index| chunk(index, &json!({"content": "a"}))).collect();
    let keys: String = (0..=MAX_STREAMED_KEYS).map(|key| format!(r#""{key}":0,"#)).collect();
    let call = json!({"tool_calls": [{"index": 0, "function": {"arguments": format!("{{{keys}")}}]});
    let cases = [
        (Openai, chunk(0, &call), "65,536 keys"),
        (Openai, event(MAIL), "not valid JSON"),
        (Openai, bytes(format!("{{\"text\":\"{MAIL}\"}}")), "server-sent events"),
        (Openai, event(r#"{"choices":[{"delta":{"content":"ada@","content":"x"}}]}"#), "repeats a key"),
        (Openai, many, "unfinished texts"),
        (Openai, bytes("a".repeat(MAX_EVENT + 1)), "8388608 bytes"),
    ];
    for (api, stream, reason) in cases {
        let reads = [stream];
        let refused = mask(api, &reads);
        assert!(
            refused.result.unwrap_err().to_string().contains(reason) && !refused.output.contains("ada"),
            "{reason}"
        );
        assert!(filter(sse(api), &[builtins(Observe)], &reads).output == reads[0], "{reason}");
    }
}

#[test]
fn a_delta_that_cannot_be_joined_follows_the_policy_for_unread_content() {
    for (api, payload) in [
        (Openai, r#"{"choices":[{"delta":{"aside":"@"}}]}"#),
        (Anthropic, r#"{"type":"content_block_delta","index":0,"delta":{"type":"aside_delta","aside":"@"}}"#),
        (Responses, r#"{"type":"response.shell_call_output_content.delta","delta":{"stdout":"@"}}"#),
        (
            Gemini,
            r#"{"candidates":[{"content":{"parts":[{"functionCall":{"partialArgs":[{"stringValue":"@"}]}}]}}]}"#,
        ),
    ] {
        let stream = bytes(format!("data: {}\n\n", payload.replace('@', MAIL)));
        for (refuses_unread, expected) in [(false, Ok(())), (true, Err(ContentError::Unread))] {
            let options = ScanOptions { refuses_unread, ..ScanOptions::default() };
            let mut masking = StreamFilter::new(sse(api), vec![builtins(Mask)]).with_options(options);
            let mut out = Vec::new();
            let result = masking.push(&stream, &mut out).and_then(|()| masking.finish(&mut out));
            let out = String::from_utf8(out).unwrap();
            assert_eq!((result, masking.scanner().unread_parts()), (expected, 1), "{payload}");
            assert!(!out.contains(MAIL) && out.is_empty() == refuses_unread, "{out}");
        }
    }
}

#[test]
fn a_text_delta_allocates_nothing_once_the_buffers_have_grown() {
    for format in FORMATS {
        let events = client_events(format, &[Part::Text(pieces(&"some words ".repeat(300), &[4]))]);
        let mut filter = StreamFilter::new(format, vec![builtins(Mask)]);
        let mut out = Vec::with_capacity(1 << 20);
        let mut push =
            |events: &[Bytes]| events.iter().for_each(|event| filter.push(event, &mut out).unwrap());
        push(&events[..400]);
        assert_eq!(allocation_counter::measure(|| push(&events[400..800])).count_total, 0, "{format:?}");
    }
}

fn mask(api: ClientApi, reads: &[Bytes]) -> Filtered {
    filter(sse(api), &[builtins(Mask)], reads)
}

fn event(data: impl std::fmt::Display) -> Bytes {
    format!("data: {data}\n\n").into()
}

fn chunk(index: usize, delta: &Value) -> Bytes {
    event(json!({"choices": [{"index": index, "delta": delta}]}))
}

/// The string at `pointer` in each event that has one.
fn strings(filtered: &Filtered, pointer: &str) -> Vec<String> {
    payloads(sse(Openai), &filtered.output)
        .iter()
        .filter_map(|payload| Some(payload.pointer(pointer)?.as_str()?.to_owned()))
        .collect()
}
