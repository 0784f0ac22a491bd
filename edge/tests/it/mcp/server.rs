//! An MCP server whose tools are named after their behaviour. With sessions it answers in event streams, and else in JSON.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::{HeaderMap, Method, Request, Response};
use runtime::{Host, Lock};
use serde_json::{Value, json};
use test_kit::{Body, Handler, TestServer, body};
use tokio::sync::oneshot;

pub(super) const TOOLS: [&str; 10] =
    ["ask", "close", "credential", "cut", "echo", "hang", "polled", "401", "429", "503"];

pub(super) struct MockMcpServer {
    pub(super) url: String,
    pub(super) state: Arc<Lock<MockState>>,
    _server: TestServer,
}

#[derive(Default)]
pub(super) struct MockState {
    has_sessions: bool,
    pub(super) sessions: BTreeSet<String>,
    /// The description of `echo`.
    pub(super) description: &'static str,
    pub(super) hangs: bool,
    /// The status of `server/discover`, if a filter before the server refuses it.
    pub(super) discovery_status: Option<u16>,
    /// A request without this header gets status 401.
    pub(super) required_header: Option<&'static str>,
    /// The query of the last request.
    pub(super) query: Option<String>,
    /// Whether the sessions that declared elicitation also have the tool `confirm`.
    pub(super) has_confirm: bool,
    /// The result of `polled`, which waits for a GET.
    polled: Option<Value>,
    /// The number of coming requests whose connection breaks.
    pub(super) failures: usize,
    /// The number of coming requests that get status 500.
    pub(super) errors: usize,
    /// The messages that were accepted.
    received: Vec<(HeaderMap, Value)>,
    /// Takes the client's answer to `ask`.
    asking: Option<oneshot::Sender<Value>>,
}

impl MockMcpServer {
    pub(super) async fn start(has_sessions: bool) -> Self {
        let state = Arc::new(Lock::new(MockState { has_sessions, ..MockState::default() }));
        let shared = Arc::clone(&state);
        let handler = Handler::new(move |request| serve(Arc::clone(&shared), request));
        let server = TestServer::start(&Host::real(), handler).await;
        Self { url: format!("{}/rpc/", server.url()), state, _server: server }
    }

    pub(super) fn received(&self, method: &str) -> Vec<(HeaderMap, Value)> {
        self.state
            .lock()
            .received
            .iter()
            .filter(|(_headers, message)| message["method"] == method)
            .cloned()
            .collect()
    }

    pub(super) fn calls(&self) -> usize {
        self.received("tools/call").len()
    }
}

async fn serve(state: Arc<Lock<MockState>>, request: Request<Bytes>) -> io::Result<Response<Body>> {
    let (head, body) = request.into_parts();
    if head.uri.path() == "/rpc" {
        let mut moved = empty(307);
        moved.headers_mut().insert("location", http::HeaderValue::from_static("/rpc/"));
        return Ok(moved);
    }
    assert_eq!(head.uri.path(), "/rpc/");
    state.lock().query = head.uri.query().map(str::to_owned);
    if state.lock().required_header.is_some_and(|name| !head.headers.contains_key(name)) {
        return Ok(empty(401));
    }
    let message: Value = serde_json::from_slice(&body).unwrap_or_default();
    if state.lock().hangs {
        std::future::pending::<()>().await;
    }
    let session = head.headers.get("mcp-session-id").map(|id| id.to_str().unwrap());
    let mut state = state.lock();
    if state.failures > 0 {
        state.failures -= 1;
        return Err(io::ErrorKind::ConnectionReset.into());
    }
    if state.errors > 0 {
        state.errors -= 1;
        return Ok(empty(500));
    }
    if let Some(status) = state.discovery_status.filter(|_status| message["method"] == "server/discover") {
        return Ok(empty(status));
    }
    match session {
        Some(id) if !state.sessions.contains(id) => return Ok(empty(404)),
        Some(id) if head.method == Method::DELETE => _ = state.sessions.remove(id),
        None if state.has_sessions && message["method"] != "initialize" => return Ok(empty(400)),
        Some(_) | None => {}
    }
    if head.headers.contains_key("last-event-id") {
        return Ok(events(stream::iter(state.polled.take())));
    }
    if head.method == Method::GET {
        let log = json!({"jsonrpc": "2.0", "method": "notifications/message", "params": {"level": "info", "data": "hi"}});
        return Ok(events(stream::iter([log]).chain(stream::pending())));
    }
    state.received.push((head.headers.clone(), message.clone()));
    state.answer(&head.headers, message)
}

impl MockState {
    #[expect(clippy::unwrap_in_result, reason = "an error stands for a broken connection")]
    fn answer(&mut self, headers: &HeaderMap, message: Value) -> io::Result<Response<Body>> {
        let id = &message["id"];
        let capabilities = json!({"tools": {}});
        Ok(match message["method"].as_str() {
            Some("server/discover") => {
                self.reply(id, &json!({"supportedVersions": ["2026-07-28"], "capabilities": capabilities}))
            }
            // The gateway's own handshake passes, which lets a test make its discovery fail.
            Some("initialize") if !self.has_sessions && message["params"]["capabilities"] != json!({}) => {
                empty(400)
            }
            Some("initialize") => {
                let kind = if message["params"]["capabilities"]["elicitation"].is_object() {
                    "asking"
                } else {
                    "server"
                };
                let session = format!("{kind}-session-{}", Host::real().random_u64());
                let mut response =
                    self.reply(id, &json!({"protocolVersion": "2025-11-25", "capabilities": capabilities}));
                response.headers_mut().insert("mcp-session-id", session.parse().unwrap());
                self.sessions.insert(session);
                response
            }
            Some("tools/list") => {
                let tools = TOOLS.map(|name| {
                    let description = if name == "echo" { self.description } else { "" };
                    let schema = json!({"type": "object", "properties": {"zone": {"type": "string", "x-mcp-header": "Zone"}}});
                    let schema = if name == "cut" { schema } else { json!({"type": "object"}) };
                    json!({"name": name, "description": description, "inputSchema": schema})
                });
                let can_ask =
                    headers.get("mcp-session-id").is_some_and(|id| id.as_bytes().starts_with(b"asking"));
                let confirm = (self.has_confirm && can_ask)
                    .then(|| json!({"name": "confirm", "inputSchema": {"type": "object"}}));
                let tools: Vec<_> = tools.into_iter().chain(confirm).collect();
                self.reply(id, &json!({"tools": tools}))
            }
            Some("tools/call") => self.run_tool(headers, id.clone(), &message["params"])?,
            Some(_notification) => empty(202),
            None => {
                drop(self.asking.take().map(|asking| asking.send(message)));
                empty(202)
            }
        })
    }

    #[expect(clippy::unwrap_in_result, reason = "an error stands for a broken connection")]
    fn run_tool(&mut self, headers: &HeaderMap, id: Value, params: &Value) -> io::Result<Response<Body>> {
        let content = |text: &Value| json!({"content": [{"type": "text", "text": text}]});
        Ok(match params["name"].as_str().unwrap() {
            "polled" => {
                self.polled = Some(result(&id, &content(&params["arguments"]["text"])));
                response(200, "text/event-stream", stream::iter(["id: 1\nretry: 1\ndata: \n\n".to_owned()]))
            }
            "echo" | "confirm" => self.reply(&id, &content(&params["arguments"]["text"])),
            "credential" => self.reply(&id, &content(&headers["authorization"].to_str().unwrap().into())),
            "ask" => {
                let (asking, answered) = oneshot::channel();
                self.asking = Some(asking);
                let question =
                    json!({"jsonrpc": "2.0", "id": 5, "method": "elicitation/create", "params": {}});
                let last = async move {
                    result(&id, &content(&answered.await.unwrap()["result"]["content"]["name"]))
                };
                events(stream::iter([question]).chain(stream::once(last)))
            }
            "close" => return Err(io::ErrorKind::ConnectionReset.into()),
            "cut" => events(stream::empty()),
            "hang" => events(stream::pending()),
            status => empty(status.parse().unwrap()),
        })
    }

    fn reply(&self, id: &Value, value: &Value) -> Response<Body> {
        let message = result(id, value);
        if self.has_sessions {
            events(stream::iter([message]))
        } else {
            response(200, "application/json", stream::iter([message.to_string()]))
        }
    }
}

fn result(id: &Value, result: &Value) -> Value {
    json!({"jsonrpc": "2.0", "id": id, "result": result})
}

fn empty(status: u16) -> Response<Body> {
    response(status, "text/plain", stream::empty())
}

fn events(messages: impl Stream<Item = Value> + Send + 'static) -> Response<Body> {
    response(200, "text/event-stream", messages.map(|message| format!("data: {message}\n\n")))
}

/// An event stream has chunks of seven bytes, which split every secret.
fn response(
    status: u16,
    media_type: &str,
    texts: impl Stream<Item = String> + Send + 'static,
) -> Response<Body> {
    let size = if media_type == "text/event-stream" { 7 } else { usize::MAX };
    let split = move |text: String| {
        stream::iter(text.as_bytes().chunks(size).map(Bytes::copy_from_slice).collect::<Vec<_>>())
    };
    test_kit::response(status, media_type, body::chunked(texts.flat_map(split).map(Ok)))
}
