//! DNS over TCP (RFC 7766): any number of queries per connection, answered in order.
//!
//! Connections are limited, and a new one evicts the oldest, so holding connections open cannot lock out other clients.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use runtime::{ByteStream, Host, StreamListener};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use zone::{DnsTransport, QuerySource};

use crate::responder::DnsResponder;

/// A connection is closed once this many newer ones have been accepted on its listener.
pub(crate) const MAX_CONNECTIONS: usize = 512;

/// Timeout for receiving a query and sending its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum query size in bytes: enough for the longest name and ample options.
const MAX_QUERY_BYTES: u16 = 4_096;

/// Delay after a failed accept, such as when file descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

pub(crate) async fn serve(host: Host, listener: Box<dyn StreamListener>, responder: Arc<DnsResponder>) {
    let mut newest = VecDeque::with_capacity(MAX_CONNECTIONS);
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let source = QuerySource { address: peer.ip(), transport: DnsTransport::Stream };
                let serving = serve_connection(host.clone(), stream, source, Arc::clone(&responder));
                newest.truncate(MAX_CONNECTIONS - 1);
                newest.push_front(host.spawn("dns-connection", serving).abort_on_drop());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a DNS connection");
                host.sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

async fn serve_connection(
    host: Host,
    mut stream: ByteStream,
    source: QuerySource,
    responder: Arc<DnsResponder>,
) {
    while let Ok(Ok(())) = host.timeout(EXCHANGE_TIMEOUT, exchange(&mut stream, source, &responder)).await {}
}

async fn exchange(stream: &mut ByteStream, source: QuerySource, responder: &DnsResponder) -> io::Result<()> {
    let len = stream.read_u16().await?;
    if len > MAX_QUERY_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut query = vec![0; len.into()];
    let mut out = Vec::new();
    stream.read_exact(&mut query).await?;
    let answer = responder.answer(&query, source, &mut out).ok_or(io::ErrorKind::InvalidData)?;
    let len = u16::try_from(answer.len()).map_err(io::Error::other)?;
    stream.write_all(&[&len.to_be_bytes(), answer].concat()).await
}
