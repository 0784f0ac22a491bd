//! A server that answers every operation, and records each body and each realtime event.

use std::sync::Arc;

use bytes::Bytes;
use egress::transport::websocket::{self, Message, Role};
use futures_util::{SinkExt as _, StreamExt as _};
use http::{Request, Response};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Body, Handler, TestServer, body, response};

use crate::server::{COMPLETION, LAST, word};
use crate::stage::{EVENTS, JSON};

/// A stream whose request has this text is cut, unless it continues another.
pub(super) const CUT: &str = "<cut>";
/// A stream whose request has this text gets no event.
pub(super) const STALL: &str = "<stall>";
pub(super) const PREFILLED: &str = "continue_final_message";

type Received = Arc<Lock<Vec<String>>>;

pub(super) struct RecordingServer {
    pub(super) url: String,
    received: Received,
    header_values: Received,
    _server: TestServer,
}

impl RecordingServer {
    pub(super) async fn start() -> Self {
        let received = Received::default();
        let shared = Arc::clone(&received);
        let header_values = Received::default();
        let seen = Arc::clone(&header_values);
        let handler = Handler::immediate(move |request| {
            seen.lock().extend(
                request.headers().values().filter_map(|value| value.to_str().ok()).map(str::to_owned),
            );
            answer(request, &shared)
        });
        let server = TestServer::start(&Host::real(), handler).await;
        Self { url: server.url(), received, header_values, _server: server }
    }

    pub(super) fn has_seen_header(&self, text: &str) -> bool {
        self.header_values.lock().iter().any(|value| value.contains(text))
    }

    /// The bodies and events that contain `text`.
    pub(super) fn received(&self, text: &str) -> Vec<String> {
        self.received.lock().iter().filter(|body| body.contains(text)).cloned().collect()
    }
}

fn answer(request: Request<Bytes>, received: &Received) -> Response<Body> {
    if let Some(key) = request.headers().get("sec-websocket-key") {
        let head =
            Response::builder().status(101).header("connection", "Upgrade").header("upgrade", "websocket");
        let head = head.header("sec-websocket-accept", websocket::accept_key(key.as_bytes()));
        drop(Host::real().spawn("session", converse(request, Arc::clone(received))));
        return head.body(body::full("")).unwrap();
    }
    let text = String::from_utf8_lossy(request.body());
    received.lock().push(text.to_string());
    if text.contains(STALL) {
        return response(200, EVENTS, body::chunked(futures_util::stream::pending()));
    }
    if text.contains(CUT) && !text.contains(PREFILLED) {
        return response(200, EVENTS, body::full(word("well")));
    }
    let sent: Value = serde_json::from_slice(request.body()).unwrap_or_default();
    let usage = json!({"input_tokens": 7, "output_tokens": 3, "total_tokens": 10});
    let result = |result: Value| json!({"jsonrpc": "2.0", "id": sent["id"], "result": result});
    let answer = match sent["method"].as_str().or_else(|| request.uri().path().rsplit('/').next()).unwrap() {
        "completions" if sent["stream"] == true => {
            return response(200, EVENTS, body::full(word("hello") + &LAST.concat()));
        }
        "speech" => return response(200, "audio/mpeg", body::full("sound")),
        "completions" if sent["prompt"].is_null() => COMPLETION.parse().unwrap(),
        "completions" => json!({"choices": [{"index": 0, "text": "hello", "finish_reason": "stop"}]}),
        "responses" => {
            let content = json!([{"type": "output_text", "text": "hello"}]);
            let output = json!([{"type": "message", "role": "assistant", "content": content}]);
            json!({"id": "resp_1", "object": "response", "status": "completed", "output": output, "usage": usage})
        }
        "compact" => json!({"id": "resp_1", "object": "response.compaction", "output": [], "usage": usage}),
        "embeddings" => {
            json!({"data": [{"index": 0, "embedding": [0.5]}], "usage": {"prompt_tokens": 2, "total_tokens": 2}})
        }
        "moderations" => {
            json!({"results": vec![json!({"flagged": false}); sent["input"].as_array().map_or(1, Vec::len)]})
        }
        "rerank" | "score" => json!({"results": []}),
        "generations" | "edits" => json!({"data": [{"b64_json": "AAAA"}]}),
        "transcriptions" | "translations" | "ocr" => json!({"text": "hello"}),
        "infer" => {
            json!({"outputs": [{"name": "OUT", "datatype": "BYTES", "shape": [1], "data": ["hello"]}]})
        }
        "server/discover" => {
            result(json!({"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}}}))
        }
        "tools/list" => result(json!({"tools": [{"name": "run", "inputSchema": {"type": "object"}}]})),
        "tools/call" => result(json!({"content": [{"type": "text", "text": "hello"}]})),
        _health_check => json!({}),
    };
    response(200, JSON, body::full(answer.to_string()))
}

async fn converse(request: Request<Bytes>, received: Received) -> Option<()> {
    let mut socket = websocket::socket(hyper::upgrade::on(request).await.ok()?, Role::Server, 1 << 20).await;
    let output = json!([{"content": [{"type": "output_text", "text": "hello"}]}]);
    let response = json!({"id": "r", "output": output, "usage": {"input_tokens": 700, "output_tokens": 3}});
    loop {
        let Message::Text(event) = socket.next().await?.ok()? else { continue };
        received.lock().push(event.to_string());
        // A commit stands for the end of speech, after which a server responds unasked.
        if event.contains("response.create") || event.contains("input_audio_buffer.commit") {
            let mut response = response.clone();
            if event.contains("only deltas") {
                response["output"] = json!([]);
            }
            for kind in ["response.created", "response.output_text.delta", "response.done"] {
                socket
                    .send(json!({"type": kind, "delta": "hello", "response": response}).to_string().into())
                    .await
                    .ok()?;
            }
        }
    }
}
