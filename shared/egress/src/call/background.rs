//! A response that a provider runs in the background, presented as an ordinary event stream.
//!
//! The stream polls the provider, or resumes its events after a lost connection, with the key that made the request.
//! Closing a connection does not stop such a response, so a stream that is dropped early cancels it, unless it was
//! detached for another call to resume, or its edge was lost.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Feature, Mono, ToolUses, Usage};
use bytes::Bytes;
use dialect::UpstreamApi;
use dialect::openai::responses::background::{self, CREATED, EventSummary};
use futures_util::{StreamExt as _, stream};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderValue, Response, StatusCode};
use json::RawObject;
use json::framing::sse::{self, EventAction, SseSplitter};
use runtime::{Host, Lock, Task};
use upstream::UpstreamFault;
use wire::call::{BackgroundMode, CallHead, CallPurpose, RequestLine};

use super::receive::{EVENT_STREAM, media_type, starts_with};
use super::request::{self, Recipient};
use super::source::{DeadlineTimer, RawBody};
use super::{AttemptProgress, ExchangeError, UpstreamAttempt, api};
use crate::credential::RequestAuth;
use crate::pool::connections::KeepAliveOptions;
use crate::pool::instance::{InstancePermit, UpstreamInstance};
use crate::{Credential, MemoryBudget, Payload, UpstreamTls};

/// The interval of polls is a tenth of the response's age, within these bounds.
const POLL_INTERVAL: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A response is given up once the provider has been unavailable for this long.
const MAX_OUTAGE: Duration = Duration::from_secs(120);
/// The same for a provider that refuses the polls. A new response may be unknown for a moment.
const MAX_REFUSAL: Duration = Duration::from_secs(10);
const CANCEL_TRIES: usize = 3;

/// Sends requests about a response to the account that has it.
pub(crate) struct AccountClient {
    /// The response's id while the provider runs it in the background.
    id: Lock<Option<String>>,
    is_detached: AtomicBool,
    /// The tokens and the hosted tools of the latest response object that had any.
    usage: Lock<Option<Usage>>,
    host: Host,
    tls: Option<UpstreamTls>,
    keep_alive: KeepAliveOptions,
    instance: Arc<UpstreamInstance>,
    credential: Option<Credential>,
    call: CallHead,
    memory: MemoryBudget,
    /// The limit on a response object, and on an event, in bytes.
    max_bytes: usize,
}

/// Follows one response to its end.
struct Follower {
    client: Arc<AccountClient>,
    events: Option<(RawBody, SseSplitter)>,
    /// The number of the last event that the provider streamed.
    seen: Option<u64>,
    started: Mono,
    /// The time of the first failure since the provider last made progress.
    failing_since: Option<Mono>,
}

impl UpstreamAttempt<'_> {
    /// As [`Self::send_authenticated`], with `background: true`. A provider that rejects that gets the plain request.
    pub(super) async fn send_in_background(
        &self,
        mode: BackgroundMode,
        permit: &InstancePermit,
        timer: &mut DeadlineTimer,
        progress: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono, Option<RequestAuth>), ExchangeError> {
        let plain = match self.body.as_bytes() {
            Some(body) => body.clone(),
            None => self.buffer_body().await?,
        };
        let marked = Payload::from(with_background(&plain, mode));
        let attempt = UpstreamAttempt { body: &marked, ..*self };
        let (response, sent, auth) = Box::pin(attempt.send_authenticated(permit, timer, progress)).await?;
        let is_invalid = matches!(response.status().as_u16(), 400 | 422);
        if !response.status().is_success() && !is_invalid {
            return Ok((response, sent, auth));
        }
        if is_invalid {
            let (response, error) = self.buffer_refusal(permit, response).await;
            let text = String::from_utf8_lossy(&error).to_ascii_lowercase();
            if !text.contains("background") && !text.contains("store") {
                return Ok((response, sent, auth));
            }
            progress.connected = None;
            let plain = Payload::from(plain);
            let attempt = UpstreamAttempt { body: &plain, ..*self };
            return Box::pin(attempt.send_authenticated(permit, timer, progress)).await;
        }
        let shared = self.shared;
        let client = self.account_client(permit);
        progress.background = Some(Arc::clone(&client));
        let follower = Follower { client, events: None, seen: None, started: sent, failing_since: None };
        let starting =
            shared.host.timeout(self.timeouts.deadline.since(self.now()), follower.start(response));
        let response =
            starting.await.unwrap_or(Err(UpstreamFault::Deadline)).map_err(ExchangeError::from_fault)?;
        Ok((response, sent, auth))
    }

    /// Reads a refusal's body, and returns it with a response that has it again. One that cannot be read is empty.
    pub(super) async fn buffer_refusal(
        &self,
        permit: &InstancePermit,
        response: Response<RawBody>,
    ) -> (Response<RawBody>, Bytes) {
        let (head, body) = response.into_parts();
        let wait = REQUEST_TIMEOUT.min(self.timeouts.deadline.since(self.now()));
        let read = self.shared.host.timeout(wait, self.account_client(permit).read(body)).await;
        let error = read.ok().and_then(Result::ok).unwrap_or_default();
        (Response::from_parts(head, RawBody::from_bytes(error.clone())), error)
    }

    /// Polls the response `id`, as if the provider had just queued it.
    pub(super) async fn resume(
        &self,
        id: &str,
        permit: &InstancePermit,
        progress: &mut AttemptProgress,
    ) -> Result<(Response<RawBody>, Mono, Option<RequestAuth>), ExchangeError> {
        let client = self.account_client(permit);
        let started = self.now();
        progress.connected = Some(started);
        progress.background = Some(Arc::clone(&client));
        let follower = Follower { client, events: None, seen: None, started, failing_since: None };
        let queued = RawBody::from_bytes(background::queued(id, self.call.model.as_str(), 0));
        let response = follower.start(Response::new(queued)).await.map_err(ExchangeError::from_fault)?;
        Ok((response, started, None))
    }

    fn account_client(&self, permit: &InstancePermit) -> Arc<AccountClient> {
        let shared = self.shared;
        let options = &self.shared.options;
        Arc::new(AccountClient {
            id: Lock::default(),
            is_detached: AtomicBool::new(false),
            usage: Lock::default(),
            host: shared.host.clone(),
            tls: options.tls.clone(),
            keep_alive: shared.keep_alive,
            instance: Arc::clone(permit.instance()),
            credential: permit.credential().cloned(),
            call: CallHead { headers: Vec::new(), ..self.call.clone() },
            memory: options.responses.for_tenant(&self.call.tenant),
            max_bytes: options.max_reply,
        })
    }
}

fn with_background(plain: &Bytes, mode: BackgroundMode) -> Bytes {
    let Some(mut members) = RawObject::parse(plain) else { return plain.clone() };
    members.set("background", "true");
    if mode == BackgroundMode::Polled {
        members.set("stream", "false");
        members.remove("stream_options");
    }
    members.write()
}

fn is_running(response: &[u8]) -> bool {
    matches!(background::status(response).as_deref(), Some("queued" | "in_progress"))
}

impl Follower {
    /// Replaces the body of the provider's first response, unless that is the whole answer.
    async fn start(mut self, response: Response<RawBody>) -> Result<Response<RawBody>, UpstreamFault> {
        let (mut head, body) = response.into_parts();
        let mut first = Bytes::new();
        if starts_with(media_type(&head.headers), EVENT_STREAM) {
            self.events = Some((body, SseSplitter::new(self.client.max_bytes)));
        } else {
            let object = self.client.read(body).await?;
            let Some(mut members) = RawObject::parse(&object).filter(|_members| is_running(&object)) else {
                return Ok(Response::from_parts(head, RawBody::from_bytes(object)));
            };
            members.set("background", "true");
            first = background::event(CREATED, 0, &members.write());
            *self.client.id.lock() = Some(background::provider_id(&first).ok_or(UpstreamFault::Malformed)?);
            head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
        }
        head.status = StatusCode::OK;
        let rest = stream::try_unfold(self, |mut follower| async move {
            let next = Box::pin(follower.next()).await;
            next.map(|events| events.map(|events| (events, follower)))
        });
        Ok(Response::from_parts(head, RawBody::from_stream(stream::iter([Ok(first)]).chain(rest))))
    }

    /// The next whole events, which may be none; `None` at the end.
    async fn next(&mut self) -> Result<Option<Bytes>, UpstreamFault> {
        let Some((mut body, mut splitter)) = self.events.take() else {
            let Some(id) = self.client.running_id() else { return Ok(None) };
            return self.reconnect(&id).await.map(Some);
        };
        let read = poll_fn(|cx| body.poll(cx)).await;
        match read {
            Some(Ok(read)) => {
                let mut whole = Vec::new();
                let split = splitter.push(
                    &read,
                    |event| self.observe(event),
                    |events| whole.extend_from_slice(&events),
                );
                split.map_err(|_too_long| UpstreamFault::Malformed)?;
                self.events = Some((body, splitter));
                Ok(Some(whole.into()))
            }
            Some(Err(_)) | None if self.client.running_id().is_some() => Ok(Some(Bytes::new())),
            Some(Err(fault)) => Err(fault),
            None => Ok(Some(splitter.into_remainder())),
        }
    }

    fn observe(&mut self, event: &[u8]) -> EventAction {
        let Some(summary) = EventSummary::of(event) else { return EventAction::Keep };
        let is_repeat = summary.number.is_some() && summary.number <= self.seen;
        if is_repeat && self.failing_since.is_some() {
            return EventAction::Drop;
        }
        let id = self.client.running_id().or_else(|| background::provider_id(event));
        *self.client.id.lock() = id.filter(|_id| !summary.is_final);
        (self.seen, self.failing_since) = (summary.number.or(self.seen), None);
        match summary.response {
            Some(response) if summary.is_final => {
                EventAction::Replace([background::error_comment(&response).as_slice(), event].concat().into())
            }
            Some(_) | None => EventAction::Keep,
        }
    }

    /// Waits, and then resumes the events or polls once. Returns the events of a response that has ended.
    async fn reconnect(&mut self, id: &str) -> Result<Bytes, UpstreamFault> {
        let client = Arc::clone(&self.client);
        let (shortest, longest) = POLL_INTERVAL;
        let host = &client.host;
        host.sleep((host.now().since(self.started) / 10).clamp(shortest, longest)).await;
        let failing_for = host.now().since(*self.failing_since.get_or_insert_with(|| host.now()));
        if failing_for >= MAX_OUTAGE {
            return Err(UpstreamFault::Cut);
        }
        let query = self.seen.map(|seen| format!("stream=true&starting_after={seen}"));
        let Some(response) = client.send("GET", id, query).await else { return Ok(Bytes::new()) };
        let (head, body) = response.into_parts();
        if matches!(head.status.as_u16(), 400..=405) && failing_for >= MAX_REFUSAL {
            return Err(UpstreamFault::Cut);
        }
        if head.status.is_success() && starts_with(media_type(&head.headers), EVENT_STREAM) {
            self.events = Some((body, SseSplitter::new(client.max_bytes)));
            return Ok(Bytes::new());
        }
        let Ok(Ok(object)) = host.timeout(REQUEST_TIMEOUT, client.read(body)).await else {
            return Ok(Bytes::new());
        };
        Ok(if head.status.is_success() { self.on_poll(&object) } else { Bytes::new() })
    }

    fn on_poll(&mut self, response: &[u8]) -> Bytes {
        let Some(status) = background::status(response) else { return Bytes::new() };
        self.failing_since = None;
        self.client.record_usage(response);
        if is_running(response) {
            return Bytes::new();
        }
        *self.client.id.lock() = None;
        let has_unseen_output = self.seen.is_none() && matches!(status.as_str(), "completed" | "incomplete");
        match has_unseen_output.then(|| UpstreamApi::Responses.response_to_stream(response, true)).flatten() {
            // The first event has been sent.
            Some(all) => sse::split_events(&all).get(1..).unwrap_or_default().concat().into(),
            None => {
                let last = background::final_event(self.seen.unwrap_or_default().saturating_add(1), response);
                [background::error_comment(response).as_slice(), &last].concat().into()
            }
        }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        drop(self.client.begin_cancellation());
    }
}

impl std::fmt::Debug for AccountClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "AccountClient({})", self.instance.spec.name)
    }
}

impl AccountClient {
    /// The usage that polls and the cancellation have shown. It may have only hosted tools.
    pub(crate) fn usage(&self) -> Option<Usage> {
        *self.usage.lock()
    }

    /// Lets the response run on after this call.
    pub(crate) fn detach(&self) {
        self.is_detached.store(true, Ordering::Relaxed);
    }

    /// The link to the calling edge is lost. That edge has saved the response, and resumes or cancels it.
    pub(crate) fn on_link_lost(&self) {
        if self.host.formats().supports(Feature::DurableResponses) {
            self.detach();
        }
    }

    /// Cancels the response, unless it has ended. The task ends once its usage is recorded.
    pub(crate) fn begin_cancellation(self: &Arc<Self>) -> Option<Task<()>> {
        let id = self.id.lock().take().filter(|_id| !self.is_detached.load(Ordering::Relaxed))?;
        Some(self.host.spawn("background-cancel", Arc::clone(self).cancel(id)))
    }

    fn running_id(&self) -> Option<String> {
        self.id.lock().clone()
    }

    /// Returns whether the response object has a count of tokens.
    fn record_usage(&self, response: &[u8]) -> bool {
        let usage = UpstreamApi::Responses.usage_of_failure(response).unwrap_or_default();
        if usage.input.0 > 0 || usage.web_searches > 0 || usage.tool_uses != ToolUses::NONE {
            *self.usage.lock() = Some(usage);
        }
        usage.input.0 > 0
    }

    /// As [`Self::record_usage`], for a body that is not read yet.
    async fn read_usage(&self, response: Response<RawBody>) -> bool {
        let object = self.host.timeout(REQUEST_TIMEOUT, self.read(response.into_body())).await;
        object.ok().and_then(Result::ok).is_some_and(|object| self.record_usage(&object))
    }

    async fn cancel(self: Arc<Self>, id: String) {
        let is_final =
            |status: StatusCode| !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS;
        for _try in 0..CANCEL_TRIES {
            let response = self.send("POST", &format!("{id}/cancel"), None).await;
            if let Some(response) = response.filter(|response| is_final(response.status())) {
                // A response that has just completed cannot be cancelled, and only a poll shows its usage.
                if !self.read_usage(response).await
                    && let Some(polled) = self.send("GET", &id, None).await
                {
                    self.read_usage(polled).await;
                }
                return;
            }
            self.host.sleep(POLL_INTERVAL.0).await;
        }
        tracing::warn!(provider = %self.instance.spec.name, id, "cannot cancel a background response at its provider");
    }

    /// Sends a request for a path `below` that of responses, whose own query it keeps. `None` without a response.
    async fn send(&self, method: &str, below: &str, query: Option<String>) -> Option<Response<RawBody>> {
        let responses = api::path(&self.call, &self.instance.spec)?;
        let (path, own) = responses.split_at(responses.find('?').unwrap_or(responses.len()));
        let more = query
            .map(|query| format!("{}{query}", if own.is_empty() { '?' } else { '&' }))
            .unwrap_or_default();
        let line = RequestLine {
            method: method.to_owned(),
            target: format!("{}/{below}{own}{more}", path.trim_end_matches('/')),
            replica: None,
        };
        let call = CallHead { purpose: CallPurpose::Passthrough(Box::new(line)), ..self.call.clone() };
        self.host.timeout(REQUEST_TIMEOUT, Box::pin(self.exchange(&call))).await.ok()?
    }

    async fn exchange(&self, call: &CallHead) -> Option<Response<RawBody>> {
        let host = &self.host;
        let tls = self.tls.as_ref();
        let upstream = &self.instance.spec;
        let auth = match &self.credential {
            Some(credential) => Some(credential.authenticate(host, tls, &upstream.origin).await.ok()?),
            None => None,
        };
        let mut connection = match self.instance.reuse(host.now(), self.keep_alive) {
            Some(connection) => connection,
            None => Box::pin(self.instance.dial(host, tls, self.keep_alive)).await.ok()?,
        };
        let recipient = Recipient { via: None, instance: &self.instance, auth: auth.as_ref() };
        let mut head = request::build(host, recipient, call, &[], connection.is_shared(), None)?;
        if !head.method().is_safe() {
            head.headers_mut().insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }
        let response = connection.send(head.map(|()| Bytes::new().into())).await.ok()?;
        if let Some(auth) = auth.filter(|_auth| response.status() == StatusCode::UNAUTHORIZED) {
            auth.invalidate();
        }
        Some(response.map(|incoming| RawBody::Http(connection, incoming)))
    }

    /// Reads a whole body, and returns its connection to the pool.
    async fn read(&self, mut body: RawBody) -> Result<Bytes, UpstreamFault> {
        let mut all = self.memory.buffer();
        while let Some(chunk) = poll_fn(|cx| body.poll(cx)).await {
            if all.push(chunk?).is_err() || all.len() > self.max_bytes {
                return Err(UpstreamFault::Malformed);
            }
        }
        if let RawBody::Http(connection, _read) = body {
            self.instance.return_connection(connection, self.host.now(), self.keep_alive);
        }
        Ok(all.finish())
    }
}
