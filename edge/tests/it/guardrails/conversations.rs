//! Guardrails over the turns of a conversation: blocked history, reused verdicts, tool calls and unread parts.

use content::BLOCKED_NOTICE;

use super::*;

const LITELLM: &str = "stages: [request], external: {api: litellm, url: 'GUARD', timeout_ms: 30000}";
const MODERATION: &str = "stages: [request], external: {api: moderation, model: judge, timeout_ms: 30000}";

#[tokio::test]
async fn a_blocked_message_is_named_or_replaced() {
    let setup = GuardedEdge::guarding(RULES).await;
    let body = conversation(&["hi", "a zebra", "go on"]);
    assert_eq!(setup.post(CHAT, &body).await.json()["error"]["param"], "messages[1]");
    let first = setup.post("/v1/responses", &json!({"model": "m", "input": "hi"})).await.json();
    let next = json!({"model": "m", "previous_response_id": first["id"], "input": [{"role": "user", "content": "zebra"}]});
    assert_eq!(setup.post("/v1/responses", &next).await.json()["error"]["param"], "input[0]");

    setup.apply(&tenant_guardrail(&format!("blocked_history: replace, {RULES}"))).await;
    let response = setup.post(CHAT, &body).await;
    assert_eq!(setup.sent()["messages"], conversation(&["hi", BLOCKED_NOTICE, "go on"])["messages"]);
    assert_eq!(setup.record(&response).await["guardrails"][0]["result"], "masked");
    assert_blocked(&setup.chat("zebra").await);
}

#[tokio::test]
async fn a_guard_is_asked_only_about_new_texts_unless_it_rechecks() {
    let two_results = json!({"action": "NONE", "results": [{"flagged": false}, {"flagged": false}]});
    for (guardrail, field) in [(MODERATION, "input"), (LITELLM, "texts")] {
        let setup = GuardedEdge::guarding(guardrail).await;
        setup.guard.does(reply(&two_results));
        let asked = async |texts: &[&str]| {
            assert_eq!(setup.post(CHAT, &conversation(texts)).await.status, 200);
            setup.guard.requests().pop().unwrap()[field].clone()
        };
        asked(&["a", "b"]).await;
        assert_eq!(asked(&["a", "b", "c", "d"]).await, json!(["c", "d"]));
        setup.apply(&tenant_guardrail(&format!("recheck_history: true, {guardrail}"))).await;
        asked(&["a", "b"]).await;
        assert_eq!(asked(&["a", "c"]).await, json!(["a", "c"]));
    }
}

#[tokio::test]
async fn the_text_that_a_guard_blocks_is_found_once_and_replaced_in_later_turns() {
    let setup = GuardedEdge::guarding(&format!("blocked_history: replace, {LITELLM}")).await;
    // The request, its texts alone, the newer one, the older one, and the request with the notice.
    setup.guard.does_in_turn(
        &["BLOCKED", "BLOCKED", "NONE", "BLOCKED", "NONE"].map(|action| reply(&json!({"action": action}))),
    );
    for (newest, calls) in [("b", 5), ("c", 6)] {
        assert_eq!(setup.post(CHAT, &conversation(&["zebra", newest])).await.status, 200);
        assert_eq!(setup.sent()["messages"], conversation(&[BLOCKED_NOTICE, newest])["messages"]);
        assert_eq!(setup.guard.requests().len(), calls);
    }
}

#[tokio::test]
async fn a_guard_gets_tools_calls_images_and_roles() {
    let setup = GuardedEdge::guarding(LITELLM).await;
    let call = json!({"id": "c1", "type": "function", "function": {"name": "drop_table", "arguments": "{}"}});
    let messages = json!([
        {"role": "user", "content": [picture()]},
        {"role": "assistant", "content": null, "tool_calls": [call]},
        {"role": "tool", "tool_call_id": "c1", "content": "done"},
    ]);
    let tools = json!([{"type": "function", "function": {"name": "drop_table"}}]);
    let response = setup.post(CHAT, &json!({"model": "m", "messages": messages, "tools": tools})).await;
    let asked = setup.guard.requests().pop().unwrap();
    assert_eq!(
        [&asked["structured_messages"], &asked["tools"], &asked["tool_calls"][0]],
        [&messages, &tools, &call]
    );
    assert_eq!(asked["images"][0], picture()["image_url"]["url"]);
    assert!(asked["request_headers"]["content-type"].is_string() && !asked.to_string().contains("sk-test"));
    assert_eq!(setup.record(&response).await["guardrails"][0]["result"], "passed");
}

#[tokio::test]
async fn an_image_is_moderated_or_recorded_as_unread_or_refused() {
    let body = json!({"model": "m", "messages": [{"role": "user", "content": [picture()]}]});
    for guardrail in [RULES, MODERATION] {
        let setup = GuardedEdge::guarding(guardrail).await;
        setup.guard.does(Behaviour::Fail(400, "only text"));
        let record = setup.record(&setup.post(CHAT, &body).await).await;
        assert_eq!(
            json!([record["guardrails"][0]["result"], record["guardrails"][0]["rules"]]),
            json!(["unread", {"_unread": 1}])
        );
        setup.apply(&tenant_guardrail(&format!("on_unread: block, {guardrail}"))).await;
        assert_eq!(setup.post(CHAT, &body).await.json()["error"]["param"], "messages[0]");
    }
    let setup = GuardedEdge::guarding(MODERATION).await;
    setup.guard.does(reply(&json!({"results": [{"flagged": true}]})));
    assert_blocked(&setup.post(CHAT, &body).await);
    assert_eq!(setup.guard.requests()[0]["input"], json!([picture()]));
}

#[tokio::test]
async fn a_tensors_text_is_removed_from_the_recorded_error() {
    let setup = GuardedEdge::start("models: [{name: t, dialect: kserve, price: {input: 0, output: 0, call: 0}, replicas: [{name: a, region: here, url: 'MODEL'}]}]").await;
    setup.model.does(Behaviour::Fail(400, r#"{"error": "cannot read 'chest pain since March'"}"#));
    let input = json!({"name": "IN", "datatype": "BYTES", "shape": [1], "data": ["chest pain since March"]});
    let response = setup.post("/v2/models/t/infer", &json!({"inputs": [input]})).await;
    let record = setup.record(&response).await.to_string();
    assert!(record.contains("cannot read '[request text]'") && !record.contains("chest"), "{record}");
}

fn conversation(texts: &[&str]) -> Value {
    let messages = texts.iter().zip(["user", "assistant"].iter().cycle());
    json!({"model": "m", "messages": messages.map(|(text, role)| json!({"role": role, "content": text})).collect::<Value>()})
}

fn picture() -> Value {
    json!({"type": "image_url", "image_url": {"url": "data:image/png;base64,AAAA"}})
}
