//! Handles requests: routing, authentication and token pacing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use base::Mono;
use bytes::Bytes;
use futures_util::stream;
use http::header::{AUTHORIZATION, CACHE_CONTROL, CONTENT_TYPE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use runtime::Host;
use serde_json::{Map, Value, json};

use super::chat::{DemoChatRequest, DemoReply, ServerIdentity};
use super::problem::DemoError;
use super::{DemoOptions, embedding, mcp};

/// Maximum request body size, in bytes.
const MAX_BODY: usize = 16 * 1024 * 1024;

/// The number of streams at which the server reports its imitated KV cache as full.
const CACHE_STREAMS: f64 = 64.0;

type Body = UnsyncBoxBody<Bytes, !>;

/// Request handler, shared by all connections.
#[derive(Debug)]
pub(super) struct DemoHandler {
    host: Host,
    options: DemoOptions,
    /// Streaming responses in progress.
    streams: AtomicU32,
}

/// State of a streaming response.
struct PacedStream {
    host: Host,
    handler: Arc<DemoHandler>,
    reply: DemoReply,
    start: Mono,
    next: StreamStep,
}

/// The next event of a streaming response.
#[derive(Clone, Copy)]
enum StreamStep {
    Opening,
    Token(usize),
    End,
}

impl DemoHandler {
    pub(super) const fn new(host: Host, options: DemoOptions) -> Self {
        Self { host, options, streams: AtomicU32::new(0) }
    }

    pub(super) async fn handle(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, !> {
        Ok(self
            .dispatch(request)
            .await
            .unwrap_or_else(|problem| json_response(problem.status, &problem.body_json())))
    }

    async fn dispatch(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>, DemoError> {
        let path = request.uri().path().to_owned();
        let method = match path.as_str() {
            "/healthz" | "/metrics" | "/v1/models" => Method::GET,
            "/v1/chat/completions" | "/v1/embeddings" | "/mcp" => Method::POST,
            _ => return Err(DemoError::not_found(&path)),
        };
        if request.method() != method {
            return Err(DemoError::method_not_allowed());
        }
        if path == "/healthz" {
            return Ok(json_response(StatusCode::OK, &json!({"status": "ok"})));
        }
        if path == "/metrics" {
            let usage = (f64::from(self.streams.load(Ordering::Relaxed)) / CACHE_STREAMS).min(1.0);
            let page = Bytes::from(format!("demo:kv_cache_usage_perc {usage}\n"));
            return Ok(Response::new(Full::new(page).boxed_unsync()));
        }
        self.check_key(&request)?;
        match path.as_str() {
            "/v1/models" => Ok(json_response(StatusCode::OK, &self.models())),
            "/v1/embeddings" => Ok(json_response(
                StatusCode::OK,
                &embedding::reply(&read_object(request.into_body()).await?)?,
            )),
            "/mcp" => Ok(match mcp::reply(&read_object(request.into_body()).await?) {
                Some(reply) => json_response(StatusCode::OK, &reply),
                None => json_response(StatusCode::ACCEPTED, &Value::Null).map(|_body| Body::default()),
            }),
            _ => self.chat(&read_object(request.into_body()).await?).await,
        }
    }

    fn check_key(&self, request: &Request<Incoming>) -> Result<(), DemoError> {
        let Some(key) = &self.options.key else { return Ok(()) };
        let sent = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let sent = sent.and_then(|value| value.strip_prefix("Bearer "));
        if sent == Some(key) { Ok(()) } else { Err(DemoError::invalid_key()) }
    }

    fn models(&self) -> Value {
        let DemoOptions { name, region, .. } = &self.options;
        json!({"object": "list", "data": [{"id": name, "object": "model", "created": 0, "owned_by": region}]})
    }

    async fn chat(self: Arc<Self>, request: &Map<String, Value>) -> Result<Response<Body>, DemoError> {
        let start = self.host.now();
        let chat = DemoChatRequest::parse(request)?;
        if chat.failure_percent > 0 && self.host.random_u64() % 100 < chat.failure_percent {
            self.host.sleep(self.options.first_token).await;
            return Err(DemoError::overloaded());
        }
        let server = ServerIdentity { name: &self.options.name, region: &self.options.region };
        let created_s = self.host.wall().as_millis() / 1_000;
        let reply = DemoReply::new(&chat, server, self.host.random_u64(), created_s);
        if !chat.stream {
            self.host.sleep_until(start + self.token_delay(reply.len().saturating_sub(1))).await;
            return Ok(json_response(StatusCode::OK, &reply.completion()));
        }
        let host = self.host.clone();
        self.streams.fetch_add(1, Ordering::Relaxed);
        let paced = PacedStream { host, handler: self, reply, start, next: StreamStep::Opening };
        let events = stream::unfold(paced, |mut paced| async move {
            let event = paced.next().await?;
            Some((Ok(Frame::data(Bytes::from(event))), paced))
        });
        let mut response = Response::new(StreamBody::new(events).boxed_unsync());
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        Ok(response)
    }

    /// Delay from the request to the token with index `at`.
    fn token_delay(&self, at: usize) -> Duration {
        let per_s = u64::from(self.options.tokens_per_s);
        let at = u64::try_from(at).unwrap_or(u64::MAX);
        let paced = at.saturating_mul(1_000_000_000).checked_div(per_s).unwrap_or(0);
        self.options.first_token + Duration::from_nanos(paced)
    }
}

impl Drop for PacedStream {
    fn drop(&mut self) {
        self.handler.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

impl PacedStream {
    /// Waits until the next events are due and returns them; `None` at the end of the stream.
    async fn next(&mut self) -> Option<String> {
        match self.next {
            StreamStep::Opening => {
                // Real model servers start the stream only when the first token is ready.
                self.host.sleep_until(self.start + self.handler.token_delay(0)).await;
                self.next = StreamStep::Token(0);
                Some(event(&self.reply.opening()))
            }
            StreamStep::Token(at) => match self.reply.token(at) {
                Some(token) => {
                    self.host.sleep_until(self.start + self.handler.token_delay(at)).await;
                    self.next = StreamStep::Token(at + 1);
                    Some(event(&token))
                }
                None => {
                    self.next = StreamStep::End;
                    let mut events: String = self.reply.closing().iter().map(event).collect();
                    events.push_str("data: [DONE]\n\n");
                    Some(events)
                }
            },
            StreamStep::End => None,
        }
    }
}

fn event(chunk: &Value) -> String {
    format!("data: {chunk}\n\n")
}

async fn read_object(body: Incoming) -> Result<Map<String, Value>, DemoError> {
    let body =
        Limited::new(body, MAX_BODY).collect().await.map_err(|_cut| DemoError::body_too_large(MAX_BODY))?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| DemoError::not_json(&error))
}

fn json_response(status: StatusCode, body: &Value) -> Response<Body> {
    let mut response = Response::new(Full::new(Bytes::from(body.to_string())).boxed_unsync());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tokens_leave_at_the_configured_pace() {
        let options = DemoOptions {
            listen: ([127, 0, 0, 1], 0).into(),
            name: "alder".to_owned(),
            region: "north".to_owned(),
            key: None,
            first_token: Duration::from_millis(200),
            tokens_per_s: 10,
        };
        let host = Host::real();
        let chat = json!({"model": "m", "max_tokens": 3, "messages": [{"role": "user", "content": "hi"}]});
        let reply = DemoReply::new(
            &DemoChatRequest::parse(chat.as_object().unwrap()).unwrap(),
            ServerIdentity { name: "alder", region: "north" },
            1,
            1,
        );
        let handler = Arc::new(DemoHandler::new(host.clone(), options));
        let mut paced = PacedStream { start: host.now(), host, handler, reply, next: StreamStep::Opening };
        let mut at_ms = Vec::new();
        while paced.next().await.is_some() {
            at_ms.push(paced.host.now().since(paced.start).as_millis());
        }
        assert_eq!(at_ms, [200, 200, 300, 400, 400]);
    }
}
