//! Sends one client request and records the response in the history as it arrives.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use runtime::{ByteStream, Host};
use serde_json::{Value, json};
use test_kit::Connection;

use super::DisconnectPoint;
use crate::deployment::CALLS;
use crate::history::{CallDetails, CallOutcome, HistoryRecorder, ObservedCall};
use crate::scenario::SCENARIO;

/// An edge that takes longer to accept is not there.
const CONNECTED_WITHIN: Duration = Duration::from_secs(1);
/// A client gives up after this long, and its call counts as late.
const PATIENCE: Duration = Duration::from_secs(25);
/// The last event of a stream.
const DONE: &str = "data: [DONE]\n\n";
/// The finish reason that model servers send.
const FINISHED: &str = r#""finish_reason":"stop""#;

/// Parameters of one client request.
pub(super) struct CallerRequest {
    pub(super) host: Host,
    pub(super) recorder: HistoryRecorder,
    pub(super) id: u64,
    pub(super) key: String,
    /// The tenant of a population that the key belongs to.
    pub(super) tenant: Option<String>,
    /// The request's `max_tokens`.
    pub(super) most: Option<u64>,
    /// Whether a tool is offered.
    pub(super) tools: bool,
    pub(super) prompt_words: usize,
    pub(super) hang_up: DisconnectPoint,
    /// The header and the length of a timeout that the request sets.
    pub(super) timeout: Option<(&'static str, Duration)>,
    pub(super) idempotency_key: Option<u64>,
}

impl CallerRequest {
    /// Asks the first of `edges` that accepts.
    pub(super) async fn run(self, call: &ObservedCall, edges: &[String]) -> ObservedCall {
        let outcome = match self.connect(edges).await {
            None => CallOutcome::Unreachable,
            Some(stream) => {
                let asking = self.ask(call, stream);
                self.host.timeout(PATIENCE, asking).await.unwrap_or(CallOutcome::Late)
            }
        };
        let now = self.recorder.now();
        self.note(|call| {
            call.ended = Some(now);
            call.outcome = outcome;
            call.clone()
        })
        .unwrap_or_else(|| call.clone())
    }

    /// Who reaches none tries all once more: the first packet of a connection may be lost, and comes again only after a
    /// second (RFC 6298 §2.1).
    async fn connect(&self, edges: &[String]) -> Option<ByteStream> {
        for edge in edges.iter().chain(edges) {
            let connecting = self.host.connect(edge, CALLS);
            if let Ok(Ok(stream)) = self.host.timeout(CONNECTED_WITHIN, connecting).await {
                self.note(|call| call.edge.clone_from(edge));
                return Some(stream);
            }
            self.note(|call| call.skipped.push(edge.clone()));
        }
        None
    }

    fn body(&self, call: &ObservedCall) -> Bytes {
        let name =
            self.idempotency_key.map_or_else(|| format!("call-{}", self.id), |_key| "again".to_owned());
        let mut body = json!({
            "model": call.model,
            "stream": call.stream,
            "messages": [{"role": "user", "content": format!("{name}: where are you?{}", " now".repeat(self.prompt_words))}],
        });
        if let (Some(body), Some(most)) = (body.as_object_mut(), self.most) {
            body.insert("max_tokens".to_owned(), most.into());
        }
        if self.tools {
            let look = json!([{"type": "function", "function": {"name": "look", "parameters": {}}}]);
            body.as_object_mut().map(|body| body.insert("tools".to_owned(), look));
            self.note_extra(|extra| extra.tools = true);
        }
        let body = Bytes::from(body.to_string());
        self.note_extra(|extra| {
            extra.tenant.clone_from(&self.tenant);
            extra.max_tokens = self.most;
            extra.body_bytes = body.len() as u64;
        });
        body
    }

    async fn ask(&self, call: &ObservedCall, stream: ByteStream) -> CallOutcome {
        let edge = self.note(|call| call.edge.clone()).unwrap_or_default();
        let request = http::Request::post("/v1/chat/completions")
            .header(http::header::HOST, edge)
            .header(http::header::CONTENT_TYPE, "application/json")
            .header(http::header::AUTHORIZATION, format!("Bearer {}", self.key))
            .header("traceparent", ObservedCall::traceparent(self.id))
            .header("x-portolan-scenario", SCENARIO)
            .header("x-portolan-user", &call.caller);
        let request = if call.batch { request.header("x-portolan-priority", "batch") } else { request };
        let request = self.keyed(self.timed(request)).body(Full::new(self.body(call)));
        let (Ok(request), Ok(connection)) = (request, Connection::http1(&self.host, stream).await) else {
            return CallOutcome::Broken;
        };
        let mut connection = connection.close_on_drop();
        let sent = self.recorder.now();
        self.note(|call| call.sent = Some(sent));
        let answering = connection.send(request);
        let answer = match self.hang_up {
            DisconnectPoint::BeforeHead(after) => match self.host.timeout(after, answering).await {
                Ok(answer) => answer,
                Err(_left) => return CallOutcome::HungUp,
            },
            DisconnectPoint::Never
            | DisconnectPoint::Midway(_)
            | DisconnectPoint::AtFinish
            | DisconnectPoint::AtDone => answering.await,
        };
        let outcome = match answer {
            Ok(answer) => self.read(call, answer).await,
            Err(_broken) => CallOutcome::Broken,
        };
        drop(connection);
        outcome
    }

    fn timed(&self, request: http::request::Builder) -> http::request::Builder {
        let Some((header, length)) = self.timeout else { return request };
        self.note_extra(|extra| extra.has_timeout = true);
        request.header(header, length.as_millis().max(1).to_string())
    }

    /// The prompt is the same in every repeat, so that the call's number goes in a header that reaches the model server.
    fn keyed(&self, request: http::request::Builder) -> http::request::Builder {
        let Some(key) = self.idempotency_key else { return request };
        self.note_extra(|extra| extra.idempotency_key = Some(key));
        request.header("idempotency-key", key).header("baggage", format!("name=call-{}", self.id))
    }

    async fn read(&self, call: &ObservedCall, answer: http::Response<Incoming>) -> CallOutcome {
        let status = answer.status().as_u16();
        let request = answer.headers().get("x-request-id").and_then(|value| value.to_str().ok());
        let request = request.map(str::to_owned);
        let now = self.recorder.now();
        self.note(|call| {
            call.head = Some(now);
            call.status = Some(status);
            call.request = request;
        });
        let told = answer.headers().get_all("x-portolan-budget").iter();
        let told: Vec<_> = told.filter_map(|value| Some(value.to_str().ok()?.to_owned())).collect();
        if !told.is_empty() {
            self.note_extra(|extra| extra.told = told);
        }
        let is_replay = answer.headers().contains_key("idempotent-replayed");
        let mut body = answer.into_body();
        let mut bytes = Vec::new();
        let mut pieces = 0;
        let mut is_begun = false;
        while let Some(frame) = body.frame().await {
            let Ok(frame) = frame else {
                return CallOutcome::Broken;
            };
            let Some(data) = frame.data_ref() else { continue };
            bytes.extend_from_slice(data);
            if self.idempotency_key.is_some() {
                self.note_extra(|extra| extra.answer_of = extra.answer_of.or_else(|| answer_of(&bytes)));
            }
            if !is_begun && begins(call.stream, &bytes) {
                is_begun = true;
                let now = self.recorder.now();
                self.note(|call| call.first_byte = Some(now));
            }
            pieces += 1;
            if self.hang_up == DisconnectPoint::AtDone && bytes.ends_with(DONE.as_bytes()) {
                break;
            }
            if self.leaves(pieces, &bytes) {
                return CallOutcome::HungUp;
            }
        }
        match self.judge(call, status, &String::from_utf8_lossy(&bytes)) {
            // Whose answer it may be is judged with all calls of the key.
            CallOutcome::Foreign
                if is_replay && self.idempotency_key.and_then(|_key| answer_of(&bytes)).is_some() =>
            {
                CallOutcome::Replayed
            }
            outcome => outcome,
        }
    }

    /// Whether the caller hangs up once it has read `bytes` in so many `pieces`.
    fn leaves(&self, pieces: u64, bytes: &[u8]) -> bool {
        let is_finished = || String::from_utf8_lossy(bytes).contains(FINISHED);
        let leaves = self.hang_up == DisconnectPoint::Midway(pieces)
            || (self.hang_up == DisconnectPoint::AtFinish && is_finished());
        if leaves && is_finished() {
            self.note_extra(|extra| extra.left_at_finish = true);
        }
        leaves
    }

    fn judge(&self, call: &ObservedCall, status: u16, text: &str) -> CallOutcome {
        if status != 200 {
            let code = code_of(text);
            self.note(|call| call.code = code);
            return CallOutcome::Refused;
        }
        if call.stream {
            let count = |part: &str| text.matches(part).count() as u64;
            let read = (count("call-") + count(" word"), count("\"portolan_continuation\""));
            self.note_extra(|extra| (extra.tokens_read, extra.marks_read) = read);
        }
        let mine = format!("call-{} by ", self.id);
        let whole = if call.stream {
            text.ends_with(DONE)
        } else {
            serde_json::from_str::<Value>(text).is_ok_and(|body| body.get("choices").is_some())
        };
        let error = text.lines().rev().filter_map(|line| line.strip_prefix("data: ")).find_map(code_of);
        match (whole, error) {
            (_, Some(code)) => {
                self.note(|call| call.code = Some(code));
                CallOutcome::Failed
            }
            (true, None) if text.contains(&mine) => CallOutcome::Complete,
            (true, None) => CallOutcome::Foreign,
            (false, None) => CallOutcome::Short,
        }
    }

    fn note_extra(&self, change: impl FnOnce(&mut CallDetails)) {
        self.recorder.write(|history| change(history.extras.entry(self.id).or_default()));
    }

    fn note<T>(&self, change: impl FnOnce(&mut ObservedCall) -> T) -> Option<T> {
        let at = usize::try_from(self.id).unwrap_or(usize::MAX);
        self.recorder.write(|history| history.calls.get_mut(at).map(change))
    }
}

/// Whether something of the answer itself is there: comments that keep a stream alive are none.
fn begins(stream: bool, bytes: &[u8]) -> bool {
    let event = b"data:";
    if stream { bytes.windows(event.len()).any(|window| window == event) } else { !bytes.is_empty() }
}

/// The call that an answer names.
fn answer_of(bytes: &[u8]) -> Option<u64> {
    String::from_utf8_lossy(bytes).split_once(" by ")?.0.rsplit_once("call-")?.1.parse().ok()
}

fn code_of(text: &str) -> Option<String> {
    let body: Value = serde_json::from_str(text).ok()?;
    Some(body.pointer("/error/code")?.as_str()?.to_owned())
}
