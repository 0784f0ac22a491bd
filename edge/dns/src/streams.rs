//! DNS over TCP (RFC 7766): any number of queries on a connection, answered in order.
//!
//! Connections are bounded, and the oldest gives way to a new one, so that holding them open shuts nobody out.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use runtime::{ByteStream, Host, Listener};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use zone::{Asker, Transport};

use crate::responder::Responder;

/// A connection ends when so many came after it at its address.
pub(crate) const CONNECTIONS: usize = 512;

/// For a query to come and its answer to go.
const PATIENCE: Duration = Duration::from_secs(10);

/// Bytes of a query at most: the longest name and ample options.
const LONGEST: u16 = 4_096;

/// After the network refused to accept, such as when no descriptor is left.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn serve(host: Host, listener: Box<dyn Listener>, responder: Arc<Responder>) {
    let mut newest = VecDeque::with_capacity(CONNECTIONS);
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                let asker = Asker { address: peer.ip(), transport: Transport::Stream };
                let serving = converse(host.clone(), stream, asker, Arc::clone(&responder));
                newest.truncate(CONNECTIONS - 1);
                newest.push_front(host.spawn("dns-connection", serving).bound());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a DNS connection");
                host.sleep(PAUSE).await;
            }
        }
    }
}

async fn converse(host: Host, mut stream: ByteStream, asker: Asker, responder: Arc<Responder>) {
    while let Ok(Ok(())) = host.timeout(PATIENCE, exchange(&mut stream, asker, &responder)).await {}
}

async fn exchange(stream: &mut ByteStream, asker: Asker, responder: &Responder) -> io::Result<()> {
    let len = stream.read_u16().await?;
    if len > LONGEST {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let (mut query, mut out) = (vec![0; len.into()], Vec::new());
    stream.read_exact(&mut query).await?;
    let answer = responder.answer(&query, asker, &mut out).ok_or(io::ErrorKind::InvalidData)?;
    let len = u16::try_from(answer.len()).map_err(io::Error::other)?;
    stream.write_all(&[&len.to_be_bytes(), answer].concat()).await
}
