//! Keeps connections between members open, so that an election never waits for a handshake.

use std::time::Duration;

use super::Consensus;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Consensus {
    /// Maintains a connection to each other member, until this member stops.
    pub(super) async fn maintain_links(self) {
        loop {
            tokio::select! {
                biased;
                _why = self.stopped() => return,
                () = self.host().sleep(CHECK_INTERVAL) => {}
            }
            let others = self.other_members();
            // A leader's heartbeats open connections by themselves.
            for (_id, node) in others.iter().filter(|_other| !self.is_leader()) {
                self.shared.consensus.prepare(node);
            }
        }
    }
}
