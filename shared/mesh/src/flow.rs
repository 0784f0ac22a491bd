//! Flow control whose stream windows follow the bandwidth-delay product, within a memory budget.
//!
//! quinn gives all streams of a connection the same, fixed window. Between nodes that support it, that window is only an
//! upper bound, and a sender keeps to the limits that the receiver grants on a unidirectional stream. Every stream has
//! [`BASE_WINDOW`] whatever the others hold, so stalled readers block no other stream.

mod receive;
mod send;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use runtime::{AbortOnDrop, Host, Lock};
use tokio::sync::Notify;

use crate::transport::PROTOCOL;
use send::SendLimits;

pub(crate) use receive::{GrantingReader, WindowBudget};
pub(crate) use send::SendCredit;

/// The bytes in flight or unread that every stream may have.
pub(crate) const BASE_WINDOW: u64 = 256 << 10;
/// The largest window of a stream, in bytes: 250 ms at 500 Mbit/s.
pub(crate) const MAX_WINDOW: u64 = 16 << 20;
/// The bytes that a node grants beyond the base windows, over all its connections of one purpose.
pub(crate) const WINDOW_BUDGET: u64 = 128 << 20;
/// The bytes that all streams of a connection may have sent ahead of their grants.
pub(crate) const ADVANCE_BUDGET: u64 = 8 << 20;
/// The bytes read between two grants. A shorter stream causes none.
const GRANT_INTERVAL: u64 = BASE_WINDOW / 4;

/// The flow control of one connection. Its task ends when the connection's handles and streams have been dropped.
#[derive(Debug)]
pub(crate) struct FlowControl {
    host: Host,
    quinn: quinn::Connection,
    budget: Arc<WindowBudget>,
    grants: Arc<Grants>,
    _exchange: AbortOnDrop<()>,
}

/// The grants of both directions. On the wire, a grant is a stream's id and the offset up to which it may be written, as
/// two big-endian `u64`. It replaces the stream's earlier grants.
#[derive(Debug, Default)]
struct Grants {
    received: Lock<SendLimits>,
    unsent: Lock<BTreeMap<u64, u64>>,
    has_unsent: Notify,
}

impl FlowControl {
    pub(crate) fn start(host: &Host, quinn: &quinn::Connection, budget: Arc<WindowBudget>) -> Arc<Self> {
        let grants = Arc::<Grants>::default();
        let exchange = host.spawn("mesh-grants", Arc::clone(&grants).exchange(quinn.clone())).abort_on_drop();
        Arc::new(Self { host: host.clone(), quinn: quinn.clone(), budget, grants, _exchange: exchange })
    }

    /// Expires the records of ended streams.
    pub(crate) fn tick(&self) {
        self.grants.received.lock().expire(self.host.now());
    }

    fn grant(&self, stream: u64, limit: u64) {
        self.grants.unsent.lock().insert(stream, limit);
        self.grants.has_unsent.notify_one();
    }
}

impl Grants {
    async fn exchange(self: Arc<Self>, quinn: quinn::Connection) {
        tokio::select! {
            biased;
            _ended = self.receive_all(&quinn) => {}
            _ended = self.send_all(&quinn) => {}
        }
        if quinn.close_reason().is_none() {
            quinn.close(PROTOCOL, b"the stream of flow-control grants ended");
        }
    }

    async fn receive_all(&self, quinn: &quinn::Connection) -> Option<()> {
        let mut stream = quinn.accept_uni().await.ok()?;
        loop {
            let mut grant = [[0; 8]; 2];
            stream.read_exact(grant.as_flattened_mut()).await.ok()?;
            let [id, limit] = grant.map(u64::from_be_bytes);
            self.received.lock().set_limit(id, limit);
        }
    }

    async fn send_all(&self, quinn: &quinn::Connection) -> Option<()> {
        // The acceptor's first unidirectional stream must be its welcome.
        self.has_unsent.notified().await;
        let mut stream = quinn.open_uni().await.ok()?;
        stream.set_priority(i32::MAX).ok()?;
        loop {
            let unsent = std::mem::take(&mut *self.unsent.lock());
            let bytes: Vec<u8> =
                unsent.into_iter().flat_map(<[u64; 2]>::from).flat_map(u64::to_be_bytes).collect();
            stream.write_all(&bytes).await.ok()?;
            self.has_unsent.notified().await;
        }
    }
}

/// The chunks behind a gap, by offset. quinn delivers each byte once, so they do not overlap. quinn could order them
/// itself, but closes the connection when a stream has more than 1,024 gaps, which heavy loss causes in a window of several
/// megabytes.
#[derive(Debug, Default)]
struct ReorderBuffer {
    offset: u64,
    early: BTreeMap<u64, Bytes>,
}

impl ReorderBuffer {
    /// The number of bytes that have been returned.
    const fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns `chunk` if it is the next one, and keeps it otherwise.
    fn push(&mut self, offset: u64, chunk: Bytes) -> Option<Bytes> {
        if offset != self.offset {
            self.early.insert(offset, chunk);
            return None;
        }
        self.offset += chunk.len() as u64;
        Some(chunk)
    }

    /// Returns the next chunk, if it arrived early.
    fn pop(&mut self) -> Option<Bytes> {
        let chunk = self.early.remove(&self.offset)?;
        self.push(self.offset, chunk)
    }
}
