//! What the tables cannot show: the settings that lift a restriction, the client's errors, and earlier responses.

use serde_json::{Value, json};
use wire::catalog::Operation;

use super::entries::{CHAT, Entry, Family, turn};
use super::mesh::PolicyEdge;
use super::rows::{Path, Policy};
use super::{MAIL, PROMPT};
use crate::stage::{until, with};

const PLAIN: Entry = Entry::Openai(Operation::Chat);

fn except(config: &mut Value, exception: &str) {
    config["front"]["rules"][0]["exceptions"] = json!([exception]);
}

#[tokio::test]
async fn each_exception_of_a_rule_opens_only_its_own_path() {
    let exceptions = [
        (Path::LastResort, (|config| except(config, "last_resort")) as fn(&mut Value)),
        (Path::Substitute, |config| except(config, "substitutes")),
        (Path::Canary, |config| except(config, "canaries")),
        (Path::Shadow, |config| except(config, "shadow")),
        (Path::Moderation, |config| except(config, "moderation")),
    ];
    for (path, _own) in exceptions {
        let edge = PolicyEdge::start(Family::Openai, path).await;
        for (opened, exception) in exceptions {
            edge.apply(Policy::ConfiningRule, exception).await;
            edge.send_text(PLAIN, Policy::None, if opened == path { "allowed" } else { "confined" }, None)
                .await;
        }
        until(async || edge.other.received("allowed").pop()).await;
        assert_eq!(edge.other.received("confined"), [""; 0], "{path:?}");
    }
}

#[tokio::test]
async fn a_rule_without_a_usable_target_refuses_unless_it_may_be_skipped() {
    let edge = PolicyEdge::start(Family::Openai, Path::Rule).await;
    for policy in [Policy::TenantModels, Policy::KeyModels, Policy::ModelResidency, Policy::PrivateModel] {
        edge.apply(policy, |_config| {}).await;
        assert!(edge.send_text(PLAIN, policy, "confined", None).await.contains("rule_denied"), "{policy:?}");
        let count = edge.send_text(Entry::CountTokens, policy, "confined", None).await;
        assert!(count.contains("keeps this request to its own targets"), "{policy:?}");
        edge.apply(policy, |config| except(config, "next_rule")).await;
        edge.send_text(PLAIN, policy, "skipped", None).await;
    }
    assert_eq!(["confined", "skipped"].map(|text| edge.own.received(text).len()), [0, 4]);
}

#[tokio::test]
async fn a_confined_request_is_moderated_in_house_or_refused() {
    let edge = PolicyEdge::start(Family::Openai, Path::Moderation).await;
    edge.apply(Policy::ConfiningRule, |config| config["guard"]["external"]["on_error"] = json!("allow"))
        .await;
    let refusal = edge.send_text(PLAIN, Policy::None, "plans", None).await;
    assert!(refusal.contains("rule_denied") && refusal.contains("exceptions: [moderation]"), "{refusal}");
    edge.apply(Policy::ConfiningRule, |config| config["wrapper"]["targets"] = json!(["other", "own"])).await;
    assert!(edge.send_text(PLAIN, Policy::None, "plans", None).await.contains("hello"));
    assert_eq!([&edge.own, &edge.other].map(|server| server.received("plans").len()), [2, 0]);
}

#[tokio::test]
async fn stored_turns_that_a_provider_may_moderate_are_still_answered_in_house() {
    let edge = PolicyEdge::start(Family::Openai, Path::Moderation).await;
    edge.apply(Policy::ConfiningRule, |config| {
        except(config, "moderation");
        config["front"]["targets"] = json!(["other", "own"]);
    })
    .await;
    let first = json!({"model": "front", "input": "plans", "store": true});
    let first = edge.send(edge.post("/v1/responses", first.to_string())).await.json();
    let next = json!({"model": "front", "input": "go on", "previous_response_id": first["id"]});
    let next = edge.send(edge.world.caller().post("/v1/responses", next.to_string())).await;
    assert_eq!(edge.own.received("plans").len(), 2, "{}", next.text());
    assert_eq!(edge.other.received("messages"), [""; 0]);
}

#[tokio::test]
async fn a_batch_keeps_the_query_that_a_rule_reads() {
    let edge = PolicyEdge::start(Family::Openai, Path::Named).await;
    edge.apply(Policy::ConfiningRule, |config| {
        config["wrapper"]["rules"][0]["when"] = json!("request.query.class == 'top secret'");
    })
    .await;
    edge.run_batch(&PLAIN.body("other", "plans"), "?other=1&class=top+secret").await;
    assert_eq!([&edge.own, &edge.other].map(|server| server.received("plans").len()), [1, 0]);
}

fn deny_content(config: &mut Value) {
    config["wrapper"]["rules"][0]["when"] =
        json!("'image' in prompt.modalities || prompt.has_tools || prompt.messages > 2");
}

#[tokio::test]
async fn rules_read_content_that_no_other_api_can_express() {
    let edge = PolicyEdge::start(Family::Responses, Path::Named).await;
    edge.apply(Policy::DenyRule, deny_content).await;
    let compaction = json!({"type": "compaction", "encrypted_content": "AAAA"});
    let text = json!({"role": "user", "content": "hi"});
    let image = json!([{"type": "input_image", "image_url": "data:image/png;base64,AAAA"}]);
    for (input, tools, status) in [
        (json!([compaction, text]), json!([]), 200),
        (json!([compaction, {"role": "user", "content": image}]), json!([]), 403),
        (
            json!([compaction, {"type": "function_call_output", "call_id": "c", "output": image}]),
            json!([]),
            403,
        ),
        (json!([compaction, text, text]), json!([]), 403),
        (json!([compaction, text]), json!([{"type": "function", "name": "f"}]), 403),
        (json!([text]), json!([{"type": "web_search"}]), 403),
    ] {
        for path in ["/v1/responses", "/v1/responses/compact"] {
            let body = json!({"model": "other", "input": input, "tools": tools});
            assert_eq!(edge.send(edge.post(path, body.to_string())).await.status, status, "{path} {body}");
        }
    }
}

#[tokio::test]
async fn a_rule_reads_the_events_of_a_session() {
    let edge = PolicyEdge::start(Family::Openai, Path::Named).await;
    edge.apply(Policy::DenyRule, deny_content).await;
    let mut socket = edge.connect(Entry::OpenSession).await.unwrap();
    let item = json!({"type": "conversation.item.create", "item": {"content": [{"type": "input_image"}]}});
    assert_eq!(turn(&mut socket, item).await, "rule_denied");
    assert_eq!(edge.other.received("input_image"), [""; 0]);
}

#[tokio::test]
async fn a_residency_keeps_providers_from_other_servers_unless_the_tenant_allows_that() {
    fn resident(config: &mut Value) {
        config["tenant"]["residency"] = json!(["here", "abroad"]);
        config["other"]["request"] = json!({"unpriced": "allow"});
    }
    let edge = PolicyEdge::start(Family::Responses, Path::Named).await;
    let send = async |kind: &str| {
        let body = json!({"model": "other", "input": "hi", "tools": [{"type": kind}, {"type": "function", "name": "kept"}]});
        edge.send(edge.post("/v1/responses", body.to_string())).await
    };
    let counts = || ["mcp", "web_search", "kept"].map(|text| edge.other.received(text).len());
    edge.apply(Policy::None, |config| {
        config["tenant"] = json!({"name": "acme"});
        resident(config);
    })
    .await;
    assert_eq!(send("mcp").await.error(), (403, "forbidden".into()));
    assert!(send("web_search").await.headers["x-portolan-lost"].to_str().unwrap().contains("tools"));
    assert_eq!(counts(), [0, 0, 1]);
    edge.apply(Policy::None, resident).await;
    assert_eq!([send("mcp").await.status, send("web_search").await.status], [200; 2]);
    assert_eq!(counts(), [1, 1, 3]);
}

#[tokio::test]
async fn another_spelling_under_a_wildcard_has_the_models_guardrails() {
    let edge = PolicyEdge::start(Family::Openai, Path::Wildcard).await;
    edge.apply(Policy::ModelMask, |_config| {}).await;
    for (name, is_masked) in
        [("OTHER", true), ("other-2026-01-01", true), ("other:latest", true), ("other-mini", false)]
    {
        edge.send(edge.post(CHAT, PLAIN.body(&format!("any-{name}"), MAIL).to_string())).await;
        assert_eq!(edge.other.received(name)[0].contains("[EMAIL]"), is_masked, "{name}");
    }
}

#[tokio::test]
async fn a_completion_gets_the_prompt_before_each_text_or_is_refused() {
    let edge = PolicyEdge::start(Family::Openai, Path::Named).await;
    edge.apply(Policy::Prompt, |_config| {}).await;
    for (prompt, echo, status) in
        [(json!(["a", "b"]), false, 200), (json!([1, 2]), false, 400), (json!("a"), true, 400)]
    {
        let body = json!({"model": "other", "prompt": prompt, "echo": echo});
        assert_eq!(edge.send(edge.post("/v1/completions", body.to_string())).await.status, status, "{body}");
    }
    assert_eq!(edge.other.received(PROMPT).concat().matches(PROMPT).count(), 2);
}

#[tokio::test]
async fn a_later_policy_withholds_a_replay_and_a_resumed_stream() {
    let edge = PolicyEdge::start(Family::Openai, Path::Named).await;
    let mut body = PLAIN.body("other", "once");
    body["stream"] = json!(true);
    let request = with(edge.post(CHAT, body.to_string()), "idempotency-key", "one");
    let first = edge.send(with(request.clone(), "x-portolan-resumable", "true")).await.text();
    let id = first.lines().find_map(|line| line.strip_prefix("id: ")).unwrap();
    let resume = with(edge.world.caller().get("/v1/streams"), "last-event-id", id);
    for (policy, expected) in [
        (Policy::UnlistedName, ["idempotency_key_used", "forbidden"]),
        (Policy::PrivateModel, ["idempotency_key_used", "forbidden"]),
        (Policy::TenantMask, ["idempotency_key_used", "guardrail_blocked"]),
        (Policy::RequestRate, ["rate_limit", "rate_limit"]),
        (Policy::TokenRate, ["[DONE]"; 2]),
        (Policy::TenantBudget, ["[DONE]"; 2]),
    ] {
        edge.apply(policy, |_config| {}).await;
        for (again, expected) in [&request, &resume].into_iter().zip(expected) {
            let text = edge.send(again.clone()).await.text();
            assert!(text.contains(expected), "{policy:?}: {text}");
        }
    }
    assert_eq!(edge.other.received("once").len(), 1);
}

#[tokio::test]
async fn a_session_counts_each_response_towards_the_rates_within_its_one_slot() {
    let limits: [fn(&mut Value); 2] = [
        |config| config["key"]["limits"] = json!({"requests_per_min": 2, "concurrency": 1}),
        |config| config["key"]["limits"] = json!({"tokens_per_day": 1000}),
    ];
    for limit in limits {
        let edge = PolicyEdge::start(Family::Openai, Path::Named).await;
        edge.apply(Policy::None, limit).await;
        let mut socket = edge.connect(Entry::OpenSession).await.unwrap();
        for expected in ["response.done", "response.done", "rate_limit", "rate_limit"] {
            let end = turn(&mut socket, json!({"type": "response.create"})).await;
            assert!(end.starts_with(expected), "{end}");
        }
        assert_eq!(edge.other.received("response.create").len(), 2);
        // The server's own response cannot be refused, so it ends the session.
        until(async || {
            (turn(&mut socket, json!({"type": "input_audio_buffer.commit"})).await == "closed").then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_session_outlasts_a_change_of_its_route_and_pays_the_new_price() {
    let edge = PolicyEdge::start(Family::Openai, Path::Rule).await;
    let mut socket = edge.connect(Entry::OpenSession).await.unwrap();
    edge.apply(Policy::None, |config| {
        (config["front"]["rules"], config["other"]["price"]["call"]) = (json!([]), json!(1));
    })
    .await;
    assert_eq!(turn(&mut socket, json!({"type": "response.create"})).await, "response.done");
    let receipt = until(async || {
        edge.world.receipts(1).await.into_iter().find(|one| one.operation == Some(Operation::Realtime))
    })
    .await;
    assert_eq!((receipt.model.unwrap().as_str(), receipt.cost.0), ("other", 1_000_000_000));
}

#[tokio::test]
async fn the_content_log_has_the_answers_of_sessions_tensors_and_tools() {
    for entry in [
        Entry::Openai(Operation::Realtime),
        Entry::Kserve,
        Entry::Grpc,
        Entry::MappedInfer,
        Entry::Mcp,
        Entry::Passthrough,
    ] {
        let edge = PolicyEdge::start(entry.family(), Path::Named).await;
        edge.apply(Policy::ContentLog, |_config| {}).await;
        for question in ["question", "only deltas"] {
            edge.send_text(entry, Policy::None, &format!("{question} {MAIL}"), None).await;
            let logged = super::wait_for_log(&edge, question).await;
            let output: Vec<_> = logged.output.iter().map(|one| one.text.as_str()).collect();
            assert_eq!(
                (logged.model.as_str(), output, logged.truncated),
                ("other", vec!["hello"], false),
                "{entry:?}"
            );
        }
    }
}
