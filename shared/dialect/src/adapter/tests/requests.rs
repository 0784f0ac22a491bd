//! Tests of the requests sent to adapted APIs.

use super::*;
use crate::{ClientApi, UrlParams};

#[test]
fn a_mapping_types_its_values_leaves_out_what_is_absent_and_tells_what_it_has_no_place_for() {
    let messages = json!([{"role": "system", "content": "s"}, {"role": "user", "content": "\"{{model}}"}]);
    let call = json!({"model": "m", "messages": messages, "max_tokens": 5, "seed": 1});
    let expected =
        json!({"dialog": [["instruction", "s"], ["user", "\"{{model}}"]], "o": {"n": 5}, "v": "v-m"});
    assert_eq!(sent(&mapped(|_stream| ()), ClientApi::Openai, &call), Ok((expected, vec!["seed".into()])));

    let joined = Mapping {
        call: json!(["{{system}}", "{{top_p}}", "{{prompt}}!", "{{seed}}"]).to_string(),
        ..mapping()
    };
    let expected = json!(["s", null, "<user>\"{{model}}!", 1]);
    assert_eq!(sent(&ApiAdapter::Mapped(joined.into()), ClientApi::Openai, &call), Ok((expected, vec![])));
}

#[test]
fn what_would_be_another_call_without_it_is_refused_by_its_name() {
    let refused = sent(&mapped(|_stream| ()), ClientApi::Anthropic, &agent()).unwrap_err();
    assert_eq!(refused.param, "messages[].content[].source.data");
    let several = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}], "n": 2});
    for (adapter, _stream) in streams() {
        assert_eq!(sent(&adapter, ClientApi::Openai, &several).unwrap_err().param, "n");
    }
}

#[test]
fn an_agents_conversation_reaches_bedrock() {
    let expected = json!({
        "system": [{"text": "s"}, {"cachePoint": {"type": "default"}}],
        "messages": [
            {"role": "user", "content": [{"image": {"format": "png", "source": {"bytes": "AAEC"}}}]},
            {"role": "assistant", "content": [
                {"reasoningContent": {"reasoningText": {"text": "hm", "signature": "sig"}}},
                {"toolUse": {"toolUseId": "k1", "name": "ls", "input": {"dir": null}}},
            ]},
            {"role": "user", "content": [
                {"toolResult": {"toolUseId": "k1", "content": [{"text": "no"}], "status": "error"}},
                {"text": "again"},
            ]},
        ],
        "inferenceConfig": {"maxTokens": 4000},
        "toolConfig": {"tools": [{"toolSpec": {"name": "ls", "inputSchema": {"json": {"type": "object"}}}}]},
        "additionalModelRequestFields": {"thinking": {"type": "enabled", "budget_tokens": 2000}},
    });
    assert_eq!(sent(&ApiAdapter::Bedrock, ClientApi::Anthropic, &agent()), Ok((expected, vec![])));
}

#[test]
fn an_agents_conversation_reaches_the_responses_api() {
    let message = |role: &str, part: Value| json!({"type": "message", "role": role, "content": [part]});
    let expected = json!({
        "model": "anthropic.m", "store": false, "include": ["reasoning.encrypted_content"], "stream": false, "max_output_tokens": 4000,
        "input": [
            message("system", json!({"type": "input_text", "text": "s"})),
            message("user", json!({"type": "input_image", "image_url": "data:image/png;base64,AAEC", "detail": "auto"})),
            {"type": "reasoning", "summary": [{"type": "summary_text", "text": "hm"}], "encrypted_content": "sig"},
            {"type": "function_call", "call_id": "k1", "name": "ls", "arguments": "{\"dir\":null}"},
            {"type": "function_call_output", "call_id": "k1", "output": "error: no"},
            message("user", json!({"type": "input_text", "text": "again"})),
        ],
        "tools": [{"type": "function", "name": "ls", "parameters": {"type": "object"}, "strict": false}],
        "reasoning": {"effort": "low"},
    });
    let mut losses = ClientApi::Anthropic.losses();
    let place = UrlParams::default();
    let call = ClientApi::Anthropic.read_call(place, agent().to_string().as_bytes(), &mut losses).unwrap();
    let sent = UpstreamApi::Responses.write_call(&call, None, &mut losses).unwrap();
    assert_eq!(parse(&sent).unwrap(), expected);
}

/// An agent's request in Anthropic's API.
pub(super) fn agent() -> Value {
    json!({
        "model": "anthropic.m", "max_tokens": 4000, "thinking": {"type": "enabled", "budget_tokens": 2000},
        "system": [{"type": "text", "text": "s", "cache_control": {"type": "ephemeral"}}],
        "tools": [{"name": "ls", "input_schema": {"type": "object"}}],
        "messages": [
            {"role": "user", "content": [
                {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": "AAEC"}},
            ]},
            {"role": "assistant", "content": [
                {"type": "thinking", "thinking": "hm", "signature": "sig"},
                {"type": "tool_use", "id": "k1", "name": "ls", "input": {"dir": null}},
            ]},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "k1", "content": "no", "is_error": true}]},
            {"role": "user", "content": "again"},
        ],
    })
}

fn sent(adapter: &ApiAdapter, api: ClientApi, body: &Value) -> Result<(Value, Vec<String>), ConversionError> {
    let mut losses = api.losses();
    let mut call = api.read_call(UrlParams::default(), body.to_string().as_bytes(), &mut losses)?;
    call.traits = call.traits.resolved("claude-sonnet-4-5", "");
    let told = |sent: Vec<u8>, losses: &LossReport| {
        (parse(&sent).unwrap(), losses.listed().iter().map(|loss| loss.path.clone()).collect())
    };
    adapter.write_call(&call, &mut losses).map(|sent| told(sent, &losses))
}
