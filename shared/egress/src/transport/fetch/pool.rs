//! Idle connections of auxiliary HTTP calls.

use std::time::Duration;

use runtime::{Host, Lock};

use crate::Origin;
use crate::transport::connection::{Http1Connection, UpstreamConnection};
use crate::transport::http2::Http2Connection;

/// The most idle connections of a [`FetchPool`].
const MAX_IDLE: usize = 256;
/// Applies if the server announces no idle timeout.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Idle connections to a few servers, most recently used last. Each carries one request at a time.
#[derive(Default)]
pub struct FetchPool(Lock<Vec<(Origin, IdleConnection)>>);

/// A connection between two requests.
enum IdleConnection {
    Http1(Box<Http1Connection>),
    Http2(Http2Connection),
}

impl FetchPool {
    pub(super) fn take(&self, host: &Host, origin: &Origin) -> Option<UpstreamConnection> {
        let now = host.now();
        let mut idle = self.0.lock();
        loop {
            let newest = idle.iter().rposition(|(server, _connection)| server == origin)?;
            let usable = match idle.remove(newest).1 {
                IdleConnection::Http1(mut one) => {
                    one.is_usable(now, IDLE_TIMEOUT).then_some(UpstreamConnection::Http1(one))
                }
                IdleConnection::Http2(one) => {
                    one.is_usable(now, IDLE_TIMEOUT).then(|| UpstreamConnection::Http2(one.stream()))
                }
            };
            if usable.is_some() {
                return usable;
            }
        }
    }

    pub(super) fn put(&self, host: &Host, origin: &Origin, connection: UpstreamConnection) {
        let multiplexed = match &connection {
            UpstreamConnection::Http2(stream) => Some(IdleConnection::Http2(stream.connection.clone())),
            UpstreamConnection::Http1(_) => None,
        };
        let Some(connection) = connection.release(host.now()).map(IdleConnection::Http1).or(multiplexed)
        else {
            return;
        };
        let mut idle = self.0.lock();
        if idle.len() >= MAX_IDLE {
            idle.remove(0);
        }
        idle.push((origin.clone(), connection));
    }
}

impl std::fmt::Debug for FetchPool {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "FetchPool({})", self.0.lock().len())
    }
}
