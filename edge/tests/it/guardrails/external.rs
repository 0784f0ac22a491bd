//! External guards: their verdicts, failures, regions, credentials and costs.

use base::base64;
use ring::hmac;
use wire::catalog::{Auth, Operation};
use wire::credentials::{KeySecret, UpstreamCredentials, UpstreamId};
use wire::ledger::Outcome;

use super::*;
use crate::server::{LAST, word};
use crate::stage::with;

const LITELLM: &str = "api: litellm, url: 'GUARD', timeout_ms: 30000";

#[tokio::test]
async fn a_guard_rewrites_both_stages_and_never_sees_what_the_rules_mask() {
    let setup = GuardedEdge::start(&format!(
        "guardrails: [{{name: g, external: {{{LITELLM}, parameters: {{level: 2}}}}}}, {{name: pii, {RULES}}}]\ntenants: [{{name: acme, guardrails: [g, pii]}}]"
    ))
    .await;
    setup.guard.does_in_turn(&[rewrite("question"), rewrite("answer")]);
    assert_eq!(setup.chat(MAIL).await.json()["choices"][0]["message"]["content"], "answer");
    assert_eq!(setup.sent()["messages"][0]["content"], "question");
    let seen = |call: &Value| {
        json!([call["input_type"], call["texts"], call["additional_provider_specific_params"]["level"]])
    };
    assert_eq!(
        setup.guard.requests().iter().map(seen).collect::<Value>(),
        json!([["request", ["[EMAIL]"], 2], ["response", ["hello"], 2]])
    );
}

#[tokio::test]
async fn a_guard_that_fails_follows_on_error_and_the_record_says_why() {
    let setup = GuardedEdge::guarding(RULES).await;
    for (act, reason) in [
        (Behaviour::Silent, "timeout"),
        (Behaviour::Fail(500, "zebra"), "status"),
        (Behaviour::Fail(200, "<html>zebra"), "invalid_response"),
        (reply(&json!({"action": "zebra"})), "invalid_response"),
        (reply(&json!({"action": "GUARDRAIL_INTERVENED", "texts": ["zebra", "b"]})), "invalid_response"),
        (Behaviour::Flood, "invalid_response"),
        (Behaviour::Break(&[]), "unreachable"),
    ] {
        setup.guard.does(act);
        setup.guard.go_on();
        let guard = if reason == "timeout" { LITELLM.replace("30000", "20") } else { LITELLM.to_owned() };
        for (mode, on_error, status) in
            [("enforce", "", 503), ("enforce", ", on_error: allow", 200), ("observe", "", 200)]
        {
            setup
                .apply(&tenant_guardrail(&format!(
                    "mode: {mode}, stages: [request], external: {{{guard}{on_error}}}"
                )))
                .await;
            let before = setup.model.requests().len();
            let response = setup.chat("hi").await;
            assert_eq!(
                (response.status.as_u16(), setup.model.requests().len() > before),
                (status, status == 200)
            );
            assert!(!response.text().contains("zebra"));
            let result = &setup.record(&response).await["guardrails"][0];
            assert_eq!(json!([result["result"], result["error"]]), json!(["error", reason]));
        }
    }
}

#[tokio::test]
async fn blocked_requests_use_up_the_rate_limit_and_refused_ones_reach_no_guard() {
    let setup = guarding("request", LITELLM).await;
    setup.apply("apps: [{tenant: acme, name: web, limits: {requests_per_min: 1}}]").await;
    setup.guard.does(reply(&json!({"action": "BLOCKED", "blocked_reason": "it says zebra"})));
    assert_eq!(setup.post(CHAT, &chat("nobody", "zebra", false)).await.status, 404);
    assert_blocked(&setup.chat("zebra").await);
    assert_eq!((setup.chat("zebra").await.status.as_u16(), setup.guard.requests().len()), (429, 1));
}

#[tokio::test]
async fn a_whole_stream_waits_for_its_verdict_in_each_api_and_is_billed_whatever_that_is() {
    let setup = guarding("response", LITELLM).await;
    setup.model.does(Behaviour::Words(&["a zeb", "ra"]));
    for (act, expected) in [
        (rewrite("horse"), "horse"),
        (reply(&json!({"action": "BLOCKED"})), "blocked the response"),
        (Behaviour::Fail(500, ""), "could not check"),
    ] {
        setup.guard.does(act);
        for (path, body) in in_each_api("hi", true) {
            let response = setup.post(path, &body).await;
            assert!(
                response.text().contains(expected) && !response.text().contains("zeb"),
                "{}",
                response.text()
            );
            assert!(!path.ends_with("Content") || response.json().is_array());
            assert_eq!(setup.guard.requests().pop().unwrap()["texts"], json!(["a zebra"]));
        }
    }
    assert!(setup.world.receipts(15).await.iter().all(|receipt| receipt.cost.0 == 27));
}

#[tokio::test]
async fn a_windowed_stream_flows_and_a_value_within_the_overlap_is_seen_whole() {
    let setup =
        guarding("response", &format!("{LITELLM}, stream: window, window_chars: 16, overlap_chars: 4")).await;
    setup
        .model
        .does(Behaviour::Paused(vec![word("first of all there is a zeb")], vec![word("ra"), LAST.concat()]));
    let mut open = setup.open(CHAT, &chat("m", "hi", true)).await;
    let start = open.until("first").await;
    setup.guard.does(reply(&json!({"action": "BLOCKED"})));
    setup.model.go_on();
    let all = start + &open.read().await.text();
    assert!(all.contains("guardrail_blocked") && !all.contains("zeb"), "{all}");
    assert!(setup.guard.requests().pop().unwrap()["texts"].to_string().contains("zebra"));
}

#[tokio::test]
async fn an_observing_guard_does_not_hold_a_stream_back() {
    let setup =
        GuardedEdge::guarding(&format!("mode: observe, stages: [response], external: {{{LITELLM}}}")).await;
    setup.guard.does(reply(&json!({"action": "BLOCKED"})));
    setup.model.does(Behaviour::Paused(vec![word("zebra")], vec![LAST.concat()]));
    let mut open = setup.open(CHAT, &chat("m", "hi", true)).await;
    open.until("zebra").await;
    setup.model.go_on();
    let response = open.read().await;
    assert!(response.text().contains("[DONE]"));
    assert_eq!(setup.record(&response).await["guardrails"][0]["result"], "observed");
}

#[tokio::test]
async fn a_client_that_leaves_during_the_check_pays_for_the_response_and_frees_the_guard() {
    let setup = guarding("response", &format!("{LITELLM}, concurrency: 1")).await;
    setup.guard.does_in_turn(&[Behaviour::Silent, rewrite("next")]);
    tokio::select! {
        biased;
        response = setup.chat("hi") => panic!("{response:?}"),
        _asked = until(async || setup.guard.requests().pop()) => {}
    }
    let receipt = &setup.world.receipts(1).await[0];
    assert_eq!((receipt.outcome, receipt.cost.0, receipt.estimated), (Outcome::CallerGone, 37, false));
    assert!(setup.chat("hi").await.text().contains("next"));
}

#[tokio::test]
async fn presidio_masks_by_code_points_and_analyzes_a_repeated_text_once_for_each_tenant() {
    let setup = guarding("request", "api: presidio, url: 'GUARD', timeout_ms: 30000").await;
    setup.apply("tenants: [{name: other, guardrails: [g]}]").await;
    setup.guard.does(reply(&json!([{"entity_type": "PERSON", "start": 6, "end": 9, "score": 0.9}])));
    for (key, calls) in [("sk-test", 1), ("sk-test", 1), ("sk-other", 2)] {
        let response =
            setup.world.caller().with_key(key).chat(chat("m", "Grüße Zoë!", false).to_string()).await;
        assert_eq!(setup.sent()["messages"][0]["content"], "Grüße [PERSON]!");
        assert_eq!(setup.record(&response).await["guardrails"][0]["rules"], json!({"PERSON": 1}));
        assert_eq!(setup.guard.requests().len(), calls);
    }
    assert_eq!(setup.chat("short").await.error(), (503, "guardrail_unavailable".to_owned()));
}

#[tokio::test]
async fn a_moderation_model_is_billed_to_the_client_outside_its_limits_lists_and_guardrails() {
    let setup = guarding("request, response", "api: moderation, model: judge, timeout_ms: 30000").await;
    setup.apply("tenants: [{name: acme, guardrails: [g], models: [m], limits: {concurrency: 1}}]").await;
    let verdict =
        |flagged| reply(&json!({"results": [{"flagged": flagged, "categories": {"hate": flagged}}]}));
    setup.guard.does_in_turn(&[verdict(false), verdict(true)]);
    let response = setup.chat("hi").await;
    assert_blocked(&response);
    assert!(response.headers["x-portolan-cost"].to_str().unwrap().parse::<f64>().unwrap() > 0.0);
    assert_eq!(
        setup.guard.requests().iter().map(|call| call["input"][0].clone()).collect::<Vec<_>>(),
        ["hi", "hello"]
    );
    let receipts = setup.world.receipts(3).await;
    let operations: Vec<_> = receipts.iter().filter_map(|receipt| receipt.operation).collect();
    assert_eq!(operations, [Operation::Moderations, Operation::Moderations, Operation::Chat]);
    assert!(
        receipts.iter().all(|one| one.key.as_str() == "k1" && one.charges[0].amount.0 > 0),
        "{receipts:?}"
    );
    let record = setup.record(&response).await;
    assert_eq!(record["guardrails"][1]["rules"], json!({"hate": 1}));
    assert_eq!(record["trace"], setup.world.records(3).await[0]["trace"]);
    assert_eq!(setup.post("/v1/moderations", &json!({"model": "judge", "input": "hi"})).await.status, 404);
}

#[tokio::test]
async fn a_budget_that_refuses_the_moderation_call_fails_closed_whatever_on_error_says() {
    let setup =
        guarding("request", "api: moderation, model: judge, timeout_ms: 30000, on_error: allow").await;
    let judge = "name: judge, operations: [moderations], replicas: [{name: a, region: here, url: 'GUARD'}]";
    setup.apply(&format!("models: [{{{judge}}}]")).await;
    let response = setup.chat("hi").await;
    assert_eq!(response.status, 400);
    assert_eq!(response.error().1, "unbounded_cost");
    assert!(setup.model.requests().is_empty());
}

#[tokio::test]
async fn a_guard_in_another_region_is_the_second_choice_and_only_within_residency() {
    let endpoints = "endpoints: [{url: 'GUARD', region: there}, {url: 'MODEL', region: here}]";
    let setup = guarding("request", &format!("api: litellm, timeout_ms: 30000, {endpoints}")).await;
    setup.model.does_in_turn(&[Behaviour::Fail(500, ""), Behaviour::Complete, Behaviour::Fail(500, "")]);
    assert_eq!(setup.chat("hi").await.status, 200);
    setup.apply("tenants: [{name: acme, guardrails: [g], residency: [here]}]").await;
    assert_eq!(setup.record(&setup.chat("hi").await).await["guardrails"][0]["error"], "status");
    setup.apply(&format!("guardrails: [{{name: g, external: {{{LITELLM}}}}}]")).await;
    assert_eq!(setup.record(&setup.chat("hi").await).await["guardrails"][0]["error"], "residency");
    assert_eq!(setup.guard.requests().len(), 1);
}

#[tokio::test]
async fn calls_have_the_providers_key_and_a_signature_and_share_a_connection() {
    let guardrail = tenant_guardrail("external: {api: litellm, provider: p, timeout_ms: 30000}");
    let setup = GuardedEdge::start(&format!(
        "providers: [{{name: p, dialect: openai, base_url: 'GUARD', direct: [here]}}]\n{guardrail}"
    ))
    .await;
    assert_eq!(setup.record(&setup.chat("hi").await).await["guardrails"][0]["error"], "credentials");
    let secrets = [("a", format!("whsec_{}", base64::encode([7; 32]))), ("b", "sesame".to_owned())];
    let keys = secrets
        .map(|(name, secret)| (name.parse().unwrap(), KeySecret { version: [0; 12], secret: Some(secret) }));
    let issued = UpstreamCredentials { url: setup.guard.url.clone(), auth: Auth::Dialect, keys: keys.into() };
    let upstreams = [(UpstreamId::Provider("p".parse().unwrap()), issued)].into();
    setup.world.install_credentials(upstreams).await;
    assert_eq!(setup.chat("hi").await.status, 200);
    let headers = &setup.guard.headers()[1];
    let body = &setup.guard.request_bytes()[1];
    let signed =
        [headers["webhook-id"].as_bytes(), headers["webhook-timestamp"].as_bytes(), body].join(&b'.');
    let signature = base64::encode(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &[7; 32]), &signed));
    assert_eq!(
        [&headers["x-api-key"], &headers["webhook-signature"]],
        ["sesame", &format!("v1,{signature}")]
    );
    let connections = setup.guard.connections();
    assert_eq!(setup.chat("again").await.status, 200);
    assert_eq!((setup.guard.requests().len(), setup.guard.connections()), (4, connections));
}

#[tokio::test]
async fn an_explained_route_names_its_guardrails_and_calls_no_guard() {
    let setup = guarding("request", LITELLM).await;
    let query = wire::explain::RouteQuery {
        key: fixtures::hash("sk-test"),
        model: "m".into(),
        path: None,
        headers: Vec::new(),
        body: None,
        country: None,
        at: None,
        epoch: base::Epoch::default(),
        balances: Vec::new(),
    };
    let explained = setup.world.queries.explain(query).await.unwrap().json;
    assert!(explained.contains("guardrails") && setup.guard.requests().is_empty(), "{explained}");
}

#[tokio::test]
async fn a_guard_can_hold_back_more_than_the_overlap() {
    let setup =
        guarding("response", &format!("{LITELLM}, stream: window, window_chars: 16, overlap_chars: 0")).await;
    setup.guard.does(reply(&json!({"action": "NONE", "stream_holdback_chars": [3]})));
    setup.model.does(Behaviour::Hang(&["first of all there is a zeb"]));
    let start = setup.open(CHAT, &chat("m", "hi", true)).await.until("first").await;
    assert_eq!(streamed_text(&start), "first of all there is a ");
}

#[tokio::test]
async fn a_tenant_at_its_share_of_calls_still_has_its_responses_moderated() {
    let yaml =
        tenant_guardrail("stages: [response], external: {api: moderation, model: judge, timeout_ms: 30000}");
    let setup = GuardedEdge::with(&yaml, |config| config.node_limits.limits.concurrency = Some(16)).await;
    setup.apply("tenants: [{name: neighbour}]").await;
    setup.guard.does(reply(&json!({"results": [{"flagged": false}]})));
    setup.model.does(Behaviour::Hang(&["one"]));
    let mut streams = Vec::new();
    // The share is twelve calls.
    while streams.len() < 11 {
        streams.push(setup.open(CHAT, &chat("m", "hi", true)).await);
    }
    setup.model.does(Behaviour::Complete);
    assert_eq!(setup.chat("hi").await.status, 200);
}

#[tokio::test]
async fn a_request_that_a_slow_guard_refuses_uses_up_the_rate_limit() {
    let setup = guarding("request", &LITELLM.replace("30000", "1300")).await;
    setup.apply("apps: [{tenant: acme, name: web, limits: {requests_per_min: 1}}]").await;
    setup.guard.does(Behaviour::Silent);
    assert_eq!(setup.chat("hi").await.status, 503);
    assert_eq!((setup.chat("hi").await.status.as_u16(), setup.guard.requests().len()), (429, 1));
}

#[tokio::test]
async fn an_idempotent_retry_is_replayed_without_another_check() {
    let setup = guarding("request", "api: moderation, model: judge, timeout_ms: 30000").await;
    setup.apply("tenants: [{name: acme, guardrails: [g], idempotency_fallback: local}]").await;
    setup.guard.does(reply(&json!({"results": [{"flagged": false}]})));
    let caller = setup.world.caller();
    let request = with(caller.post(CHAT, chat("m", "hi", false).to_string()), "idempotency-key", "one");
    assert_eq!(caller.over(Transport::Plain1, request.clone()).await.status, 200);
    assert_eq!(caller.over(Transport::Plain1, request).await.headers["idempotent-replayed"], "true");
    assert_eq!(setup.guard.requests().len(), 1);
}

async fn guarding(stages: &str, external: &str) -> GuardedEdge {
    GuardedEdge::guarding(&format!("stages: [{stages}], external: {{{external}}}")).await
}

fn rewrite(text: &str) -> Behaviour {
    reply(&json!({"action": "GUARDRAIL_INTERVENED", "texts": [text]}))
}
