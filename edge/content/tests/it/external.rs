//! The texts that external guards see, and their changes.

use base::Code;
use content::TextKind::{Assistant, System, ToolArguments, ToolDefinition, ToolResult, User};
use content::{ContentError, GateMode, Listing, StreamGate, list_texts, replace_texts};
use dialect::ClientApi;

use crate::samples::{FORMATS, Part, agent_request, client_events, defaults, pieces, sse};
use crate::{REQUEST, RESPONSE, assemble, bytes, check_responses_stream, gate, joined, part_texts};

#[test]
fn a_request_lists_each_text_once_and_takes_any_replacement() {
    for api in ClientApi::ALL {
        let request = |name: &str| {
            agent_request(
                api,
                "Be brief.",
                &vec![["Hi", "mail", "sent"].map(|word| format!("{word} {name}")); 2],
            )
        };
        let listed = list_texts(REQUEST, &request("Ada")).unwrap();
        let expected = [
            (System, "Be brief."),
            (User, "Fix the test."),
            (Assistant, "Hi Ada"),
            (ToolArguments, "mail Ada"),
            (ToolResult, "sent Ada"),
        ];
        let (of_tools, of_messages): (Vec<_>, Vec<_>) = listed
            .iter()
            .map(|text| (text.kind, text.text.as_str()))
            .partition(|(kind, _text)| *kind == ToolDefinition);
        assert_eq!((of_messages, of_tools.len()), (expected.to_vec(), 2));

        let replace = |name| {
            let changed: Vec<_> = listed.iter().map(|text| text.text.replace("Ada", name)).collect();
            replace_texts(REQUEST, &request("Ada"), &listed, &changed)
        };
        assert_eq!((replace("\"}\\\n"), replace("Ada")), (Ok(Some(request("\"}\\\n"))), Ok(None)));
        assert!(replace_texts(REQUEST, &request("Ada"), &listed, &[]).is_err());
    }
}

#[test]
fn arguments_are_listed_without_parameter_names_and_short_numbers() {
    let body = bytes(
        r#"{"contents":[{"args":{"year":2026,"card":4111111111111111,"a\u0040b.cd":[" ","x"]}},{"arguments":"{\"cut"}]}"#,
    );
    let listed: Vec<_> = list_texts(REQUEST, &body).unwrap().into_iter().map(|text| text.text).collect();
    assert_eq!(listed, ["4111111111111111", "a@b.cd", "x", "{\"cut"]);
}

#[test]
fn a_whole_stream_lists_only_its_joined_texts() {
    let parts = [
        Part::Reasoning(pieces("I think", &[2]), ""),
        Part::Text(pieces("I say", &[2])),
        Part::Call(pieces(r#"{"a":"I do"}"#, &[2])),
    ];
    for format in FORMATS {
        let mut seen = Vec::new();
        let guard = |text: &str| {
            seen.push(text.to_owned());
            text.to_owned()
        };
        gate(format, GateMode::Whole, &client_events(format, &parts), guard).unwrap();
        assert_eq!(seen, ["I think", "I say", "I do"], "{format:?}");
    }
}

#[test]
fn a_window_is_released_without_its_overlap_which_is_checked_again() {
    for format in FORMATS {
        let events = client_events(format, &[Part::Text(pieces("one two Ada Lovelace wrote", &[7]))]);
        let mut gate = StreamGate::new(format, GateMode::Window { chars: 10, overlap_chars: 5 }, 1 << 20);
        let mut out = Vec::new();
        gate.push(&events[0], &mut out).unwrap();
        gate.push(&format.keep_alive(), &mut out).unwrap();
        assert!(!gate.is_due() && out == format.keep_alive());
        gate.push(&events[1], &mut out).unwrap();
        assert!(gate.is_due());
        gate.release(None, &mut out).unwrap();
        gate.push(&events[2], &mut out).unwrap();
        assert_eq!(gate.texts()[0].text, "Ada Lovelace ");
        gate.hold_back(13);
        gate.release(None, &mut out).unwrap();

        gate.fail(Code::GuardrailBlocked, "refused", &mut out);
        let output = String::from_utf8(out).unwrap();
        assert_eq!(part_texts(&assemble(format, &output)), ["one two "]);
        check_responses_stream(format, &output);
    }
}

#[test]
fn reasoning_that_a_guard_changes_loses_its_signature() {
    for format in [ClientApi::Openai, ClientApi::Anthropic, ClientApi::Responses].map(sse) {
        let events = client_events(format, &[Part::Reasoning(pieces("ask Ada", &[2]), "EqQB")]);
        let output = gate(format, GateMode::Whole, &events, str::to_uppercase).unwrap();
        assert_eq!(part_texts(&assemble(format, &output)), ["ASK ADA"]);
        assert!(!output.contains("EqQB"), "{output}");
    }
}

#[test]
fn a_gate_refuses_a_stream_above_its_limit() {
    let format = sse(ClientApi::Openai);
    let events = client_events(format, &[Part::Text(vec!["a ".repeat(100_000); 6])]);
    for mode in [GateMode::Whole, GateMode::Window { chars: 10, overlap_chars: 5 }] {
        assert_eq!(
            gate(format, mode, &events, str::to_owned),
            Err(ContentError::TooLarge { limit: 1 << 20 })
        );
    }
}

#[test]
fn a_request_lists_its_tools_and_calls_in_one_form() {
    for api in ClientApi::ALL {
        let listing =
            Listing::of(REQUEST, &agent_request(api, "s", &[["Hi", "ls", "done"].map(str::to_owned)]))
                .unwrap();
        assert_eq!(calls(&listing), [r#"run0 {"command":"ls"}"#], "{api:?}");
        let function = &listing.tools[11]["function"];
        assert_eq!([&function["name"], &function["parameters"]["required"][0]], ["run11", "command"]);
    }
    let remote =
        Listing::of(REQUEST, br#"{"tools":[{"type":"mcp","server_label":"x","authorization":"t"}]}"#)
            .unwrap();
    assert_eq!(remote.tools, [serde_json::json!({"type": "mcp", "server_label": "x"})]);
    let mcp = br#"{"method":"tools/call","params":{"name":"drop","arguments":{}}}"#;
    assert_eq!(
        calls(&Listing::of(content::BodyKind::Request(wire::catalog::Operation::Mcp), mcp).unwrap()),
        ["drop {}"]
    );
}

#[test]
fn a_response_lists_its_calls_whole_or_streamed() {
    let parts = [
        Part::Text(pieces("so", &[1])),
        Part::Call(pieces(r#"{"a":"b"}"#, &[2])),
        Part::Call(pieces("{}", &[1])),
    ];
    for format in FORMATS {
        let stream = joined(&client_events(format, &parts));
        let mut gate = StreamGate::new(format, GateMode::Whole, 1 << 20);
        gate.push(&bytes(&stream), &mut Vec::new()).unwrap();
        let whole = bytes(format.api.write_response(&assemble(format, &stream), &defaults()));
        for listing in [gate.listing(), Listing::of(RESPONSE, &whole).unwrap()] {
            assert_eq!(calls(&listing), [r#"run {"a":"b"}"#, "run {}"], "{format:?}");
        }
    }
}

#[test]
fn an_answer_in_json_stays_valid_when_a_guard_masks_a_number() {
    let answer = r#"{"a": [-4111.5, 7, "\"4111"], "b": 4111 }"#;
    for format in FORMATS {
        let events = client_events(format, &[Part::Text(pieces(answer, &[3]))]);
        let output = gate(format, GateMode::Whole, &events, |text| text.replace("4111", "[CARD]")).unwrap();
        assert_eq!(
            part_texts(&assemble(format, &output)),
            [r#"{"a": ["-[CARD].5", 7, "\"[CARD]"], "b": "[CARD]" }"#]
        );
    }
}

fn calls(listing: &Listing) -> Vec<String> {
    listing.calls.iter().map(|call| format!("{} {}", call.name, call.arguments)).collect()
}
