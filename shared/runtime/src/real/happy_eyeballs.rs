//! Happy Eyeballs (RFC 8305): staggered connection attempts to the addresses of a name, so that a silent address does
//! not hide the others.

use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

/// The head start of each attempt (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Maximum addresses tried for one connection.
const MAX_ADDRESSES: usize = 16;

/// Returns the first connection that succeeds and drops the other attempts. If all fail, returns the last error.
pub(super) async fn connect<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    attempt: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let mut waiting = interleave(addresses);
    let mut running = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        running.extend(waiting.pop_front().map(&attempt));
        let ended = if waiting.is_empty() {
            Ok(running.next().await)
        } else {
            tokio::time::timeout(ATTEMPT_DELAY, running.next()).await
        };
        match ended {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_still_running) => {}
        }
    }
}

/// Alternates the address families, beginning with the one that the resolver put first (RFC 8305 §4).
fn interleave(addresses: Vec<SocketAddr>) -> VecDeque<SocketAddr> {
    let prefers_v6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (preferred, other): (Vec<_>, Vec<_>) =
        addresses.into_iter().partition(|at| at.is_ipv6() == prefers_v6);
    let pairs = (0..MAX_ADDRESSES).flat_map(|index| [preferred.get(index), other.get(index)]);
    pairs.flatten().copied().take(MAX_ADDRESSES).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Lock;

    const SILENT: u16 = 1;
    const REFUSING: u16 = 2;
    const SLOW: u16 = 3;

    /// Returns the winner, and the ports tried with their start times in milliseconds. No socket is opened.
    async fn race(addresses: &[&str]) -> (Result<u16, io::ErrorKind>, Vec<(u16, u128)>) {
        let begun = tokio::time::Instant::now();
        let tried = Lock::new(Vec::new());
        let attempt = |at: SocketAddr| {
            tried.lock().push((at.port(), begun.elapsed().as_millis()));
            async move {
                match at.port() {
                    SILENT => std::future::pending().await,
                    REFUSING => return Err(io::ErrorKind::ConnectionRefused.into()),
                    SLOW => tokio::time::sleep(Duration::from_secs(1)).await,
                    _other => {}
                }
                Ok(at.port())
            }
        };
        let won = connect(addresses.iter().map(|at| at.parse().unwrap()).collect(), attempt).await;
        (won.map_err(|error| error.kind()), tried.lock().clone())
    }

    #[tokio::test(start_paused = true)]
    async fn the_other_family_is_tried_after_one_silent_address() {
        let raced = race(&["[::1]:1", "[::1]:1", "127.0.0.1:80"]).await;
        assert_eq!(raced, (Ok(80), vec![(SILENT, 0), (80, 250)]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_starts_the_next_attempt_at_once_and_a_slow_attempt_can_still_win() {
        let raced = race(&["127.0.0.1:2", "127.0.0.1:3", "127.0.0.1:1"]).await;
        assert_eq!(raced, (Ok(SLOW), vec![(REFUSING, 0), (SLOW, 0), (SILENT, 250)]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_error_is_reported_when_no_address_connects() {
        assert_eq!(race(&["[::1]:2", "127.0.0.1:2"]).await.0, Err(io::ErrorKind::ConnectionRefused));
        assert_eq!(race(&[]).await.0, Err(io::ErrorKind::NotFound));
    }
}
