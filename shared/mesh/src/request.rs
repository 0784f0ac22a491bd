//! Sends and serves the exchanges that [`wire::exchange`] declares.
//!
//! [`PeerLinks::request`] and [`serve`] handle a whole exchange. The other functions are their steps, for an exchange
//! that has further frames or needs a particular connection; their callers set the timeout.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::control::NodeAddr;
use wire::exchange::Exchange;
use wire::frame::FrameKind;

use crate::{FrameReceiver, FrameSender, MeshConnection, MeshError, PeerLinks};

impl PeerLinks {
    /// Sends a request to `node` and waits for the reply. `timeout` includes the dial.
    ///
    /// # Errors
    /// [`MeshError::TimedOut`], or as [`Self::connect`] and [`MeshConnection::send_request`].
    pub async fn request<Request: Serialize, Reply: DeserializeOwned>(
        &self,
        node: &NodeAddr,
        exchange: &Exchange<Request, Reply>,
        request: &Request,
        timeout: Duration,
    ) -> Result<Reply, MeshError> {
        let exchanging = async { self.connect(node).await?.send_request(exchange, request).await };
        match self.endpoint().host().timeout(timeout, Box::pin(exchanging)).await {
            Ok(result) => result.map(|(reply, _rest)| reply),
            Err(runtime::Elapsed) => Err(MeshError::TimedOut),
        }
    }
}

impl MeshConnection {
    /// Sends a request and waits for the reply. Also returns the receiver of the frames that follow it.
    ///
    /// # Errors
    /// As [`Self::open_request`] and [`FrameReceiver::receive_reply`].
    pub async fn send_request<Request: Serialize, Reply: DeserializeOwned>(
        &self,
        exchange: &Exchange<Request, Reply>,
        request: &Request,
    ) -> Result<(Reply, FrameReceiver), MeshError> {
        let (mut sender, mut receiver) = self.open_request(exchange, request).await?;
        sender.finish()?;
        Ok((receiver.receive_reply(exchange).await?, receiver))
    }

    /// Opens a stream and sends a request on it. The stream stays open in both directions.
    ///
    /// # Errors
    /// [`MeshError`] if the mesh's format level lacks the exchange, the request is too large or the connection ended.
    pub async fn open_request<Request: Serialize, Reply>(
        &self,
        exchange: &Exchange<Request, Reply>,
        request: &Request,
    ) -> Result<(FrameSender, FrameReceiver), MeshError> {
        let (mut sender, receiver) = self.open(exchange.purpose).await?;
        sender.send(FrameKind::RPC_REQUEST, request).await?;
        Ok((sender, receiver))
    }
}

/// Serves one exchange on an accepted stream. If `handle` returns `None`, the stream is reset without a reply.
///
/// # Errors
/// [`MeshError`] if the request is malformed, the reply is too large or the stream ended.
pub async fn serve<Request: DeserializeOwned, Reply: Serialize, Handling: Future<Output = Option<Reply>>>(
    exchange: &Exchange<Request, Reply>,
    mut sender: FrameSender,
    mut receiver: FrameReceiver,
    handle: impl FnOnce(Request) -> Handling,
) -> Result<(), MeshError> {
    let request = receiver.receive_request(exchange).await?;
    let Some(reply) = handle(request).await else { return Ok(()) };
    sender.send_reply(exchange, &reply).await?;
    sender.finish()
}

impl FrameReceiver {
    /// Receives the request of an exchange.
    ///
    /// # Errors
    /// As [`Self::expect`].
    pub async fn receive_request<Request: DeserializeOwned, Reply>(
        &mut self,
        _exchange: &Exchange<Request, Reply>,
    ) -> Result<Request, MeshError> {
        self.expect(FrameKind::RPC_REQUEST).await
    }

    /// Receives the reply of an exchange.
    ///
    /// # Errors
    /// As [`Self::expect`].
    pub async fn receive_reply<Request, Reply: DeserializeOwned>(
        &mut self,
        _exchange: &Exchange<Request, Reply>,
    ) -> Result<Reply, MeshError> {
        self.expect(FrameKind::RPC_REPLY).await
    }
}

impl FrameSender {
    /// Sends the reply of an exchange, and leaves the stream open.
    ///
    /// # Errors
    /// As [`Self::send`].
    pub async fn send_reply<Request, Reply: Serialize>(
        &mut self,
        _exchange: &Exchange<Request, Reply>,
        reply: &Reply,
    ) -> Result<(), MeshError> {
        self.send(FrameKind::RPC_REPLY, reply).await
    }
}
