//! A cluster of one member, for the tests of this package and of those above it.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use base::NodeId;
use central_core::ReplicatedState;
use mesh::{MeshEndpoint, NodeCredentials, NodeIdentity, pki};
use runtime::Host;
use wire::control::NodeAddr;

use crate::receipt_feed::ReceiptFeed;
use crate::{Consensus, ConsensusOptions};

/// Starts the member `c1` with new credentials in `dir`, and its log in the directory `data` there.
///
/// # Errors
/// If a file cannot be written, or the socket cannot be bound.
pub async fn single_member(host: &Host, dir: &Path, feed: ReceiptFeed) -> Result<Consensus, Box<dyn Error>> {
    let day = Duration::from_hours(24);
    let authority = pki::create_authority(host, &"test".parse()?, day)?;
    let identity: NodeIdentity = "portolan://test/central/eu/c1".parse()?;
    let issued = pki::issue(host, &authority, &identity, day)?;
    let files =
        [("node.pem", issued.certificate), ("node.key", issued.key), ("ca.pem", authority.certificate)];
    for (file, text) in files {
        runtime::write_atomic(host.disk().as_ref(), &dir.join(file), text.into()).await?;
    }
    let endpoint =
        MeshEndpoint::bind(host, ([127, 0, 0, 1], 0).into(), NodeCredentials::load(host, dir).await?)?;
    let NodeIdentity { node: name, role, region, .. } = identity;
    let options = ConsensusOptions {
        id: NodeId(1),
        dir: dir.join("data"),
        initial_members: [(NodeId(1), NodeAddr { name, role, region, mesh: endpoint.local_addr()? })].into(),
        request_timeout: Duration::from_secs(10),
        feed,
    };
    let (consensus, mut events) =
        Box::pin(Consensus::start(host, options, &endpoint, ReplicatedState::default())).await?;
    drop(host.spawn("events", async move { while events.recv().await.is_some() {} }));
    Ok(consensus)
}
