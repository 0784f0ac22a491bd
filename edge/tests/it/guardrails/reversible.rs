//! Reversible masks with the other stages of the pipeline.

use wire::catalog::Auth;
use wire::credentials::{KeySecret, UpstreamCredentials, UpstreamId};

use super::*;
use crate::stage::with;

const RESPONSES: &str = "/v1/responses";

#[tokio::test]
async fn the_model_sees_a_placeholder_and_the_client_its_value_in_each_api() {
    let (setup, placeholder) = masking("stages: [request, response],").await;
    let words = vec![&placeholder[..9], &placeholder[9..], " and bob@example.org"].leak();
    for (stream, act) in [(false, answer(&words.concat())), (true, Behaviour::Words(words))] {
        setup.model.does(act);
        for (path, body) in in_each_api(MAIL, stream) {
            let text = setup.post(path, &body).await.text();
            assert!(text.contains(MAIL) && text.contains("[EMAIL]") && !text.contains("EMAIL_"), "{text}");
            assert_eq!(setup.sent()["messages"][0]["content"], placeholder);
        }
    }
}

#[tokio::test]
async fn a_placeholder_is_the_same_at_another_edge_and_restored_for_no_other_request() {
    let (setup, placeholder) = masking("").await;
    assert_eq!(masking("").await.1, placeholder);
    assert_eq!(content(&setup.chat(&format!("{placeholder} or bob@example.org")).await), placeholder);
    setup.apply("tenants: [{name: other, guardrails: [g]}]").await;
    let of_other = setup.world.caller().with_key("sk-other").chat(chat("m", MAIL, false).to_string()).await;
    assert_eq!(content(&of_other), placeholder);
}

#[tokio::test]
async fn a_value_in_a_text_whose_scan_is_reused_is_restored() {
    let (setup, placeholder) = masking("").await;
    let text = format!("{}{MAIL}", "boats\n".repeat(1_000));
    for _turn in 0..2 {
        assert_eq!(content(&setup.chat(&text).await), MAIL);
        assert_eq!(setup.sent()["messages"][0]["content"], text.replace(MAIL, placeholder));
    }
}

#[tokio::test]
async fn a_cache_hit_and_a_replay_have_the_values_of_their_own_request() {
    let (setup, placeholder) = masking("").await;
    setup.apply("routes: [{name: r, targets: [m], cache: {ttl_s: 60}}]\ntenants: [{name: acme, guardrails: [g], idempotency_fallback: local}]").await;
    let caller = setup.world.caller();
    let keyed = with(caller.post(CHAT, chat("m", MAIL, false).to_string()), "idempotency-key", "one");
    for _round in 0..2 {
        assert_eq!(content(&setup.post(CHAT, &chat("r", MAIL, false)).await), MAIL);
        assert_eq!(content(&caller.over(Transport::Plain1, keyed.clone()).await), MAIL);
    }
    assert_eq!(streamed_text(&setup.post(CHAT, &chat("r", MAIL, true)).await.text()), MAIL);
    assert_eq!(setup.model.requests().len(), 3);
    assert_eq!(content(&setup.post(CHAT, &chat("r", placeholder, false)).await), placeholder);
}

#[tokio::test]
async fn a_stored_conversation_keeps_its_values_for_as_long_as_its_key_lasts() {
    let (setup, _placeholder) = masking("").await;
    let first = setup.post(RESPONSES, &json!({"model": "m", "input": MAIL})).await.json();
    let next = json!({"model": "m", "input": "again", "previous_response_id": first["id"]});
    assert!(setup.post(RESPONSES, &next).await.text().contains(MAIL));
    assert!(!setup.sent().to_string().contains(MAIL));
    install(&setup, ["second", "first"]).await;
    assert!(setup.get(&format!("{RESPONSES}/{}", first["id"].as_str().unwrap())).await.contains(MAIL));
    install(&setup, ["third", "second"]).await;
    assert!(setup.post(RESPONSES, &next).await.text().contains("previous_response_not_found"));
}

#[tokio::test]
async fn presidios_entities_are_restored_too() {
    let setup =
        GuardedEdge::guarding("reversible: true, external: {api: presidio, url: 'GUARD', timeout_ms: 30000}")
            .await;
    install(&setup, ["first"; 2]).await;
    setup.guard.does(reply(&json!([{"entity_type": "PERSON", "start": 3, "end": 6, "score": 0.9}])));
    assert!(echo(&setup, "Hi Zoë!").await.starts_with("Hi PERSON_"));
    assert_eq!(content(&setup.chat("Hi Zoë!").await), "Hi Zoë!");
}

#[tokio::test]
async fn an_edge_without_the_secret_sends_nothing() {
    let setup = GuardedEdge::guarding(&format!("reversible: true, {RULES}")).await;
    let response = setup.chat(MAIL).await;
    assert!(
        response.status == 503 && response.text().contains("seal_keys") && setup.model.requests().is_empty()
    );
}

/// An edge whose model answers with the placeholder of [`MAIL`], and that placeholder.
async fn masking(fields: &str) -> (GuardedEdge, &'static str) {
    let setup = GuardedEdge::guarding(&format!("reversible: true, {fields} {RULES}")).await;
    install(&setup, ["first"; 2]).await;
    let placeholder = echo(&setup, MAIL).await;
    assert!(placeholder.starts_with("EMAIL_"), "{placeholder}");
    (setup, placeholder.leak())
}

/// Returns what the model sees of `text`, and has it answer that from now on.
async fn echo(setup: &GuardedEdge, text: &str) -> String {
    setup.chat(text).await;
    let seen = setup.sent()["messages"][0]["content"].as_str().unwrap().to_owned();
    setup.model.does(answer(&seen));
    seen
}

async fn install(setup: &GuardedEdge, secrets: [&str; 2]) {
    let key = |(name, secret): (&str, &str)| {
        (name.parse().unwrap(), KeySecret { version: [0; 12], secret: Some(secret.to_owned()) })
    };
    let keys = ["newest", "previous"].into_iter().zip(secrets).map(key).collect();
    let issued = UpstreamCredentials { url: String::new(), auth: Auth::Dialect, keys };
    setup.world.install_credentials([(UpstreamId::McpSessions, issued)].into()).await;
}

fn content(response: &TestResponse) -> Value {
    response.json()["choices"][0]["message"]["content"].clone()
}
