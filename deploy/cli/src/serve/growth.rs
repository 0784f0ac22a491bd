//! Gives a mesh of one machine its new address and its new region, before the edge starts.
//!
//! Every start signs the certificates for the region in `serve.json`. A rename saves both names there before it changes
//! the mesh, and each later step can be repeated, so the next start completes an interrupted one.

use std::time::Duration;

use base::{Name, RegionName, Role};
use central::consensus::Consensus;
use commands::admin::catalog::rename_region;
use commands::failure::{CliError, CliResult, ExitReason};
use commands::gateway::directory::ServeDirectory;
use runtime::Host;
use settings::HostPort;

use super::state::ServeState;
use super::{Gateway, QUORUM_TIMEOUT};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Brings the mesh in line with `--region` and `--advertise`.
pub(crate) async fn apply(
    gateway: &Gateway<'_>,
    consensus: &Consensus,
    config: &edge::config::Config,
) -> CliResult {
    let Gateway { host, arguments, state, .. } = *gateway;
    let own: HostPort = state.central.advertise.parse().map_err(CliError::local)?;
    if let Some(from) = &state.renamed_from {
        return rename(gateway, consensus, from, &own, config).await;
    }
    if arguments.advertise.is_some() && state.joined.is_none() {
        // Central would correct the address by itself, but too late for a token that is created at once.
        let _in_time =
            host.timeout(QUORUM_TIMEOUT, Box::pin(consensus.move_only_member(&own, &state.region))).await;
    }
    Ok(())
}

async fn rename(
    gateway: &Gateway<'_>,
    consensus: &Consensus,
    from: &RegionName,
    own: &HostPort,
    config: &edge::config::Config,
) -> CliResult {
    let Gateway { host, arguments, dir, state, .. } = *gateway;
    let to = &state.region;
    let has_begun = ServeState::load(dir)?.is_some_and(|saved| saved.renamed_from.is_some());
    if !has_begun {
        if let Some(other) = other_node(host, consensus, &state.node_name(Role::Edge)?).await {
            keep_region(host, dir, from).await?;
            return Err(refusal(from, &format!("the mesh also has the node {other}")));
        }
        if config.bucket.is_some() {
            keep_region(host, dir, from).await?;
            let message = format!("region {from} cannot be renamed: the keys in its bucket contain the name");
            return Err(CliError::new(ExitReason::Invalid, message).hint("omit --region"));
        }
        state.save(dir)?;
        dir.sync(host).await?;
    }
    let mut renamed = rename_region(&gateway.admin, from, to).await;
    if renamed.is_err() {
        // After a timeout the rename may have been applied. Only a refusal by a working log is final.
        consensus.read_index().await.map_err(CliError::local)?;
        renamed = rename_region(&gateway.admin, from, to).await;
    }
    match renamed {
        Err(failure)
            if failure.has_reason(ExitReason::Invalid) || failure.has_reason(ExitReason::Refused) =>
        {
            keep_region(host, dir, from).await?;
            let message = format!("region {from} cannot be renamed: {}", failure.message());
            return Err(
                CliError::new(ExitReason::Invalid, message).hint("start without --region to correct this")
            );
        }
        renamed => renamed?,
    }
    edge::node::rename_region(host, &config.data, from, to).await.map_err(CliError::local)?;
    Box::pin(consensus.move_only_member(own, to)).await;
    keep_region(host, dir, to).await?;
    tracing::info!(%from, %to, "renamed the region");
    if !arguments.files.is_empty() {
        tracing::warn!("region {from} is now {to}; if the configuration files name it, edit them and reload");
    }
    Ok(())
}

/// The error for a new `--region` in a mesh of several machines.
pub(crate) fn refusal(region: &RegionName, why: &str) -> CliError {
    let message = format!(
        "this machine stays in region {region}: {why}, and only a single gateway can rename its region"
    );
    CliError::new(ExitReason::Invalid, message)
        .hint("omit --region; `portolan regions add` creates another region")
}

/// Ends a rename with the machine in `region`.
async fn keep_region(host: &Host, dir: &ServeDirectory, region: &RegionName) -> CliResult {
    if let Some(saved) = ServeState::load(dir)? {
        ServeState { region: region.clone(), renamed_from: None, ..saved }.save(dir)?;
    }
    super::first_start::prepare_certificates(dir, host, region).await
}

/// A member or a listed edge of another machine.
async fn other_node(host: &Host, consensus: &Consensus, own_edge: &Name) -> Option<Name> {
    loop {
        let status = consensus.status();
        if let Some(other) = status.members.iter().find(|member| member.id != status.id) {
            return Some(other.node.name.clone());
        }
        if consensus.is_leader() && consensus.read_index().await.is_ok() {
            let nodes = consensus.read(|state| state.registry().nodes());
            let mut edges = nodes.into_iter().filter(|node| node.role == Role::Edge).map(|node| node.name);
            return edges.find(|name| name != own_edge);
        }
        host.sleep(POLL_INTERVAL).await;
    }
}
