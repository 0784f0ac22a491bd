//! Compressed bodies, CORS, alias paths and the limits in model lists.

use std::io::Write as _;

use base::Tokens;
use edge::config::{Config, CorsOrigins};
use flate2::Compression;
use flate2::write::{DeflateEncoder, GzEncoder, ZlibEncoder};
use http::Method;
use serde_json::json;
use test_kit::fixtures;
use wire::catalog::{Model, Route, RouteStrategy, RouteTarget};

use super::caller::Transport;
use super::server::{Behaviour, MockServer};
use super::stage::{TwoEdgeSetup, with};
use super::world::TestEdge;

const PATH: &str = "/v1/chat/completions";
const PAGE: &str = "https://app.example";

fn chat(text: &str) -> Vec<u8> {
    json!({"model": "tiny", "messages": [{"role": "user", "content": text}]}).to_string().into()
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// Uncompressed meta-blocks (RFC 7932 §9.2), the first after the bit that declares a window of 64 KiB.
fn brotli(plain: &[u8]) -> Vec<u8> {
    let block = |(index, chunk): (usize, &[u8])| {
        let header = (((chunk.len() - 1) << 3) | (1 << 19)) << usize::from(index == 0);
        [&header.to_le_bytes()[..3], chunk].concat()
    };
    plain.chunks(1 << 16).enumerate().flat_map(block).chain([0b11]).collect()
}

fn in_every_coding(plain: &[u8]) -> [(&'static str, Vec<u8>); 7] {
    let mut zlib = ZlibEncoder::new(Vec::new(), Compression::fast());
    let mut raw = DeflateEncoder::new(Vec::new(), Compression::fast());
    zlib.write_all(plain).unwrap();
    raw.write_all(plain).unwrap();
    let zstd = zstd::encode_all(plain, 1).unwrap();
    [
        ("gzip", gzip(plain)),
        ("X-GZIP", gzip(plain)),
        ("deflate", zlib.finish().unwrap()),
        ("deflate", raw.finish().unwrap()),
        ("br", brotli(plain)),
        ("zstd, gzip", gzip(&zstd)),
        ("zstd", zstd),
    ]
}

#[tokio::test]
async fn a_compressed_body_reaches_the_model_as_the_plain_one_does() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |config, _| config.node_limits.body_bytes = 1 << 20).await;
    let caller = world.caller();
    // The padded body is too large to be decoded on the async worker.
    for padding in [0, 300_000] {
        for (coding, body) in in_every_coding(&[chat("hello"), vec![b' '; padding]].concat()) {
            let request = with(caller.post(PATH, body), "content-encoding", coding);
            assert_eq!(caller.over(Transport::Plain1, request).await.status, 200, "{coding}");
            assert_eq!(server.requests().last().unwrap()["messages"][0]["content"], "hello");
        }
    }
    assert_eq!(server.requests().len(), 14);
}

#[tokio::test]
async fn a_byte_order_mark_and_a_whole_number_with_a_point_are_read_in_every_api() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let caller = world.caller();
    let messages = json!([{"role": "user", "content": "hi"}]);
    for (path, body) in [
        (PATH, json!({"model": "tiny", "max_tokens": 20.0, "messages": messages})),
        ("/v1/messages", json!({"model": "tiny", "max_tokens": 20.0, "messages": messages})),
        ("/v1/responses", json!({"model": "tiny", "max_output_tokens": 20.0, "input": "hi", "store": false})),
        (
            "/v1beta/models/tiny:generateContent",
            json!({"contents": [{"parts": [{"text": "hi"}]}], "generationConfig": {"maxOutputTokens": 20.0}}),
        ),
    ] {
        let request = caller.post(path, format!("\u{feff}{body}").into_bytes());
        assert_eq!(caller.over(Transport::Plain1, request).await.status, 200, "{path}");
        assert_eq!(server.requests().last().unwrap()["max_tokens"].as_u64(), Some(20), "{path}");
    }
}

#[tokio::test]
async fn a_compressed_body_that_is_too_large_damaged_or_unknown_is_refused() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let caller = world.caller();
    let send = async |coding, body: Vec<u8>| {
        caller
            .over(Transport::Plain1, with(caller.post(PATH, body), "content-encoding", coding))
            .await
            .error()
    };
    // 4 GiB of zeros, in blocks of one repeated byte (RFC 8878 §3.1.1.2).
    let zstd_bomb = [&b"\x28\xb5\x2f\xfd\x00\x58"[..], &b"\x02\x00\x10\x00".repeat(1 << 15)].concat();
    // 32 MiB of spaces.
    let brotli_bomb = b"\xcf\xff\xff\x7f\x00\x24\x40\xe2\xb1\x40\x72\xef\xff\xf3\xff\xff\x1f\x80\x04\x40\x1c\x16\x80\xee\xfd\x3f".to_vec();
    for (coding, bomb) in
        [("gzip", gzip(&vec![b' '; 1 << 20])), ("zstd, gzip", gzip(&zstd_bomb)), ("br", brotli_bomb)]
    {
        assert_eq!(send(coding, bomb).await, (413, "body_too_large".to_owned()), "{coding}");
    }
    for (coding, mut body) in in_every_coding(&chat("hello")) {
        body.truncate(body.len() - 6);
        assert_eq!(send(coding, body).await, (400, "invalid_request".to_owned()), "{coding}");
    }
    assert_eq!(send("br", vec![0x11, 30, 0, 0]).await.0, 400, "a window of 1 GiB");
    for coding in ["compress", "gzip, gzip, gzip"] {
        assert_eq!(send(coding, chat("hello")).await, (415, "unsupported_media_type".to_owned()));
    }
    assert!(server.requests().is_empty());
    assert_eq!(world.edge.body_memory.used(), 0);
}

#[tokio::test]
async fn a_compressed_upload_at_a_deployment_path_needs_no_model_field() {
    let stage = TwoEdgeSetup::start(
        "upstream_model: theirs, operations: [image_edits], price: {input: 0, image: 0.01}",
    )
    .await;
    let form = stage
        .form("/openai/deployments/m/images/edits", &[("image; filename=a.png", b"png"), ("prompt", b"p")]);
    let (head, body) = form.into_parts();
    let plain = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
    let request = with(http::Request::from_parts(head, gzip(&plain).into()), "content-encoding", "gzip");
    let (response, sent) = stage.exchange(request, "application/json", r#"{"data":[{"url":"u"}]}"#).await;
    assert_eq!(response.status, 200, "{response:?}");
    let sent = String::from_utf8_lossy(sent.body()).into_owned();
    assert!(sent.contains("\r\n\r\npng\r\n") && sent.contains("name=\"model\"\r\n\r\ntheirs\r\n"), "{sent}");
}

#[tokio::test]
async fn the_deployment_in_an_azure_path_is_the_model_and_api_key_is_the_key() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let world = TestEdge::start(&server.url, |_, _| {}).await;
    let caller = world.caller().with_key("");
    let messages = r#""messages":[{"role":"user","content":"hi"}]"#;
    for (path, body, status) in [
        ("/openai/deployments/tiny/chat/completions?api-version=2024-10-21", format!(" {{{messages}}}"), 200),
        ("/openai/deployments/tiny/chat/completions", format!(r#"{{{messages},"model":"gpt-4o"}}"#), 200),
        ("/openai/deployments/absent/chat/completions", format!(r#"{{{messages},"model":"tiny"}}"#), 404),
        ("/openai/deployments/tiny/chat/completions", "{}".to_owned(), 400),
        ("/openai/responses?api-version=preview", r#"{"model":"tiny","input":"hi"}"#.to_owned(), 200),
        ("/chat/completions", format!(r#"{{{messages},"model":"tiny"}}"#), 200),
    ] {
        let response =
            caller.over(Transport::Plain1, with(caller.post(path, body), "api-key", "sk-test")).await;
        assert_eq!(response.status, status, "{path}: {response:?}");
    }
}

#[tokio::test]
async fn pages_of_allowed_origins_can_read_responses_and_errors_but_not_metrics() {
    let server = MockServer::start(&runtime::Host::real(), Behaviour::Complete).await;
    let listed = || CorsOrigins::Listed(vec![PAGE.to_owned()]);
    for (origins, page, allowed) in [
        (CorsOrigins::Any, PAGE, Some("*")),
        (listed(), PAGE, Some(PAGE)),
        (listed(), "https://other.example", None),
    ] {
        let world = TestEdge::start(&server.url, |config, _| config.cors = origins).await;
        let caller = world.caller();
        let stranger = world.caller().with_key("");
        let send = async |request| {
            let response = caller.over(Transport::Secure2, with(request, "origin", page)).await;
            let origin = response.headers.get("access-control-allow-origin");
            assert_eq!(origin.map(|origin| origin.to_str().unwrap()), allowed);
            response
        };
        let mut preflight = with(stranger.get(PATH), "access-control-request-method", "POST");
        *preflight.method_mut() = Method::OPTIONS;
        let preflight = send(with(preflight, "access-control-request-headers", "authorization,x-a")).await;
        assert_eq!(preflight.status, if allowed.is_some() { 204 } else { 403 });
        if allowed.is_some() {
            assert_eq!(preflight.headers["access-control-allow-headers"], "authorization,x-a");
        }
        assert_eq!(send(caller.post(PATH, chat("hi"))).await.status, 200);
        assert_eq!(send(stranger.post(PATH, chat("hi"))).await.status, 401);
        let metrics = caller.over(Transport::Plain1, with(caller.get("/metrics"), "origin", page)).await;
        assert!(metrics.status == 200 && !metrics.headers.contains_key("access-control-allow-origin"));
    }
}

#[test]
fn configured_origins_are_read_as_browsers_send_them() {
    let parse = |origins: &str| {
        let text = format!(
            "data = 'd'\ncentral = ['127.0.0.1:1']\nmesh = {{listen = '127.0.0.1:0', credentials = 'c'}}\n\
             ingress = [{{listen = '127.0.0.1:0'}}]\ncors.origins = [{origins}]"
        );
        Config::parse("edge.toml", &text).map(|config| config.cors)
    };
    assert_eq!(parse("'https://app.example:443/'"), Ok(CorsOrigins::Listed(vec![PAGE.to_owned()])));
    assert_eq!(parse(""), Ok(CorsOrigins::Listed(Vec::new())));
    assert_eq!(parse("'*'"), Ok(CorsOrigins::Any));
    for bad in ["'app.example'", "'https://*.example'", "'https://app.example/chat'"] {
        assert!(parse(bad).unwrap_err().to_string().contains("is not an origin"), "{bad}");
    }
}

#[tokio::test]
async fn model_lists_give_the_largest_limits_of_a_name_in_each_api() {
    let world = TestEdge::start("http://127.0.0.1:1", |_, catalog| {
        let mut targets = Vec::new();
        for (name, context, cap) in [("small", 1_000, 200), ("large", 9_000, 100)] {
            let context = Some(Tokens(context));
            let output_cap = Some(Tokens(cap));
            let model = Model { context, output_cap, ..fixtures::model(name, "http://127.0.0.1:1") };
            targets.push(RouteTarget { model: model.name.clone(), weight: 1 });
            catalog.models.insert(model.name.clone(), model);
        }
        let route = Route {
            name: "both".parse().unwrap(),
            aliases: Vec::new(),
            strategy: RouteStrategy::Ordered,
            targets,
            stale_if_error_s: None,
            last_resort: None,
            policy: Default::default(),
        };
        catalog.routes.insert(route.name.clone(), route);
    })
    .await;
    let caller = world.caller();
    for (header, list, [context, output]) in [
        ("x-none", "data", ["context_window", "max_output_tokens"]),
        ("anthropic-version", "data", ["max_input_tokens", "max_tokens"]),
        ("x-goog-api-key", "models", ["inputTokenLimit", "outputTokenLimit"]),
    ] {
        let get = async |path| {
            caller.over(Transport::Plain1, with(caller.get(path), header, "sk-test")).await.json()
        };
        let all = get("/models").await;
        let both = get("/v1/models/both").await;
        let small = get("/v1/models/small").await;
        assert_eq!([&both[context], &both[output], &small[context]], [9_000, 200, 1_000], "{header}");
        assert!(all[list].as_array().unwrap().contains(&both), "{all}");
    }
}
