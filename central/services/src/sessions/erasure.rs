//! Tells edges whose content they may erase.

use base::{Epoch, Era, TenantId};
use central_consensus::Consensus;
use mesh::{FrameReceiver, FrameSender, MeshError};
use runtime::Host;
use wire::exchange;

/// Serves one request.
pub async fn serve(
    host: &Host,
    consensus: &Consensus,
    sender: FrameSender,
    receiver: FrameReceiver,
) -> Result<(), MeshError> {
    let handle = |(era, epoch, mut tenants): (Era, Epoch, Vec<TenantId>)| async move {
        // A member that lags may lack the change that began a grace period.
        let is_confirmed = consensus.read_index().await.is_ok();
        let now = consensus.wall().min(host.retention_wall());
        Some(consensus.read(|state| {
            tenants.retain(|id| state.may_erase(id, now));
            (is_confirmed && state.era() == era && state.epoch() == epoch).then_some(tenants)
        }))
    };
    mesh::serve(&exchange::ERASURE, sender, receiver, handle).await
}
