//! Guardrails cover every way into the edge and to a model, and everything that stores a request or a response.

use std::time::Duration;

use http::Method;
use wire::catalog::BudgetScope;

use super::*;
use crate::server::{LAST, word};
use crate::stage::{EVENTS, JSON, TwoEdgeSetup, with};
use crate::{sockets, stored};

const FREE: &str = "price: {input: 0, output: 0}, output_cap: 64";

#[tokio::test]
async fn a_stored_response_has_only_masked_input_and_output() {
    let setup = GuardedEdge::guarding(RULES).await;
    setup.model.does(answer(MAIL));
    let first = setup.post("/v1/responses", &json!({"model": "m", "input": MAIL})).await.json();
    let next = json!({"model": "m", "input": format!("or {MAIL}"), "previous_response_id": first["id"]});
    let path =
        format!("/v1/responses/{}", setup.post("/v1/responses", &next).await.json()["id"].as_str().unwrap());
    assert_masked(&setup.get(&path).await);
    let items = setup.get(&format!("{path}/input_items")).await;
    assert_masked(&items);
    assert_eq!(items.matches("[EMAIL]").count(), 3, "{items}");
}

#[tokio::test]
async fn history_that_was_stored_without_guardrails_is_checked() {
    let setup = GuardedEdge::start("tenants: [{name: acme}]").await;
    let first = setup.post("/v1/responses", &json!({"model": "m", "input": MAIL})).await.json();
    setup.apply(&tenant_guardrail(RULES)).await;
    setup
        .post("/v1/responses", &json!({"model": "m", "input": "more", "previous_response_id": first["id"]}))
        .await;
    assert_masked(&setup.sent().to_string());
}

#[tokio::test]
async fn an_upstream_that_has_the_history_gets_only_the_masked_new_input() {
    let setup = GuardedEdge::guarding(RULES).await;
    setup.model.does(Behaviour::Fail(200, NATIVE));
    setup.post("/v1/responses", &json!({"model": "native", "input": "one"})).await;
    setup
        .post("/v1/responses", &json!({"model": "native", "input": MAIL, "previous_response_id": "resp_1"}))
        .await;
    let sent = setup.sent();
    assert_eq!(
        json!([sent["previous_response_id"], sent["input"]]),
        json!(["resp_1", [{"role": "user", "content": "[EMAIL]"}]])
    );
}

#[tokio::test]
async fn replayed_and_resumed_responses_are_the_masked_ones() {
    let setup = GuardedEdge::guarding(RULES).await;
    setup.apply("tenants: [{name: acme, guardrails: [g], idempotency_fallback: local}]").await;
    setup.model.does(Behaviour::Words(&["to ", "ann@exam", "ple.com"]));
    let caller = setup.world.caller();
    let request = with(caller.post(CHAT, chat("m", "hi", true).to_string()), "idempotency-key", "one");
    let first =
        caller.over(Transport::Plain1, with(request.clone(), "x-portolan-resumable", "true")).await.text();
    let id = first.lines().find_map(|line| line.strip_prefix("id: ")).unwrap();
    for again in [with(caller.get("/v1/streams"), "last-event-id", id), request] {
        assert_masked(&caller.over(Transport::Plain1, again).await.text());
    }
    assert_eq!(setup.model.requests().len(), 1);
}

#[tokio::test]
async fn a_shadow_copy_is_of_the_masked_request() {
    let setup = GuardedEdge::start(&format!(
        "guardrails: [{{name: g, {RULES}}}]
tenants: [{{name: acme, allow_shadow: true}}]
models: [{{name: new, {FREE}, replicas: [{{name: a, region: here, url: 'GUARD'}}]}}]
routes: [{{name: r, targets: [m], guardrails: [g], shadow: {{model: new, share: 1}}}}]"
    ))
    .await;
    let mut all = setup.world.edge.snapshots.load().catalog().clone();
    all.budgets.get_mut("all").unwrap().scope =
        BudgetScope::Shadow("new".parse::<base::ModelName>().unwrap());
    setup.world.install(9, all).await;
    setup.post(CHAT, &chat("r", MAIL, false)).await;
    assert_masked(&until(async || setup.guard.requests().pop()).await.to_string());
}

#[tokio::test]
async fn the_last_resort_is_guarded() {
    let setup = GuardedEdge::start(&format!(
        "guardrails: [{{name: g, {RULES}}}]
models: [{{name: down, {FREE}, replicas: [{{name: a, region: here, url: 'GUARD'}}]}}]
routes: [{{name: r, targets: [down], last_resort: m, guardrails: [g]}}]"
    ))
    .await;
    setup.guard.does(Behaviour::Fail(500, "{}"));
    setup.model.does(answer(MAIL));
    assert_masked(&setup.post(CHAT, &chat("r", MAIL, false)).await.text());
    assert_masked(&setup.sent().to_string());
}

#[tokio::test]
async fn a_value_that_two_upstreams_of_a_continued_stream_share_is_masked() {
    let setup = GuardedEdge::guarding(RULES).await;
    let replicas =
        "replicas: [{name: a, region: here, url: 'MODEL/a'}, {name: b, region: here, url: 'MODEL/b'}]";
    setup
        .apply(&format!("models: [{{name: m, {FREE}, continuation: {{prefill: llama.cpp}}, {replicas}}}]"))
        .await;
    setup.model.does_in_turn(&[Behaviour::Break(&["write ann@exam"]), Behaviour::Words(&["ple.com"])]);
    let mut open = setup.open(CHAT, &chat("m", "hi", true)).await;
    let start = open.until("write").await;
    setup.model.go_on();
    assert_eq!(streamed_text(&(start + &open.read().await.text())), "write [EMAIL]");
}

#[tokio::test]
async fn a_stream_from_a_peer_that_starts_after_keep_alives_is_guarded() {
    let stage = two_edges(FREE, |config| config.node_limits.keep_alive = Duration::from_millis(10)).await;
    let open = stage.open(stage.post(CHAT, chat("m", MAIL, true).to_string())).await;
    let (sent, writer) = stage.next_request().await.answer(EVENTS);
    writer.write(word("ann@exam") + &word("ple.com") + &LAST.concat());
    drop(writer);
    assert_masked(&String::from_utf8_lossy(sent.body()));
    assert_masked(&open.read().await.text());
}

#[tokio::test]
async fn each_call_of_a_chat_socket_is_guarded() {
    let stage = two_edges(FREE, |_config| {}).await;
    let mut socket = sockets::connect(&stage, CHAT).await;
    sockets::write(&mut socket, chat("m", "zebra", true)).await;
    assert_eq!(sockets::hear(&mut socket).await["error"]["code"], "guardrail_blocked");
    sockets::write(&mut socket, chat("m", "hi", true)).await;
    let (_sent, writer) = stage.next_request().await.answer(EVENTS);
    writer.write(word("ann@example.com, "));
    assert_masked(&sockets::hear(&mut socket).await.to_string());
    writer.write(word("zebra, "));
    let last =
        until(async || Some(sockets::hear(&mut socket).await).filter(|event| event["type"] == "error")).await;
    assert_eq!(last["error"]["code"], "guardrail_blocked");
    writer.cancelled().await;
}

#[tokio::test]
async fn each_line_of_a_batch_is_guarded() {
    let stage = two_edges(FREE, |_config| {}).await;
    let lines = [stored::line("a", "m").replace("hi", "zebra"), stored::line("b", "m")];
    let batch = stored::submit(&stage, &lines.join("\n")).await;
    stage.next_request().await.answer(JSON).1.write(COMPLETION.replace("hello", MAIL));
    let ended = stored::comes_to(&stage, &batch, "status", json!("completed")).await;
    assert_eq!(ended["request_counts"], json!({"total": 2, "completed": 1, "failed": 1}));
    let path = format!("/v1/files/{}/content", ended["output_file_id"].as_str().unwrap());
    assert_masked(&stored::send(&stage, Method::GET, &path, "").await.text());
}

#[tokio::test]
async fn a_batch_does_not_pay_again_for_a_response_that_a_guard_failed_to_check() {
    let stage = two_edges(FREE, |_config| {}).await;
    let guard = MockServer::start(&stage.here.host, Behaviour::Fail(500, "")).await;
    for world in [&stage.here, &stage.there] {
        apply(
            world,
            &tenant_guardrail(&format!(
                "stages: [response], external: {{api: litellm, url: '{}'}}",
                guard.url
            )),
        )
        .await;
    }
    let batch = stored::submit(&stage, &stored::line("a", "m")).await;
    stage.next_request().await.answer(JSON).1.write(COMPLETION);
    tokio::select! {
        biased;
        _again = stage.next_request() => panic!("the line was repeated"),
        ended = stored::comes_to(&stage, &batch, "status", json!("completed")) => assert_eq!(ended["request_counts"]["failed"], 1),
    }
}

#[tokio::test]
async fn the_prompt_and_file_name_of_a_form_and_its_transcript_are_masked() {
    let stage = two_edges(&format!("{FREE}, operations: [transcriptions]"), |_config| {}).await;
    let form = stage.form(
        "/v1/audio/transcriptions",
        &[("model", b"m"), ("prompt", MAIL.as_bytes()), ("file; filename=\"ann@example.com.ogg\"", b"sound")],
    );
    let (response, sent) = stage.exchange(form, JSON, json!({"text": MAIL}).to_string()).await;
    let sent = String::from_utf8_lossy(sent.body());
    assert!(sent.contains("sound") && sent.contains("[EMAIL].ogg"));
    assert_masked(&sent);
    assert_masked(&response.text());
}

#[tokio::test]
async fn a_deferred_line_of_a_batch_pays_for_its_moderation_once() {
    let stage = two_edges(FREE, |_config| {}).await;
    let judge = MockServer::start(&stage.here.host, reply(&json!({"results": [{"flagged": false}]}))).await;
    let down = MockServer::start(&stage.here.host, Behaviour::Fail(500, "")).await;
    let yaml = format!(
        "models: [{{name: judge, operations: [moderations], {FREE}, replicas: [{{name: a, region: here, url: '{}'}}]}}]
guardrails:
- {{name: g, external: {{api: moderation, model: judge, timeout_ms: 30000}}}}
- {{name: h, external: {{api: litellm, url: '{}'}}}}
tenants: [{{name: acme, guardrails: [g, h]}}]",
        judge.url, down.url
    );
    for world in [&stage.here, &stage.there] {
        apply(world, &yaml).await;
    }
    stored::submit(&stage, &stored::line("a", "m")).await;
    until(async || (down.requests().len() >= 2).then_some(())).await;
    assert_eq!(judge.requests().len(), 1);
}

#[tokio::test]
async fn each_value_of_a_repeated_form_field_is_masked() {
    let stage = two_edges(&format!("{FREE}, operations: [transcriptions]"), |_config| {}).await;
    for [first, last] in [[MAIL, "hello"], ["hello", MAIL]] {
        let form = stage.form(
            "/v1/audio/transcriptions",
            &[
                ("model", b"m"),
                ("keywords[]", first.as_bytes()),
                ("keywords[]", last.as_bytes()),
                ("file; filename=a.ogg", b"sound"),
            ],
        );
        let (_response, sent) = stage.exchange(form, JSON, json!({"text": "ok"}).to_string()).await;
        let sent = String::from_utf8_lossy(sent.body());
        assert!(sent.contains("hello"), "{sent}");
        assert_masked(&sent);
    }
}

#[tokio::test]
async fn a_new_guardrail_ends_an_open_session() {
    let model = format!("{FREE}, operations: [realtime], context: 100");
    let stage = TwoEdgeSetup::with(&model, "http", 1 << 40, |_config| {}).await;
    let (mut client, _server) =
        tokio::join!(sockets::connect(&stage, "/v1/realtime?model=m"), sockets::accept(&stage));
    apply(&stage.here, &tenant_guardrail(RULES)).await;
    sockets::write(&mut client, json!({"type": "response.create"})).await;
    assert_eq!(sockets::hear(&mut client).await["error"]["code"], "guardrail_blocked");
}

#[tokio::test]
async fn sessions_and_tensors_are_refused_even_by_a_guardrail_of_responses() {
    let setup = GuardedEdge::guarding(&format!("stages: [response], {RULES}")).await;
    let caller = setup.world.caller();
    let upgrade = [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
    ];
    let session = upgrade
        .into_iter()
        .fold(caller.get("/v1/realtime?model=m"), |request, (name, value)| with(request, name, value));
    assert_blocked(&caller.over(Transport::Plain1, session).await);
    let tensors = json!({"inputs": [{"name": "x", "datatype": "FP32", "shape": [1], "data": [1]}]});
    let response = setup.post("/v2/models/m/infer", &tensors).await;
    assert_blocked(&response);
    assert_eq!(setup.record(&response).await["guardrails"][0]["error"], "uninspectable");
}

async fn two_edges(model: &str, adjust: impl FnOnce(&mut Config)) -> TwoEdgeSetup {
    let stage = TwoEdgeSetup::with(model, "http", 1 << 40, adjust).await;
    for world in [&stage.here, &stage.there] {
        apply(world, &tenant_guardrail(RULES)).await;
    }
    stage
}
