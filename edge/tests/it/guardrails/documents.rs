//! PDFs under rules and external guards.

use base::base64;
use serde_json::{Value, json};

use super::{CHAT, GuardedEdge, RULES, assert_blocked, reply};
use crate::stage::PRICE;

/// It says "Project bluebird", and has an address.
const PDF: &[u8] = include_bytes!("../../../content/tests/pdf/fpdf2.pdf");

#[tokio::test]
async fn a_pdf_passes_in_each_turn_until_a_rule_matches_its_text() {
    let blocking = |word: &str| format!("rules: [{{name: word, words: [{word}], action: block}}]");
    let setup = guarding(&blocking("zebra")).await;
    for _turn in 0..2 {
        let response = setup.post(CHAT, &attaching(PDF)).await;
        assert_eq!(response.status, 200, "{}", response.text());
        assert_eq!(setup.record(&response).await["guardrails"][0]["result"], "passed");
        assert_eq!(setup.sent()["messages"], attaching(PDF)["messages"]);
    }
    for (fields, file, reason) in [
        (blocking("bluebird").as_str(), PDF, "(word)"),
        (RULES, PDF, "cannot be edited"),
        (RULES, b"%PDF-1.4", "damaged"),
    ] {
        setup.apply(&super::tenant_guardrail(fields)).await;
        let response = setup.post(CHAT, &attaching(file)).await;
        assert_blocked(&response);
        assert!(response.text().contains(reason), "{}", response.text());
        assert_eq!(response.json()["error"]["param"], "messages[0]");
    }
    assert_eq!(setup.model.requests().len(), 2);
    setup.apply(&super::tenant_guardrail(&format!("mode: observe, {RULES}"))).await;
    assert_eq!(setup.post(CHAT, &attaching(b"%PDF-1.4")).await.status, 200);
}

#[tokio::test]
async fn an_external_guard_gets_the_text_and_cannot_change_it() {
    let guard = "stages: [request], external: {api: litellm, url: 'GUARD', timeout_ms: 30000}";
    let setup = guarding(&format!("recheck_history: true, {guard}")).await;
    assert_eq!(setup.post(CHAT, &attaching(PDF)).await.status, 200);
    assert!(setup.guard.requests()[0]["texts"][0].as_str().unwrap().starts_with("Project bluebird"));
    setup.guard.does(reply(&json!({"action": "GUARDRAIL_INTERVENED", "texts": ["masked"]})));
    assert_blocked(&setup.post(CHAT, &attaching(PDF)).await);
    assert_eq!(setup.model.requests().len(), 1);
}

/// A strict budget admits a file only for a model with a `context`.
async fn guarding(fields: &str) -> GuardedEdge {
    let setup = GuardedEdge::guarding(fields).await;
    let replicas = "replicas: [{name: a, region: here, url: 'MODEL'}]";
    setup
        .apply(&format!("models: [{{name: m, context: 100000, output_cap: 64, {PRICE}, {replicas}}}]"))
        .await;
    setup
}

fn attaching(file: &[u8]) -> Value {
    let data = format!("data:application/pdf;base64,{}", base64::encode(file));
    let content = json!([{"type": "file", "file": {"file_data": data}}]);
    json!({"model": "m", "max_tokens": 50, "messages": [{"role": "user", "content": content}]})
}
