//! How far a call came whose caller left before an answer began, so that nobody pays for what no upstream can have seen.

use std::time::Duration;

use base::Code;
use mesh::Receiver;
use runtime::Host;
use wire::call::{Hop, Tail};
use wire::frame::Kind;
use wire::ledger::Outcome;

use crate::ReplyBody;

/// How long the other node has to send the tail of a call that was left: its wait for usage, and a round trip. The
/// caller's hold waits for so long.
pub(crate) const WITHIN: Duration = Duration::from_secs(3);

/// How far a call came, for whoever drops its future.
#[derive(Debug)]
pub enum Left {
    /// So far, at this node.
    Told(Tail),
    /// The other node says in a moment.
    Asked(Box<Asked>),
    /// An answer had begun; [`ReplyBody::leave`] gives its tail.
    Answering(Box<ReplyBody>),
    /// Nobody says: an upstream may have begun to work.
    Untold,
}

/// A call that was given up while another node had it. That node says how far it came; dropped, it is not listened to.
#[derive(Debug)]
pub struct Asked {
    host: Host,
    receiver: Receiver,
}

impl Left {
    /// No upstream can have seen anything of the call.
    #[must_use]
    pub const fn untouched() -> Self {
        Self::Told(gone(false, Vec::new()))
    }
}

impl Asked {
    pub(crate) const fn new(host: Host, receiver: Receiver) -> Self {
        Self { host, receiver }
    }

    /// What the other node says; `None` when it does not within [`WITHIN`], as one of an older release.
    pub async fn heard(mut self) -> Option<Tail> {
        let heard = self.host.timeout(WITHIN, tail(&mut self.receiver)).await;
        // It may have ended before it heard that its caller left.
        Some(Tail { outcome: Outcome::CallerGone, code: Some(Code::CallerGone), ..heard.ok()?? })
    }
}

/// The tail of a call whose caller left.
pub(crate) const fn gone(reached_upstream: bool, hops: Vec<Hop>) -> Tail {
    Tail::without_usage(Outcome::CallerGone, Some(Code::CallerGone), reached_upstream, hops)
}

/// The last frame of a call; what comes before it is no longer wanted.
async fn tail(receiver: &mut Receiver) -> Option<Tail> {
    loop {
        let frame = receiver.recv().await.ok()??;
        if frame.kind == Kind::TAIL {
            return frame.decode().ok();
        }
    }
}
