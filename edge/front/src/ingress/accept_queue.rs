//! Starts to serve new connections only as fast as the node's [`CpuGate`]s allow, and fairly among clients.
//!
//! The kernel's backlog is first in, first out, so one client's flood would keep all others out. A listener therefore accepts
//! at once, and the connection waits here, before its TLS handshake or its HTTP parser takes processor time.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use egress::CpuGate;
use runtime::{Host, Lock, StopToken};
use tokio::sync::{Notify, oneshot};

use super::headers::{AZURE_KEY_HEADER, GATEWAY_KEY, KEY_HEADERS};

/// A listener starts a batch at least this often. One with fewer connections, such as that of health checks, never waits.
const MAX_BATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The connections of busy clients in a batch. A client is busy if it has more than this many waiting, and otherwise quiet.
const BUSY_BATCH: usize = CpuGate::CONNECTION_BATCH as usize;
/// The connections of quiet clients in a batch.
const QUIET_BATCH: usize = 256;
/// After its oldest connection has waited this long, a client's newest is first.
const LIFO_AFTER: Duration = Duration::from_secs(1);
/// A full queue closes no connection earlier. Its client would only open the next.
const MIN_WAIT: Duration = Duration::from_secs(3);
/// A new connection closes those of its client that have waited this long.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The interval at which a listener with a full queue looks for room.
const FULL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A hash of all that is known of a connection's sender before its first request is parsed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct ClientId(u64);

impl ClientId {
    /// The credential in `cleartext` tells apart the clients of a proxy that ends TLS. It is not verified.
    fn new(address: Option<IpAddr>, cleartext: &[u8]) -> Self {
        let mut hasher = DefaultHasher::new();
        address.hash(&mut hasher);
        for line in cleartext.split(|byte| *byte == b'\n').take_while(|line| !line.trim_ascii().is_empty()) {
            let name = line.split(|byte| *byte == b':').next().unwrap_or_default();
            if KEY_HEADERS
                .iter()
                .chain(&["authorization", AZURE_KEY_HEADER, GATEWAY_KEY])
                .any(|key| name.eq_ignore_ascii_case(key.as_bytes()))
            {
                line.hash(&mut hasher);
            }
        }
        Self(hasher.finish())
    }
}

/// The new connections of one listener.
#[derive(Debug)]
pub(super) struct AcceptQueue {
    host: Host,
    gates: [Arc<CpuGate>; 2],
    capacity: usize,
    backlog: Lock<Backlog>,
    exhausted: Notify,
}

impl AcceptQueue {
    /// The queue takes at most a quarter of the node's `connections`, and half of its open files.
    pub(super) fn new(host: &Host, gates: [Arc<CpuGate>; 2], connections: u32) -> Self {
        let files = usize::try_from(runtime::open_files::hard_limit()).unwrap_or(usize::MAX);
        Self {
            host: host.clone(),
            gates,
            capacity: (connections as usize / 4).min(files / 2).max(1),
            backlog: Lock::new(Backlog { credits: BUSY_BATCH, ..Backlog::default() }),
            exhausted: Notify::new(),
        }
    }

    /// Waits for the turn of a connection that began with `cleartext`. Returns false if it is shed. Cancel safe.
    pub(super) async fn wait(&self, address: Option<IpAddr>, cleartext: &[u8], stop: &StopToken) -> bool {
        let turn = {
            let mut backlog = self.backlog.lock();
            if backlog.credits > 0 {
                backlog.credits -= 1;
                if backlog.credits == 0 {
                    self.exhausted.notify_one();
                }
                return true;
            }
            backlog.push(ClientId::new(address, cleartext), self.host.now())
        };
        tokio::select! {
            biased;
            started = turn => started.is_ok(),
            // A flood would delay the shutdown.
            () = stop.requested() => !self.is_backlogged(),
        }
    }

    /// Returns when the listener may accept another connection. Cancel safe.
    pub(super) async fn wait_for_room(&self) {
        while !self.backlog.lock().make_room(self.capacity, self.host.now()) {
            self.host.sleep(FULL_POLL_INTERVAL).await;
        }
        if self.is_backlogged() {
            for gate in &self.gates {
                gate.wait_to_accept().await;
            }
        }
    }

    /// Whether more connections wait than a batch can start.
    pub(super) fn is_backlogged(&self) -> bool {
        self.backlog.lock().len > QUIET_BATCH
    }

    /// Starts batches of connections until it is dropped.
    pub(super) async fn run(self: Arc<Self>) {
        loop {
            let due = self.host.now() + MAX_BATCH_INTERVAL;
            while self.backlog.lock().credits > 0 {
                self.exhausted.notified().await;
            }
            for gate in &self.gates {
                let _in_time = self.host.timeout(due.since(self.host.now()), gate.wait_for_batch()).await;
            }
            self.backlog.lock().start_batch(self.host.now());
        }
    }
}

/// A waiting connection. Dropping it closes the connection.
#[derive(Debug)]
struct Waiter {
    since: Mono,
    start: oneshot::Sender<()>,
}

#[derive(Debug, Default)]
struct Backlog {
    /// The connections that may start before the next batch. None waits while there are credits.
    credits: usize,
    /// Oldest first; no queue is empty.
    by_client: BTreeMap<ClientId, VecDeque<Waiter>>,
    len: usize,
    next_quiet: ClientId,
    next_busy: ClientId,
}

impl Backlog {
    fn push(&mut self, client: ClientId, now: Mono) -> oneshot::Receiver<()> {
        while self.pop_oldest(client, MAX_WAIT, now).is_some() {}
        let (start, turn) = oneshot::channel();
        self.by_client.entry(client).or_default().push_back(Waiter { since: now, start });
        self.len += 1;
        turn
    }

    /// Closes old connections of the client with the longest queue while the backlog is full. Returns whether there is room.
    fn make_room(&mut self, capacity: usize, now: Mono) -> bool {
        while self.len >= capacity {
            let longest = self.by_client.iter().max_by_key(|(_client, queue)| queue.len());
            let client = longest.map(|(client, _queue)| *client);
            if client.and_then(|client| self.pop_oldest(client, MIN_WAIT, now)).is_none() {
                return false;
            }
        }
        true
    }

    fn start_batch(&mut self, now: Mono) {
        self.next_quiet = self.start(self.next_quiet, QUIET_BATCH, |len| len <= BUSY_BATCH, now);
        self.next_busy = self.start(self.next_busy, BUSY_BATCH, |_len| true, now);
        self.credits = if self.len == 0 { BUSY_BATCH } else { 0 };
    }

    /// Starts up to `count` connections, by round robin from `next` among the clients whose queue's length `is_eligible`.
    /// Returns the place at which the round robin continues.
    fn start(
        &mut self,
        mut next: ClientId,
        count: usize,
        is_eligible: fn(usize) -> bool,
        now: Mono,
    ) -> ClientId {
        for _nth in 0..count {
            let mut clients = self.by_client.range(next..).chain(self.by_client.range(..next));
            let Some((&client, queue)) = clients.find(|(_client, queue)| is_eligible(queue.len())) else {
                break;
            };
            let is_late = queue.front().is_some_and(|oldest| now.since(oldest.since) >= LIFO_AFTER);
            if let Some(waiter) =
                self.pop(client, if is_late { VecDeque::pop_back } else { VecDeque::pop_front })
            {
                let _is_waiting = waiter.start.send(());
            }
            next = ClientId(client.0.wrapping_add(1));
        }
        next
    }

    fn pop_oldest(&mut self, client: ClientId, min_age: Duration, now: Mono) -> Option<Waiter> {
        let age = now.since(self.by_client.get(&client)?.front()?.since);
        if age >= min_age { self.pop(client, VecDeque::pop_front) } else { None }
    }

    fn pop(&mut self, client: ClientId, take: fn(&mut VecDeque<Waiter>) -> Option<Waiter>) -> Option<Waiter> {
        let queue = self.by_client.get_mut(&client)?;
        let waiter = take(queue)?;
        if queue.is_empty() {
            self.by_client.remove(&client);
        }
        self.len -= 1;
        Some(waiter)
    }
}

#[cfg(test)]
mod tests {
    use egress::ThreadPool;
    use telemetry::metrics::QueueMetrics;
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn connect(backlog: &mut Backlog, client: u64, count: usize, at: Duration) -> Vec<oneshot::Receiver<()>> {
        (0..count).map(|_nth| backlog.push(ClientId(client), Mono::ZERO + at)).collect()
    }

    fn count(turns: &mut [oneshot::Receiver<()>], state: &Result<(), TryRecvError>) -> usize {
        turns.iter_mut().map(oneshot::Receiver::try_recv).filter(|found| found == state).count()
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_passes_whole_and_another_key_at_its_address_does_not_wait_for_it() {
        let host = Host::real();
        let gates = [ThreadPool::Compute, ThreadPool::Async]
            .map(|pool| Arc::new(CpuGate::new(&host, pool, QueueMetrics::default())));
        let queue = Arc::new(AcceptQueue::new(&host, gates, 32_768));
        let order = Arc::new(Lock::new(Vec::new()));
        let connection = |key: &'static str| {
            let queue = Arc::clone(&queue);
            let order = Arc::clone(&order);
            host.spawn("connection", async move {
                let (_running, stop) = runtime::StopHandle::new();
                let head = format!("POST / HTTP/1.1\r\nAuthorization: Bearer {key}\r\n\r\n");
                assert!(queue.wait(None, head.as_bytes(), &stop).await);
                order.lock().push(key);
            })
        };
        let tasks: Vec<_> = std::iter::repeat_n("flood", 5_000).chain(["quiet"]).map(connection).collect();
        let _running = host.spawn("accept-queue", Arc::clone(&queue).run()).abort_on_drop();
        for task in tasks {
            task.await.unwrap();
        }
        let place = order.lock().iter().position(|key| *key == "quiet").unwrap();
        assert!(place < 100, "the quiet client was number {place}");
    }

    #[test]
    fn a_client_is_its_address_and_its_credential() {
        let id = |last: u8, head: &str| ClientId::new(Some([192, 0, 2, last].into()), head.as_bytes());
        let usual = id(1, "POST /a HTTP/1.1\r\nX-Api-Key: one\r\ncontent-length: 1\r\n\r\n");
        assert_eq!(usual, id(1, "GET /b HTTP/1.1\r\nX-Api-Key: one\r\n\r\nx-api-key: in the body"));
        assert_ne!(usual, id(1, "GET /b HTTP/1.1\r\nX-Api-Key: two\r\n\r\n"));
        assert_ne!(id(1, ""), id(2, ""));
    }

    #[test]
    fn quiet_clients_start_in_the_next_batch_and_busy_ones_take_turns() {
        let mut backlog = Backlog::default();
        let mut busy: Vec<_> =
            (0..32).map(|client| connect(&mut backlog, client, 100, Duration::ZERO)).collect();
        let mut quiet: Vec<_> =
            (32..132).flat_map(|client| connect(&mut backlog, client, 2, Duration::ZERO)).collect();
        backlog.start_batch(Mono::ZERO);
        assert_eq!(count(&mut quiet, &Ok(())), 200);
        backlog.start_batch(Mono::ZERO);
        assert!(busy.iter_mut().all(|turns| count(turns, &Ok(())) == 1));
    }

    #[test]
    fn a_lasting_flood_starts_its_newest_connections_and_loses_its_oldest() {
        let mut backlog = Backlog::default();
        let mut old = connect(&mut backlog, 1, 50, Duration::ZERO);
        let mut new = connect(&mut backlog, 1, 50, LIFO_AFTER);
        backlog.start_batch(Mono::ZERO + LIFO_AFTER);
        assert_eq!(count(&mut new, &Ok(())), BUSY_BATCH);
        let _newest = connect(&mut backlog, 1, 1, MAX_WAIT);
        assert_eq!((count(&mut old, &Err(TryRecvError::Closed)), backlog.len), (50, 51 - BUSY_BATCH));
    }

    #[test]
    fn a_full_queue_stops_the_listener_and_later_closes_a_connection_of_the_busiest_client() {
        let mut backlog = Backlog::default();
        let mut turns =
            [(1, 1), (2, 99)].map(|(client, count)| connect(&mut backlog, client, count, Duration::ZERO));
        assert!(!backlog.make_room(100, Mono::ZERO + MIN_WAIT / 2));
        assert!(backlog.make_room(100, Mono::ZERO + MIN_WAIT));
        assert_eq!(turns.each_mut().map(|turns| count(turns, &Err(TryRecvError::Closed))), [0, 1]);
    }
}
