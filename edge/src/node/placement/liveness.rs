//! Tells a server that has exited from one that is loading, busy or unreachable.
//!
//! Only a machine that is reachable and has nothing listening refuses a connection: a busy server accepts it, and a
//! network fault lets it time out. Some servers listen only after they have loaded, so a refusal proves an exit only if
//! the port was open before, or if the driver's `check` command fails too. A proxy such as Docker's keeps the port
//! open, and closes each connection instead.

use std::io;
use std::time::Duration;

use base::template;
use edge_front::config::placement::PlacementDriver;
use egress::Origin;
use upstream::TripReason;
use wire::regions::ReplicaProblemKind;

use super::{POLL_INTERVAL, PlacementAgent, RosterEntry};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Consecutive signs of an exit that prove it. Fewer may come from the restart of a proxy or a tunnel.
const EXIT_SIGNS: u32 = 5;
/// A replica that has been ejected for this long is replaced.
const REPLACE_AFTER: Duration = Duration::from_secs(60);
/// Longest wait for a stopped server to close its port.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The outcome of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortState {
    Open,
    Closed,
    Unreachable,
}

impl PlacementAgent {
    /// Waits until a ready replica must be replaced, and returns the reason.
    pub(super) async fn wait_until_dead(&self, entry: &RosterEntry) -> String {
        let origin = self.read_entry(&entry.placed.name, |entry| entry.placed.url.parse::<Origin>());
        let Some(Ok(origin)) = origin else { return "its URL is not valid".to_owned() };
        tokio::select! {
            biased;
            why = self.wait_until_exited(entry, &origin, true) => why.to_owned(),
            why = self.wait_for_long_outage(entry) => why,
        }
    }

    /// Waits until the server has exited, and returns the evidence. While central is away, a replacement could not be
    /// listed, so the server gets that time to return.
    pub(super) async fn wait_until_exited(
        &self,
        entry: &RosterEntry,
        origin: &Origin,
        mut was_open: bool,
    ) -> &'static str {
        let mut signs = 0u32;
        while signs < EXIT_SIGNS || !self.has_central() {
            let port = self.port_state(origin).await;
            was_open |= port == PortState::Open;
            let is_gone = match port {
                PortState::Closed => was_open || self.is_running(entry).await == Some(false),
                PortState::Open => self.closes_connections(entry).await,
                PortState::Unreachable => false,
            };
            signs = if is_gone { signs.saturating_add(1) } else { 0 };
            self.edge.host.sleep(CHECK_INTERVAL).await;
        }
        if was_open {
            "its server has exited: it refuses connections, or closes them"
        } else {
            "its server has exited: `check` fails"
        }
    }

    /// Whether a listed replica has failed its health check, and now gives no response to another.
    async fn closes_connections(&self, entry: &RosterEntry) -> bool {
        let name = &entry.placed.name;
        let digest = std::sync::Arc::clone(&self.edge.dispatcher.regions().digest.borrow());
        if !digest.problems.iter().any(|one| one.kind == ReplicaProblemKind::Probe && one.replica == *name) {
            return false;
        }
        let Some(Ok(upstream)) = self.read_entry(name, |entry| self.upstream(&entry.placed)) else {
            return false;
        };
        let check = Box::pin(self.edge.dispatcher.egress().is_unreachable(upstream));
        self.edge.host.timeout(CONNECT_TIMEOUT, check).await.unwrap_or_default()
    }

    /// Waits until the replica has been ejected for too long, as one that hangs or whose machine is lost. Slow answers
    /// do not count, because load causes them too.
    async fn wait_for_long_outage(&self, entry: &RosterEntry) -> String {
        let host = &self.edge.host;
        let mut alive = host.now();
        loop {
            match self.ejection_reason(entry) {
                Some(why) if host.now() >= alive + REPLACE_AFTER => return why,
                Some(_recent) => {}
                None => alive = host.now(),
            }
            host.sleep(CHECK_INTERVAL).await;
        }
    }

    /// `None` also while central is away, since this edge may then be the one that is cut off.
    fn ejection_reason(&self, entry: &RosterEntry) -> Option<String> {
        if !self.has_central() {
            return None;
        }
        let digest = self.edge.dispatcher.regions().digest.borrow();
        let outage = digest.outages.iter().find(|outage| outage.replica == entry.placed.name)?;
        let slow = [TripReason::Slow, TripReason::Outlier].map(TripReason::as_str);
        let reason = outage.reason.as_deref().unwrap_or("it keeps failing");
        (!slow.contains(&reason)).then(|| reason.to_owned())
    }

    /// Waits for a server that outlives its stop command, as after `kill`. It would still hold its GPU memory, and
    /// answer the warm-up of the next replica on its port.
    pub(super) async fn wait_until_port_closes(&self, entry: &RosterEntry) {
        let PlacementDriver::Process { url, .. } = &self.config.driver else { return };
        let has_own_port = template::names(url).any(|name| name == "port");
        let Ok(origin) = self.fill(url, entry).parse::<Origin>() else { return };
        let host = &self.edge.host;
        let until = host.now() + CLOSE_TIMEOUT;
        while has_own_port && host.now() < until && self.port_state(&origin).await == PortState::Open {
            host.sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn port_state(&self, origin: &Origin) -> PortState {
        let host = &self.edge.host;
        match host.timeout(CONNECT_TIMEOUT, host.connect(origin.host(), origin.port())).await {
            Ok(Ok(_connection)) => PortState::Open,
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => PortState::Closed,
            Ok(Err(_)) | Err(_) => PortState::Unreachable,
        }
    }
}
