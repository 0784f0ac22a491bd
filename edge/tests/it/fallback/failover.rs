//! Tests of failover after an upstream error, and of the error code that the client gets (REQ RES-1, RES-2, RES-3, NB-9).

use runtime::Host;
use test_kit::TestResponse;

use crate::caller::Transport;
use crate::server::{Behaviour, MockServer};
use crate::stage::{self, PRICE};
use crate::world::TestEdge;

const TOO_LONG: Behaviour =
    Behaviour::Fail(400, r#"{"error":{"code":"context_length_exceeded","message":"long"}}"#);
const WORDS: Behaviour = Behaviour::Words(&["hello"]);

/// An edge with the models `m0`, `m1`, …, which have these fields, the route `all` over them, and the route `first` over
/// `m0` with `m1` as its last resort.
async fn start<const N: usize>(models: [(&str, Behaviour); N]) -> (TestEdge, Vec<MockServer>) {
    let mut servers = Vec::new();
    let mut yaml = "models:\n".to_owned();
    let mut names = Vec::new();
    for (nth, (fields, behaviour)) in models.into_iter().enumerate() {
        let server = MockServer::start(&Host::real(), behaviour).await;
        let serving =
            if fields.contains("serving") { "" } else { "serving: {probe: false, cache_salt: false}," };
        yaml += &format!(
            "- {{name: m{nth}, {PRICE}, output_cap: 8, {serving} replicas: [{{name: a, region: here, url: '{}'}}], {fields}}}\n",
            server.url
        );
        names.push(format!("m{nth}"));
        servers.push(server);
    }
    let first = if N > 1 { ", {name: first, targets: [m0], last_resort: m1}" } else { "" };
    yaml += &format!("routes: [{{name: all, targets: [{}]}}{first}]", names.join(", "));
    (TestEdge::start(&servers[0].url, |_config, catalog| *catalog = stage::catalog(&yaml)).await, servers)
}

fn chat(model: &str, words: usize, more: &str) -> String {
    format!(
        r#"{{"model":"{model}","messages":[{{"role":"user","content":"{}"}}]{more}}}"#,
        "word ".repeat(words)
    )
}

fn asked(servers: &[MockServer]) -> Vec<usize> {
    servers.iter().map(|server| server.requests().len()).collect()
}

fn code(answer: &TestResponse) -> (u16, &str) {
    (answer.status.as_u16(), answer.headers["x-portolan-error"].to_str().unwrap())
}

#[tokio::test]
async fn a_model_that_is_too_small_is_passed_over_but_only_a_count_refuses_a_call() {
    let counted = "context: 200, tokenizer: cl100k_base";
    let (world, servers) =
        start([counted, "context: 200", "context: 9000"].map(|fields| (fields, Behaviour::Complete))).await;
    let caller = world.caller();
    assert_eq!(
        (caller.chat(chat("all", 2_000, "")).await.status.as_u16(), asked(&servers)),
        (200, vec![0, 0, 1])
    );
    assert_eq!(
        (caller.chat(chat("all", 150, "")).await.status.as_u16(), asked(&servers)),
        (200, vec![1, 0, 1])
    );
    assert_eq!(
        (caller.chat(chat("m1", 2_000, "")).await.status.as_u16(), asked(&servers)),
        (200, vec![1, 1, 1])
    );
    let refused = caller.chat(chat("m0", 2_000, "")).await;
    assert_eq!((code(&refused), asked(&servers)), ((400, "context_too_long"), vec![1, 1, 1]));
    assert_eq!(refused.error().1, "context_length_exceeded");
}

#[tokio::test]
async fn after_too_long_only_larger_and_unknown_contexts_are_tried() {
    let models = ["context: 500", "context: 500", "context: 900", "context: 700", ""];
    let (world, servers) = start(models.map(|fields| (fields, TOO_LONG))).await;
    let refused = world.caller().chat(chat("all", 1, "")).await;
    assert_eq!((code(&refused), asked(&servers)), ((400, "context_too_long"), vec![1, 0, 1, 0, 1]));
    servers[2].does(Behaviour::Complete);
    assert_eq!(world.caller().chat(chat("all", 1, "")).await.status, 200);
}

#[tokio::test]
async fn a_call_is_not_too_long_while_the_larger_model_is_down() {
    let (world, _servers) =
        start([("context: 900", Behaviour::Fail(503, "{}")), ("context: 500", TOO_LONG)]).await;
    assert_eq!(code(&world.caller().chat(chat("all", 1, "")).await), (503, "model_overloaded"));
}

#[tokio::test]
async fn a_model_without_vision_or_tools_is_passed_over() {
    let models = ["traits: {vision: false, tools: false}", "traits: {vision: false}", ""];
    let (world, servers) = start(models.map(|fields| (fields, Behaviour::Complete))).await;
    let image = r#"[{"type":"image_url","image_url":{"url":"https://example.com/a.png"}}]"#;
    for (body, after) in [
        (chat("all", 1, ""), [1, 0, 0]),
        (chat("all", 1, r#","tools":[{"type":"function","function":{"name":"f"}}]"#), [1, 1, 0]),
        (chat("all", 1, "").replace(r#""word ""#, image), [1, 1, 1]),
    ] {
        assert_eq!((world.caller().chat(body).await.status.as_u16(), asked(&servers)), (200, after.to_vec()));
    }
}

#[tokio::test]
async fn an_image_for_the_only_model_is_refused_by_name_if_it_lacks_vision() {
    let models = ["traits: {vision: false}", "dialect: anthropic, traits: {vision: false}"];
    let (world, servers) = start(models.map(|fields| (fields, Behaviour::Complete))).await;
    let caller = world.caller();
    for (path, model, image) in [
        (
            "/v1/chat/completions",
            "m0",
            r#"[{"type":"image_url","image_url":{"url":"https://example.com/a.png"}}]"#,
        ),
        (
            "/v1/messages",
            "m1",
            r#"[{"type":"image","source":{"type":"url","url":"https://example.com/a.png"}}]"#,
        ),
    ] {
        let body = chat(model, 1, r#","max_tokens":8"#).replace(r#""word ""#, image);
        let refused = caller.over(Transport::Plain1, caller.post(path, body)).await;
        assert_eq!(code(&refused), (400, "invalid_request"));
        assert!(
            ["messages[", "is an image"].iter().all(|words| refused.text().contains(words)),
            "{refused:?}"
        );
    }
    assert_eq!(asked(&servers), [0, 0]);
}

#[tokio::test]
async fn signatures_of_the_clients_api_are_tagged_only_on_a_route_with_several_families() {
    const ANSWER: &str = r#"{"content":[{"type":"thinking","thinking":"hm","signature":"R0xN"}],"stop_reason":"end_turn","usage":{"input_tokens":7,"output_tokens":3}}"#;
    let models = ["dialect: anthropic, traits: {family: glm}", "dialect: anthropic"];
    let (world, servers) = start(models.map(|fields| (fields, Behaviour::Fail(200, ANSWER)))).await;
    let caller = world.caller();
    let earlier = r#""messages":[{"role":"user","content":"go"},{"role":"assistant","content":[{"type":"thinking","thinking":"hm","signature":"CLAUDE"},{"type":"text","text":"so"}]},"#;
    for (model, signature, is_kept) in [("all", "by:glm:R0xN", false), ("m0", "R0xN", true)] {
        let body = chat(model, 1, r#","max_tokens":8"#).replace(r#""messages":["#, earlier);
        let answer = caller.over(Transport::Plain1, caller.post("/v1/messages", body)).await;
        assert_eq!(answer.text(), ANSWER.replace("R0xN", signature));
        assert_eq!(servers[0].requests().pop().unwrap().to_string().contains("CLAUDE"), is_kept);
    }
}

#[tokio::test]
async fn a_chat_signature_returns_only_to_its_family_and_errors_still_pass() {
    const ANSWER: &str = r#"{"choices":[{"message":{"content":"so","reasoning_details":[{"type":"reasoning.encrypted","data":"R0xN"}]},"finish_reason":"stop"}],"usage":{"prompt_tokens":7,"completion_tokens":3}}"#;
    const REFUSAL: &str = r#"{"error":{"message":"no","detail":1}}"#;
    let models = ["traits: {family: glm}", ""];
    let (world, servers) = start(models.map(|fields| (fields, Behaviour::Fail(200, ANSWER)))).await;
    let caller = world.caller();
    assert_eq!(caller.chat(chat("m0", 1, "")).await.text(), ANSWER);
    for route in ["all", "first"] {
        assert_eq!(caller.chat(chat(route, 1, "")).await.text(), ANSWER.replace("R0xN", "by:glm:R0xN"));
    }
    let earlier = r#""messages":[{"role":"assistant","content":"so","reasoning_details":[{"type":"reasoning.encrypted","data":"by:glm:R0xN"}]},"#;
    let next = || chat("all", 1, "").replace(r#""messages":["#, earlier);
    servers[0].does(Behaviour::Fail(400, REFUSAL));
    assert_eq!(caller.chat(next()).await.text(), REFUSAL);
    servers[0].does(Behaviour::Fail(503, "{}"));
    assert_eq!(caller.chat(next()).await.status, 200);
    let details =
        |nth: usize| servers[nth].requests().pop().unwrap()["messages"][0]["reasoning_details"].take();
    assert!(details(0)[0]["data"] == "R0xN" && details(1).is_null());
}

#[tokio::test]
async fn a_refusal_fails_over_and_is_otherwise_told_in_the_clients_format() {
    let refusing = Behaviour::Fail(403, r#"{"message":"no such file"}"#);
    let (world, servers) = start([("", refusing), ("", Behaviour::Complete)]).await;
    let caller = world.caller();
    let refused = caller
        .over(Transport::Plain1, caller.post("/v1/messages", chat("m0", 1, r#","max_tokens":8"#)))
        .await;
    let error = &refused.json()["error"];
    assert_eq!((code(&refused), &error["type"]), ((403, "forbidden"), &"permission_error".into()));
    assert_eq!(error["message"], "no such file");
    for _call in 0..6 {
        assert_eq!(caller.chat(chat("all", 1, "")).await.status, 200);
    }
    servers[0].does(Behaviour::Complete);
    assert_eq!(caller.with_key("sk-other").chat(chat("all", 1, "")).await.status, 200);
    assert_eq!(asked(&servers)[1], 6, "the other tenant is served by the first model");
}

#[tokio::test]
async fn a_server_error_is_tried_three_times_and_ejects_nothing() {
    let (world, servers) = start([("", Behaviour::Fail(502, "{}"))]).await;
    let failed = world.caller().chat(chat("m0", 1, "")).await;
    assert_eq!((code(&failed), asked(&servers)), ((502, "upstream_error"), vec![3]));
    assert_eq!(world.edge.ejected_instances(), 0);
}

#[tokio::test]
async fn errors_in_a_servers_own_format_get_their_code() {
    let validation = r#"{"error":"Input validation error: `inputs` tokens + `max_new_tokens` must be <= 2048","error_type":"validation"}"#;
    let patterns = "errors: [{message: [arena, full], means: model_gpu_oom}]";
    for (fields, behaviour, expected, ejected) in [
        ("", Behaviour::Fail(422, validation), (400, "context_too_long"), 0),
        ("", Behaviour::Fail(422, r#"{"error":"`top_p` must be > 0"}"#), (400, "invalid_request"), 0),
        (
            "",
            Behaviour::Fail(500, r#"{"error":"cuda error: device-side assert"}"#),
            (502, "upstream_error"),
            1,
        ),
        (patterns, Behaviour::Fail(500, "The arena is full"), (503, "model_gpu_oom"), 1),
    ] {
        let (world, _servers) = start([(fields, behaviour)]).await;
        let failed = world.caller().chat(chat("m0", 1, "")).await;
        assert_eq!((code(&failed), world.edge.ejected_instances()), (expected, ejected));
        assert!(failed.json()["error"]["message"].is_string());
    }
}

#[tokio::test]
async fn a_slow_model_is_tried_last_unless_it_reasons_or_nothing_else_serves() {
    let (world, servers) =
        start([("serving: {probe: false, slow_ms: 1}", Behaviour::Slow), ("", WORDS)]).await;
    let caller = world.caller();
    let late_calls = async |more: &str| {
        let body = chat("all", 1, more);
        for _call in 0..8 {
            assert_eq!(caller.chat(body.clone()).await.status, 200);
        }
    };
    late_calls("").await;
    late_calls(r#","stream":true,"reasoning_effort":"high""#).await;
    late_calls(r#","stream":true"#).await;
    assert_eq!(asked(&servers), [24, 0]);
    stream_until_diverted(&world, &servers[1]).await;
    servers[1].does(Behaviour::Fail(500, "{}"));
    let before = asked(&servers)[0];
    late_calls(r#","stream":true"#).await;
    assert_eq!(asked(&servers)[0], before + 8);
}

/// REQ RES-1
#[tokio::test]
async fn probes_without_a_clients_words_confirm_that_a_model_is_slow() {
    let (world, servers) = start([("serving: {slow_ms: 1}", Behaviour::Slow), ("", WORDS)]).await;
    stream_until_diverted(&world, &servers[1]).await;
    let mut probes = servers[0].requests();
    probes.retain(|request| !request.to_string().contains("word"));
    assert!(probes.len() >= 2 && probes.iter().all(|probe| probe["max_tokens"] == 1), "{probes:?}");
}

async fn stream_until_diverted(world: &TestEdge, fallback: &MockServer) {
    for _call in 0..200 {
        assert_eq!(world.caller().chat(chat("all", 1, r#","stream":true"#)).await.status, 200);
        if !fallback.requests().is_empty() {
            return;
        }
    }
    panic!("no call was diverted");
}

/// REQ SB-7
#[tokio::test]
async fn a_model_that_gives_only_empty_answers_is_tried_last() {
    const WHOLE: &str = r#"{"choices":[{"index":0,"message":{"role":"assistant","content":""},"finish_reason":"stop"}],"usage":{"prompt_tokens":9,"completion_tokens":1}}"#;
    const EVENTS: &[&str] = &[
        "data: {\"choices\":[{\"index\":0,\"delta\":{\"content\":\"\"},\"finish_reason\":\"stop\"}]}\n\n",
        "data: [DONE]\n\n",
    ];
    for (empty, good, more) in [
        (Behaviour::Fail(200, WHOLE), Behaviour::Complete, ""),
        (Behaviour::Events(EVENTS), WORDS, r#","stream":true"#),
    ] {
        let (world, servers) = start([("", good.clone()), ("", good.clone())]).await;
        for (behaviour, calls) in [(&empty, 4), (&good, 1), (&empty, 6)] {
            servers[0].does(behaviour.clone());
            for _call in 0..calls {
                assert_eq!(world.caller().chat(chat("all", 1, more)).await.status, 200);
            }
        }
        assert_eq!(asked(&servers), [10, 1], "{more}");
    }
}
