//! Credentials of the providers and replicas that this edge calls itself.
//!
//! Every central node sends the region's whole set, and the newest counts. The set is stored encrypted (`file`), so that an edge
//! restarted while central is down can still use it.

mod file;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Name, Only, Role};
use mesh::{Connection, Credentials, Links, MeshError};
use runtime::{Bound, Host, Stop};
use tokio::sync::watch;
use wire::control::Opening;
use wire::credentials::CredentialSet;
use wire::frame::Kind;

use crate::pipeline::services::Edge;
use crate::snapshot::Snapshots;
use file::SealedFile;

/// The format level from which central sends credentials.
const LEVEL: u16 = 2;
/// Interval between attempts to subscribe at a central node.
const RESUBSCRIBE: Duration = Duration::from_millis(250);
/// Interval between checks for a renewed node key, and between retries of a failed write.
const RESEAL: Duration = Duration::from_secs(1);

/// The credentials in force.
pub(crate) type Current = watch::Receiver<Arc<CredentialSet>>;

/// Reads the stored credentials in `data` and keeps them up to date until `stop`.
pub(crate) async fn start(edge: &Edge, node: Credentials, data: &Path, stop: Stop) -> Current {
    let mut file = SealedFile::new(&edge.host, node, data.join("credentials.sealed"));
    let (held, current) = watch::channel(Arc::new(file.load().await));
    let subscriber = Subscriber { host: edge.host.clone(), links: edge.dispatcher.mesh().clone(), held };
    drop(edge.host.spawn("upstream-credentials", subscriber.run(edge.snapshots.clone(), file, stop)));
    current
}

#[derive(Clone)]
struct Subscriber {
    host: Host,
    links: Links,
    held: watch::Sender<Arc<CredentialSet>>,
}

impl Subscriber {
    /// Keeps one subscription at each central node, and the file equal to the set in force.
    async fn run(self, snapshots: Snapshots, mut file: SealedFile, stop: Stop) {
        let (mut changes, mut held) = (snapshots.watch(), self.held.subscribe());
        let mut subscriptions: BTreeMap<Name, Bound<()>> = BTreeMap::new();
        loop {
            let nodes = snapshots.nodes();
            subscriptions.retain(|name, _| nodes.iter().any(|node| node.name == *name));
            for node in nodes.iter().filter(|node| node.role == Role::Central) {
                subscriptions.entry(node.name.clone()).or_insert_with(|| {
                    self.host.spawn("credential-updates", self.clone().subscribe(node.name.clone())).bound()
                });
            }
            let set = Arc::clone(&held.borrow_and_update());
            file.save(&set).await;
            tokio::select! {
                biased;
                () = stop.wanted() => return,
                Ok(()) = held.changed() => {}
                () = changes.next() => {}
                () = self.host.sleep(RESEAL) => {}
            }
        }
    }

    async fn subscribe(self, central: Name) {
        loop {
            if self.host.formats().in_force() >= LEVEL
                && let Some(connection) = self.links.live(&central)
                && let Err(error) = self.receive(&connection).await
            {
                tracing::debug!(%central, %error, "a credential subscription ended");
            }
            self.host.sleep(RESUBSCRIBE).await;
        }
    }

    async fn receive(&self, connection: &Connection) -> Result<(), MeshError> {
        let (_open, mut receiver) = connection.open(Opening::Credentials(Only(()))).await?;
        loop {
            let set: CredentialSet = receiver.expect(Kind::RPC_REPLY).await?;
            self.held.send_if_modified(|held| {
                let merged = held.merge(&set);
                let differs = merged.upstreams != held.upstreams;
                if differs {
                    tracing::info!(upstreams = merged.upstreams.len(), "upstream credentials changed");
                }
                *held = Arc::new(merged);
                differs
            });
        }
    }
}
