//! Takes the mesh's time from the central node of the session, so that this edge's own clock dates and expires nothing.

use std::time::Duration;

use mesh::{MeshConnection, MeshError};
use runtime::Host;
use wire::clock::{AgreedTime, ClockReport};
use wire::control::StreamPurpose;
use wire::frame::FrameKind;

const INTERVAL: Duration = Duration::from_secs(1);
/// A slower reply says too little about the time.
const MAX_ROUND_TRIP: Duration = Duration::from_secs(2);
/// A clock that is this far off is logged, in seconds.
const WARNING_S: u64 = 5;

pub(super) async fn follow(host: &Host, connection: &MeshConnection) -> ! {
    loop {
        let Err(error) = compare(host, connection).await;
        tracing::debug!(%error, "failed to compare clocks with central");
        host.sleep(INTERVAL).await;
    }
}

async fn compare(host: &Host, connection: &MeshConnection) -> Result<!, MeshError> {
    let (mut sender, mut receiver) = connection.open(StreamPurpose::Clock(())).await?;
    sender.set_priority(1);
    let mut was_wrong = false;
    loop {
        let sent = host.now();
        let transit = connection.rtt() / 2;
        let report = ClockReport {
            system: host.system_wall().plus(transit),
            mesh: host.mesh_time().map(|time| time.plus(transit)),
        };
        sender.send(FrameKind::RPC_REQUEST, &report).await?;
        let time: AgreedTime = receiver.expect(FrameKind::RPC_REPLY).await?;
        if host.now().since(sent) <= MAX_ROUND_TRIP {
            host.set_mesh_time(time.now.plus(transit), time.retention);
            let off_s = time.now.as_millis().abs_diff(report.system.as_millis()) / 1_000;
            if off_s >= WARNING_S && !was_wrong {
                tracing::warn!(
                    off_s,
                    "this machine's clock differs from the mesh's time, which is used instead"
                );
            }
            was_wrong = off_s >= WARNING_S;
        }
        host.sleep(INTERVAL).await;
    }
}
