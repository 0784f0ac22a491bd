//! Lets a request wait for the pool of upstreams, which a background task updates after each new configuration is
//! already in force.

use std::time::Duration;

use base::Stamp;
use edge_front::snapshot::SnapshotStore;
use runtime::Host;
use tokio::sync::watch;

/// Bounds the wait if the task has stopped.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// Tracks which configuration the pool holds.
#[derive(Debug)]
pub struct PoolSync {
    host: Host,
    snapshots: SnapshotStore,
    /// The serving stamp of the snapshot that was last installed in the pool.
    installed: watch::Sender<Stamp>,
}

impl PoolSync {
    pub fn new(host: &Host, snapshots: &SnapshotStore) -> Self {
        Self {
            host: host.clone(),
            snapshots: snapshots.clone(),
            installed: watch::channel(Stamp::default()).0,
        }
    }

    /// Records that the pool holds the upstreams of the snapshot with this serving stamp.
    pub fn mark_installed(&self, serving_stamp: Stamp) {
        self.installed.send_replace(serving_stamp);
    }

    /// Waits until the pool holds the upstreams of the configuration in force.
    pub async fn wait(&self) {
        let wanted = self.snapshots.load().serving_stamp();
        if *self.installed.borrow() >= wanted {
            return;
        }
        let mut installed = self.installed.subscribe();
        let reached = async { installed.wait_for(|stamp| *stamp >= wanted).await.is_ok() };
        if Box::pin(self.host.timeout(MAX_WAIT, reached)).await.is_err() {
            tracing::warn!("the pool of upstreams is behind the configuration");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use base::Revision;
    use futures_util::FutureExt as _;
    use test_kit::fixtures;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_request_waits_for_the_upstreams_of_the_configuration_in_force_but_not_for_ever() {
        let host = Host::real();
        let snapshots = SnapshotStore::new("here".parse().unwrap());
        let sync = PoolSync::new(&host, &snapshots);
        let stamp = Stamp { revision: Revision(2), ..Stamp::default() };
        snapshots.install(stamp, fixtures::catalog(), host.now());
        let started = host.now();
        sync.wait().await;
        assert!(host.now().since(started) >= MAX_WAIT);

        let mut waiting = pin!(sync.wait());
        sync.mark_installed(Stamp { revision: Revision(1), ..stamp });
        assert!(waiting.as_mut().now_or_never().is_none());
        sync.mark_installed(stamp);
        assert!(waiting.now_or_never().is_some());

        // A change that leaves the models alone causes no wait.
        let unchanged = snapshots.load().catalog().clone();
        snapshots.install(Stamp { revision: Revision(3), ..stamp }, unchanged, host.now());
        assert!(sync.wait().now_or_never().is_some());
    }
}
