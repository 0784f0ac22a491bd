//! Credentials of the providers and replicas that this edge calls itself.
//!
//! Every central node sends the region's whole set, and the newest wins. The set is stored encrypted, so that
//! an edge restarted while central is down can still use it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Name, Role};
use edge_front::snapshot::SnapshotStore;
use edge_pipeline::services::Edge;
use egress::Egress;
use mesh::{MeshConnection, MeshError, NodeCredentials, PeerLinks};
use runtime::{AbortOnDrop, Host, StopToken};
use tokio::sync::watch;
use wire::control::StreamPurpose;
use wire::credentials::{CredentialSet, UpstreamId};
use wire::frame::FrameKind;

use super::sealed_file::{SealedContent, SealedFile};
use super::{WARM_UP_POLL_INTERVAL, WARM_UP_TIMEOUT};

/// Interval between attempts to subscribe at a central node.
const RESUBSCRIBE_INTERVAL: Duration = Duration::from_millis(250);

/// The credentials in force.
pub(crate) type CurrentCredentials = watch::Receiver<Arc<CredentialSet>>;

impl SealedContent for CredentialSet {
    const PURPOSE: &'static [u8] = b"portolan upstream credentials 1";

    fn is_same(&self, other: &Self) -> bool {
        self.upstreams == other.upstreams
    }
}

/// Reads the stored credentials in `data` and keeps them up to date until `stop`.
pub(super) async fn start(
    edge: &Edge,
    node: NodeCredentials,
    data: &Path,
    stop: StopToken,
) -> CredentialSubscriber {
    let mut file = SealedFile::new(&edge.host, node, data.join("credentials.sealed"));
    let stored: CredentialSet = file.load().await;
    let subscriber = CredentialSubscriber {
        host: edge.host.clone(),
        links: edge.dispatcher.mesh().clone(),
        providers: edge.dispatcher.providers().clone(),
        has_set: Arc::new(AtomicBool::new(!stored.upstreams.is_empty())),
        held: watch::Sender::new(Arc::new(stored)),
    };
    file.start_saving(subscriber.held.subscribe(), &stop);
    drop(edge.host.spawn("upstream-credentials", subscriber.clone().run(edge.snapshots.clone(), stop)));
    subscriber
}

/// Receives the region's credentials from central nodes and publishes the newest set.
#[derive(Clone)]
pub(super) struct CredentialSubscriber {
    host: Host,
    links: PeerLinks,
    /// The users of the provider keys, whose pauses are shared with the same central nodes.
    providers: Egress,
    /// Whether a set was stored or has arrived. An empty set from central counts.
    has_set: Arc<AtomicBool>,
    pub(super) held: watch::Sender<Arc<CredentialSet>>,
}

impl CredentialSubscriber {
    /// Whether the edge has a set and uses it.
    pub(super) fn is_in_effect(&self, edge: &Edge) -> bool {
        self.has_set.load(Ordering::Acquire)
            && edge.guardrails.credentials.load().is_same(&self.held.borrow())
    }

    /// Keeps one subscription at each central node.
    async fn run(self, snapshots: SnapshotStore, stop: StopToken) {
        let mut changes = snapshots.watch();
        let mut subscriptions: BTreeMap<Name, [AbortOnDrop<()>; 2]> = BTreeMap::new();
        loop {
            let nodes = snapshots.nodes();
            subscriptions.retain(|name, _| nodes.iter().any(|node| node.name == *name));
            for node in nodes.iter().filter(|node| node.role == Role::Central) {
                subscriptions.entry(node.name.clone()).or_insert_with(|| {
                    let updates = self.clone().subscribe(node.name.clone());
                    let pauses = self.providers.clone().share_pauses(self.links.clone(), node.name.clone());
                    [
                        self.host.spawn("credential-updates", updates).abort_on_drop(),
                        self.host.spawn("key-pauses", pauses).abort_on_drop(),
                    ]
                });
            }
            tokio::select! {
                biased;
                () = stop.requested() => return,
                () = changes.next() => {}
            }
        }
    }

    async fn subscribe(self, central: Name) {
        let warm_up_end = self.host.now() + WARM_UP_TIMEOUT;
        loop {
            if let Some(connection) = self.links.live(&central)
                && let Err(error) = self.receive(&connection).await
            {
                tracing::debug!(%central, %error, "a credential subscription ended");
            }
            // Readiness waits for the first set, so the link is used as soon as it is open.
            let is_starting = self.host.now() < warm_up_end;
            self.host.sleep(if is_starting { WARM_UP_POLL_INTERVAL } else { RESUBSCRIBE_INTERVAL }).await;
        }
    }

    async fn receive(&self, connection: &MeshConnection) -> Result<(), MeshError> {
        let (_open, mut receiver) = connection.open(StreamPurpose::Credentials(())).await?;
        loop {
            let set: CredentialSet = receiver.expect(FrameKind::RPC_REPLY).await?;
            self.held.send_if_modified(|held| {
                let merged = updated(held, &set);
                let differs = merged.upstreams != held.upstreams;
                if differs {
                    tracing::info!(upstreams = merged.upstreams.len(), "upstream credentials changed");
                }
                *held = Arc::new(merged);
                differs
            });
            self.has_set.store(true, Ordering::Release);
        }
    }
}

/// The set in force after `received`. The mesh's own secrets stay when central stops sending them, because responses that
/// were stored under a reversible mask outlast its guardrail.
fn updated(held: &CredentialSet, received: &CredentialSet) -> CredentialSet {
    let mut merged = held.merge(received);
    if let Some(secrets) = held.upstreams.get(&UpstreamId::McpSessions) {
        merged.upstreams.entry(UpstreamId::McpSessions).or_insert_with(|| secrets.clone());
    }
    merged
}

#[cfg(test)]
mod tests {
    use base::{Era, Revision, Stamp};
    use wire::catalog::Auth;
    use wire::credentials::UpstreamCredentials;

    use super::*;

    #[test]
    fn a_providers_credentials_are_withdrawn_and_the_meshs_secrets_stay() {
        let issued = UpstreamCredentials { url: String::new(), auth: Auth::Dialect, keys: BTreeMap::new() };
        let ids = [UpstreamId::McpSessions, UpstreamId::Provider("vendor".parse().unwrap())];
        let held = CredentialSet {
            upstreams: ids.map(|id| (id, issued.clone())).into(),
            ..CredentialSet::default()
        };
        let empty =
            CredentialSet { stamp: Stamp { era: Era(1), revision: Revision(9) }, ..CredentialSet::default() };
        assert_eq!(
            updated(&held, &empty).upstreams.into_keys().collect::<Vec<_>>(),
            [UpstreamId::McpSessions]
        );
    }
}
