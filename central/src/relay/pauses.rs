//! Central's side of the exchange of provider key pauses.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Name, Role};
use mesh::{FrameReceiver, FrameSender, MeshError, NodeIdentity, PeerLinks};
use runtime::{AbortOnDrop, Host};

use super::ProviderRelay;

/// Interval between checks for new and removed members.
const MEMBER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl ProviderRelay {
    /// Keeps an exchange open with each member whose name sorts after this node's. The others open theirs. Never returns.
    pub(crate) async fn share_pauses(self, host: Host, links: PeerLinks) {
        let own = links.endpoint().identity().node;
        let mut exchanges: BTreeMap<Name, AbortOnDrop<()>> = BTreeMap::new();
        loop {
            let members = self.shared.consensus.status().members;
            exchanges.retain(|name, _| members.iter().any(|member| member.node.name == *name));
            for name in members.into_iter().map(|member| member.node.name).filter(|name| *name > own) {
                exchanges.entry(name).or_insert_with_key(|name| {
                    let exchange = self.egress().clone().share_pauses(links.clone(), name.clone());
                    host.spawn("key-pauses", exchange).abort_on_drop()
                });
            }
            host.sleep(MEMBER_CHECK_INTERVAL).await;
        }
    }

    /// Serves the exchange that `peer` opened. An edge takes part only for the providers that its region calls directly.
    ///
    /// # Errors
    /// [`MeshError`] if the peer violated the protocol or disconnected.
    pub(crate) async fn exchange_pauses(
        &self,
        peer: &NodeIdentity,
        stream: (FrameSender, FrameReceiver),
    ) -> Result<(), MeshError> {
        let is_shared = |provider: &Name| {
            let catalog = self.shared.consensus.read(central_core::ReplicatedState::shared_catalog);
            let is_direct =
                catalog.providers.get(provider).is_some_and(|of| of.direct.contains(&peer.region));
            peer.role == Role::Central || is_direct
        };
        self.egress().exchange_pauses(Role::Central, peer, stream, is_shared).await
    }
}
