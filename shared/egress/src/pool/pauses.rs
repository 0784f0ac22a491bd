//! Shares the rate limit pauses of provider keys with the other nodes that use them.
//!
//! Central nodes exchange pauses with each other, and with the edges that call providers directly. A central node
//! passes on what was news to it: an edge's pause to all other nodes, a central node's only to edges. Edges pass on
//! nothing, so no pause can circulate.

use std::time::Duration;

use base::{Name, Role};
use mesh::{FrameReceiver, FrameSender, MeshError, NodeIdentity, PeerLinks};
use tokio::sync::broadcast::{self, error::RecvError};
use wire::control::{KeyPause, StreamPurpose};
use wire::frame::FrameKind;

use crate::Egress;

/// Pauses buffered for a slow peer. One that falls further behind is sent all running pauses instead.
const MAX_UNSENT: usize = 256;
/// Interval between attempts to open the exchange with a node.
const REOPEN_INTERVAL: Duration = Duration::from_millis(500);

/// The pauses that this node has to tell others.
#[derive(Debug)]
pub(crate) struct PauseFeed(broadcast::Sender<Announcement>);

/// A pause, and the node that reported it unless this node saw the rate limit itself.
#[derive(Clone, Debug)]
struct Announcement {
    pause: KeyPause,
    source: Option<(Role, Name)>,
}

impl Default for PauseFeed {
    fn default() -> Self {
        Self(broadcast::Sender::new(MAX_UNSENT))
    }
}

impl PauseFeed {
    pub(crate) fn announce(&self, pause: KeyPause, source: Option<&NodeIdentity>) {
        let source = source.map(|node| (node.role, node.node.clone()));
        // Fails only if no other node listens.
        drop(self.0.send(Announcement { pause, source }));
    }
}

impl Announcement {
    fn is_for(&self, peer: &NodeIdentity) -> bool {
        self.source
            .as_ref()
            .is_none_or(|(role, node)| *node != peer.node && (*role == Role::Edge || peer.role == Role::Edge))
    }
}

impl Egress {
    /// Keeps an exchange of pauses open with the node `central`, whenever this node has provider keys and a link to it.
    /// Never returns.
    pub async fn share_pauses(self, links: PeerLinks, central: Name) {
        let host = &self.shared.host;
        let role = links.endpoint().identity().role;
        loop {
            if !self.shared.accounts.load().is_empty()
                && let Some(connection) = links.live(&central)
            {
                let exchange = async {
                    let stream = connection.open(StreamPurpose::KeyPauses(())).await?;
                    self.exchange_pauses(role, connection.peer(), stream, |_provider| true).await
                };
                if let Err(error) = exchange.await {
                    tracing::debug!(%central, %error, "an exchange of key pauses ended");
                }
            }
            host.sleep(REOPEN_INTERVAL).await;
        }
    }

    /// Sends `peer` the running pauses and then each new one, and adopts those of `peer`, until the stream ends. `role`
    /// is this node's. `is_shared` tells whether the peer uses a provider's keys.
    ///
    /// # Errors
    /// [`MeshError`] if the peer violated the protocol or disconnected.
    pub async fn exchange_pauses(
        &self,
        role: Role,
        peer: &NodeIdentity,
        (mut sender, mut receiver): (FrameSender, FrameReceiver),
        is_shared: impl Fn(&Name) -> bool,
    ) -> Result<(), MeshError> {
        let sending = async {
            let mut feed = self.shared.pauses.0.subscribe();
            let mut unsent = self.running_pauses();
            loop {
                for pause in unsent.into_iter().filter(|pause| is_shared(&pause.provider)) {
                    sender.send(FrameKind::RPC_REPLY, &pause).await?;
                }
                unsent = match feed.recv().await {
                    Ok(news) if news.is_for(peer) => vec![news.pause],
                    Ok(_known) => Vec::new(),
                    Err(RecvError::Lagged(_)) => self.running_pauses(),
                    Err(RecvError::Closed) => return Ok(()),
                };
            }
        };
        let receiving = async {
            while let Some(frame) = receiver.recv().await? {
                let pause: KeyPause = frame.decode()?;
                if is_shared(&pause.provider) && self.adopt_pause(&pause) && role == Role::Central {
                    self.shared.pauses.announce(pause, Some(peer));
                }
            }
            Ok(())
        };
        tokio::select! {
            biased;
            ended = receiving => ended,
            ended = sending => ended,
        }
    }

    fn running_pauses(&self) -> Vec<KeyPause> {
        let now = self.shared.host.now();
        self.shared.accounts.load().values().flat_map(|account| account.pauses(now)).collect()
    }

    /// Returns whether the pause was news.
    fn adopt_pause(&self, pause: &KeyPause) -> bool {
        let accounts = self.shared.accounts.load();
        let now = self.shared.host.now();
        let account = accounts.iter().find(|((_at, provider), _account)| *provider == pause.provider);
        account.is_some_and(|(_id, account)| account.adopt_pause(pause, now))
    }
}
