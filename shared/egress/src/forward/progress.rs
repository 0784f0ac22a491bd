//! The progress of a call that was cancelled before its response started, so that a request no upstream received is not
//! billed.

use std::time::Duration;

use base::Code;
use mesh::FrameReceiver;
use runtime::Host;
use wire::call::{CallTail, Hop};
use wire::frame::FrameKind;
use wire::ledger::Outcome;

use crate::UpstreamBody;

/// How long the peer has to send the tail of a cancelled call: its wait for usage plus a round trip. The call's hold
/// stays open that long.
pub(crate) const TAIL_TIMEOUT: Duration = Duration::from_secs(3);

/// How far a call got, reported to the code that dropped its future.
#[derive(Debug)]
pub enum CallProgress {
    /// The tail is known locally.
    Known(CallTail),
    /// The serving node will report the tail shortly.
    Pending(Box<PendingTail>),
    /// The response had started. [`UpstreamBody::cancel`] returns its tail.
    Responding(Box<UpstreamBody>),
    /// There is no report. An upstream may have started processing.
    Unknown,
}

/// The tail that another node will send for a cancelled call. Dropping this stops waiting for it.
#[derive(Debug)]
pub struct PendingTail {
    host: Host,
    receiver: FrameReceiver,
}

impl CallProgress {
    /// The progress of a call that cannot have reached any upstream.
    #[must_use]
    pub const fn not_started() -> Self {
        Self::Known(cancelled_tail(false, Vec::new()))
    }
}

impl PendingTail {
    pub(crate) const fn new(host: Host, receiver: FrameReceiver) -> Self {
        Self { host, receiver }
    }

    /// Waits for the tail. Returns `None` if the peer sends none within [`TAIL_TIMEOUT`], as older releases do.
    pub async fn wait(mut self) -> Option<CallTail> {
        let received = self.host.timeout(TAIL_TIMEOUT, read_tail(&mut self.receiver)).await;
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
