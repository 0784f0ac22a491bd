//! History edits in the bytes of a call that is already in the target's API.

use dialect::history::{PassthroughTagger, separate_issuers};

use super::*;

const PNG: &str = "iVBORw0KGgoAAAANSUhEUgAAAAEAAAAB";

/// The request that `target` gets on a route with several families.
fn sent(target: &Target, client: ClientApi, body: &Value) -> Value {
    let target = target.history(client);
    let mut losses = client.losses();
    let body = separate_issuers(&body.to_string().into(), target, true, &mut losses);
    serde_json::from_slice(dialect::history::patch(&body, target, &mut losses).body()).unwrap()
}

fn tagger(target: &Target, client: ClientApi) -> PassthroughTagger {
    PassthroughTagger::new(target.history(client)).unwrap()
}

#[test]
fn two_families_of_the_messages_api_get_only_their_own_signatures() {
    let client = ClientApi::Anthropic;
    let other = Target::new(Dialect::Anthropic, "signature_family=glm");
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
    assert_eq!(
        separate_issuers(&body.clone().into(), other.history(client), false, &mut client.losses())
            .into_body(),
        body
    );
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
    let client = ClientApi::Responses;
    let other = Target::new(Dialect::Responses, "signature_family=grok");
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
    let output = json!({"type": "function_call_output", "call_id": "c"});
    let body = json!({"input": [thought("O"), call, thought("signed:by:grok:X"), call, output]});
    assert_eq!(sent(&other, client, &body)["input"], json!([bare, thought("X"), call, output]));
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

/// A chat message with a signature in each of the fields that servers use.
fn signed_message(tag: &str) -> Value {
    let google = json!({"google": {"thought_signature": format!("{tag}G")}});
    json!({
        "role": "assistant", "content": "so", "reasoning": "hm",
        "reasoning_details": [
            {"type": "reasoning.text", "text": "hm", "signature": format!("{tag}S"), "format": "unknown"},
            {"type": "reasoning.encrypted", "data": format!("{tag}D"), "id": "r"},
        ],
        "thinking_blocks": [{"type": "thinking", "thinking": "hm", "signature": format!("{tag}T")}],
        "tool_calls": [{"id": "a", "extra_content": google}],
    })
}

#[test]
fn families_of_chat_completions_get_only_their_own_signatures() {
    let client = ClientApi::Openai;
    let [claude, gemini, gpt] = [
        CLAUDE,
        "family=gemini signature_family=gemini earlier_reasoning=signed signed_tool_calls=true",
        "family=gpt-5 signature_family=openai",
    ]
    .map(|traits| Target::new(Dialect::Openai, traits));
    let unknown = Target::new(Dialect::Openai, "");
    let result = json!({"role": "tool", "tool_call_id": "a"});
    assert!(PassthroughTagger::new(unknown.history(client)).is_none());
    let bare = |call: Value| json!({"role": "assistant", "content": "so", "tool_calls": [call]});
    let placeholder = json!({"google": {"thought_signature": "skip_thought_signature_validator"}});
    for (issuer, tag) in [(&claude, "by:anthropic:"), (&gemini, "by:gemini:"), (&gpt, "by:openai:")] {
        let answer = |field: &str, tag| json!({"choices": [{field: signed_message(tag)}]}).to_string();
        assert_eq!(tagger(issuer, client).tag_body(&answer("message", "").into()), answer("message", tag));
        let event = |tag| format!("data: {}\n\n", answer("delta", tag));
        assert_eq!(tagger(issuer, client).tag_events(&event("").into()), event(tag));

        let body = json!({"messages": [signed_message(tag), result]});
        for target in [&claude, &gemini, &gpt, &unknown] {
            let expected = match target {
                _any if target.traits == issuer.traits => signed_message(""),
                _any if target.traits == gemini.traits => {
                    bare(json!({"id": "a", "extra_content": placeholder}))
                }
                _other => bare(json!({"id": "a"})),
            };
            assert_eq!(sent(target, client, &body)["messages"][0], expected, "{tag} to {target:?}");
        }
    }
}

#[test]
fn an_untagged_chat_signature_belongs_to_the_family_that_its_format_names() {
    let client = ClientApi::Openai;
    let claude = Target::new(Dialect::Openai, CLAUDE);
    let answer = |format: &str, signature: &str| {
        let detail = json!({"type": "reasoning.text", "signature": signature, "format": format});
        json!({"role": "assistant", "content": "so", "reasoning_details": [detail]})
    };
    let own = answer("anthropic-claude-v1", "ab");
    let pieces = answer("anthropic-claude-v1", "by:anthropic:aby:anthropic:b");
    let body = json!({"messages": [own, pieces, answer("xai-responses-v1", "x"), answer("unknown", "x")]});
    let bare = json!({"role": "assistant", "content": "so"});
    assert_eq!(sent(&claude, client, &body)["messages"], json!([own, own, bare, bare]));
    let body = Bytes::from(json!({"messages": [answer("unknown", "x")]}).to_string());
    let kept = separate_issuers(&body.clone().into(), claude.history(client), false, &mut client.losses())
        .into_body();
    assert_eq!(kept.as_ptr(), body.as_ptr());
}

#[test]
fn two_families_of_geminis_api_get_only_their_own_signatures() {
    let client = ClientApi::Gemini;
    let other = Target::new(Dialect::Gemini, "signature_family=glm");
    assert!(PassthroughTagger::new(Target::gemini().history(client)).is_none());
    let unsigned = json!({"role": "model", "parts": [{"functionCall": {"name": "f"}}]});
    let signed = |signature: &str| json!({"role": "model", "parts": [{"functionCall": {"name": "f"}, "thoughtSignature": signature}]});
    let answer = json!({"candidates": [{"content": signed("R0xN")}]});
    let tagged = tagger(&other, client).tag_body(&answer.to_string().into());
    let events = tagger(&other, client).tag_events(&format!("data: {answer}\r\n\r\n").into());
    assert_eq!(events, [b"data: ".as_slice(), &tagged, b"\r\n\r\n"].concat());

    let tagged = serde_json::from_slice::<Value>(&tagged).unwrap()["candidates"][0]["content"].take();
    let result = json!({"role": "user", "parts": [{"functionResponse": {"name": "f"}}]});
    let body = json!({"contents": [signed("R0VN"), result, tagged, result]});
    let placeholder = signed("skip_thought_signature_validator");
    assert_eq!(
        sent(&Target::gemini(), client, &body)["contents"],
        json!([signed("R0VN"), result, placeholder, result])
    );
    assert_eq!(sent(&other, client, &body)["contents"], json!([unsigned, result, signed("R0xN"), result]));
}

#[test]
fn a_chat_call_is_followed_by_a_result() {
    let called = |ids: &[&str]| {
        let calls: Vec<_> = ids.iter().map(|id| json!({"id": id})).collect();
        json!({"role": "assistant", "tool_calls": calls})
    };
    let result = |id: &str, text: &str| json!({"role": "tool", "tool_call_id": id, "content": text});
    let user = json!({"role": "user", "content": "go"});
    let a = result("a", "x");
    let b = result("b", "x");
    let no_a = result("a", "No result.");
    for (given, expected) in [
        (json!([called(&["a", "b"]), b, user]), json!([called(&["a", "b"]), no_a, b, user])),
        (json!([called(&["a"]), user, a]), json!([called(&["a"]), a, user])),
        (json!([called(&["a"]), called(&["b"]), a, b]), json!([called(&["a"]), a, called(&["b"]), b])),
        (
            json!([called(&["a"]), user, called(&["a"]), a]),
            json!([called(&["a"]), no_a, user, called(&["a"]), a]),
        ),
        (json!([called(&["a", "b"]), b, a]), json!([called(&["a", "b"]), b, a])),
    ] {
        let body = json!({"messages": given});
        assert_eq!(sent(&Target::chat(), ClientApi::Openai, &body)["messages"], expected);
        assert_eq!(sent(&Target::new(Dialect::Openai, ""), ClientApi::Openai, &body), body);
    }
}

#[test]
fn a_messages_call_is_followed_by_a_result() {
    let uses = ["a", "b"].map(|id| json!({"type": "tool_use", "id": id}));
    let called = json!({"role": "assistant", "content": uses});
    let text = json!({"type": "text", "text": "go"});
    let result = |id: &str, text: &str| json!({"type": "tool_result", "tool_use_id": id, "content": text});
    let a = result("a", "x");
    let b = result("b", "x");
    let no_a = result("a", "No result.");
    let no_b = result("b", "No result.");
    let user = |content: Value| json!({"role": "user", "content": content});
    for (given, expected) in [
        (json!([called, user(json!("go"))]), json!([no_a, no_b, text])),
        (json!([called, user(json!([b, text]))]), json!([no_a, b, text])),
        (json!([called, user(json!([a, text, b]))]), json!([a, b, text])),
        (json!([called, user(json!("go")), user(json!([a, b]))]), json!([a, b, text])),
        (json!([called]), json!([no_a, no_b])),
    ] {
        let sent = Target::claude().receive(ClientApi::Anthropic, &json!({"messages": given}));
        assert_eq!(sent.json["messages"], json!([called, user(expected)]));
        assert!(sent.reports("result"));
    }
}

#[test]
fn a_gemini_call_is_followed_by_a_result_in_its_order() {
    let call = |id: &str| json!({"role": "model", "parts": [{"functionCall": {"id": id, "name": "f"}}]});
    let result = |id: &str, text: &str| json!({"functionResponse": {"id": id, "name": "f", "response": {"output": text}}});
    let user = |parts: Value| json!({"role": "user", "parts": parts});
    let go = user(json!([{"text": "go"}]));
    let no_a = result("a", "No result.");
    let target = Target::new(Dialect::Gemini, "");
    for (given, expected) in [
        (json!([call("a"), go]), json!([call("a"), user(json!([no_a])), go])),
        (
            json!([call("a"), call("b"), user(json!([result("b", "x")]))]),
            json!([call("a"), call("b"), user(json!([no_a, result("b", "x")]))]),
        ),
    ] {
        assert_eq!(sent(&target, ClientApi::Gemini, &json!({"contents": given}))["contents"], expected);
    }
}

#[test]
fn an_empty_turn_of_gemini_is_left_out() {
    let go = json!({"role": "user", "parts": [{"text": "go"}]});
    for empty in [json!({"role": "model", "parts": []}), json!({"role": "model"})] {
        let body = json!({"contents": [go, empty, go]});
        assert_eq!(sent(&Target::gemini(), ClientApi::Gemini, &body)["contents"], json!([go, go]));
    }
}

#[test]
fn a_responses_call_gets_an_output_unless_it_may_have_one_elsewhere() {
    let input =
        |items: &Value| sent(&Target::gpt(), ClientApi::Responses, &json!({"input": items}))["input"].take();
    let call = |kind: &str, id: &str| json!({"type": kind, "call_id": id});
    let output = |kind: &str, id: &str, text: &str| json!({"type": format!("{kind}_output"), "call_id": id, "output": text});
    let a = call("custom_tool_call", "a");
    let b = call("function_call", "b");
    let no_a = output("custom_tool_call", "a", "No result.");
    let done = output("function_call", "b", "x");
    assert_eq!(input(&json!([a, b, done])), json!([a, b, no_a, done]));
    for kept in [
        json!([a, {"type": "item_reference", "id": "ctco_1"}]),
        json!([{"type": "function_call", "call_id": "a", "async": true}]),
    ] {
        assert_eq!(input(&kept), kept);
    }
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
