//! The HTTP/2 connections to one server. A call takes a free stream, or waits for a connection that is being opened
//! and has room for it, or opens another.

use std::time::Duration;

use base::Mono;
use tokio::sync::watch;

use crate::transport::http2::{Http2Connection, Http2Stream};

/// Maximum connections per server. When all are full, calls wait for a stream of the least loaded one.
const MAX_CONNECTIONS: usize = 128;

/// A server is distant if connecting to it takes this long.
const DISTANT_CONNECT_TIME: Duration = Duration::from_millis(50);

/// The HTTP/2 connections to a server: the one with large windows, then the others from the oldest.
#[derive(Default)]
pub(super) struct MultiplexedPool {
    connections: Vec<Http2Connection>,
    dials: Vec<PendingDial>,
    /// The stream limit of the last connection that was full.
    stream_limit: Option<usize>,
}

/// A connection that is being opened.
struct PendingDial {
    /// The number of further calls that it is expected to have streams for.
    spare_streams: usize,
    /// Closed when the dial ends, with any result.
    ended: watch::Receiver<()>,
}

/// What a call without a free stream does.
pub(super) enum DialPlan {
    /// Opens a connection, and drops the sender when that has ended.
    Dial { notify: Option<watch::Sender<()>>, expected_streams: Option<usize> },
    /// Waits until the channel closes, then looks for a free stream again.
    Wait(watch::Receiver<()>),
    /// Uses this stream, because no further connection is allowed.
    Queue(Http2Stream),
}

impl MultiplexedPool {
    pub(super) const fn len(&self) -> usize {
        self.connections.len()
    }

    /// Drops closed, retired and expired connections.
    pub(super) fn sweep(&mut self, now: Mono, idle_timeout: Duration) {
        self.connections.retain(|connection| connection.is_usable(now, idle_timeout));
    }

    /// Takes a stream of the first connection that has one free, so that surplus connections expire.
    pub(super) fn free_stream(&mut self, now: Mono, idle_timeout: Duration) -> Option<Http2Stream> {
        for connection in self.connections.iter().filter(|connection| connection.is_usable(now, idle_timeout))
        {
            let limit = connection.max_streams();
            if connection.has_room(limit) {
                return Some(connection.stream());
            }
            self.stream_limit = Some(limit.max(1));
        }
        None
    }

    pub(super) fn plan_dial(&mut self, now: Mono, idle_timeout: Duration) -> DialPlan {
        self.sweep(now, idle_timeout);
        self.dials.retain(|dial| dial.ended.has_changed().is_ok());
        if let Some(dial) = self.dials.iter_mut().find(|dial| dial.spare_streams > 0) {
            dial.spare_streams -= 1;
            return DialPlan::Wait(dial.ended.clone());
        }
        if self.connections.len() + self.dials.len() >= MAX_CONNECTIONS {
            // Choosing before the dials have ended would put all waiting calls on the few connections that are open.
            if let Some(dial) = self.dials.last() {
                return DialPlan::Wait(dial.ended.clone());
            }
            if let Some(least_loaded) = self.connections.iter().min_by_key(|connection| connection.calls()) {
                return DialPlan::Queue(least_loaded.stream());
            }
        }
        // Until a connection was full, the server may speak HTTP/1.1, where a call cannot share another's connection.
        let notify = self.stream_limit.map(|limit| {
            let (notify, ended) = watch::channel(());
            self.dials.push(PendingDial { spare_streams: limit - 1, ended });
            notify
        });
        DialPlan::Dial { notify, expected_streams: self.stream_limit }
    }

    /// Whether a new connection gets large windows. A distant server has one such connection, which bounds their memory.
    pub(super) fn needs_large_windows(&self, connect_time: Duration) -> bool {
        connect_time >= DISTANT_CONNECT_TIME
            && !self.connections.iter().any(Http2Connection::has_large_windows)
    }

    /// Adds a new connection. Beyond the limit, it serves only the call that opened it.
    pub(super) fn add(&mut self, connection: &Http2Connection) {
        if self.connections.len() < MAX_CONNECTIONS {
            let place = if connection.has_large_windows() { 0 } else { self.connections.len() };
            self.connections.insert(place, connection.clone());
        }
    }

    /// Records that the server chose HTTP/1.1 for a new connection.
    pub(super) const fn forget_stream_limit(&mut self) {
        self.stream_limit = None;
    }
}
