//! The MCP endpoints of a model server, with the one tool `run`. `/mcp/sessions` speaks revision 2025-11-25 in event streams,
//! and forgets its sessions when it restarts. Other paths speak 2026-07-28 in JSON.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use runtime::Host;
use serde_json::{Value, json};

use super::{Body, ModelServer, plain, reset};
use crate::history::ToolRun;

const SESSION_HEADER: &str = "mcp-session-id";

impl ModelServer {
    pub(super) async fn answer_mcp(
        &self,
        host: &Host,
        request: Request<Bytes>,
        by: Option<String>,
    ) -> io::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let message: Value = serde_json::from_slice(&body).unwrap_or_default();
        let method = message.get("method").and_then(Value::as_str).unwrap_or_default();
        let session = format!("{}-{}", self.0.spec.name, *self.0.starts.lock());
        let has_sessions = head.uri.path() == "/mcp/sessions";
        match head.headers.get(SESSION_HEADER) {
            Some(sent) if *sent != session => return Ok(empty(StatusCode::NOT_FOUND)),
            None if has_sessions && method != "initialize" => return Ok(empty(StatusCode::BAD_REQUEST)),
            Some(_) | None => {}
        }
        if let Some(answer) = head
            .headers
            .get("last-event-id")
            .and_then(|id| serde_json::from_slice::<Value>(id.as_bytes()).ok())
        {
            return Ok(late_event(host.clone(), Duration::ZERO, format!("data: {answer}\n\n")));
        }
        let result = match method {
            "server/discover" => json!({"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}}}),
            "initialize" => json!({"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}}),
            "tools/list" => json!({"tools": [{"name": "run", "inputSchema": {"type": "object"}}]}),
            "tools/call" => return self.run_tool(host, &message, by, has_sessions).await,
            _ => return Ok(empty(StatusCode::ACCEPTED)),
        };
        let mut response = plain(StatusCode::OK, &reply(&message, &result));
        if has_sessions && let Ok(session) = session.parse() {
            response.headers_mut().insert(SESSION_HEADER, session);
        }
        Ok(response)
    }

    /// One run in twenty fails in a way after which a chat request would be retried.
    async fn run_tool(
        &self,
        host: &Host,
        message: &Value,
        by: Option<String>,
        streams: bool,
    ) -> io::Result<Response<Body>> {
        let call = message.pointer("/params/arguments/call").and_then(Value::as_u64).unwrap_or_default();
        self.0.recorder.write(|history| history.tool_runs.push(ToolRun { call, by }));
        self.0.capacity.resumed().await;
        let mut random = self.random(Some(call));
        let takes = Duration::from_millis(random.below(400));
        let text = format!("call-{call} by {}", self.0.spec.name);
        let answer = reply(message, &json!({"content": [{"type": "text", "text": text}]}));
        match random.below(40) {
            0 => Err(reset()),
            1 => Ok(empty(StatusCode::SERVICE_UNAVAILABLE)),
            // The server asks to be polled. The event's id holds the answer, so it needs no store.
            2..=9 if streams => {
                Ok(late_event(host.clone(), takes, format!("id: {answer}\nretry: 50\ndata: \n\n")))
            }
            _ if streams => Ok(late_event(host.clone(), takes, format!("data: {answer}\n\n"))),
            _ => {
                host.sleep(takes).await;
                Ok(plain(StatusCode::OK, &answer))
            }
        }
    }
}

fn reply(request: &Value, result: &Value) -> Value {
    json!({"jsonrpc": "2.0", "id": request.get("id"), "result": result})
}

fn late_event(host: Host, after: Duration, text: String) -> Response<Body> {
    let event = stream::once(async move {
        host.sleep(after).await;
        Ok(Frame::data(Bytes::from(text)))
    });
    let mut response = Response::new(StreamBody::new(event).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::default());
    *response.status_mut() = status;
    response
}
