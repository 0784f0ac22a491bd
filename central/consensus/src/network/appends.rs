//! Pipelined appends: requests are sent as they are produced and responses arrive in the same order, without waiting
//! for each other. Stop-and-wait would cost a round trip per request.

use std::time::Duration;

use base::Mono;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt as _};
use mesh::{FrameReceiver, FrameSender, MeshError};
use openraft::RPCTypes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, StreamAppendResult};
use runtime::Elapsed;
use wire::frame::FrameKind;

use super::{RaftClient, RaftRpcError, remote_error, unreachable};
use crate::protocol::{RaftRequest, RaftResponse};
use crate::types::Types;

/// Maximum number of requests without a response.
const MAX_IN_FLIGHT: usize = 64;

type AppendReply = StreamAppendResult<Types>;

/// One stream of pipelined append requests to a peer.
struct AppendSession<'s, S> {
    peer: &'s RaftClient,
    open_timeout: Duration,
    /// Opened lazily for the first request. openraft backs off while it builds the request after a failure, so a stream
    /// that failed before polling for a request would be retried in a tight loop.
    stream: Option<(FrameSender, FrameReceiver)>,
    input: S,
    input_ended: bool,
    in_flight: usize,
    /// When the oldest pending request was sent, or the last response arrived.
    waiting_since: Mono,
}

/// The next event of an append session: a request to send, the end of the requests, or a response.
enum AppendStep {
    Send(Option<AppendEntriesRequest<Types>>),
    Response(Result<RaftResponse<AppendReply>, MeshError>),
}

/// Streams the responses to the requests of `input`. Ends after the last response or the first error.
pub(super) fn stream<'s, S>(
    peer: &'s RaftClient,
    open_timeout: Duration,
    input: S,
) -> BoxStream<'s, Result<AppendResult<Types>, RaftRpcError>>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    let waiting_since = peer.network.host.now();
    let session = AppendSession {
        peer,
        open_timeout,
        stream: None,
        input,
        input_ended: false,
        in_flight: 0,
        waiting_since,
    };
    Box::pin(stream::unfold(Some(session), |session| async {
        let mut session = session?;
        match session.next().await {
            Ok(Some(reply)) => {
                // A rejection ends the session and invalidates the requests sent after it.
                let going_on = reply.is_ok().then_some(session);
                Some((Ok(reply.map_err(AppendError::from)), going_on))
            }
            Ok(None) => None,
            Err(error) => Some((Err(error), None)),
        }
    }))
}

impl<S> AppendSession<'_, S>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    async fn next(&mut self) -> Result<Option<AppendReply>, RaftRpcError> {
        loop {
            if self.input_ended && self.in_flight == 0 {
                return Ok(None);
            }
            match self.step().await? {
                AppendStep::Send(Some(request)) => self.send(&request).await?,
                AppendStep::Send(None) => {
                    self.input_ended = true;
                    if let Some((sender, _)) = &mut self.stream {
                        sender.finish().map_err(|error| unreachable(&error))?;
                    }
                }
                AppendStep::Response(response) => {
                    self.in_flight = self.in_flight.saturating_sub(1);
                    self.waiting_since = self.peer.network.host.now();
                    let reply = response.map_err(|error| unreachable(&error))?;
                    return reply.map(Some).map_err(remote_error);
                }
            }
        }
    }

    /// Waits for the next request or response. The stream is read even when no response is due, to detect that it has
    /// died.
    async fn step(&mut self) -> Result<AppendStep, RaftRpcError> {
        let may_send = !self.input_ended && self.in_flight < MAX_IN_FLIGHT;
        let input = &mut self.input;
        let Some((_, receiver)) = &mut self.stream else {
            return Ok(AppendStep::Send(input.next().await));
        };
        let either = async {
            tokio::select! {
                biased;
                response = receiver.expect::<RaftResponse<AppendReply>>(FrameKind::RPC_REPLY) => AppendStep::Response(response),
                request = input.next(), if may_send => AppendStep::Send(request),
            }
        };
        if self.in_flight == 0 {
            return Ok(either.await);
        }
        let timeout = self.peer.class.append_timeout();
        let remaining = (self.waiting_since + timeout).since(self.peer.network.host.now());
        let step = self.peer.network.host.timeout(remaining, either).await;
        step.map_err(|Elapsed| self.peer.timeout_error(RPCTypes::AppendEntries, timeout))
    }

    async fn send(&mut self, request: &AppendEntriesRequest<Types>) -> Result<(), RaftRpcError> {
        if self.in_flight == 0 {
            self.waiting_since = self.peer.network.host.now();
        }
        self.in_flight += 1;
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                let opening = self.peer.open(RaftRequest::Appends);
                let opened =
                    self.peer.with_timeout(self.open_timeout, RPCTypes::AppendEntries, opening).await?;
                self.stream.insert(opened)
            }
        };
        let sending = stream.0.send(FrameKind::RPC_REQUEST, request);
        self.peer.with_timeout(self.peer.class.append_timeout(), RPCTypes::AppendEntries, sending).await
    }
}
