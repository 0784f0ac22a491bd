//! A call is repeated without the reasoning or the `previous_response_id` that its upstream has rejected.

use runtime::Host;
use serde_json::{Value, json};
use test_kit::TestResponse;

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{self, PRICE, TwoEdgeSetup};
use super::world::TestEdge;

const RESPONSES: &str = "/v1/responses";
const MESSAGES: &str = "/v1/messages";
const CHAT: &str = "/v1/chat/completions";
const PLACEHOLDER: &str = "skip_thought_signature_validator";

const RESPONSE: &str = r#"{"id":"resp_1","object":"response","created_at":1,"model":"m","status":"completed","store":true,"output":[{"type":"reasoning","id":"rs_1","summary":[]},{"type":"message","id":"msg_1","role":"assistant","status":"completed","content":[{"type":"output_text","text":"so","annotations":[]}]}],"usage":{"input_tokens":7,"output_tokens":3,"total_tokens":10}}"#;
const MESSAGE: &str = r#"{"content":[{"type":"text","text":"so"}],"stop_reason":"end_turn","usage":{"input_tokens":7,"output_tokens":3}}"#;
const CANDIDATE: &str = r#"{"candidates":[{"content":{"role":"model","parts":[{"text":"so"}]},"finishReason":"STOP"}],"usageMetadata":{"promptTokenCount":7,"candidatesTokenCount":3}}"#;
const CONVERSE: &str = r#"{"output":{"message":{"role":"assistant","content":[{"text":"so"}]}},"stopReason":"end_turn","usage":{"inputTokens":7,"outputTokens":3}}"#;

const BAD_CONTENT: &str = r#"{"error":{"message":"The encrypted content gAAA...DQ== could not be verified.","type":"invalid_request_error","param":null,"code":"invalid_encrypted_content"}}"#;
const BAD_SIGNATURE: &str = r#"{"type":"error","error":{"type":"invalid_request_error","message":"messages.1.content.0: Invalid `signature` in `thinking` block"}}"#;
const BAD_THOUGHT: &str =
    r#"{"error":{"code":400,"message":"Corrupted thought signature.","status":"INVALID_ARGUMENT"}}"#;
const NO_ITEM: &str = r#"{"error":{"message":"Item with id 'rs_1' not found.","type":"invalid_request_error","param":"input","code":null}}"#;
const NO_OUTPUT: &str = r#"{"error":{"message":"No tool output found for function call call_1."}}"#;
const NO_PREVIOUS: &str = r#"{"error":{"message":"Previous response with id 'resp_1' not found.","type":"invalid_request_error","param":"previous_response_id","code":"previous_response_not_found"}}"#;

/// An edge whose model `m` has one replica.
struct Setup {
    edge: TestEdge,
    server: MockServer,
}

impl Setup {
    async fn start(model: &str) -> Self {
        let host = Host::real();
        let server = MockServer::start(&Host::real(), Behaviour::Complete).await;
        let catalog = stage::catalog(&format!(
            "models: [{{name: m, {model}, output_cap: 4000, serving: {{probe: false, cache_salt: false}}, replicas: [{{name: a, region: here, url: '{}'}}]}}]",
            server.url
        ));
        let validity = std::time::Duration::from_secs(3_600);
        let authority = mesh::pki::create_authority(&host, &"test".parse().unwrap(), validity).unwrap();
        Self { edge: TestEdge::join_on(host, &authority, "here", catalog, |_, _| {}).await, server }
    }

    /// Makes a call whose attempts get `replies` in turn. Returns the response and the requests at the server.
    async fn call(&self, path: &str, body: &Value, replies: &[Behaviour]) -> (TestResponse, Vec<Value>) {
        let caller = self.edge.caller();
        let before = self.server.requests().len();
        self.server.does_in_turn(replies);
        let response = caller.over(Transport::Plain1, caller.post(path, body.to_string())).await;
        (response, self.server.requests().split_off(before))
    }

    /// Returns the second request of a call that succeeds after the server has answered with `error`.
    async fn repaired(&self, path: &str, body: &Value, error: Behaviour, answer: Behaviour) -> Value {
        let (response, mut sent) = self.call(path, body, &[error, answer]).await;
        assert_eq!((response.status.as_u16(), sent.len()), (200, 2), "{}", response.text());
        assert!(lost(&response).contains("the upstream rejected earlier reasoning"), "{response:?}");
        sent.pop().unwrap()
    }
}

fn lost(response: &TestResponse) -> &str {
    response.headers["x-portolan-lost"].to_str().unwrap()
}

const fn ok(body: &'static str) -> Behaviour {
    Behaviour::Fail(200, body)
}

const fn refused(body: &'static str) -> Behaviour {
    Behaviour::Fail(400, body)
}

fn responses_loop() -> Value {
    json!({"model": "m", "store": false, "input": [
        {"role": "user", "content": "hi"},
        {"type": "reasoning", "id": "rs_9", "summary": [], "encrypted_content": "gAAA"},
        {"type": "function_call", "id": "fc_9", "call_id": "c", "name": "f", "arguments": "{}"},
        {"type": "function_call_output", "call_id": "c", "output": "x"},
    ]})
}

fn messages_loop() -> Value {
    json!({"model": "m", "max_tokens": 3000, "thinking": {"type": "enabled", "budget_tokens": 1024},
    "tools": [{"name": "f", "input_schema": {"type": "object"}}],
    "messages": [
        {"role": "user", "content": "hi"},
        {"role": "assistant", "content": [
            {"type": "thinking", "thinking": "hm", "signature": "c2ln"},
            {"type": "redacted_thinking", "data": "c2ln"},
            {"type": "tool_use", "id": "toolu_1", "name": "f", "input": {}},
        ]},
        {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "toolu_1", "content": "x"}]},
    ]})
}

#[tokio::test]
async fn a_responses_call_loses_its_reasoning_and_the_ids_that_depend_on_it() {
    let setup = Setup::start("dialect: responses").await;
    let body = responses_loop();
    let call = json!({"type": "function_call", "call_id": "c", "name": "f", "arguments": "{}"});
    for error in [refused(BAD_CONTENT), Behaviour::Fail(404, NO_ITEM)] {
        let sent = setup.repaired(RESPONSES, &body, error, ok(RESPONSE)).await;
        assert_eq!(sent["input"], json!([body["input"][0], call, body["input"][3]]));
    }
}

#[tokio::test]
async fn a_rejection_inside_a_stream_is_repaired_and_ejects_nothing() {
    const FAILED: &[&str] = &[
        "event: response.created\ndata: {\"type\":\"response.created\",\"response\":{\"id\":\"resp_1\",\"output\":[]}}\n\n",
        "event: response.failed\ndata: {\"type\":\"response.failed\",\"response\":{\"id\":\"resp_1\",\"status\":\"failed\",\"output\":[],\"error\":{\"code\":\"invalid_encrypted_content\",\"message\":\"The encrypted content gAAA could not be verified.\"}}}\n\n",
    ];
    const COMPLETED: &[&str] = &[
        "event: response.output_text.delta\ndata: {\"type\":\"response.output_text.delta\",\"item_id\":\"msg_1\",\"output_index\":0,\"content_index\":0,\"delta\":\"so\"}\n\n",
        "event: response.completed\ndata: {\"type\":\"response.completed\",\"response\":{\"id\":\"resp_2\",\"status\":\"completed\",\"output\":[],\"usage\":{\"input_tokens\":7,\"output_tokens\":3}}}\n\n",
    ];
    let setup = Setup::start("dialect: responses").await;
    let mut body = responses_loop();
    body["stream"] = true.into();
    for _call in 0..8 {
        let sent =
            setup.repaired(RESPONSES, &body, Behaviour::Events(FAILED), Behaviour::Events(COMPLETED)).await;
        assert!(!sent.to_string().contains("gAAA"));
    }
    assert_eq!(setup.edge.edge.ejected_instances(), 0);
}

#[tokio::test]
async fn only_a_rejection_of_reasoning_that_was_sent_is_retried_and_only_once() {
    let setup = Setup::start("dialect: responses").await;
    let other = r#"{"error":{"message":"Unknown parameter: 'x'.","type":"invalid_request_error"}}"#;
    let plain = json!({"model": "m", "input": "hi"});
    for (body, error, attempts) in [
        (&responses_loop(), BAD_CONTENT, 2),
        (&responses_loop(), other, 1),
        (&plain, BAD_CONTENT, 1),
        (&plain, NO_PREVIOUS, 1),
    ] {
        let (response, sent) = setup.call(RESPONSES, body, &[refused(error)]).await;
        assert_eq!(
            (response.status.as_u16(), response.text(), sent.len()),
            (400, error.to_owned(), attempts)
        );
    }
}

#[tokio::test]
async fn at_a_peer_claude_continues_without_thinking_and_the_client_pays_once() {
    let stage = TwoEdgeSetup::start(&format!("dialect: anthropic, output_cap: 4000, {PRICE}")).await;
    let body = messages_loop();
    let serving = async {
        let mut sent = Vec::new();
        for (status, reply) in [(400, BAD_SIGNATURE), (200, MESSAGE)] {
            let (request, writer) = stage.next_request().await.head(status, &[("content-type", stage::JSON)]);
            writer.write(reply);
            sent.push(serde_json::from_slice::<Value>(request.body()).unwrap());
        }
        sent
    };
    let (response, sent) = tokio::join!(stage.send(stage.post(MESSAGES, body.to_string())), serving);
    assert_eq!((response.text(), &sent[0]["messages"]), (MESSAGE.to_owned(), &body["messages"]));
    assert_eq!(sent[1]["messages"][1]["content"], json!([body["messages"][1]["content"][2]]));
    assert_eq!(sent[1].get("thinking"), None);
    assert!(lost(&response).contains("signature") && lost(&response).contains("thinking is off"));
    let receipt = stage.receipt(1).await;
    assert_eq!((receipt.attempts, receipt.cost.0), (2, 37));
}

#[tokio::test]
async fn a_messages_model_that_requires_reasoning_gets_a_placeholder() {
    let setup = Setup::start("dialect: anthropic, traits: {earlier_reasoning: required}").await;
    let sent = setup.repaired(MESSAGES, &messages_loop(), refused(BAD_SIGNATURE), ok(MESSAGE)).await;
    let blocks = &sent["messages"][1]["content"];
    assert_eq!(blocks[0], json!({"type": "thinking", "thinking": " ", "signature": ""}));
    assert_eq!((&blocks[1]["type"], &sent["thinking"]["type"]), (&json!("tool_use"), &json!("enabled")));
}

#[tokio::test]
async fn a_converted_call_to_bedrock_loses_its_reasoning() {
    let setup =
        Setup::start("dialect: bedrock, upstream_model: 'anthropic.claude-sonnet-4-5-20250929-v1:0'").await;
    let error = r#"{"message":"messages.1.content.0: Invalid `signature` in `thinking` block"}"#;
    let sent = setup.repaired(MESSAGES, &messages_loop(), refused(error), ok(CONVERSE)).await;
    let first = &setup.server.requests()[0];
    assert_eq!(sent["messages"][1]["content"], json!([first["messages"][1]["content"][2]]));
    let has_thinking = |sent: &Value| sent.pointer("/additionalModelRequestFields/thinking").is_some();
    assert_eq!((has_thinking(first), has_thinking(&sent)), (true, false));
}

#[tokio::test]
async fn gemini_gets_the_placeholder_signature_in_both_of_its_apis() {
    let call = json!({"name": "f", "args": {}});
    let body = json!({"contents": [
        {"role": "user", "parts": [{"text": "hi"}]},
        {"role": "model", "parts": [
            {"text": "hm", "thought": true},
            {"text": "so", "thoughtSignature": "c2ln"},
            {"functionCall": call, "thoughtSignature": "c2ln"},
            {"thoughtSignature": "c2ln"},
        ]},
        {"role": "user", "parts": [{"functionResponse": {"name": "f", "response": {}}}]},
    ]});
    let setup = Setup::start("dialect: gemini").await;
    let path = "/v1beta/models/m:generateContent";
    let sent = setup.repaired(path, &body, refused(BAD_THOUGHT), ok(CANDIDATE)).await;
    let parts = json!([{"text": "so"}, {"functionCall": call, "thoughtSignature": PLACEHOLDER}]);
    assert_eq!(sent["contents"][1]["parts"], parts);

    let signed = |value: &str| {
        json!({"role": "assistant", "tool_calls": [{"id": "c", "type": "function",
            "function": {"name": "f", "arguments": "{}"}, "extra_content": {"google": {"thought_signature": value}}}]})
    };
    let result = json!({"role": "tool", "tool_call_id": "c", "content": "x"});
    let body = json!({"model": "m", "messages": [{"role": "user", "content": "hi"}, signed("c2ln"), result]});
    let sent = setup.repaired(CHAT, &body, refused(BAD_THOUGHT), ok(CANDIDATE)).await;
    assert_eq!(sent["contents"][1]["parts"][0]["thoughtSignature"], PLACEHOLDER);
    let setup = Setup::start("dialect: openai").await;
    let sent = setup.repaired(CHAT, &body, refused(BAD_THOUGHT), Behaviour::Complete).await;
    assert_eq!(sent["messages"][1], signed(PLACEHOLDER));
}

#[tokio::test]
async fn an_upstream_that_has_lost_the_previous_response_is_sent_the_history() {
    let setup = Setup::start("dialect: responses").await;
    setup.call(RESPONSES, &json!({"model": "m", "input": "one"}), &[ok(RESPONSE)]).await;
    let next = json!({"model": "m", "input": "two", "previous_response_id": "resp_1", "store": false});
    let shape =
        |sent: &Value| (sent.get("previous_response_id").is_some(), sent["input"].as_array().map(Vec::len));

    let (response, sent) = setup.call(RESPONSES, &next, &[refused(NO_PREVIOUS), ok(RESPONSE)]).await;
    assert_eq!(sent.iter().map(shape).collect::<Vec<_>>(), [(true, None), (false, Some(4))]);
    assert_eq!(response.json()["previous_response_id"], "resp_1");
    assert_eq!(
        lost(&response),
        "previous_response_id (the upstream cannot continue it, so the history was sent)"
    );

    let (response, sent) = setup.call(RESPONSES, &next, &[refused(NO_OUTPUT), ok(RESPONSE)]).await;
    assert_eq!((response.status.as_u16(), shape(&sent[1])), (200, (false, Some(4))));

    // The reasoning item of that response may be gone too.
    let replies = [refused(NO_PREVIOUS), Behaviour::Fail(404, NO_ITEM), ok(RESPONSE)];
    let (response, sent) = setup.call(RESPONSES, &next, &replies).await;
    assert_eq!((response.status.as_u16(), sent.len(), shape(&sent[2])), (200, 3, (false, Some(3))));

    let (response, sent) = setup.call(RESPONSES, &next, &[refused(NO_PREVIOUS)]).await;
    assert_eq!((response.status.as_u16(), sent.len()), (400, 2));
}
