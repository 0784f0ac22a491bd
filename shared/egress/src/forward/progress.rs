//! How far a call came whose caller left before an answer began, so that nobody pays for what no upstream can have seen.

use std::time::Duration;

use base::Code;
use mesh::FrameReceiver;
use runtime::Host;
use wire::call::{CallTail, Hop};
use wire::frame::FrameKind;
use wire::ledger::Outcome;

use crate::UpstreamBody;

/// How long the other node has to send the tail of a call that was left: its wait for usage, and a round trip. The
/// caller's hold waits for so long.
pub(crate) const TAIL_TIMEOUT: Duration = Duration::from_secs(3);

/// How far a call came, for whoever drops its future.
#[derive(Debug)]
pub enum CallProgress {
    /// So far, at this node.
    Known(CallTail),
    /// The other node says in a moment.
    Pending(Box<PendingTail>),
    /// An answer had begun; [`UpstreamBody::cancel`] gives its tail.
    Responding(Box<UpstreamBody>),
    /// Nobody says: an upstream may have begun to work.
    Unknown,
}

/// A call that was given up while another node had it. That node says how far it came; dropped, it is not listened to.
#[derive(Debug)]
pub struct PendingTail {
    host: Host,
    receiver: FrameReceiver,
}

impl CallProgress {
    /// No upstream can have seen anything of the call.
    #[must_use]
    pub const fn not_started() -> Self {
        Self::Known(cancelled_tail(false, Vec::new()))
    }
}

impl PendingTail {
    pub(crate) const fn new(host: Host, receiver: FrameReceiver) -> Self {
        Self { host, receiver }
    }

    /// What the other node says; `None` when it does not within [`TAIL_TIMEOUT`], as one of an older release.
    pub async fn wait(mut self) -> Option<CallTail> {
        let received = self.host.timeout(TAIL_TIMEOUT, read_tail(&mut self.receiver)).await;
        // It may have ended before it heard that its caller left.
        Some(CallTail { outcome: Outcome::CallerGone, code: Some(Code::CallerGone), ..received.ok()?? })
    }
}

/// The tail of a call whose caller left.
pub(crate) const fn cancelled_tail(reached_upstream: bool, hops: Vec<Hop>) -> CallTail {
    CallTail::without_usage(Outcome::CallerGone, Some(Code::CallerGone), reached_upstream, hops)
}

/// The last frame of a call; what comes before it is no longer wanted.
async fn read_tail(receiver: &mut FrameReceiver) -> Option<CallTail> {
    loop {
        let frame = receiver.recv().await.ok()??;
        if frame.kind == FrameKind::TAIL {
            return frame.decode().ok();
        }
    }
}
