//! Reads an event stream of an MCP server, acts on the events that are not for the client, and reconnects when the stream
//! ends early. A reconnection never repeats a tool call.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use base::{Backoff, Code, Mono};
use bytes::Bytes;
use edge_front::ingress::event_stream::is_event_stream;
use egress::UpstreamBody;
use futures_util::future::BoxFuture;
use mcp::{Outcome, RelayEvent, StreamRelay, UpstreamRequest};
use wire::call::CallTail;
use wire::ledger;

use crate::mcp_servers::link::{END_TIMEOUT, ServerLink};

/// A comment that keeps an idle stream open. After an event with an id, some clients read a blank line as an event.
pub(super) const KEEP_ALIVE: Bytes = Bytes::from_static(b":\n");

/// The pause before a reconnection, unless the server names one. It grows while streams are shorter than its cap.
const RECONNECT_PAUSE: Backoff = Backoff { first: Duration::from_millis(100), cap: Duration::from_secs(8) };

/// Consecutive failures to reconnect after which a response counts as lost.
const MAX_FAILURES: u32 = 5;

enum Connection {
    Opening(BoxFuture<'static, Self>),
    Open(Box<UpstreamBody>),
    /// The server could not be reached, or still has the previous stream.
    Failed,
    Refused,
}

/// A job that returns the relay and the events of one read.
type RelayJob = BoxFuture<'static, Option<(StreamRelay, Vec<RelayEvent>)>>;

/// A server's stream, translated for one client.
pub(super) struct ServerStream {
    connection: Connection,
    relay: Option<StreamRelay>,
    /// Set while a large event is parsed. The job has the relay, and outlasts a cancelled [`Self::next`].
    job: Option<RelayJob>,
    /// The bytes that were read since the last event.
    unparsed: usize,
    /// The events of the last read that the client has yet to get.
    pending: VecDeque<Bytes>,
    /// The id that replaces the next keep-alive. Sending it sooner would send the response's head without the cost.
    position: Option<Bytes>,
    outcome: Option<Outcome>,
    /// The tail of the first body, once that has ended.
    tail: Option<CallTail>,
    /// The end of the server's total timeout, if the stream answers a request.
    deadline: Option<Mono>,
    opened: Mono,
    pause: Duration,
    failures: u32,
}

/// The job has its own task, because it must not hold a turn while the stream waits for its client.
fn push_on_pool(host: &runtime::Host, mut relay: StreamRelay, read: Bytes) -> RelayJob {
    let push = move || {
        let mut events = Vec::new();
        relay.push(&read, |event| events.push(event));
        (relay, events)
    };
    let own = host.clone();
    let task = host.spawn("mcp-event", async move { own.compute_for_request(push).await }).abort_on_drop();
    Box::pin(async move { task.await.ok()?.ok() })
}

impl ServerStream {
    /// The stream of a response that has started.
    pub(super) fn of_response(link: &ServerLink, body: UpstreamBody, relay: StreamRelay) -> Self {
        Self::new(link, Connection::Open(Box::new(body)), relay, true)
    }

    /// The stream that `request` opens.
    pub(super) fn requested(
        link: &ServerLink,
        request: UpstreamRequest,
        relay: StreamRelay,
        is_response: bool,
    ) -> Self {
        Self::new(link, open(link.clone(), request, Duration::ZERO), relay, is_response)
    }

    fn new(link: &ServerLink, connection: Connection, relay: StreamRelay, is_response: bool) -> Self {
        let snapshot = link.mcp.node.snapshots.load();
        let opened = link.mcp.node.host.now();
        let total_ms =
            snapshot.catalog().models.get(link.server.as_str()).map_or(0, |model| model.timeouts.total_ms);
        let deadline = is_response.then(|| opened + Duration::from_millis(total_ms.into()));
        Self {
            connection,
            relay: Some(relay),
            job: None,
            unparsed: 0,
            pending: VecDeque::new(),
            position: None,
            outcome: None,
            tail: None,
            deadline,
            opened,
            pause: RECONNECT_PAUSE.first,
            failures: 0,
        }
    }

    /// Waits for the head of the server's response. Cancel safe.
    pub(super) async fn connect(&mut self) {
        if let Connection::Opening(opening) = &mut self.connection {
            self.connection = opening.await;
        }
    }

    /// The next event with a message. Cancel safe.
    pub(super) async fn next(&mut self, link: &ServerLink) -> Option<Bytes> {
        let host = &link.mcp.node.host;
        while self.pending.is_empty() && self.outcome.is_none() {
            if let Some(job) = &mut self.job {
                let (relay, events) = job.await.unzip();
                (self.job, self.relay) = (None, relay);
                for event in events.unwrap_or_else(|| vec![RelayEvent::Finished(Outcome::Unknown)]) {
                    self.on_event(link, event);
                }
                continue;
            }
            // The first body has the server's timeouts already.
            let read = match self.deadline.filter(|_deadline| self.tail.is_some()) {
                Some(deadline) => host.timeout(deadline.since(host.now()), self.read()).await.ok().flatten(),
                None => self.read().await,
            };
            if read.is_none() && self.reconnect(link).is_some() {
                continue;
            }
            let mut relay = self.relay.take()?;
            self.unparsed += read.as_ref().map_or(0, Bytes::len);
            match read {
                Some(read) if self.unparsed > runtime::MAX_INLINE_BYTES => {
                    self.job = Some(push_on_pool(host, relay, read));
                }
                Some(read) => {
                    relay.push(&read, |event| self.on_event(link, event));
                    self.relay = Some(relay);
                }
                None => relay.finish(|event| self.on_event(link, event)),
            }
        }
        self.pending.pop_front()
    }

    fn on_event(&mut self, link: &ServerLink, event: RelayEvent) {
        self.unparsed = 0;
        match event {
            RelayEvent::ToClient(event) => {
                let event = event.to_bytes();
                if event.starts_with(b"id:") {
                    self.position = None;
                }
                self.pending.extend(Some(event).filter(|event| !event.starts_with(b":")));
            }
            RelayEvent::Position(event) => self.position = Some(event),
            RelayEvent::ToServer(request) => drop(link.notify(request)),
            RelayEvent::ListChanged(_kind) => link.mcp.request_refresh(&link.server),
            RelayEvent::Finished(outcome) => self.outcome = Some(outcome),
        }
    }

    /// The bytes for a client whose stream is idle.
    pub(super) fn keep_alive(&mut self) -> Bytes {
        self.position.take().unwrap_or(KEEP_ALIVE)
    }

    /// The request's outcome, once its last event has been taken.
    pub(super) fn outcome(&self) -> Option<Outcome> {
        self.outcome.filter(|_| self.pending.is_empty())
    }

    /// Waits briefly for the end of the stream, and returns the tail of the request that started it.
    pub(super) async fn finish(&mut self, link: &ServerLink) -> CallTail {
        match (self.tail.take(), &mut self.connection) {
            (Some(tail), _) => tail,
            (None, Connection::Open(body)) => {
                let _ended_or_late = link.mcp.node.host.timeout(END_TIMEOUT, body.next()).await;
                body.tail()
            }
            (None, _) => CallTail::without_usage(ledger::Outcome::Cut, None, true, Vec::new()),
        }
    }

    async fn read(&mut self) -> Option<Bytes> {
        self.connect().await;
        if let Connection::Open(body) = &mut self.connection { body.next().await } else { None }
    }

    /// Starts the next connection; `None` if the stream is over.
    fn reconnect(&mut self, link: &ServerLink) -> Option<()> {
        let now = link.mcp.node.host.now();
        match &self.connection {
            Connection::Open(body) => {
                self.tail.get_or_insert_with(|| body.tail());
                self.failures = 0;
            }
            Connection::Failed => self.failures = self.failures.saturating_add(1),
            Connection::Opening(_) | Connection::Refused => return None,
        }
        let has_timed_out = matches!(
            self.tail.as_ref().and_then(|tail| tail.code),
            Some(Code::UpstreamTimeout | Code::DeadlineExceeded)
        );
        if self
            .deadline
            .is_some_and(|deadline| now >= deadline || has_timed_out || self.failures >= MAX_FAILURES)
        {
            return None;
        }
        let (request, asked) = self.relay.as_mut()?.resumption()?;
        let own =
            if now.since(self.opened) > RECONNECT_PAUSE.cap { RECONNECT_PAUSE.first } else { self.pause };
        let pause = asked.filter(|asked| self.failures == 0 || *asked > own).unwrap_or(own);
        (self.pause, self.opened) = (RECONNECT_PAUSE.after(pause), now + pause);
        self.connection = open(link.clone(), request, pause);
        Some(())
    }
}

impl fmt::Debug for ServerStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerStream").field("outcome", &self.outcome).finish_non_exhaustive()
    }
}

fn open(link: ServerLink, request: UpstreamRequest, pause: Duration) -> Connection {
    Connection::Opening(Box::pin(async move {
        link.mcp.node.host.sleep(pause).await;
        let status = match link.send(&request).await {
            Ok((response, _path)) if response.status == 200 && is_event_stream(&response.headers) => {
                return Connection::Open(Box::new(response.body));
            }
            Ok((response, _path)) => Some(response.status),
            Err(failed) if failed.failure.code == Code::Forbidden => return Connection::Refused,
            Err(failed) => failed.failure.upstream_status,
        };
        if matches!(status, None | Some(409 | 429 | 502..=504)) {
            Connection::Failed
        } else {
            Connection::Refused
        }
    }))
}
