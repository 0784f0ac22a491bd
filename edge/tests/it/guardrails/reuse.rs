//! Reuse of token counts, the rules' findings and guards' verdicts between requests.

use super::*;

#[tokio::test]
async fn a_text_is_scanned_and_counted_once_per_tenant_and_policy() {
    let setup = GuardedEdge::guarding(&format!("stages: [request], {RULES}")).await;
    let replicas = "[{name: a, region: here, url: 'MODEL'}]";
    setup
        .apply(&format!(
            "models: [{{name: m, {PRICE}, output_cap: 64, tokenizer: o200k_base, replicas: {replicas}}}]"
        ))
        .await;
    let text = format!("{}{MAIL}", "the pilot counted the boats ".repeat(20));
    let masked = text.replace(MAIL, "[EMAIL]");
    let times = |count: usize| [count * text.len(), count * (masked.len() + 2)];
    for (path, body) in in_each_api(&text, false) {
        assert_eq!(setup.post(path, &body).await.status, 200, "{path}");
        assert_eq!(setup.sent()["messages"][0]["content"], masked);
        assert_eq!(text_bytes(&setup, "new").await, times(1), "{path}");
    }
    assert_eq!(text_bytes(&setup, "reused").await, times(3));

    setup.apply("tenants: [{name: other, guardrails: [g]}]").await;
    setup.world.caller().with_key("sk-other").chat(chat("m", &text, false).to_string()).await;
    assert_eq!(text_bytes(&setup, "new").await, times(2), "tenants share nothing");

    setup.apply(&tenant_guardrail(&RULES.replace("zebra", "pilot"))).await;
    assert_blocked(&setup.chat(&text).await);

    setup.apply(&tenant_guardrail(RULES).replace("name: acme", "name: acme, retain_prompts: false")).await;
    for _turn in 0..2 {
        assert_eq!(setup.chat(&text).await.status, 200);
        assert_eq!(setup.sent()["messages"][0]["content"], masked);
    }
    assert_eq!(text_bytes(&setup, "reused").await, times(3), "retention is off");
}

#[tokio::test]
async fn a_scan_that_moves_to_the_compute_pool_counts_each_text_and_match_once() {
    let yaml = tenant_guardrail(&format!("stages: [request], {RULES}"));
    let setup = GuardedEdge::with(&yaml, |config| config.node_limits.body_bytes = 1 << 20).await;
    let texts = ["boats ", "piers ", "tides "].map(|word| format!("{}{MAIL}", word.repeat(7_000)));
    let messages = texts.each_ref().map(|text| json!({"role": "user", "content": text}));
    let body = json!({"model": "m", "max_tokens": 50, "messages": messages});
    let total = texts.concat().len();
    for turn in 0..2 {
        let response = setup.post(CHAT, &body).await;
        assert_masked(&setup.sent().to_string());
        assert_eq!(setup.record(&response).await["guardrails"][0]["rules"]["mail"], 3);
        assert_eq!(text_bytes(&setup, "new").await, [total, 0]);
        assert_eq!(text_bytes(&setup, "reused").await, [turn * total, 0]);
    }
}

#[tokio::test]
async fn the_findings_of_a_request_with_no_store_are_not_kept() {
    let setup = GuardedEdge::guarding(&format!("stages: [request], {RULES}")).await;
    let caller = setup.world.caller();
    let text = format!("{}{MAIL}", "boats ".repeat(100));
    let mut request = caller.post(CHAT, chat("m", &text, false).to_string());
    request.headers_mut().insert("cache-control", "no-store".parse().unwrap());
    assert_eq!(caller.over(Transport::Plain1, request).await.status, 200);
    assert_masked(&setup.sent().to_string());
    for reused in [0, text.len()] {
        assert_eq!(setup.chat(&text).await.status, 200);
        assert_eq!(text_bytes(&setup, "reused").await, [reused, 0]);
    }
}

#[tokio::test]
async fn the_moderation_verdicts_of_a_request_with_no_store_are_not_kept() {
    let setup = GuardedEdge::guarding(
        "stages: [request], external: {api: moderation, model: judge, timeout_ms: 30000}",
    )
    .await;
    setup.guard.does(reply(&json!({"results": [{"flagged": false}]})));
    let caller = setup.world.caller();
    let mut request = caller.post(CHAT, chat("m", "hi", false).to_string());
    request.headers_mut().insert("cache-control", "no-store".parse().unwrap());
    assert_eq!(caller.over(Transport::Plain1, request).await.status, 200);
    assert_eq!(setup.guard.requests().len(), 1);
    for expectation in ["the text is moderated again", "the second verdict is reused"] {
        assert_eq!(setup.chat("hi").await.status, 200);
        assert_eq!(setup.guard.requests().len(), 2, "{expectation}");
    }
}

/// The bytes with `result` of the rules and of the tokenizer.
async fn text_bytes(setup: &GuardedEdge, result: &str) -> [usize; 2] {
    let metrics = setup.get("/metrics").await;
    ["guardrail_rules", "tokenizer"].map(|work| {
        let series = format!(r#"portolan_prompt_text_bytes_total{{work="{work}",result="{result}"}} "#);
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap_or_default()
    })
}
