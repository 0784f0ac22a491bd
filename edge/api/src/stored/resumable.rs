//! Resumable streams (WHATWG HTML §9.2.4, `Last-Event-ID`). Events get ids, the latest are buffered, and the call
//! outlives its reader for a limited time.
//!
//! A stream advances only while it is read: without a reader it waits, as it does for a slow one. A new reader replaces
//! the previous one.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use base::{Code, KeyHash, Mono, RequestId, TenantId};
use bytes::Bytes;
use dialect::ClientApi;
use edge_front::identity::Caller;
use edge_front::ingress::event_stream::{disable_buffering, is_event_stream};
use edge_front::ingress::{BodyEnd, ResponseBody, headers};
use edge_front::rejection::{HandlerResult, Rejection};
use edge_pipeline::services::Edge;
use edge_route::destination::Clearance;
use egress::{BodyBuffer, MemoryBudget};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use json::framing::sse::{self, SseData};
use runtime::Lock;
use wire::stored::StoredOperation;

use super::StoredObjects;
use crate::EndpointRequest;

/// Replay buffer per stream, in events and in bytes.
const REPLAY_WINDOW: (usize, usize) = (1_024, 1 << 20);

/// Limits on retained streams, in count and in bytes. A tenant has a share of each.
const NODE_LIMITS: (usize, usize) = (16_384, 256 << 20);

/// An abandoned stream is still read for this long, so that output generated in the meantime is billed.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A call, and the key that made it.
type StreamKey = (RequestId, KeyHash);

/// This edge's resumable streams, with the limits on their number and memory.
#[derive(Debug)]
pub(super) struct ResumableStreams {
    all: Lock<BTreeMap<StreamKey, Arc<Lock<ResumableStream>>>>,
    slots: MemoryBudget,
    memory: MemoryBudget,
}

/// A response stream and its latest events, buffered so that a client can reconnect.
#[derive(Debug)]
struct ResumableStream {
    /// Prefix of the stream's event ids.
    name: String,
    tenant: TenantId,
    clearance: Clearance,
    source: Result<ResponseBody, BodyEnd>,
    events: VecDeque<Bytes>,
    bytes: usize,
    /// Number of events evicted from the front of `events`.
    evicted: u64,
    /// The number of the newest reader.
    reader: u64,
    waker: Option<Waker>,
    unread_since: Option<Mono>,
    /// The tenant's share of event memory, and the stream's slot among all streams.
    memory: MemoryBudget,
    _slot: BodyBuffer,
}

/// One client's position in a resumable stream; a newer reader supersedes it.
struct StreamReader {
    edge: Arc<Edge>,
    stream: Arc<Lock<ResumableStream>>,
    number: u64,
    seen: u64,
}

impl ResumableStreams {
    pub(super) fn new() -> Self {
        Self {
            all: Lock::default(),
            slots: MemoryBudget::new(NODE_LIMITS.0),
            memory: MemoryBudget::new(NODE_LIMITS.1),
        }
    }
}

/// Whether a request asks for a resumable stream.
pub(crate) fn is_resumable(headers: &HeaderMap) -> bool {
    headers.get(headers::RESUMABLE).is_some_and(|value| value == "true")
}

/// Makes a response resumable, if it is an event stream and a slot is free.
pub(crate) fn resumable(
    objects: &Arc<StoredObjects>,
    request: RequestId,
    api_key: KeyHash,
    mut response: Response<ResponseBody>,
) -> Response<ResponseBody> {
    let edge = &objects.edge;
    let shares = is_event_stream(response.headers()).then(|| shares(objects, api_key)).flatten();
    let is_resumable = if shares.is_some() { "true" } else { "false" };
    response.headers_mut().insert(headers::RESUMABLE, HeaderValue::from_static(is_resumable));
    let Some((tenant, slot, memory)) = shares else { return response };
    let clearance = response.extensions_mut().remove().unwrap_or_default();
    response.map(|source| {
        let name = format!("{}/{request}", edge.node.name);
        let stream = Arc::new(Lock::new(ResumableStream {
            name,
            tenant,
            clearance,
            source: Ok(source),
            events: VecDeque::new(),
            bytes: 0,
            evicted: 0,
            reader: 0,
            waker: None,
            unread_since: None,
            memory,
            _slot: slot,
        }));
        objects.streams.all.lock().insert((request, api_key), Arc::clone(&stream));
        drop(
            edge.host
                .spawn("resumable", expire(Arc::clone(objects), (request, api_key), Arc::clone(&stream))),
        );
        StreamReader { edge: Arc::clone(edge), stream, number: 0, seen: 0 }.into_body()
    })
}

/// The key's tenant, a stream slot for it, and its share of event memory.
fn shares(objects: &StoredObjects, api_key: KeyHash) -> Option<(TenantId, BodyBuffer, MemoryBudget)> {
    let caller = objects.edge.identify(Ok(api_key)).ok()?;
    let streams = &objects.streams;
    let tenant = &caller.principal().tenant;
    Some((
        caller.principal().tenant_id.clone(),
        streams.slots.for_tenant(tenant).reserve(1).ok()?,
        streams.memory.for_tenant(tenant),
    ))
}

/// Resumes the stream named by a request's `Last-Event-ID`.
pub async fn resume(endpoint: &EndpointRequest) -> HandlerResult {
    let admission = &endpoint.edge.admission;
    let caller = endpoint.caller()?;
    admission.count_repeat(&caller).await.map_err(|denied| admission.reject(denied, ClientApi::Openai))?;
    let named = endpoint.head.headers.get("last-event-id").and_then(|id| {
        let mut parts = id.to_str().ok()?.splitn(3, '/');
        Some((
            parts.next()?,
            StoredOperation::Resume(parts.next()?.parse().ok()?, parts.next()?.parse().ok()?),
        ))
    });
    let (owner_edge, operation) = named.ok_or_else(|| {
        Rejection::new(
            Code::InvalidRequest,
            "The header `Last-Event-ID` must be the `id` of the last event that was read.",
        )
    })?;
    let mut response =
        Response::new(Box::pin(super::locate::query_edge(endpoint, owner_edge, operation)).await?);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    disable_buffering(response.headers_mut());
    Ok(response)
}

/// Attaches a reader to a local stream, after its first `seen` events.
pub(super) fn attach(
    objects: &Arc<StoredObjects>,
    caller: &Caller,
    key: StreamKey,
    seen: u64,
) -> Result<ResponseBody, Rejection> {
    let stream = objects.streams.all.lock().get(&key).cloned();
    let stream = stream.filter(|stream| objects.edge.snapshots.has_tenant(&stream.lock().tenant));
    stream.iter().try_for_each(|stream| stream.lock().clearance.check(caller))?;
    let reader = stream.and_then(|stream| {
        let number = stream.lock().take_over(seen)?;
        Some(StreamReader { edge: Arc::clone(&objects.edge), stream, number, seen })
    });
    reader.map(StreamReader::into_body).ok_or_else(|| {
        Rejection::new(
            Code::NotFound,
            "No stream of this key can be resumed from that event. Send the original request again.",
        )
    })
}

/// Abandons a stream that has had no reader for the resume timeout, or whose tenant is deleted. A drain waits
/// until its call is settled.
async fn expire(objects: Arc<StoredObjects>, key: StreamKey, stream: Arc<Lock<ResumableStream>>) {
    let edge = &objects.edge;
    let host = &edge.host;
    let timeout = edge.node.limits.resume_timeout;
    let mut awaited = edge.settlement.pending.try_enter();
    let source = loop {
        host.sleep((timeout / 8).min(Duration::from_secs(1))).await;
        let mut stream = stream.lock();
        awaited.take_if(|_slot| stream.source.is_err());
        if !edge.snapshots.has_tenant(&stream.tenant)
            || stream
                .unread_since
                .is_some_and(|since| edge.node.draining.is_requested() || host.now() >= since + timeout)
        {
            break std::mem::replace(&mut stream.source, Err(BodyEnd::Aborted));
        }
    };
    objects.streams.all.lock().remove(&key);
    if let Ok(mut source) = source {
        let _ended_or_not = host
            .timeout(DRAIN_TIMEOUT, async { while let Ok(Some(_unread)) = source.next_chunk().await {} })
            .await;
    }
}

impl ResumableStream {
    /// Registers a new reader and returns its number; `None` unless all events after `seen` are buffered.
    fn take_over(&mut self, seen: u64) -> Option<u64> {
        seen.checked_sub(self.evicted).filter(|objects| *objects <= self.events.len() as u64)?;
        self.waker.take().into_iter().for_each(Waker::wake);
        (self.reader, self.unread_since) = (self.reader + 1, None);
        Some(self.reader)
    }

    /// Adds ids to the events of a chunk, buffers them and returns them. Comments get no id, and no blank line.
    fn buffer_events(&mut self, chunk: &Bytes) -> Bytes {
        let events = sse::split_events(chunk);
        let mut out = Vec::new();
        if events.is_empty() {
            return chunk.clone();
        }
        for event in events {
            if sse::read_event(&event).data == SseData::Absent {
                out.extend_from_slice(&sse::comment_after_id(&event));
                continue;
            }
            let id = format!("id: {}/{}\n", self.name, self.count() + 1);
            // An id of the upstream would replace this one.
            let lines = event.trim_ascii_start().split_inclusive(|byte| *byte == b'\n');
            let lines = [id.as_bytes()].into_iter().chain(lines.filter(|line| !line.starts_with(b"id:")));
            let event = lines.collect::<Vec<_>>().concat();
            let mut held = self.memory.buffer();
            out.extend_from_slice(&event);
            let fits = held.push(event.into()).is_ok();
            self.bytes += held.len();
            self.events.push_back(held.finish());
            while (!fits || self.events.len() > REPLAY_WINDOW.0 || self.bytes > REPLAY_WINDOW.1)
                && let Some(oldest) = self.events.pop_front()
            {
                (self.evicted, self.bytes) = (self.evicted + 1, self.bytes - oldest.len());
            }
        }
        out.into()
    }

    fn count(&self) -> u64 {
        self.evicted + self.events.len() as u64
    }
}

impl StreamReader {
    fn into_body(mut self) -> ResponseBody {
        ResponseBody::streaming(&self.edge.node.stall_monitor.clone(), |sender| async move {
            loop {
                match poll_fn(|cx| self.poll(cx)).await {
                    Ok(events) => sender.send(events).await,
                    Err(end) => return end,
                }
            }
        })
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, BodyEnd>> {
        let stream = &mut *self.stream.lock();
        if stream.reader != self.number {
            return Poll::Ready(Err(BodyEnd::Aborted));
        }
        if let Some(objects) =
            usize::try_from(self.seen - stream.evicted).ok().and_then(|at| stream.events.get(at))
        {
            self.seen += 1;
            return Poll::Ready(Ok(objects.clone()));
        }
        stream.waker = Some(cx.waker().clone());
        let chunk = ready!(stream.source.as_mut().map_err(|end| *end)?.poll_chunk(cx));
        let chunk = chunk
            .ok_or(BodyEnd::Complete)
            .and_then(|chunk| chunk.map_err(|_broken| BodyEnd::Aborted))
            .inspect_err(|end| stream.source = Err(*end))?;
        let events = stream.buffer_events(&chunk);
        self.seen = stream.count();
        Poll::Ready(Ok(events))
    }
}

impl Drop for StreamReader {
    fn drop(&mut self) {
        let mut stream = self.stream.lock();
        if stream.reader == self.number {
            (stream.waker, stream.unread_since) = (None, Some(self.edge.host.now()));
        }
    }
}
