use proptest::option::of as some;
use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::canon::{
    ChatRole, ChatTurn, ContentPart, Effort, ReasoningConfig, ResponseFormat, SamplingParams, Schema,
    ToolCall, ToolChoice, ToolDefinition, ToolResult,
};

fn anything() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i32>().prop_map(Value::from),
        "[a-z{}\"]{0,4}".prop_map(Value::from),
    ];
    let names = prop_oneof![
        Just("role"),
        Just("content"),
        Just("type"),
        Just("text"),
        Just("tool_calls"),
        Just("function"),
        Just("name"),
        Just("arguments"),
        Just("id"),
        Just("index"),
        Just("delta"),
        Just("choices"),
        Just("message"),
        Just("messages"),
        Just("model"),
        Just("tools"),
        Just("tool_choice"),
        Just("finish_reason"),
        Just("usage"),
    ];
    leaf.prop_recursive(6, 48, 4, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((names.clone(), inner), 0..5).prop_map(|members| {
                Value::Object(members.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
            }),
        ]
    })
}

fn text() -> impl Strategy<Value = String> {
    "[a-zé你]{1,6}"
}

fn call_of(index: usize, name: String) -> ContentPart {
    let arguments = json!({"n": index}).to_string();
    ContentPart::ToolCall(ToolCall {
        id: format!("c{index}"),
        name,
        arguments,
        signature: None,
        cache: false,
    })
}

fn result_of(index: usize, name: String, text: String) -> ContentPart {
    let parts = vec![ContentPart::text(text)];
    ContentPart::ToolResult(ToolResult { id: format!("c{index}"), name, parts, failed: None, cache: false })
}

/// One round of a conversation: user input, tool calls, their results and the reply.
fn round(index: usize) -> impl Strategy<Value = Vec<ChatTurn>> {
    (text(), prop::option::of((text(), text())), text()).prop_map(move |(question, called, answer)| {
        let turn = |role, parts| ChatTurn { role, name: None, parts };
        let mut turns = vec![turn(ChatRole::User, vec![ContentPart::text(question)])];
        if let Some((name, given)) = called {
            turns
                .push(turn(ChatRole::Assistant, vec![ContentPart::text("so"), call_of(index, name.clone())]));
            turns.push(turn(ChatRole::User, vec![result_of(index, name, given)]));
        }
        turns.push(turn(ChatRole::Assistant, vec![ContentPart::text(answer)]));
        turns
    })
}

fn options() -> impl Strategy<Value = ChatCall> {
    let choice = prop_oneof![
        Just(None),
        Just(Some(ToolChoice::Auto)),
        Just(Some(ToolChoice::None)),
        Just(Some(ToolChoice::Any)),
        Just(Some(ToolChoice::Named(vec!["f".to_owned()]))),
    ];
    let format = prop_oneof![
        Just(ResponseFormat::Text),
        Just(ResponseFormat::Json),
        text().prop_map(|name| ResponseFormat::Schema(Schema {
            name,
            description: None,
            schema: json!({"type": "object"}),
            strict: Some(true),
        })),
    ];
    let effort = prop_oneof![Just(Effort::Minimal), Just(Effort::Low), Just(Effort::High), Just(Effort::Max)];
    (choice, format, some(effort), some(1_u64..9), some(0_u8..20), 1_u32..4, some(text()), any::<bool>())
        .prop_map(|(tool_choice, format, effort, cap, logprobs, choice_count, user, stream)| ChatCall {
            model: "m".to_owned(),
            stream,
            tools: vec![ToolDefinition {
                name: "f".to_owned(),
                description: Some("d".to_owned()),
                schema: Some(json!({"type": "object"}).into()),
                strict: Some(false),
                cache: false,
            }],
            tool_choice,
            parallel_tools: Some(stream),
            max_tokens: cap,
            stops: user.iter().cloned().collect(),
            sampling: SamplingParams {
                temperature: cap.map(Into::into),
                seed: Some(7.into()),
                ..SamplingParams::default()
            },
            thinking: effort.map(ReasoningConfig::Effort),
            format,
            choice_count,
            logprobs,
            user,
            ..ChatCall::default()
        })
}

fn calls() -> impl Strategy<Value = ChatCall> {
    (options(), round(0), round(1), prop::option::of(text())).prop_map(|(call, one, other, system)| {
        ChatCall {
            system: system.into_iter().map(ContentPart::text).collect(),
            turns: one.into_iter().chain(other).collect(),
            ..call
        }
    })
}

proptest! {
    #[test]
    fn what_is_written_is_read_again(call in calls()) {
        let mut losses = LossReport::new(field_path);
        let body = write_call(&call, CapField::MaxTokens, &mut losses).unwrap();
        prop_assert!(losses.is_empty(), "{losses:?}");
        prop_assert_eq!(read_call(&body, &mut losses).unwrap(), call);
        prop_assert!(losses.is_empty(), "{losses:?}");
    }

    #[test]
    fn no_body_makes_it_panic(body in anything()) {
        let body = body.to_string();
        let mut losses = LossReport::new(field_path);
        if let Ok(call) = read_call(body.as_bytes(), &mut losses) {
            write_call(&call, CapField::MaxTokens, &mut losses).ok();
        }
        if let Ok(answer) = read_response(body.as_bytes()) {
            prop_assert!(serde_json::from_slice::<Value>(&write_response(&answer, &STAMP)).is_ok());
        }
    }

    #[test]
    fn no_stream_makes_it_panic_or_gives_events_out_of_order(chunks in prop::collection::vec(anything(), 0..6)) {
        if let Ok(events) = events_of([&sse(&chunks)[..]]) {
            let mut gather = ResponseAssembler::default();
            for event in events {
                prop_assert_eq!(gather.add(event), Ok(()));
            }
        }
    }

    #[test]
    fn a_stream_is_the_same_wherever_it_is_cut(at in 0_usize..600) {
        let chunks = [
            json!({"id": "s", "model": "u", "choices": [{"index": 0, "delta": {"role": "assistant", "content": "你好"}}]}),
            json!({"choices": [{"index": 0, "delta": {"tool_calls": [{"index": 0, "id": "c",
                "function": {"name": "f", "arguments": "{\"é\":1}"}}]}}]}),
            json!({"choices": [{"index": 0, "delta": {}, "finish_reason": "tool_calls"}]}),
            json!({"choices": [], "usage": {"prompt_tokens": 3, "completion_tokens": 4}}),
        ];
        let stream = sse(&chunks);
        let at = at.min(stream.len());
        prop_assert_eq!(events_of([&stream[..at], &stream[at..]]), events_of([&stream[..]]));
    }
}
