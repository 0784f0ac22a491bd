//! The tasks that keep a central node's certificate, address and revocations up to date, and that answer and complete joins.

use std::sync::Arc;

use base::Stamp;
use central_services::identities::NodeIssuer;
use central_services::metrics::NodeMetrics;
use mesh::MeshEndpoint;
use runtime::{AbortOnDrop, Host};
use settings::HostPort;
use tokio::sync::watch;

use crate::config::CentralConfig;

/// Gives the endpoint what it needs before the log is available: the saved directory and the members' configured hosts.
pub(super) async fn prepare(host: &Host, endpoint: &MeshEndpoint, config: &CentralConfig) {
    endpoint.directory().restore(host, &config.data).await;
    for member in &config.members {
        endpoint.directory().configure(member.addr.name.clone(), member.host.pair());
    }
}

/// Starts the tasks. `published` changes after each change of the directory.
pub(super) fn start(
    issuer: &NodeIssuer,
    config: &CentralConfig,
    metrics: &Arc<NodeMetrics>,
    published: watch::Receiver<Stamp>,
) -> [AbortOnDrop<()>; 3] {
    let listed = config.members.iter().find(|member| member.id == config.id).map(|member| &member.host);
    let own = config.mesh.advertise.as_ref().or(listed).map(HostPort::pair);
    let host = &issuer.host;
    let metrics = Arc::clone(metrics);
    let signer = issuer.clone();
    let upkeep = async move {
        let credentials = signer.endpoint.credentials();
        let directory = signer.endpoint.directory();
        let renew = || async { signer.renew(&credentials.certificate()).await };
        let mut changes = published.clone();
        let manage_members = async {
            while signer.consensus.read(|state| state.identities().machines.managed.is_empty()) {
                if changes.changed().await.is_err() {
                    return;
                }
            }
            signer.consensus.manage_members().await;
        };
        tokio::select! {
            biased;
            () = signer.follow_directory(published) => {}
            () = manage_members => {}
            never = credentials.keep_renewed(directory, renew, |at| metrics.certificate_expires(at)) => match never {},
        }
    };
    [
        host.spawn("identity", upkeep).abort_on_drop(),
        host.spawn("joins", issuer.clone().serve_joins()).abort_on_drop(),
        host.spawn("addresses", issuer.consensus.clone().maintain_addresses(own)).abort_on_drop(),
    ]
}
