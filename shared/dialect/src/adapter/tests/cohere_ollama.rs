//! Tests of Cohere's and Ollama's native APIs.

use super::*;
use crate::{ClientApi, UrlParams};

pub(super) const OLLAMA: &str = concat!(
    r#"{"message":{"role":"assistant","content":"","tool_calls":[{"function":{"name":"rd","arguments":{"p":"x"}}}]},"done":false}"#,
    "\n",
    r#"{"message":{"content":""},"done":true,"done_reason":"stop","prompt_eval_count":8,"eval_count":3}"#,
    "\n"
);

#[test]
fn calls_before_or_in_the_last_line_end_an_answer_with_tools() {
    let in_one = OLLAMA.replace("\"done\":false}\n{\"message\":{\"content\":\"\"},", "");
    let whole = UpstreamApi::Openai
        .read_response(&ApiAdapter::Ollama.to_chat_completion(in_one.as_bytes(), &STAMP).unwrap())
        .unwrap();
    for told in [
        answer(&ApiAdapter::Ollama, OLLAMA.as_bytes()),
        answer(&ApiAdapter::Ollama, in_one.as_bytes()),
        whole,
    ] {
        let [ContentPart::ToolCall(call)] = &told.choices[0].parts[..] else { panic!("{told:?}") };
        assert_eq!(
            (&*call.id, &*call.arguments, &told.choices[0].stop),
            ("call_c_0", r#"{"p":"x"}"#, &Some(StopReason::ToolCalls))
        );
        assert_eq!(told.usage.map(|usage| (usage.input, usage.output)), Some((8, 3)));
    }
}

#[test]
fn coheres_plan_is_a_thought_and_its_billed_units_count() {
    let told = answer(&ApiAdapter::Cohere, &cohere("TOOL_CALL"));
    assert_eq!(
        told.choices[0].parts,
        [ContentPart::Reasoning { text: "hm".into(), signature: None }, ContentPart::text("Köln"), ls()]
    );
    assert_eq!(told.usage.map(|usage| (usage.input, usage.output)), Some((5, 2)));
    assert!(matches!(
        transcoded(&ApiAdapter::Cohere, &[&cohere("ERROR")], true).1,
        Some(StreamReadError::Error(_))
    ));
}

#[test]
fn an_agents_turns_are_written_in_each() {
    let sent = |adapter: ApiAdapter| {
        let mut losses = ClientApi::Anthropic.losses();
        let call = ClientApi::Anthropic
            .read_call(UrlParams::default(), requests::agent().to_string().as_bytes(), &mut losses)
            .unwrap();
        parse(&adapter.write_call(&call, &mut losses).unwrap()).unwrap()
    };
    let tools = json!([{"type": "function", "function": {"name": "ls", "parameters": {"type": "object"}}}]);
    let cohere = json!({
        "model": "anthropic.m", "stream": false, "tools": tools, "max_tokens": 4000, "thinking": {"type": "enabled", "token_budget": 2000},
        "messages": [
            {"role": "system", "content": "s"},
            {"role": "user", "content": [{"type": "image_url", "image_url": {"url": "data:image/png;base64,AAEC"}}]},
            {"role": "assistant", "tool_calls": [{"id": "k1", "type": "function", "function": {"name": "ls", "arguments": "{\"dir\":null}"}}]},
            {"role": "tool", "tool_call_id": "k1", "content": "error: no"},
            {"role": "user", "content": "again"},
        ],
    });
    let ollama = json!({
        "model": "anthropic.m", "stream": false, "tools": tools, "options": {"num_predict": 4000}, "think": true,
        "messages": [
            {"role": "system", "content": "s"},
            {"role": "user", "content": "", "images": ["AAEC"]},
            {"role": "assistant", "content": "", "tool_calls": [{"function": {"name": "ls", "arguments": {"dir": null}}}]},
            {"role": "tool", "tool_name": "ls", "content": "error: no"},
            {"role": "user", "content": "again"},
        ],
    });
    assert_eq!([sent(ApiAdapter::Cohere), sent(ApiAdapter::Ollama)], [cohere, ollama]);
}

pub(super) fn cohere(reason: &str) -> Vec<u8> {
    let event = |kind, message| json!({"type": kind, "index": 0, "delta": {"message": message}});
    let usage = json!({"billed_units": {"input_tokens": 5.0, "output_tokens": 2}, "tokens": {"input_tokens": 70, "output_tokens": 9}});
    sse(&[
        event("message-start", json!({"role": "assistant", "content": []})),
        event("tool-plan-delta", json!({"tool_plan": "hm"})),
        event("content-delta", json!({"content": {"text": "Köln"}})),
        event(
            "tool-call-start",
            json!({"tool_calls": {"id": "k1", "function": {"name": "ls", "arguments": ""}}}),
        ),
        event("tool-call-delta", json!({"tool_calls": {"function": {"arguments": r#"{"dir":"/"}"#}}})),
        json!({"type": "tool-call-end", "index": 0}),
        json!({"type": "message-end", "delta": {"finish_reason": reason, "usage": usage}}),
    ])
}
