//! A model server that misbehaves at random: it can be slow, reject, reset, hang, or omit or misreport usage. The
//! behaviour is chosen per request. Requests and responses are recorded in the history.
//!
//! Like a real server, it has slots, a queue and a context window, whatever the gateway was told.

mod account;
mod capacity;
mod entry;
mod mcp;
mod preamble;
mod reply;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use runtime::{ByteStream, Host, Lock};
use serde_json::{Value, json};
use simulation_hooks::Random;
use test_kit::{Body, Handler, HttpOptions, body, serve_connection};

use crate::backend::Backend;
use crate::deployment::{MODELS, NEXT_PROVIDER_KEY, PROVIDER_KEY};
use crate::history::{HistoryRecorder, KeyDecision, KeyedRequest, ServedEnd};
use crate::scenario::{ServerBehaviour, ServerSpec};
use account::ProviderAccount;
use capacity::{GenerationSlot, ServerCapacity};
use entry::RequestLogEntry;
use preamble::Preamble;
use reply::{ChatReply, ParsedChatRequest};

/// Requests that warm a cache.
const COLD: u64 = 20;
/// The delay of a late first token.
const LATENESS: Duration = Duration::from_secs(4);
/// Longer than any run.
const FOR_EVER: Duration = Duration::from_secs(3_600);

/// A simulated model server. Clones share state.
#[derive(Clone, Debug)]
pub struct ModelServer(Arc<ModelServerInner>);

#[derive(Debug)]
struct ModelServerInner {
    spec: ServerSpec,
    /// The context window, in tokens.
    context: u64,
    capacity: ServerCapacity,
    ground: Arc<dyn Backend>,
    recorder: HistoryRecorder,
    /// How often each call was asked here, so that asking again draws anew.
    asked: Lock<BTreeMap<Option<u64>, u64>>,
    /// What it knows of its keys, where there are several.
    account: Lock<ProviderAccount>,
    /// Requests until its cache is warm.
    cold: Lock<u64>,
    is_altered: Lock<bool>,
    /// The number of processes that it has had.
    starts: Lock<u64>,
    /// Present if the server registers itself.
    registrant: Lock<Option<super::Registrant>>,
}

/// The error with which the server aborts a connection.
fn reset() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

/// The behaviour chosen for one request.
#[derive(Clone, Copy, Debug)]
struct ResponsePlan {
    first_token: Duration,
    between: Duration,
    refusal: Option<InjectedRefusal>,
    /// Stops after so many tokens.
    stops: Option<(u64, InjectedStop)>,
    usage: UsageReporting,
    /// Before a stream's usage, and again before the end of its body.
    ends_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedRefusal {
    TooMany { retry_after: bool },
    Error(StatusCode),
    OutOfMemory,
    Empty,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InjectedStop {
    Hang,
    Reset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UsageReporting {
    True,
    None,
    Lie(u64),
    /// At most this many input tokens.
    Truncated(u64),
}

impl ModelServer {
    /// A server on the machine of `ground` that has its name, without a process. Its window is `context` tokens.
    pub fn new(ground: &Arc<dyn Backend>, spec: ServerSpec, context: u64, recorder: HistoryRecorder) -> Self {
        let ground = Arc::clone(ground);
        Self(Arc::new(ModelServerInner {
            context,
            capacity: ServerCapacity::new(spec.slots(), spec.queue),
            spec,
            ground,
            recorder,
            asked: Lock::default(),
            account: Lock::default(),
            cold: Lock::default(),
            is_altered: Lock::default(),
            starts: Lock::default(),
            registrant: Lock::default(),
        }))
    }

    /// Restarts the server. From now on each of its processes keeps itself registered.
    pub fn start_registering(&self, registrant: super::Registrant) {
        *self.0.registrant.lock() = Some(registrant);
        self.start();
    }

    /// Stops or resumes all inference and tool calls.
    pub fn set_hung(&self, is_hung: bool) {
        self.0.capacity.set_hung(is_hung);
    }

    /// Switches between its usual and its altered behaviour.
    pub fn set_altered(&self, is_altered: bool) {
        if !std::mem::replace(&mut *self.0.is_altered.lock(), is_altered) && is_altered {
            self.0.capacity.grow(self.0.spec.altered.more_slots);
        }
    }

    fn does(&self) -> &ServerBehaviour {
        if *self.0.is_altered.lock() { &self.0.spec.altered } else { &self.0.spec.does }
    }

    /// Starts its process, after killing the one that runs.
    pub fn start(&self) {
        let Some(host) = self.0.ground.boot(&self.0.spec.name) else { return };
        *self.0.cold.lock() = COLD;
        *self.0.starts.lock() += 1;
        if let Some(registrant) = self.0.registrant.lock().clone() {
            drop(host.spawn("registrant", registrant.run(host.clone())));
        }
        let server = self.clone();
        let serving = host.clone();
        drop(host.spawn("model server", async move {
            if let Ok(listener) = serving.listen(([0, 0, 0, 0], MODELS).into()).await {
                while let Ok((stream, peer)) = listener.accept().await {
                    let server = server.clone();
                    let host = serving.clone();
                    let by = server.0.ground.machine_at(peer.ip());
                    let work = async move { server.serve(&host, stream, by).await };
                    drop(serving.spawn("model connection", work));
                }
            }
        }));
    }

    async fn serve(&self, host: &Host, stream: ByteStream, by: Option<String>) {
        let server = self.clone();
        let own = host.clone();
        let handler = Handler::new(move |request| {
            let server = server.clone();
            let host = own.clone();
            let by = by.clone();
            async move { server.answer(&host, request, by).await }
        });
        let serving = serve_connection(
            host,
            stream,
            HttpOptions { omits_date: true, ..HttpOptions::default() },
            handler,
        );
        // How a connection ends shows in what was served on it.
        drop(serving.await);
    }

    async fn answer(
        &self,
        host: &Host,
        request: Request<Bytes>,
        by: Option<String>,
    ) -> io::Result<Response<Body>> {
        let path = request.uri().path().to_owned();
        if path == "/v1/realtime" {
            return super::sessions::accept(host, &self.0.recorder, request);
        }
        if path.starts_with("/mcp/") {
            return self.answer_mcp(host, request, by).await;
        }
        let key =
            request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok()).map(str::to_owned);
        // Repeats of one request have one prompt, and name themselves in a header.
        let named = request.headers().get("baggage").and_then(|value| reply::call_in(value.to_str().ok()?));
        let body = request.into_body();
        if path == "/v1/embeddings" {
            self.0.capacity.resumed().await;
            let (status, answer) = super::embeddings::embed(host, &self.0.recorder, &body).await;
            return Ok(plain(status, &answer));
        }
        if path != "/v1/chat/completions" {
            return Ok(plain(StatusCode::OK, &json!({"status": "ok", "object": "list", "data": []})));
        }
        let key = key.and_then(|key| Some(key.strip_prefix("Bearer ")?.to_owned()));
        let key = key.filter(|_| self.0.spec.provider);
        let told = match self.admit(key.as_deref(), &by) {
            Some(Ok(told)) => told,
            Some(Err(refusal)) => return Ok(refusal),
            None => HeaderMap::new(),
        };
        let is_known = !self.0.spec.keys.is_empty()
            || key.as_deref().is_some_and(|key| [PROVIDER_KEY, NEXT_PROVIDER_KEY].contains(&key));
        if self.0.spec.provider && !is_known {
            return Ok(plain(StatusCode::UNAUTHORIZED, &error("invalid_api_key")));
        }
        let Some(mut ask) = ParsedChatRequest::read(&body) else {
            return Ok(plain(StatusCode::BAD_REQUEST, &error("invalid_request")));
        };
        ask.call = ask.call.or(named);
        let refusal = InjectedRefusal::at_once(self.does(), by.as_ref(), ask.input);
        let entry = RequestLogEntry::new(
            &self.0.recorder,
            &self.0.spec.name,
            (by, key),
            &ask,
            self.0.spec.does.takes_copies,
        );
        if let Some(refusal) = refusal {
            return Ok(refusal.response(&entry));
        }
        let mut response = self.complete(host, ask, entry).await?;
        if response.status().is_success() {
            response.headers_mut().extend(told);
        }
        Ok(response)
    }

    /// Checks the context window, waits for a slot, and generates the answer.
    async fn complete(
        &self,
        host: &Host,
        ask: ParsedChatRequest,
        entry: RequestLogEntry,
    ) -> io::Result<Response<Body>> {
        if !ask.fits(self.0.context) {
            entry.end(ServedEnd::Status(StatusCode::BAD_REQUEST.as_u16()));
            return Ok(plain(StatusCode::BAD_REQUEST, &context_error(self.0.context)));
        }
        let mut random = self.random(ask.call);
        let does = self.does();
        let mood = ResponsePlan::draw(does, &mut random);
        let tokens = does.tokens.draw(&mut random).min(ask.most).max(1);
        let tokens = if does.says_nothing && !ask.stream { 0 } else { tokens };
        let thinking = does.thinks.filter(|_| ask.most > 1).map(|time| time.draw(&mut random));
        let Some(mut slot) = self.0.capacity.acquire(host).await else {
            return Ok(InjectedRefusal::Error(StatusCode::SERVICE_UNAVAILABLE).response(&entry));
        };
        slot.work(mood.first_token + thinking.unwrap_or_default() + self.warm()).await;
        let forbidden =
            (does.forbids_tools && ask.tools).then_some(InjectedRefusal::Error(StatusCode::FORBIDDEN));
        if let Some(refusal) = forbidden.or(mood.refusal) {
            return Ok(refusal.response(&entry));
        }
        let reply = ChatReply::new(&self.0.spec.name, ask, tokens, mood.usage).with_cost(does.reports_cost);
        let mut response = if reply.is_stream() {
            match Preamble::draw(does, &mut random) {
                Some(preamble) => preamble.respond(slot, reply, mood, entry),
                None => streamed(slot, reply, mood, entry),
            }
        } else {
            whole(slot, &reply, mood, entry).await?
        };
        if does.claims_idle {
            response.headers_mut().insert(
                "endpoint-load-metrics",
                HeaderValue::from_static("TEXT named_metrics.num_requests_waiting=0"),
            );
        }
        Ok(response)
    }

    /// Whether one of several keys may make a call: what the answer tells of its limits, or the refusal. `None`: there are
    /// not several.
    fn admit(&self, key: Option<&str>, by: &Option<String>) -> Option<Result<HeaderMap, Response<Body>>> {
        let ModelServerInner { spec, recorder, account, .. } = &*self.0;
        if spec.keys.is_empty() {
            return None;
        }
        let refusal = || plain(StatusCode::UNAUTHORIZED, &error("invalid_api_key"));
        let credential = key.unwrap_or_default().to_owned();
        let Some(known) = spec.keys.iter().find(|key| key.credential(&spec.name) == credential) else {
            return Some(Err(refusal()));
        };
        let asked = recorder.now();
        let (pass, told) = account.lock().admit(known, &credential, asked);
        let keyed = KeyedRequest { server: spec.name.clone(), by: by.clone(), credential, asked, pass };
        recorder.write(|history| history.keyed.push(keyed));
        Some(match pass {
            KeyDecision::Served => Ok(told),
            KeyDecision::Revoked => Err(refusal()),
            KeyDecision::Wait(seconds) => {
                let mut response = plain(StatusCode::TOO_MANY_REQUESTS, &error("rate_limit_exceeded"));
                response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
                Err(response)
            }
        })
    }

    /// What a cold cache adds to a request, which warms it.
    fn warm(&self) -> Duration {
        let mut cold = self.0.cold.lock();
        *cold = cold.saturating_sub(1);
        Duration::from_millis(self.0.spec.does.cold_ms * *cold / COLD)
    }

    fn random(&self, call: Option<u64>) -> Random {
        let nth = {
            let mut asked = self.0.asked.lock();
            let nth = asked.entry(call).or_default();
            *nth += 1;
            *nth
        };
        self.0.ground.random(&format!("{} answers {call:?} for the {nth}. time", self.0.spec.name))
    }
}

impl ResponsePlan {
    fn draw(does: &ServerBehaviour, random: &mut Random) -> Self {
        let is_late = does.late.0 > 0 && does.late.draw(random);
        let first_token = does.first_token.draw(random) + if is_late { LATENESS } else { Duration::ZERO };
        let per_s = if does.drip.draw(random) { 1 } else { does.tokens_per_s.draw(random).max(1) };
        let between = Duration::from_secs(1) / u32::try_from(per_s).unwrap_or(u32::MAX);
        let refusal = if does.too_many.draw(random) {
            Some(InjectedRefusal::TooMany { retry_after: random.below(2) == 0 })
        } else if does.error.draw(random) {
            let statuses = [StatusCode::INTERNAL_SERVER_ERROR, StatusCode::SERVICE_UNAVAILABLE];
            usize::try_from(random.below(2))
                .ok()
                .and_then(|at| statuses.get(at))
                .copied()
                .map(InjectedRefusal::Error)
        } else if does.out_of_memory.draw(random) {
            Some(InjectedRefusal::OutOfMemory)
        } else if does.empty.draw(random) {
            Some(InjectedRefusal::Empty)
        } else {
            None
        };
        let after = random.below(does.tokens.most.saturating_add(1));
        let stops = if does.hang.draw(random) {
            Some((after, InjectedStop::Hang))
        } else if does.reset.draw(random) {
            Some((after, InjectedStop::Reset))
        } else {
            None
        };
        let usage = if does.no_usage.draw(random) {
            UsageReporting::None
        } else if does.lying_usage.draw(random) {
            UsageReporting::Lie(random.draw())
        } else {
            does.truncates_input.map_or(UsageReporting::True, UsageReporting::Truncated)
        };
        let ends_after = does.ends_after.map(|after| after.draw(random));
        Self { first_token, between, refusal, stops, usage, ends_after }
    }
}

impl InjectedRefusal {
    /// The refusal of a request from the machine `by`, before it takes a slot.
    fn at_once(does: &ServerBehaviour, by: Option<&String>, input: u64) -> Option<Self> {
        if by.is_some_and(|by| does.forbids_machines.contains(by)) {
            Some(Self::Error(StatusCode::FORBIDDEN))
        } else if does.limits_input.is_some_and(|most| input > most) {
            Some(Self::TooMany { retry_after: true })
        } else {
            does.unavailable.then_some(Self::Error(StatusCode::SERVICE_UNAVAILABLE))
        }
    }

    fn response(self, entry: &RequestLogEntry) -> Response<Body> {
        let (status, body) = match self {
            Self::TooMany { .. } => (StatusCode::TOO_MANY_REQUESTS, error("rate_limit_exceeded")),
            Self::Error(status) => (status, error("server_error")),
            Self::OutOfMemory => {
                (StatusCode::INTERNAL_SERVER_ERROR, json!({"error": {"message": "CUDA out of memory"}}))
            }
            Self::Empty => {
                let message = json!({"role": "assistant", "content": ""});
                (
                    StatusCode::OK,
                    json!({"choices": [{"index": 0, "message": message, "finish_reason": null}]}),
                )
            }
        };
        let mut response = plain(status, &body);
        if self == (Self::TooMany { retry_after: true }) {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        entry.end(if self == Self::Empty { ServedEnd::Empty } else { ServedEnd::Status(status.as_u16()) });
        response
    }
}

async fn whole(
    mut slot: GenerationSlot,
    reply: &ChatReply,
    mood: ResponsePlan,
    entry: RequestLogEntry,
) -> io::Result<Response<Body>> {
    for token in 0..reply.len() {
        match mood.stops {
            Some((after, InjectedStop::Hang)) if after == token => slot.work(FOR_EVER).await,
            Some((after, InjectedStop::Reset)) if after == token => {
                entry.end(ServedEnd::Reset);
                return Err(reset());
            }
            _ if token > 0 => slot.work(mood.between).await,
            _ => {}
        }
        // All of it leaves at the end, but it was made.
        entry.token();
    }
    entry.told(reply.usage());
    entry.end(ServedEnd::Complete);
    Ok(plain(StatusCode::OK, &reply.whole()))
}

fn streamed(
    slot: GenerationSlot,
    reply: ChatReply,
    mood: ResponsePlan,
    entry: RequestLogEntry,
) -> Response<Body> {
    let late = mood.ends_after.map(|after| late_end(slot.host().clone(), reply.after_finish(), after));
    let events = stream::unfold(Some((slot, reply, entry, 0u64)), move |state| async move {
        let (mut slot, reply, entry, token) = state?;
        match mood.stops {
            Some((after, InjectedStop::Hang)) if after == token => slot.work(FOR_EVER).await,
            Some((after, InjectedStop::Reset)) if after == token => {
                entry.end(ServedEnd::Reset);
                return Some((Err(reset()), None));
            }
            _ if token > 0 && token < reply.len() => slot.work(mood.between).await,
            _ => {}
        }
        if token < reply.len() {
            entry.token();
            let event = Frame::data(Bytes::from(reply.event(token)));
            return Some((Ok(event), Some((slot, reply, entry, token + 1))));
        }
        entry.told(reply.told_in_stream());
        entry.delay_usage(mood.ends_after);
        entry.end(ServedEnd::Complete);
        let last = if mood.ends_after.is_some() { reply.finish() } else { reply.closing() };
        Some((Ok(Frame::data(Bytes::from(last))), None))
    });
    let events = events.chain(stream::iter(late).flatten());
    let mut response = Response::new(StreamBody::new(events).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response
}

/// Sends `text` after a delay, and ends the body after the same delay again.
fn late_end(host: Host, text: String, after: Duration) -> impl Stream<Item = io::Result<Frame<Bytes>>> {
    stream::unfold((host, Some(text)), move |(host, text)| async move {
        host.sleep(after).await;
        Some((Ok(Frame::data(Bytes::from(text?))), (host, None)))
    })
}

fn plain(status: StatusCode, body: &Value) -> Response<Body> {
    let body = body::full(body.to_string());
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn context_error(context: u64) -> Value {
    let message = format!("This model's maximum context length is {context} tokens.");
    json!({"error": {"message": message, "type": "invalid_request_error", "param": "messages", "code": "context_length_exceeded"}})
}

fn error(code: &str) -> Value {
    json!({"error": {"message": "the model server refuses", "type": "server_error", "param": null, "code": code}})
}
