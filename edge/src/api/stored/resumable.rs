//! Resumable streams (WHATWG HTML §9.2.4, `Last-Event-ID`). Events get ids, the last are kept, and the call outlives its reader for
//! a while.
//!
//! Only a reader moves a stream: without one it waits, as it does for a slow one. The newest reader takes it from any other.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use base::{Code, KeyHash, Mono, RequestId};
use bytes::Bytes;
use dialect::framing::sse::{self, Data};
use egress::{Gathering, Room};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use runtime::Lock;
use wire::stored::Ask;

use super::Kept;
use crate::api::Door;
use crate::identity;
use crate::ingress::{Answer, End, headers};
use crate::pipeline::services::Edge;
use crate::pipeline::{Handled, respond};
use crate::rejection::Rejection;

/// What is kept of one stream, in events and in bytes.
const WINDOW: (usize, usize) = (1_024, 1 << 20);

/// Limits on retained streams, in count and in bytes. A tenant has a share of each.
const ALL: (usize, usize) = (16_384, 256 << 20);

/// For so long a stream that is given up is read on: what the model wrote meanwhile is to be paid for.
const CATCH_UP: Duration = Duration::from_secs(1);

/// A call, and the key that made it.
type Key = (RequestId, KeyHash);

#[derive(Debug)]
pub(super) struct Streams {
    all: Lock<BTreeMap<Key, Arc<Lock<Stream>>>>,
    places: Room,
    room: Room,
}

#[derive(Debug)]
struct Stream {
    /// What its ids begin with.
    name: String,
    source: Result<Answer, End>,
    events: VecDeque<Bytes>,
    bytes: usize,
    /// Events before those.
    forgotten: u64,
    /// The number of the newest reader.
    reader: u64,
    waker: Option<Waker>,
    unread_since: Option<Mono>,
    /// The tenant's share of event memory, and the stream's slot among all streams.
    room: Room,
    _place: Gathering,
}

struct Reader {
    edge: Arc<Edge>,
    stream: Arc<Lock<Stream>>,
    number: u64,
    seen: u64,
}

impl Streams {
    pub(super) fn new() -> Self {
        Self { all: Lock::default(), places: Room::new(ALL.0), room: Room::new(ALL.1) }
    }
}

/// Whether a request asks for a resumable stream.
pub(crate) fn is_resumable(headers: &HeaderMap) -> bool {
    headers.get(headers::RESUMABLE).is_some_and(|value| value == "true")
}

/// Makes an answer resumable, if it is an event stream and there is room for one more.
pub(crate) fn resumable(
    kept: &Arc<Kept>,
    request: RequestId,
    api_key: KeyHash,
    mut response: Response<Answer>,
) -> Response<Answer> {
    let edge = &kept.edge;
    let shares = respond::is_event_stream(response.headers()).then(|| shares(kept, api_key)).flatten();
    let is_kept = if shares.is_some() { "true" } else { "false" };
    response.headers_mut().insert(headers::RESUMABLE, HeaderValue::from_static(is_kept));
    let Some((place, room)) = shares else { return response };
    response.map(|source| {
        let name = format!("{}/{request}", edge.node);
        let stream = Arc::new(Lock::new(Stream {
            name,
            source: Ok(source),
            events: VecDeque::new(),
            bytes: 0,
            forgotten: 0,
            reader: 0,
            waker: None,
            unread_since: None,
            room,
            _place: place,
        }));
        kept.streams.all.lock().insert((request, api_key), Arc::clone(&stream));
        drop(edge.host.spawn("resumable", keep(Arc::clone(kept), (request, api_key), Arc::clone(&stream))));
        Reader { edge: Arc::clone(edge), stream, number: 0, seen: 0 }.flow()
    })
}

/// A place for one more stream of the key's tenant, and that tenant's room for events.
fn shares(kept: &Kept, api_key: KeyHash) -> Option<(Gathering, Room)> {
    let caller = identity::identify(Ok(api_key), &kept.edge.snapshots, kept.edge.host.now()).ok()?;
    let (streams, tenant) = (&kept.streams, &caller.principal().tenant);
    Some((streams.places.share(tenant).take(1).ok()?, streams.room.share(tenant)))
}

/// The rest of the stream that a request's `Last-Event-ID` names.
pub(crate) async fn resume(door: &Door) -> Handled {
    door.caller()?;
    let named = door.head.headers.get("last-event-id").and_then(|id| {
        let mut parts = id.to_str().ok()?.splitn(3, '/');
        Some((parts.next()?, Ask::Resume(parts.next()?.parse().ok()?, parts.next()?.parse().ok()?)))
    });
    let (keeper, ask) = named.ok_or_else(|| {
        Rejection::new(
            Code::InvalidRequest,
            "The header `Last-Event-ID` must be the `id` of the last event that was read.",
        )
    })?;
    let mut response = Response::new(super::ask(door, keeper, ask).await?);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    respond::keep_flowing(response.headers_mut());
    Ok(response)
}

/// A stream of this edge after so many events.
pub(super) fn attach(kept: &Arc<Kept>, key: Key, seen: u64) -> Result<Answer, Rejection> {
    let stream = kept.streams.all.lock().get(&key).cloned();
    let reader = stream.and_then(|stream| {
        let number = stream.lock().take_over(seen)?;
        Some(Reader { edge: Arc::clone(&kept.edge), stream, number, seen })
    });
    reader.map(Reader::flow).ok_or_else(|| {
        Rejection::new(
            Code::NotFound,
            "This key has no stream that is kept from that event on. Make the call again.",
        )
    })
}

/// Gives a stream up once nobody has read it for long enough. A drain waits until its call is settled.
async fn keep(kept: Arc<Kept>, key: Key, stream: Arc<Lock<Stream>>) {
    let edge = &kept.edge;
    let (host, patience, mut awaited) = (&edge.host, edge.guard.resume_time, edge.left.enter());
    let source = loop {
        host.sleep((patience / 8).min(Duration::from_secs(1))).await;
        let mut stream = stream.lock();
        awaited.take_if(|_place| stream.source.is_err());
        if stream
            .unread_since
            .is_some_and(|since| edge.draining.is_wanted() || host.now() >= since + patience)
        {
            break std::mem::replace(&mut stream.source, Err(End::Broken));
        }
    };
    kept.streams.all.lock().remove(&key);
    if let Ok(mut source) = source {
        let _ended_or_not =
            host.timeout(CATCH_UP, async { while let Ok(Some(_unread)) = source.piece().await {} }).await;
    }
}

impl Stream {
    /// The number of a new reader; `None` when the events after those it has `seen` are not all there.
    fn take_over(&mut self, seen: u64) -> Option<u64> {
        seen.checked_sub(self.forgotten).filter(|kept| *kept <= self.events.len() as u64)?;
        self.waker.take().into_iter().for_each(Waker::wake);
        (self.reader, self.unread_since) = (self.reader + 1, None);
        Some(self.reader)
    }

    /// Numbers and keeps the events of a piece, and gives them. Comments pass as they are.
    fn take(&mut self, piece: &Bytes) -> Bytes {
        let mut out = Vec::new();
        for event in sse::each(piece) {
            if sse::read_event(&event).data == Data::Absent {
                out.extend_from_slice(&event);
                continue;
            }
            let id = format!("id: {}/{}\n", self.name, self.count() + 1);
            let (event, mut held) = ([id.as_bytes(), event.trim_ascii_start()].concat(), self.room.gather());
            out.extend_from_slice(&event);
            let has_room = held.push(event.into()).is_ok();
            self.bytes += held.len();
            self.events.push_back(held.finish());
            while (!has_room || self.events.len() > WINDOW.0 || self.bytes > WINDOW.1)
                && let Some(oldest) = self.events.pop_front()
            {
                (self.forgotten, self.bytes) = (self.forgotten + 1, self.bytes - oldest.len());
            }
        }
        out.into()
    }

    fn count(&self) -> u64 {
        self.forgotten + self.events.len() as u64
    }
}

impl Reader {
    fn flow(mut self) -> Answer {
        Answer::flow(&self.edge.flows.clone(), |outlet| async move {
            loop {
                match poll_fn(|cx| self.poll(cx)).await {
                    Ok(events) => outlet.send(events).await,
                    Err(end) => return end,
                }
            }
        })
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, End>> {
        let stream = &mut *self.stream.lock();
        if stream.reader != self.number {
            return Poll::Ready(Err(End::Broken));
        }
        if let Some(kept) =
            usize::try_from(self.seen - stream.forgotten).ok().and_then(|at| stream.events.get(at))
        {
            self.seen += 1;
            return Poll::Ready(Ok(kept.clone()));
        }
        stream.waker = Some(cx.waker().clone());
        let piece = ready!(stream.source.as_mut().map_err(|end| *end)?.poll_piece(cx));
        let piece = piece
            .ok_or(End::Whole)
            .and_then(|piece| piece.map_err(|_broken| End::Broken))
            .inspect_err(|end| stream.source = Err(*end))?;
        let events = stream.take(&piece);
        self.seen = stream.count();
        Poll::Ready(Ok(events))
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let mut stream = self.stream.lock();
        if stream.reader == self.number {
            (stream.waker, stream.unread_since) = (None, Some(self.edge.host.now()));
        }
    }
}
