//! Finds the edges that no node hears from, and proposes their expiry.
//!
//! An edge expires when this node has had no report from it for [`SILENCE_TIMEOUT`], no other edge hears it, and it has no
//! session with any member. Silence counts only while this node runs and has a majority. If no edge at all is heard,
//! central itself may be cut off, so none expires unless a replacement reaches central.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{Mono, Name, WallMs};
use central_core::identities::IdentityCommand;
use central_core::{Command, CommandReply, EdgeNode};
use central_monitor::status::StatusCollector;
use central_services::identities::NodeIssuer;
use central_services::regions::RegionScheduler;

const INTERVAL: Duration = Duration::from_secs(1);
/// Twice the time of an election and a new session over 200 ms links.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of an edge that shut down without deregistering. Nothing waits for it, and it may be restarting.
const STOPPED_TIMEOUT: Duration = Duration::from_secs(60);
/// A longer gap between two reviews means that this node was paused or had no majority, and may have missed reports.
const MAX_GAP: Duration = Duration::from_secs(4);
const PROPOSAL_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The nodes that each reporting edge does not hear.
type Witnesses = BTreeMap<Name, BTreeSet<Name>>;

/// Since when each edge has been silent.
#[derive(Debug, Default)]
struct SilenceTracker {
    reviewed: Option<Mono>,
    /// Since when some edge has been heard without interruption.
    connected_since: Option<Mono>,
    /// By name and time of registration.
    silent_since: BTreeMap<(Name, WallMs), Mono>,
}

/// Every node tracks silence. The leader acts on it, and so does a node at which a replacement asks for a name.
pub(crate) async fn run(mesh: StatusCollector, regions: Arc<RegionScheduler>, issuer: NodeIssuer) {
    let mut tracker = SilenceTracker::default();
    loop {
        mesh.host.sleep(INTERVAL).await;
        let edges = mesh.consensus.read(|state| state.registry().edges.clone());
        if !mesh.sessions.has_quorum() {
            continue;
        }
        let now = mesh.host.now();
        let reports = regions.reports.lock().clone();
        let mut witnesses = Witnesses::new();
        for (name, _edge) in edges.iter().filter(|(_name, edge)| !edge.left) {
            let current = reports.get(name).filter(|recent| recent.is_current(now));
            witnesses.extend(current.map(|recent| (name.clone(), recent.latest.silent_nodes.clone())));
        }
        let has_replacement = issuer.was_name_requested();
        let due = tracker.review(&edges, &witnesses, has_replacement, now);
        if !due.is_empty() && (has_replacement || mesh.consensus.is_leader()) {
            // An old verdict must not wait for a majority to return.
            let (Ok(()) | Err(runtime::Elapsed)) =
                mesh.host.timeout(PROPOSAL_TIMEOUT, expire(&mesh, due)).await;
        }
    }
}

async fn expire(mesh: &StatusCollector, due: Vec<(Name, WallMs)>) {
    let (attached, _keys) = mesh.attached_edges_and_keys().await;
    for (edge, registered) in due.into_iter().filter(|(edge, _registered)| !attached.contains(edge)) {
        let command = IdentityCommand::Expire((edge.clone(), registered));
        match mesh.consensus.propose(Command::Identity(command)).await {
            Ok(CommandReply::Done) => {
                tracing::info!(%edge, "a silent edge has expired; its credit is reserved");
            }
            result => tracing::debug!(%edge, ?result, "failed to expire an edge"),
        }
    }
}

impl SilenceTracker {
    /// The edges to expire, each with the time of its registration.
    fn review(
        &mut self,
        edges: &BTreeMap<Name, EdgeNode>,
        witnesses: &Witnesses,
        has_replacement: bool,
        now: Mono,
    ) -> Vec<(Name, WallMs)> {
        let mut before = std::mem::take(self);
        if before.reviewed.is_none_or(|at| now.since(at) > MAX_GAP) {
            before = Self::default();
        }
        self.reviewed = Some(now);
        self.connected_since = (!witnesses.is_empty()).then_some(before.connected_since.unwrap_or(now));
        // The expiry of the only edge misleads no other.
        let may_judge = has_replacement
            || self.connected_since.is_some_and(|since| now.since(since) >= SILENCE_TIMEOUT)
            || edges.values().filter(|edge| !edge.left).count() <= 1;
        let mut due = Vec::new();
        for (name, edge) in
            edges.iter().filter(|(name, edge)| edge.expiry.is_none() && !witnesses.contains_key(*name))
        {
            let id = (name.clone(), edge.registered);
            let since = before.silent_since.get(&id).copied().unwrap_or(now);
            let is_silent = if edge.left {
                now.since(since) >= STOPPED_TIMEOUT
            } else {
                now.since(since) >= SILENCE_TIMEOUT && witnesses.values().all(|silent| silent.contains(name))
            };
            if may_judge && is_silent {
                due.push(id.clone());
            }
            self.silent_since.insert(id, since);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    #[test]
    fn an_edge_expires_only_once_no_other_hears_it() {
        assert_eq!(first_expiry(&mut SilenceTracker::default(), 0..99, Some(false), false), Some(10));
        assert_eq!(first_expiry(&mut SilenceTracker::default(), 0..99, Some(true), false), None);
    }

    #[test]
    fn the_time_in_which_central_was_away_does_not_count() {
        let mut tracker = SilenceTracker::default();
        assert_eq!(first_expiry(&mut tracker, 0..9, Some(false), false), None);
        assert_eq!(first_expiry(&mut tracker, 600..700, Some(false), false), Some(610));
    }

    #[test]
    fn while_all_edges_are_silent_only_a_replacement_makes_them_expire() {
        let mut tracker = SilenceTracker::default();
        assert_eq!(first_expiry(&mut tracker, 0..600, None, false), None);
        assert_eq!(first_expiry(&mut tracker, 600..700, Some(false), false), Some(610));
        assert_eq!(first_expiry(&mut SilenceTracker::default(), 0..99, None, true), Some(10));
    }

    /// The second in which the silent edge `a` is due. `heard` is whether `b` hears it; `None` if `b` is silent too.
    fn first_expiry(
        tracker: &mut SilenceTracker,
        mut seconds: Range<u64>,
        heard: Option<bool>,
        has_replacement: bool,
    ) -> Option<u64> {
        let [a, b] = ["a", "b"].map(|name| name.parse::<Name>().unwrap());
        let node = EdgeNode {
            region: "eu".parse().unwrap(),
            mesh: ([127, 0, 0, 1], 1).into(),
            boot: 1,
            incarnation: base::Incarnation(1),
            level: 3,
            build: String::new(),
            registered: WallMs::default(),
            left: false,
            expiry: None,
        };
        let edges = BTreeMap::from([(a.clone(), node.clone()), (b.clone(), node)]);
        let witnesses =
            Witnesses::from_iter(heard.map(|heard| (b, BTreeSet::from_iter((!heard).then_some(a)))));
        seconds.find(|second| {
            !tracker
                .review(&edges, &witnesses, has_replacement, Mono::ZERO + Duration::from_secs(*second))
                .is_empty()
        })
    }
}
