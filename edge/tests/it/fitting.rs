//! Calls are fitted to the traits of their model, and replaced names come back whole.

use bytes::Bytes;
use serde_json::{Value, json};

use super::stage::{EVENTS, JSON, PRICE, TwoEdgeSetup};

const CHAT: &str = "/v1/chat/completions";
const MESSAGES: &str = "/v1/messages";

fn long_name() -> String {
    format!("mcp__{}_look_up_a_word", "server_".repeat(8))
}

/// A chat completion that calls the tool `name`, whole or as a stream.
fn tool_call(name: &Value, stream: bool) -> String {
    let call =
        json!({"index": 0, "id": "c1", "type": "function", "function": {"name": name, "arguments": "{}"}});
    let part = if stream { "delta" } else { "message" };
    let choice =
        json!({"index": 0, part: {"role": "assistant", "tool_calls": [call]}, "finish_reason": "tool_calls"});
    let usage = json!({"prompt_tokens": 7, "completion_tokens": 3});
    let body = json!({"id": "c", "choices": [choice], "usage": usage, "x_unknown": 1});
    if stream { format!("data: {body}\n\ndata: [DONE]\n\n") } else { body.to_string() }
}

fn parsed(body: &Bytes) -> Value {
    serde_json::from_slice(body).unwrap()
}

#[tokio::test]
async fn a_long_tool_name_is_shortened_and_comes_back_whole() {
    let stage = TwoEdgeSetup::start(&format!("upstream_model: devstral-2512, {PRICE}")).await;
    let schema = json!({"type": "object"});
    let tools = [
        (CHAT, json!({"type": "function", "function": {"name": long_name(), "parameters": schema}})),
        (MESSAGES, json!({"name": long_name(), "input_schema": schema})),
    ];
    for ((path, tool), stream) in tools.iter().flat_map(|tool| [(tool, false), (tool, true)]) {
        let messages = json!([{"role": "user", "content": "hi"}]);
        let body =
            json!({"model": "m", "max_tokens": 9, "stream": stream, "tools": [tool], "messages": messages});
        let serving = async {
            let (request, answer) = stage.next_request().await.answer(if stream { EVENTS } else { JSON });
            let name = parsed(request.body())["tools"][0]["function"]["name"].clone();
            answer.write(tool_call(&name, stream));
            name
        };
        let (response, short) = tokio::join!(stage.send(stage.post(path, body.to_string())), serving);
        let text = response.text();
        assert_eq!(short.as_str().unwrap().len(), 64);
        assert!(text.contains(&format!("\"{}\"", long_name())), "{path} {stream}: {text}");
        assert_eq!(text.contains("x_unknown"), *path == CHAT, "{text}");
        assert!(response.headers["x-portolan-lost"].to_str().unwrap().contains("tools"));
    }
}

#[tokio::test]
async fn a_named_family_fits_a_call_in_the_models_own_api() {
    let model = format!(
        "dialect: anthropic, output_cap: 99, traits: {{family: claude-5-5, max_user_id_length: 0}}, {PRICE}"
    );
    let stage = TwoEdgeSetup::start(&model).await;
    let mut body = json!({
        "model": "m", "max_tokens": 9, "temperature": 0.5, "x_unknown": 1, "metadata": {"user_id": "u"},
        "messages": [{"role": "user", "content": "hi"}],
    });
    let answer = json!({"content": [{"type": "text", "text": "a"}], "stop_reason": "end_turn", "usage": {"input_tokens": 1, "output_tokens": 1}});
    let (response, sent) =
        stage.exchange(stage.post(MESSAGES, body.to_string()), JSON, answer.to_string()).await;
    let sent = parsed(sent.body());
    assert_eq!(
        (sent.get("temperature"), &sent["metadata"], &sent["x_unknown"]),
        (None, &json!({}), &json!(1))
    );
    assert!(response.headers["x-portolan-lost"].to_str().unwrap().starts_with("temperature"), "{response:?}");

    (body["tools"], body["tool_choice"]) =
        (json!([{"name": "f", "input_schema": {}}]), json!({"type": "any"}));
    let response = stage.send(stage.post(MESSAGES, body.to_string())).await;
    assert!(response.status == 400 && response.text().contains("`tool_choice`"), "{response:?}");
    assert!(stage.has_no_request().await);
}

fn asking(fields: &str) -> String {
    format!(r#"{{"model":"m","max_tokens":99,"messages":[{{"role":"user","content":"hi"}}],{fields}}}"#)
}

#[tokio::test]
async fn claude_answers_in_json_mode_and_searches_for_a_chat_client() {
    let price = "price: {input: 0.001, output: 0.01, web_search: 0.000001}";
    let stage =
        TwoEdgeSetup::start(&format!("dialect: anthropic, context: 9000, output_cap: 99, {price}")).await;
    let body = asking(r#""response_format":{"type":"json_object"},"web_search_options":{}"#);
    let answer = json!({"stop_reason": "end_turn", "content": [
        {"type": "server_tool_use", "id": "s", "name": "web_search", "input": {}},
        {"type": "web_search_tool_result", "tool_use_id": "s", "content": []},
        {"type": "text", "text": "```json\n{}\n```"},
    ], "usage": {"input_tokens": 1, "output_tokens": 1, "server_tool_use": {"web_search_requests": 1}}});
    let (response, sent) = stage.exchange(stage.post(CHAT, body), JSON, answer.to_string()).await;
    assert!(parsed(sent.body())["tools"][0]["max_uses"].is_u64(), "{sent:?}");
    assert!(response.text().contains(r#""content":"{}\n""#), "{response:?}");
}

#[tokio::test]
async fn an_unpriced_search_is_not_sent_and_a_failed_generation_is_an_error() {
    let stage = TwoEdgeSetup::start(&format!("dialect: gemini, context: 9000, {PRICE}")).await;
    let response = stage.send(stage.post(CHAT, asking(r#""web_search_options":{}"#))).await;
    assert!(response.status == 400 && response.text().contains("no price"), "{response:?}");

    let usage = json!({"promptTokenCount": 2, "totalTokenCount": 2});
    let failed = json!({"candidates": [{"finishReason": "MALFORMED_FUNCTION_CALL"}], "usageMetadata": usage});
    for (path, stream) in [(CHAT, false), (MESSAGES, true)] {
        let serving = async {
            loop {
                let (_request, answer) =
                    stage.next_request().await.answer(if stream { EVENTS } else { JSON });
                answer.write(if stream { format!("data: {failed}\n\n") } else { failed.to_string() });
            }
        };
        let response = tokio::select! {
            biased;
            response = stage.send(stage.post(path, asking(&format!(r#""stream":{stream}"#)))) => response,
            never = serving => never,
        };
        assert!(
            response.text().contains("\"error\"") && !response.text().contains("end_turn"),
            "{response:?}"
        );
    }
}

#[tokio::test]
async fn a_call_is_repeated_without_the_summary_that_its_account_may_not_have() {
    let stage = TwoEdgeSetup::start(&format!("dialect: responses, {PRICE}")).await;
    let refusal =
        r#"{"error":{"message":"Your organization must be verified to generate reasoning summaries."}}"#;
    let answer = r#"{"status":"completed","output":[{"type":"message","content":[{"type":"output_text","text":"a"}]}]}"#;
    let serving = async {
        let mut settings = Vec::new();
        for (status, body) in [(400, refusal), (200, answer)] {
            let (request, reply) = stage.next_request().await.head(status, &[("content-type", JSON)]);
            reply.write(body);
            settings.push(parsed(request.body())["reasoning"].take());
        }
        settings
    };
    let body = asking(r#""output_config":{"effort":"low"}"#);
    let (response, settings) = tokio::join!(stage.send(stage.post(MESSAGES, body)), serving);
    assert_eq!(settings, [json!({"effort": "low", "summary": "auto"}), json!({"effort": "low"})]);
    assert_eq!(response.status, 200, "{response:?}");
}
