//! Built-in rules mask and block requests and responses in every API, and only a blocked response is billed.

use base::Code;
use wire::ledger::Outcome;

use super::*;
use crate::server::word;

#[tokio::test]
async fn requests_and_responses_are_masked_in_each_api_even_across_events() {
    let setup = GuardedEdge::guarding(RULES).await;
    for (stream, act) in [(false, answer(MAIL)), (true, Behaviour::Words(&["to an", "n@exam", "ple.com"]))] {
        setup.model.does(act);
        for (path, body) in in_each_api(MAIL, stream) {
            let response = setup.post(path, &body).await;
            assert_masked(&response.text());
            assert_masked(&setup.sent().to_string());
            let masked = |stage| json!({"name": "g", "stage": stage, "result": "masked", "rules": {"mail": 1}, "error": null});
            let record = setup.record(&response).await;
            assert_eq!(record["guardrails"], json!([masked("request"), masked("response")]), "{path}");
            assert_eq!(record["outcome"], "complete");
        }
    }
    let line = r#"portolan_guardrail_matches_total{guardrail="g",stage="response",rule="mail"} 9"#;
    until(async || setup.get("/metrics").await.contains(line).then_some(())).await;
    assert_eq!(setup.world.edge.metrics.guardrails.counts()[0].masked, 9);
}

#[tokio::test]
async fn a_blocked_request_reaches_no_model_and_costs_nothing() {
    let setup = GuardedEdge::guarding(RULES).await;
    let others = [
        ("/v1/messages/count_tokens", chat("m", "zebra", false)),
        ("/v1/embeddings", json!({"model": "tiny", "input": ["zebra"]})),
    ];
    for (path, body) in in_each_api("a zebra", true).into_iter().chain(others) {
        let response = setup.post(path, &body).await;
        assert_blocked(&response);
        assert_eq!(setup.record(&response).await["guardrails"][0]["result"], "blocked");
    }
    assert_eq!(setup.chat("a horse").await.text(), COMPLETION);
    assert_eq!(
        (setup.model.requests().len(), setup.world.receipts(1).await[0].outcome),
        (1, Outcome::Complete)
    );
}

#[tokio::test]
async fn a_blocked_response_is_billed_and_not_retried() {
    let setup = GuardedEdge::guarding(RULES).await;
    setup.model.does(answer("a zebra"));
    for (path, body) in in_each_api("hi", false) {
        let response = setup.post(path, &body).await;
        assert_blocked(&response);
        assert_eq!(setup.record(&response).await["status"], 400);
    }
    for receipt in setup.world.receipts(4).await {
        assert_eq!(
            (receipt.outcome, receipt.code, receipt.charges[0].amount.0),
            (Outcome::Cut, Some(Code::GuardrailBlocked), 37)
        );
    }
    assert_eq!(setup.model.requests().len(), 4);
}

#[tokio::test]
async fn a_blocked_stream_ends_with_an_error_cancels_its_upstream_and_leaves_the_model_in_service() {
    let setup = GuardedEdge::guarding(RULES).await;
    for act in [Behaviour::Hang(&["look, ", "zeb", "ra, there"]), Behaviour::Words(&["look, ", "zeb", "ra"])]
    {
        setup.model.does(act);
        for (path, body) in in_each_api("hi", true) {
            let response = setup.post(path, &body).await;
            let text = response.text();
            assert!(
                text.contains("look") && text.contains("blocked the response") && !text.contains("zeb"),
                "{text}"
            );
            assert!(
                !["[DONE]", "message_stop", "response.completed"].iter().any(|end| text.contains(end)),
                "{text}"
            );
            assert!(!path.ends_with("Content") || response.json().is_array());
            soon(setup.model.open(0)).await;
        }
    }
    let receipts = setup.world.receipts(10).await;
    assert!(
        receipts.iter().all(|one| one.code == Some(Code::GuardrailBlocked) && one.cost.0 > 0),
        "{receipts:?}"
    );
    assert!(setup.world.edge.egress.instances().iter().all(|instance| instance.serving));
}

#[tokio::test]
async fn a_stream_flows_up_to_a_possible_match_which_is_dropped_if_the_stream_breaks() {
    let setup = GuardedEdge::guarding(RULES).await;
    setup.model.does(Behaviour::Break(&["write to ann@exam"]));
    let mut open = setup.open(CHAT, &chat("m", "hi", true)).await;
    assert_eq!(streamed_text(&open.until("write").await), "write to ");
    setup.model.go_on();
    let rest = open.read().await.text();
    assert!(rest.contains("upstream_cut") && !rest.contains("ann@"), "{rest}");
}

#[tokio::test]
async fn a_client_that_disconnects_leaves_the_findings_in_the_record() {
    let setup = GuardedEdge::guarding(&format!("stages: [response], {RULES}")).await;
    setup.model.does(Behaviour::Hang(&["ann@example.com, and "]));
    setup.open(CHAT, &chat("m", MAIL, true)).await.until("[EMAIL]").await;
    assert_eq!(setup.world.records(1).await[0]["guardrails"][0]["rules"], json!({"mail": 1}));
    assert_eq!(setup.sent()["messages"][0]["content"], MAIL);
}

#[tokio::test]
async fn an_observing_guardrail_counts_and_changes_nothing() {
    let setup = GuardedEdge::guarding(&format!("mode: observe, {RULES}")).await;
    setup.model.does(Behaviour::Words(&["zeb", "ra"]));
    let response = setup.post(CHAT, &chat("m", MAIL, true)).await;
    assert!(response.text().starts_with(&(word("zeb") + &word("ra"))));
    assert_eq!(setup.sent()["messages"][0]["content"], MAIL);
    let results = &setup.record(&response).await["guardrails"];
    assert_eq!(json!([results[0]["result"], results[1]["rules"]]), json!(["observed", {"word": 1}]));
}

#[tokio::test]
async fn a_request_gets_the_guardrails_of_its_tenant_app_key_and_route() {
    let masking = ["t", "a", "k", "r"].map(|name| {
        format!(
            "{{name: {name}, rules: [{{name: w, words: [{name}{name}], action: mask, replacement: '-'}}]}}"
        )
    });
    let setup = GuardedEdge::start(&format!("guardrails: [{}]", masking.join(", "))).await;
    setup
        .apply(
            "tenants: [{name: acme, guardrails: [t]}]
apps: [{tenant: acme, name: web, guardrails: [a]}]
keys: [{name: k1, tenant: acme, app: web, secret: sk-xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx, guardrails: [k]}]
routes: [{name: r, aliases: [also], targets: [m], guardrails: [r, t]}]",
        )
        .await;
    for (key, model, sent) in [
        ("sk-test", "r", "- - - -"),
        ("sk-test", "also", "- - - -"),
        ("sk-test", "also-2026-01-01", "- - - -"),
        ("sk-test", "m", "- - - rr"),
        ("sk-other", "r", "- aa kk -"),
        ("sk-other", "m", "tt aa kk rr"),
    ] {
        assert_eq!(
            setup
                .world
                .caller()
                .with_key(key)
                .chat(chat(model, "tt aa kk rr", false).to_string())
                .await
                .status,
            200
        );
        assert_eq!(setup.sent()["messages"][0]["content"], sent, "{key} {model}");
    }
    setup.apply(&format!("guardrails: [{{name: t, {RULES}}}]")).await;
    assert_blocked(&setup.chat("zebra").await);
}

#[tokio::test]
async fn large_requests_responses_and_events_are_checked_to_their_ends() {
    let setup =
        GuardedEdge::with(&tenant_guardrail(RULES), |config| config.node_limits.body_bytes = 1 << 20).await;
    let long = |words| "some text ".repeat(words) + MAIL;
    setup.model.does(answer(&long(150_000)));
    assert_masked(&setup.chat(&long(10_000)).await.text());
    assert_masked(&setup.sent().to_string());
    setup.model.does(Behaviour::Words(vec![&*long(10_000).leak()].leak()));
    // This tenant has no strict budget, which would stop so long an answer.
    setup.apply("tenants: [{name: other, guardrails: [g]}]").await;
    assert_masked(
        &setup.world.caller().with_key("sk-other").chat(chat("m", "hi", true).to_string()).await.text(),
    );
}
