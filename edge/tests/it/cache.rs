//! The exact response cache: hits, their receipts, `Cache-Control`, and replays in another form.

mod isolation;
mod sharing;

use base::{NanoUsd, Usage};
use runtime::Host;
use serde_json::{Value, json};
use test_kit::TestResponse;
use wire::catalog::Catalog;
use wire::edge_query::{CacheCounts, EdgeQuery};
use wire::ledger::Outcome;

use super::caller::Transport;
use super::server::{Behaviour, COMPLETION, MockServer};
use super::stage::{self, PRICE, with};
use super::world::TestEdge;

const PATH: &str = "/v1/chat/completions";
const CHAT: &str = r#"{"model":"r","messages":[{"role":"user","content":"hi"}]}"#;
const STREAM: &str = r#"{"model":"r","messages":[{"role":"user","content":"hi"}],"stream":true}"#;
const CACHE: &str = "cache: {ttl_s: 600}";
const OOPS: Behaviour = Behaviour::Fail(500, r#"{"error":{"message":"oops"}}"#);

#[tokio::test]
async fn a_hit_reaches_no_model_and_has_a_receipt_with_its_saving() {
    let (world, server) = start(CACHE, Behaviour::Complete).await;
    let first = world.caller().chat(CHAT).await;
    let reordered = r#"{"user":"ann", "messages":[{"role":"user","content":"hi"}], "model":"r"}"#;
    let hit = world.caller().chat(reordered).await;
    assert_eq!((status(&first), status(&hit), hit.text().as_str()), ("fwd=miss", "hit", COMPLETION));
    assert_eq!(hit.headers["x-portolan-original-request"], first.headers["x-request-id"]);
    assert_eq!((server.requests().len(), hit.headers["x-portolan-cost"].as_bytes()), (1, b"0".as_slice()));
    let receipts = world.receipts(2).await;
    let amounts: Vec<_> = receipts.iter().map(|one| (one.cost, one.routing.saved)).collect();
    assert_eq!(amounts, [(NanoUsd(37), None), (NanoUsd(0), Some(NanoUsd(37)))]);
    let receipt = &receipts[1];
    assert_eq!(
        (receipt.outcome, receipt.usage, receipt.estimated),
        (Outcome::Complete, Usage::default(), false)
    );
    assert_eq!((&receipt.model, receipt.served_by.as_deref()), (&receipts[0].model, Some("cache")));
    assert_eq!(world.records(2).await[1]["replay_of"], receipts[0].request.to_string());
    let counts = counts(&world).await;
    let route = &counts.routes[0];
    assert_eq!((counts.entries, route.hits, route.misses, route.saved), (1, 1, 1, NanoUsd(37)));
}

#[tokio::test]
async fn cache_control_decides_what_is_served_and_stored() {
    let (world, server) = start(CACHE, Behaviour::Complete).await;
    let send = async |directive| send(&world, CHAT, "cache-control", directive).await;
    assert_eq!(status(&send("no-store").await), "fwd=bypass");
    assert_eq!(send("only-if-cached").await.error(), (504, "not_cached".into()));
    assert_eq!(status(&send("max-age=500").await), "fwd=miss");
    assert_eq!(status(&send("max-age=0").await), "fwd=request");
    let refreshed = send("no-cache").await;
    assert_eq!(
        send("only-if-cached").await.headers["x-portolan-original-request"],
        refreshed.headers["x-request-id"]
    );
    assert_eq!(server.requests().len(), 4);
}

#[tokio::test]
async fn an_expired_response_is_served_only_when_every_target_fails() {
    let (world, server) = start("cache: {ttl_s: 1}, stale_if_error_s: 600", Behaviour::Complete).await;
    world.caller().chat(CHAT).await;
    server.does(OOPS);
    let stale =
        stage::until(async || Some(world.caller().chat(CHAT).await).filter(|one| status(one) != "hit")).await;
    assert_eq!((status(&stale), stale.text().as_str()), ("fwd=stale", COMPLETION));
    assert_eq!(stale.headers["x-portolan-fallback"], "cached");
}

#[tokio::test]
async fn a_response_that_the_client_excludes_does_not_replace_an_error() {
    for (route, is_served) in
        [("cache: {ttl_s: 600}, stale_if_error_s: 900", false), ("stale_if_error_s: 900", true)]
    {
        let (world, server) = start(route, Behaviour::Complete).await;
        world.caller().chat(CHAT).await;
        server.does(OOPS);
        for directive in ["max-age=0", "min-fresh=700"] {
            let response = send(&world, CHAT, "cache-control", directive).await;
            assert_eq!(response.status == 200, is_served, "{route}: {directive}");
        }
    }
}

#[tokio::test]
async fn a_hit_obeys_the_keys_models_and_request_limits() {
    let (world, server) = start(CACHE, Behaviour::Complete).await;
    world.caller().chat(CHAT).await;
    let mut limited = catalog(&server, CACHE, "", "");
    limited.keys.get_mut("k1").unwrap().limits.requests_per_min = Some(1);
    world.install(2, limited).await;
    assert_eq!(status(&world.caller().chat(CHAT).await), "hit");
    assert_eq!(world.caller().chat(CHAT).await.error(), (429, "rate_limited".into()));
    let mut narrowed = catalog(&server, CACHE, "", "");
    narrowed.keys.get_mut("k1").unwrap().models = Some(vec!["m".parse().unwrap()]);
    world.install(3, narrowed).await;
    assert_eq!(world.caller().chat(CHAT).await.error(), (403, "forbidden".into()));
}

#[tokio::test]
async fn a_replayed_stream_has_neither_the_cost_nor_the_debug_output_of_the_first() {
    let (world, _server) = start(CACHE, Behaviour::Words(&["hello"])).await;
    let caller = world.caller();
    let body = STREAM.replace("{\"model", "{\"max_tokens\":9,\"model");
    let request = with(caller.post("/v1/messages", body), "x-portolan-cost", "true");
    let first =
        caller.over(Transport::Plain1, with(request.clone(), "x-portolan-debug", "true")).await.text();
    assert!(first.contains("x-portolan-cost: 0.0"), "{first}");
    let hit = caller.over(Transport::Plain1, request).await.text();
    assert_eq!(
        hit.lines().filter(|line| line.starts_with(':')).collect::<Vec<_>>(),
        [": x-portolan-cost: 0"]
    );
}

#[tokio::test]
async fn every_api_replays_a_stream_as_a_whole_response_and_the_reverse() {
    let (world, server) = start(CACHE, Behaviour::Complete).await;
    let caller = world.caller();
    for first_streams in [false, true] {
        server.does(if first_streams { Behaviour::Words(&["hel", "lo"]) } else { Behaviour::Complete });
        let [firsts, seconds] =
            [first_streams, !first_streams].map(|stream| requests(&first_streams.to_string(), stream));
        for ((path, body, api), (other_path, other_body, _)) in firsts.into_iter().zip(seconds) {
            let first = caller.over(Transport::Plain1, caller.post(path, body.to_string())).await;
            let again = caller.over(Transport::Plain1, caller.post(path, body.to_string())).await;
            assert_eq!(
                (status(&first), status(&again), &again.body),
                ("fwd=miss", "hit", &first.body),
                "{path}"
            );
            let other = caller.over(Transport::Plain1, caller.post(other_path, other_body.to_string())).await;
            assert_eq!(status(&other), "hit", "{other_path}");
            assert_eq!(other.headers["content-type"] == stage::JSON, first_streams);
            assert!(!other.text().contains("estimated"), "{}", other.text());
            let whole = if first_streams { other.body } else { api.stream_to_response(&other.body).unwrap() };
            let response = api.read_response(&whole).unwrap();
            let parts = &response.choices[0].parts;
            assert!(
                matches!(&parts[..], [dialect::canon::ContentPart::Text { text, .. }] if text == "hello"),
                "{parts:?}"
            );
            assert!(!first_streams || response.usage.unwrap().to_billable().input.0 == 7, "{path}");
        }
    }
    assert_eq!(server.requests().len(), 8);
    let stored =
        caller.over(Transport::Plain1, caller.post("/v1/responses", r#"{"model":"r","input":"hi"}"#)).await;
    assert_eq!(stored.headers["cache-status"], "portolan; fwd=bypass; detail=stored-state");
}

#[tokio::test]
async fn no_api_stores_an_empty_or_filtered_answer() {
    const EMPTY: &str = r#"{"choices":[{"index":0,"message":{"content":""},"finish_reason":"stop"}]}"#;
    const FILTERED: &str =
        r#"{"choices":[{"index":0,"message":{"content":"a"},"finish_reason":"content_filter"}]}"#;
    let (world, server) = start(CACHE, Behaviour::Complete).await;
    let caller = world.caller();
    for (behaviour, stream) in [
        (Behaviour::Fail(200, EMPTY), false),
        (Behaviour::Fail(200, FILTERED), false),
        (Behaviour::Words(&[" "]), true),
    ] {
        server.does(behaviour);
        for (path, body, _api) in requests("hi", stream) {
            let response = caller.over(Transport::Plain1, caller.post(path, body.to_string())).await;
            assert_eq!((response.status.as_u16(), counts(&world).await.entries), (200, 0), "{path}");
        }
    }
}

fn requests(text: &str, stream: bool) -> [(&'static str, Value, dialect::UpstreamApi); 4] {
    use dialect::UpstreamApi::{Anthropic, Gemini, Openai, Responses};
    let chat = json!({"model": "r", "max_tokens": 9, "stream": stream, "messages": [{"role": "user", "content": text}]});
    let gemini = if stream {
        "/v1beta/models/r:streamGenerateContent?alt=sse"
    } else {
        "/v1beta/models/r:generateContent"
    };
    [
        (PATH, chat.clone(), Openai),
        ("/v1/messages", chat, Anthropic),
        (gemini, json!({"contents": [{"role": "user", "parts": [{"text": text}]}]}), Gemini),
        ("/v1/responses", json!({"model": "r", "input": text, "store": false, "stream": stream}), Responses),
    ]
}

async fn start(route: &str, behaviour: Behaviour) -> (TestEdge, MockServer) {
    let server = MockServer::start(&Host::real(), behaviour).await;
    let world = TestEdge::start(&server.url, |_config, all| *all = catalog(&server, route, "", "")).await;
    // Receipts need an incarnation, which central assigns.
    drop(world.fund(&test_kit::fixtures::budget("unused", base::Unit::NanoUsd)));
    (world, server)
}

/// The route `r` to the model `m`, with further fields of each and further objects.
fn catalog(server: &MockServer, route: &str, model: &str, objects: &str) -> Catalog {
    stage::catalog(&format!(
        "models: [{{name: m, {PRICE}, replicas: [{{name: a, region: here, url: '{}'}}], {model}}}]
routes: [{{name: r, targets: [{{model: m}}], {route}}}]\n{objects}",
        server.url
    ))
}

async fn send(world: &TestEdge, body: &'static str, header: &'static str, value: &str) -> TestResponse {
    let caller = world.caller();
    caller.over(Transport::Plain1, with(caller.post(PATH, body), header, value)).await
}

/// The first parameter of `Cache-Status`.
fn status(response: &TestResponse) -> &str {
    let header = response.headers.get("cache-status").unwrap_or_else(|| panic!("{}", response.text()));
    header.to_str().unwrap().split("; ").nth(1).unwrap()
}

async fn counts(world: &TestEdge) -> CacheCounts {
    world.queries.query("here", &EdgeQuery::Cache).await
}
