//! The progress of a call that was cancelled before its response started, so that a request no upstream received is not
//! billed.

use std::time::Duration;

use base::Code;
use mesh::FrameReceiver;
use runtime::Host;
use tokio::sync::oneshot;
use wire::call::{CallTail, Hop};
use wire::frame::FrameKind;
use wire::ledger::Outcome;

use crate::UpstreamBody;
use crate::batching::BatchReply;

/// How long the peer has to send the tail of a cancelled call: its wait for usage plus a round trip. The call's hold
/// stays open that long.
pub(crate) const TAIL_TIMEOUT: Duration = Duration::from_secs(3);

/// How far a call got, reported to the code that dropped its future.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "every call starts as `Known`, which must not allocate")]
pub enum CallProgress {
    /// The tail is known locally.
    Known(CallTail),
    /// The serving node, or the call's batch, will report the tail shortly.
    Pending(Box<PendingTail>),
    /// The response had started. [`UpstreamBody::cancel`] returns its tail.
    Responding(Box<UpstreamBody>),
    /// There is no report. An upstream may have started processing.
    Unknown,
}

/// The tail that will follow for a cancelled call. Dropping this stops waiting for it.
#[derive(Debug)]
pub struct PendingTail {
    host: Host,
    source: TailSource,
}

/// The sender of a pending tail.
#[derive(Debug)]
enum TailSource {
    Peer(Box<FrameReceiver>),
    /// A batch that goes on for its other calls.
    Batch(oneshot::Receiver<BatchReply>),
}

impl CallProgress {
    /// The progress of a call that cannot have reached any upstream.
    pub const fn not_started() -> Self {
        Self::Known(cancelled_tail(false, Vec::new()))
    }
}

impl PendingTail {
    pub(crate) fn new(host: Host, receiver: FrameReceiver) -> Self {
        Self { host, source: TailSource::Peer(Box::new(receiver)) }
    }

    pub(crate) const fn of_batch(host: Host, reply: oneshot::Receiver<BatchReply>) -> Self {
        Self { host, source: TailSource::Batch(reply) }
    }

    /// Waits for the tail. Returns `None` if the peer sends none within [`TAIL_TIMEOUT`].
    pub async fn wait(self) -> Option<CallTail> {
        let receiving = async move {
            match self.source {
                TailSource::Peer(mut receiver) => read_tail(&mut receiver).await,
                TailSource::Batch(reply) => reply.await.ok().map(BatchReply::into_tail),
            }
        };
        let received = self.host.timeout(TAIL_TIMEOUT, receiving).await;
        // The call may have finished there before the cancellation arrived.
        Some(CallTail { outcome: Outcome::CallerGone, code: Some(Code::CallerGone), ..received.ok()?? })
    }
}

/// Builds the tail of a call whose client disconnected.
pub(crate) const fn cancelled_tail(reached_upstream: bool, hops: Vec<Hop>) -> CallTail {
    CallTail::without_usage(Outcome::CallerGone, Some(Code::CallerGone), reached_upstream, hops)
}

/// Discards frames up to the tail.
async fn read_tail(receiver: &mut FrameReceiver) -> Option<CallTail> {
    loop {
        let frame = receiver.recv().await.ok()??;
        if frame.kind == FrameKind::TAIL {
            return frame.decode().ok();
        }
    }
}
