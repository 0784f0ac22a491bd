//! History edits in the bytes of a call that is already in the target's API.

use dialect::history::{PassthroughTagger, separate_issuers};

use super::*;

const PNG: &str = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAAB";

/// The request that `target` gets on a route with several families.
fn sent(target: &Target, client: ClientApi, body: &Value) -> Value {
    let (target, mut losses) = (target.history(client), client.losses());
    let body = separate_issuers(&body.to_string().into(), target, true, &mut losses);
    serde_json::from_slice(&dialect::history::patch(&body, target, &mut losses)).unwrap()
}

fn tagger(target: &Target, client: ClientApi) -> PassthroughTagger {
    PassthroughTagger::new(target.history(client)).unwrap()
}

#[test]
fn two_families_of_the_messages_api_get_only_their_own_signatures() {
    let (client, other) = (ClientApi::Anthropic, Target::new(Dialect::Anthropic, "signature_family=glm"));
    assert!(PassthroughTagger::new(Target::claude().history(client)).is_none());
    let thought = |signature: &str| json!({"type": "thinking", "thinking": "hm", "signature": signature});
    let text = json!({"type": "text", "text": "so"});
    let answer = |signature: &str| json!({"role": "assistant", "content": [thought(signature), text]});
    let tagged = tagger(&other, client).tag_body(&answer("G").to_string().into());
    assert_eq!(tagged, answer("by:glm:G").to_string());

    let body = json!({"messages": [answer("C"), answer("by:glm:G")]});
    let bare = json!({"role": "assistant", "content": [text]});
    assert_eq!(sent(&Target::claude(), client, &body)["messages"], json!([answer("C"), bare]));
    assert_eq!(sent(&other, client, &body)["messages"], json!([bare, answer("G")]));
    let required = sent(&other.clone().with("earlier_reasoning=required"), client, &body);
    assert_eq!(
        required["messages"][0]["content"][0],
        json!({"type": "thinking", "thinking": " ", "signature": ""})
    );
    let body = Bytes::from(body.to_string());
    assert_eq!(separate_issuers(&body, other.history(client), false, &mut client.losses()), body);
}

#[test]
fn a_streamed_signature_is_tagged_once() {
    let block = |first: &str| {
        let start =
            json!({"type": "content_block_start", "content_block": {"type": "thinking", "signature": ""}});
        let delta = |piece: &str| json!({"delta": {"type": "signature_delta", "signature": piece}});
        [start, delta(first), delta("b")].map(|event| format!("event: e\r\ndata: {event}\r\n\r\n")).concat()
    };
    let mut tagger = tagger(&Target::new(Dialect::Anthropic, "signature_family=glm"), ClientApi::Anthropic);
    for _block in 0..2 {
        assert_eq!(tagger.tag_events(&block("a").into()), block("by:glm:a"));
    }
}

#[test]
fn a_responses_model_of_another_vendor_gets_its_own_reasoning_and_not_openais() {
    let (client, other) = (ClientApi::Responses, Target::new(Dialect::Responses, "signature_family=grok"));
    let thought = |content: &str| json!({"type": "reasoning", "id": "rs_1", "encrypted_content": content});
    let events = |content: &str| {
        let output = json!([thought(content), {"type": "compaction", "encrypted_content": "K"}]);
        format!(
            "data: {}\n\ndata: {}\n\n",
            json!({"item": thought(content)}),
            json!({"response": {"output": output}})
        )
    };
    assert_eq!(tagger(&other, client).tag_events(&events("X").into()), events("signed:by:grok:X"));

    let call = json!({"type": "function_call", "id": "fc_1", "call_id": "c"});
    let bare = json!({"type": "function_call", "call_id": "c"});
    let body = json!({"input": [thought("O"), call, thought("signed:by:grok:X"), call]});
    assert_eq!(sent(&other, client, &body)["input"], json!([bare, thought("X"), call]));
    let at_openai = sent(&Target::gpt(), client, &body);
    assert_eq!([0, 1, 3].map(|at| &at_openai["input"][at]), [&thought("O"), &call, &bare]);
}

#[test]
fn a_result_without_its_call_becomes_text_after_the_other_results() {
    let parts = |kind: &str| json!([{"type": kind, "text": "Tool result:"}, {"type": kind, "text": "x"}]);
    let called = json!({"role": "assistant", "tool_calls": [{"id": "a"}]});
    let result = |id: &str| json!({"role": "tool", "tool_call_id": id, "content": "x"});
    let body = json!({"messages": [called, result("lost"), result("a")]});
    let expected = json!([called, result("a"), {"role": "user", "content": parts("text")}]);
    assert_eq!(sent(&Target::chat(), ClientApi::Openai, &body)["messages"], expected);
    assert_eq!(sent(&Target::new(Dialect::Openai, ""), ClientApi::Openai, &body), body);

    let called = json!({"role": "assistant", "content": [{"type": "tool_use", "id": "a"}]});
    let result = |id: &str| json!({"type": "tool_result", "tool_use_id": id, "content": "x"});
    let body = json!({"messages": [called, {"role": "user", "content": [result("lost"), result("a")]}]});
    let expected = json!([result("a"), parts("text")[0], parts("text")[1]]);
    assert_eq!(sent(&Target::claude(), ClientApi::Anthropic, &body)["messages"][1]["content"], expected);

    let result = json!({"functionResponse": {"name": "f", "response": {"n": 1}}});
    let body = json!({"contents": [{"role": "user", "parts": [result]}]});
    let expected = json!([{"text": r#"Tool result: {"n":1}"#}]);
    assert_eq!(sent(&Target::gemini(), ClientApi::Gemini, &body)["contents"][0]["parts"], expected);

    let mut body = json!({"input": [{"type": "function_call_output", "call_id": "c", "output": "x"}]});
    let expected = json!([{"role": "user", "content": parts("input_text")}]);
    assert_eq!(sent(&Target::gpt(), ClientApi::Responses, &body)["input"], expected);
    body["previous_response_id"] = "resp_1".into();
    assert_eq!(sent(&Target::gpt(), ClientApi::Responses, &body), body);
}

#[test]
fn an_image_gets_the_type_of_its_bytes() {
    let bodies = |kind: &str| {
        let url = format!("data:{kind};base64,{PNG}");
        let image = json!({"type": "image", "source": {"data": PNG, "media_type": kind}});
        [
            json!({"messages": [{"content": [{"image_url": {"url": url}}]}]}),
            json!({"messages": [{"content": [image, {"content": [image]}]}]}),
            json!({"contents": [{"parts": [{"inlineData": {"mimeType": kind, "data": PNG}}]}]}),
            json!({"input": [{"content": [{"image_url": url}]}, {"output": [{"image_url": url}]}]}),
        ]
    };
    let ends = [
        (ClientApi::Openai, Target::chat()),
        (ClientApi::Anthropic, Target::claude()),
        (ClientApi::Gemini, Target::gemini()),
        (ClientApi::Responses, Target::gpt()),
    ];
    for (((client, target), wrong), right) in
        ends.into_iter().zip(bodies("image/jpeg")).zip(bodies("image/png"))
    {
        assert_eq!(sent(&target, client, &wrong), right);
        assert_eq!(sent(&target, client, &right), right);
    }
}

#[test]
fn a_responses_call_gets_breakpoints_on_its_system_prompt_and_its_last_item() {
    let call = json!({"type": "function_call", "call_id": "c"});
    let body = json!({"input": [
        {"role": "developer", "content": "x"}, {"role": "user", "content": "x"}, call,
        {"type": "function_call_output", "call_id": "c", "output": "x"},
    ]});
    let target = Target::gpt().with("auto_cache=true cache_breakpoints=true");
    let marked =
        json!([{"type": "input_text", "text": "x", "prompt_cache_breakpoint": {"mode": "explicit"}}]);
    let expected = json!([
        {"role": "developer", "content": marked}, {"role": "user", "content": [{"type": "input_text", "text": "x"}]}, call,
        {"type": "function_call_output", "call_id": "c", "output": marked},
    ]);
    assert_eq!(sent(&target, ClientApi::Responses, &body)["input"], expected);
}
