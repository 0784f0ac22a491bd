//! Requests and streams in each client API, for the tests and the benchmark.

use bytes::Bytes;
use dialect::gemini::ResponseFraming;
use dialect::{ClientApi, ClientFormat, ResponseDefaults, StreamTranslator, UpstreamApi};
use guardrails::{Action, Builtin, Detector, RuleSet, RuleSpec};
use json::framing::MAX_EVENT;
use serde_json::{Value, json};

pub(crate) const FORMATS: [ClientFormat; 5] = [
    sse(ClientApi::Openai),
    sse(ClientApi::Anthropic),
    sse(ClientApi::Responses),
    sse(ClientApi::Gemini),
    ClientFormat { framing: ResponseFraming::Array, ..sse(ClientApi::Gemini) },
];

/// A part of a response, in pieces.
pub(crate) enum Part {
    /// With its signature, which may be empty.
    Reasoning(Vec<String>, &'static str),
    Text(Vec<String>),
    Call(Vec<String>),
}

pub(crate) const fn sse(api: ClientApi) -> ClientFormat {
    ClientFormat { api, framing: ResponseFraming::Sse, include_usage: true }
}

pub(crate) fn builtins(action: Action) -> RuleSet {
    RuleSet::compile(
        &Builtin::ALL.map(|builtin| RuleSpec::new(builtin.as_str(), Detector::Builtin(builtin), action)),
    )
    .unwrap()
}

/// Splits `text` into pieces of `lengths` characters, which repeat.
pub(crate) fn pieces(text: &str, lengths: &[usize]) -> Vec<String> {
    let mut chars = text.chars();
    let all = lengths.iter().cycle().map(|length| chars.by_ref().take(*length).collect::<String>());
    all.take_while(|piece| !piece.is_empty()).collect()
}

pub(crate) fn defaults() -> ResponseDefaults {
    let id = "resp_gw0123456789abcdef01234567".to_owned();
    let model = "demo-large-2026-01-01".to_owned();
    ResponseDefaults { id, created: 1_800_000_000, model, echo: Default::default() }
}

/// The stream that the gateway writes for `parts`, with one entry for each piece.
pub(crate) fn client_events(format: ClientFormat, parts: &[Part]) -> Vec<Bytes> {
    let choices = parts.iter().enumerate().flat_map(deltas).map(|delta| json!({"index": 0, "delta": delta}));
    let choices = choices.chain([json!({"index": 0, "delta": {}, "finish_reason": "stop"})]);
    let chunks = choices.map(|choice| json!({"choices": [choice]}).to_string()).chain(["[DONE]".to_owned()]);
    let mut translator = StreamTranslator::new(UpstreamApi::Openai, format, &defaults(), MAX_EVENT);
    let mut events: Vec<_> =
        chunks.map(|chunk| translator.push(&format!("data: {chunk}\n\n").into()).unwrap()).collect();
    events.push(translator.finish().unwrap());
    events.retain(|event| !event.is_empty());
    events
}

fn deltas((index, part): (usize, &Part)) -> Vec<Value> {
    match part {
        Part::Reasoning(pieces, signature) => {
            let detail = |name: &str, value: &str| json!({"reasoning_details": [{"type": "reasoning.text", "index": index, name: value}]});
            pieces.iter().map(|piece| detail("text", piece)).chain([detail("signature", signature)]).collect()
        }
        Part::Text(pieces) => pieces.iter().map(|piece| json!({"content": piece})).collect(),
        Part::Call(pieces) => {
            let call = |piece| json!({"index": index, "id": format!("call_{index}"), "function": {"name": "run", "arguments": piece}});
            pieces.iter().map(|piece| json!({"tool_calls": [call(piece)]})).collect()
        }
    }
}

/// A coding agent's request. Each turn has the model's text, a tool's argument and the tool's result.
pub(crate) fn agent_request(api: ClientApi, system: &str, turns: &[[String; 3]]) -> Bytes {
    let history =
        turns.iter().enumerate().flat_map(|(number, texts)| turn(api, &format!("call_{number:024}"), texts));
    let after = |first: &[Value]| first.iter().cloned().chain(history.clone()).collect::<Value>();
    let task = json!({"role": "user", "content": "Fix the test."});
    let tools: Value = (0..12).map(|number| tool(api, &format!("run{number}"))).collect();
    let body = match api {
        ClientApi::Openai => {
            json!({"model": "m", "tools": tools, "messages": after(&[json!({"role": "system", "content": system}), task])})
        }
        ClientApi::Anthropic => json!({
            "model": "m", "max_tokens": 32_000, "tools": tools, "metadata": {"user_id": "u"}, "thinking": {"type": "adaptive"},
            "system": [{"type": "text", "text": system, "cache_control": {"type": "ephemeral"}}], "messages": after(&[task]),
        }),
        ClientApi::Responses => json!({
            "model": "m", "tools": tools, "store": false, "include": ["reasoning.encrypted_content"], "prompt_cache_key": "k",
            "reasoning": {"effort": "high"}, "instructions": system, "input": after(&[task]),
        }),
        ClientApi::Gemini => json!({
            "tools": [{"functionDeclarations": tools}], "systemInstruction": {"role": "user", "parts": [{"text": system}]},
            "contents": after(&[json!({"role": "user", "parts": [{"text": "Fix the test."}]})]),
        }),
    };
    body.to_string().into()
}

fn tool(api: ClientApi, name: &str) -> Value {
    let about = "Runs a command in the project's directory, and returns its output. ".repeat(6);
    let command = json!({"type": "string", "description": "The command to run."});
    let schema = json!({"type": "object", "properties": {"command": command}, "required": ["command"]});
    match api {
        ClientApi::Openai => json!({"type": "function", "function": tool(ClientApi::Gemini, name)}),
        ClientApi::Anthropic => json!({"name": name, "description": about, "input_schema": schema}),
        ClientApi::Responses => {
            json!({"type": "function", "name": name, "description": about, "parameters": schema})
        }
        ClientApi::Gemini => json!({"name": name, "description": about, "parameters": schema}),
    }
}

fn turn(api: ClientApi, id: &str, [text, command, result]: &[String; 3]) -> Vec<Value> {
    let input = json!({"command": command});
    match api {
        ClientApi::Openai => vec![
            json!({"role": "assistant", "content": text, "tool_calls": [
                {"id": id, "type": "function", "function": {"name": "run0", "arguments": input.to_string()}},
            ]}),
            json!({"role": "tool", "tool_call_id": id, "content": result}),
        ],
        ClientApi::Anthropic => vec![
            json!({"role": "assistant", "content": [
                {"type": "text", "text": text}, {"type": "tool_use", "id": id, "name": "run0", "input": input},
            ]}),
            json!({"role": "user", "content": [{"type": "tool_result", "tool_use_id": id, "content": result}]}),
        ],
        ClientApi::Responses => vec![
            json!({"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": text}]}),
            json!({"type": "function_call", "call_id": id, "name": "run0", "arguments": input.to_string()}),
            json!({"type": "function_call_output", "call_id": id, "output": result}),
        ],
        ClientApi::Gemini => vec![
            json!({"role": "model", "parts": [{"text": text}, {"functionCall": {"name": "run0", "args": input}}]}),
            json!({"role": "user", "parts": [{"functionResponse": {"name": "run0", "response": {"output": result}}}]}),
        ],
    }
}
