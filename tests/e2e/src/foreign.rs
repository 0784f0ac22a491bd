//! A mock model server for the Anthropic and Gemini APIs, for end-to-end tests.
//!
//! A request with tools gets a call of the first tool; any other request gets text. A stream fails with an error if the
//! prompt ends with `break`, and a request that says `busy` is rejected with 529.

use std::sync::Arc;

use futures_util::stream;
use http::Response;
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Body, Handler, TestServer, body, response};

/// A running server. Dropping it closes its port and its connections.
#[derive(Debug)]
pub struct DialectServer {
    asked: Arc<Lock<Vec<DialectRequest>>>,
    server: TestServer,
}

/// A request as the server received it.
#[derive(Clone, Debug)]
pub struct DialectRequest {
    /// Its path.
    pub path: String,
    /// The credential in the API's own header.
    pub key: Option<String>,
    /// Its body.
    pub body: Value,
}

impl DialectServer {
    /// Starts one on a free loopback port.
    pub async fn start() -> Self {
        let asked: Arc<Lock<Vec<DialectRequest>>> = Arc::default();
        let log = Arc::clone(&asked);
        let handler = Handler::immediate(move |request| {
            let path = request.uri().to_string();
            let key =
                ["x-api-key", "x-goog-api-key"].into_iter().find_map(|name| request.headers().get(name));
            let key = key.map(|key| key.to_str().unwrap().to_owned());
            let body: Value = serde_json::from_slice(request.body()).unwrap_or_default();
            let answer = if path == "/v1/messages" { claude(&body) } else { gemini(&path, &body) };
            log.lock().push(DialectRequest { path, key, body });
            answer
        });
        Self { asked, server: TestServer::start(&Host::real(), handler.without_polls()).await }
    }

    /// Its base address, without a path.
    pub fn url(&self) -> String {
        self.server.url()
    }

    /// The last call.
    pub fn last_request(&self) -> DialectRequest {
        self.asked.lock().last().cloned().unwrap()
    }
}

/// The answer of Anthropic's API.
fn claude(body: &Value) -> Response<Body> {
    let said = body["messages"].to_string();
    if said.contains("busy") {
        let error = json!({"type": "error", "error": {"type": "overloaded_error", "message": "Overloaded"}});
        return framed(529, &error);
    }
    let (block, delta, stop) = match body["tools"][0]["name"].as_str() {
        Some(name) => (
            json!({"type": "tool_use", "id": "toolu_1", "name": name, "input": {}}),
            json!({"type": "input_json_delta", "partial_json": "{\"city\":\"Köln\"}"}),
            "tool_use",
        ),
        None => (
            json!({"type": "text", "text": ""}),
            json!({"type": "text_delta", "text": "all is well"}),
            "end_turn",
        ),
    };
    let used = |output: u64| json!({"input_tokens": 3, "cache_read_input_tokens": 5, "cache_creation_input_tokens": 2, "output_tokens": output});
    let message = |content: Value, stop: Value, output: u64| {
        json!({"id": "msg_1", "type": "message", "role": "assistant", "model": "claude-sonnet-4-5",
            "content": content, "stop_reason": stop, "stop_sequence": null, "usage": used(output)})
    };
    if body["stream"] != true {
        let whole = match stop {
            "tool_use" => {
                json!({"type": "tool_use", "id": "toolu_1", "name": block["name"], "input": {"city": "Köln"}})
            }
            _words => json!({"type": "text", "text": delta["text"]}),
        };
        return framed(200, &message(json!([whole]), json!(stop), 9));
    }
    let mut sent = vec![
        json!({"type": "message_start", "message": message(json!([]), Value::Null, 1)}),
        json!({"type": "content_block_start", "index": 0, "content_block": block}),
        json!({"type": "ping"}),
        json!({"type": "content_block_delta", "index": 0, "delta": delta}),
    ];
    if said.contains("break") {
        sent.push(json!({"type": "error", "error": {"type": "overloaded_error", "message": "Overloaded"}}));
        return events(&sent);
    }
    sent.extend([
        json!({"type": "content_block_stop", "index": 0}),
        json!({"type": "message_delta", "delta": {"stop_reason": stop}, "usage": {"output_tokens": 9}}),
        json!({"type": "message_stop"}),
    ]);
    events(&sent)
}

/// The answer of Gemini's API.
fn gemini(path: &str, body: &Value) -> Response<Body> {
    let used = json!({"promptTokenCount": 10, "cachedContentTokenCount": 5, "candidatesTokenCount": 5,
        "thoughtsTokenCount": 4, "totalTokenCount": 19});
    if path.ends_with(":batchEmbedContents") {
        let vectors: Vec<_> =
            body["requests"].as_array().unwrap().iter().map(|_| json!({"values": [0.5, -0.25]})).collect();
        return framed(
            200,
            &json!({"embeddings": vectors, "usageMetadata": {"promptTokenCount": 4, "totalTokenCount": 4}}),
        );
    }
    let part = match body["tools"][0]["functionDeclarations"][0]["name"].as_str() {
        Some(name) => json!({"functionCall": {"name": name, "args": {"city": "Köln"}}}),
        None => json!({"text": "all is well"}),
    };
    let response = |part: &Value, finish: Option<&str>| {
        let mut candidate = json!({"content": {"role": "model", "parts": [part]}, "index": 0});
        if let Some(finish) = finish {
            candidate["finishReason"] = finish.into();
        }
        json!({"candidates": [candidate], "usageMetadata": used, "modelVersion": "gemini", "responseId": "r1"})
    };
    if !path.contains(":streamGenerateContent?alt=sse") {
        return framed(200, &response(&part, Some("STOP")));
    }
    let breaks = body["contents"].to_string().contains("break");
    let last = match breaks {
        true => {
            json!({"error": {"code": 503, "message": "The model is overloaded.", "status": "UNAVAILABLE"}})
        }
        false => response(&json!({"text": ""}), Some("STOP")),
    };
    events(&[response(&part, None), last])
}

fn framed(status: u16, json: &Value) -> Response<Body> {
    response(status, "application/json", body::full(json.to_string()))
}

/// A whole chunked event stream. Gemini's events have no types.
fn events(payloads: &[Value]) -> Response<Body> {
    let events = payloads.iter().map(|payload| {
        let kind = payload["type"].as_str().map(|kind| format!("event: {kind}\n")).unwrap_or_default();
        Ok(format!("{kind}data: {payload}\n\n").into())
    });
    response(200, "text/event-stream", body::chunked(stream::iter(events.collect::<Vec<_>>())))
}
