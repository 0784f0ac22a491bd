//! A member's background tasks: mirroring Raft's membership into the state, stepping down when the leader's disk is
//! full, and detecting that the member has stopped.

use std::collections::BTreeSet;
use std::time::Duration;

use base::level::MIN_LEVEL;
use base::{NodeId, Revision};
use openraft::async_runtime::WatchReceiver as _;

use central_core::{Command, ReplicatedState};

use super::bootstrap::Participation;
use super::state_machine::revision;
use super::{Consensus, StorageState};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn start(member: &Consensus) {
    let syncer = member.clone();
    let checker = member.clone();
    drop(member.host().spawn("raft-end", member.clone().publish_stop_reason()));
    drop(member.host().spawn("raft-members", async move { syncer.sync_members().await }));
    drop(member.host().spawn("raft-looks", async move { checker.run_periodic_checks().await }));
    drop(member.host().spawn("raft-links", member.clone().maintain_links()));
    drop(member.host().spawn("raft-fence", member.clone().leave_when_revoked()));
    drop(member.host().spawn("raft-walls", member.clone().sync_cluster_clock()));
    drop(member.host().spawn("raft-audit", member.clone().maintain_audit_store()));
    drop(member.host().spawn("raft-compact", member.clone().compact_by_size()));
    drop(member.host().spawn("raft-elect", member.clone().run_election_timer()));
    drop(member.host().spawn("raft-heartbeat", member.clone().run_heartbeat_timer()));
}

impl Consensus {
    /// Waits until this member stops by itself, and returns the reason: a failed disk, an entry from a newer build, or
    /// a fatal Raft error.
    pub async fn stopped(&self) -> String {
        let mut end = self.shared.stop_reason.subscribe();
        match end.wait_for(Option::is_some).await.map(|why| why.clone()) {
            Ok(Some(why)) => why,
            Ok(None) | Err(_) => "Raft stopped".to_owned(),
        }
    }

    /// Publishes the stop reason, so that waiters do not wake on every change of the metrics.
    async fn publish_stop_reason(self) {
        let why = self.wait_for_stop().await;
        self.shared.stop_reason.send_replace(Some(why));
    }

    async fn wait_for_stop(&self) -> String {
        // The server metrics change rarely and close when Raft stops. The full metrics hold the error, but change with
        // every entry.
        let mut server = self.raft().server_metrics();
        let mut storage = self.storage();
        let mut participation = self.shared.participation.subscribe();
        loop {
            if let StorageState::Failed(why) = &*storage.borrow_and_update() {
                return why.clone();
            }
            if let Participation::Refused(why) = &*participation.borrow_and_update() {
                return why.clone();
            }
            let fault =
                || self.read_metrics(|metrics| metrics.running_state.as_ref().err().map(ToString::to_string));
            if let Some(fault) = fault() {
                return fault;
            }
            let changed = async {
                tokio::select! {
                    biased;
                    changed = storage.changed() => changed.is_ok(),
                    changed = participation.changed() => changed.is_ok(),
                    changed = server.changed() => changed.is_ok(),
                }
            };
            if !changed.await {
                return fault().unwrap_or_else(|| "Raft stopped".to_owned());
            }
        }
    }

    /// While this node leads, records in the state which members Raft has and which of them are known to have a log.
    async fn sync_members(&self) {
        let mut metrics = self.raft().metrics();
        let mut server = self.raft().server_metrics();
        let mut led = None;
        // The full metrics change with every entry. Once the state is in sync, watch only the server metrics, which
        // lack replication progress.
        let is_busy = || self.are_metrics_stale() || (self.is_leader() && !self.is_fully_synced());
        while if is_busy() { metrics.changed().await } else { server.changed().await }.is_ok() {
            let term = self.is_leader().then(|| self.read_metrics(|metrics| metrics.current_term));
            if term != led
                && let Some(term) = term
            {
                tracing::info!(term, "this member leads");
            }
            led = term;
            if !self.is_leader() || self.is_synced() || !self.raise_initial_level().await {
                continue;
            }
            let members = self.status().members;
            let nodes = members.iter().map(|member| (member.id, member.node.clone())).collect();
            let holding = members.iter().filter(|member| member.matched > Some(Revision(0)));
            let joined: BTreeSet<NodeId> = holding.map(|member| member.id).collect();
            let (named, known) = self.read(|state| {
                let registry = state.registry();
                (registry.members == nodes, registry.joined.is_superset(&joined))
            });
            // After a failure, the node that leads at the next change retries.
            if !named {
                drop(self.propose_here(Command::SetMembers(nodes), self.request_timeout()).await);
            }
            if !known {
                drop(self.propose_here(Command::Joined(joined), self.request_timeout()).await);
            }
        }
    }

    /// Raises a new mesh, whose state has no members yet, to the newest format level, and older data to [`MIN_LEVEL`].
    /// Returns false if this node no longer leads.
    async fn raise_initial_level(&self) -> bool {
        let newest = self.host().formats().supported();
        let wanted = |state: &ReplicatedState| {
            let level = if state.registry().members.is_empty() { newest } else { MIN_LEVEL };
            (state.level() < level).then_some(level)
        };
        while self.read(wanted).is_some() && self.is_leader() {
            // After a restart the state is empty until the log is replayed, so only an up-to-date state proves a new mesh.
            if self.read_index().await.is_ok()
                && let Some(to) = self.read(wanted)
                && self.propose_here(Command::RaiseLevel { to }, self.request_timeout()).await.is_ok()
            {
                break;
            }
            self.host().sleep(super::LEADER_RETRY_DELAY).await;
        }
        self.is_leader()
    }

    /// Whether the server metrics are ahead of the full metrics. openraft sends them in that order, so a task on
    /// another thread may be woken by the first and read the second too early, and nothing would wake it again.
    fn are_metrics_stale(&self) -> bool {
        let server = self.server_metrics();
        let metrics = self.metrics();
        (server.vote, server.current_leader) != (metrics.vote, metrics.current_leader)
            || server.membership_config != metrics.membership_config
    }

    /// Whether the state needs no update until the membership changes: it has every member, each known to have a log.
    fn is_fully_synced(&self) -> bool {
        let metrics = self.metrics();
        let mut members = metrics.membership_config.membership().nodes();
        self.is_synced()
            && self.read(|state| members.all(|(id, _place)| state.registry().joined.contains(&NodeId(*id))))
    }

    /// Whether the state has everything that [`Consensus::sync_members`] would record now.
    fn is_synced(&self) -> bool {
        let metrics = self.metrics();
        let membership = metrics.membership_config.membership();
        self.read(|state| {
            let registry = state.registry();
            let mut nodes = membership.nodes();
            let named = membership.nodes().count() == registry.members.len()
                && nodes.all(|(id, place)| registry.members.get(&NodeId(*id)) == Some(&place.0));
            let holds = |id: &u64| {
                let matched = metrics.replication.as_ref().and_then(|matched| matched.get(id).copied());
                matched.map(revision) > Some(Revision(0))
            };
            named
                && state.is_ready()
                && membership.nodes().all(|(id, _place)| !holds(id) || registry.joined.contains(&NodeId(*id)))
        })
    }

    async fn run_periodic_checks(&self) {
        loop {
            tokio::select! {
                biased;
                // A stopped member must release its log at once.
                _why = self.stopped() => return,
                () = self.host().sleep(CHECK_INTERVAL) => {}
            }
            self.check_if_removed().await;
            if *self.storage().borrow() == StorageState::Full && self.is_leader() {
                self.step_down("the leader's disk is full").await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    async fn check_membership_during_commits() {
        let dir = tempfile::tempdir().unwrap();
        let member = crate::testing::single_member(&runtime::Host::real(), dir.path(), Default::default())
            .await
            .unwrap();
        let is_done = Arc::new(AtomicBool::new(false));
        let reader = member.clone();
        let should_stop = Arc::clone(&is_done);
        let reading = member.host().compute(move || {
            while !should_stop.load(Ordering::Relaxed) {
                std::hint::black_box((reader.is_fully_synced(), reader.are_metrics_stale()));
            }
        });
        let committing = async {
            for _ in 0..200 {
                member.propose(Command::Joined(BTreeSet::from([NodeId(1)]))).await.unwrap();
            }
            is_done.store(true, Ordering::Relaxed);
        };
        tokio::join!(reading, committing).0.unwrap();
        member.shutdown().await;
    }

    #[test]
    fn checking_the_membership_does_not_deadlock_with_commits() {
        // A deadlock blocks the runtime's threads, so this thread waits outside of it.
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let (done, finished) = std::sync::mpsc::channel();
        let entered = runtime.enter();
        drop(runtime::Host::real().spawn("test", async move {
            Box::pin(check_membership_during_commits()).await;
            done.send(()).unwrap();
        }));
        drop(entered);
        let outcome = finished.recv_timeout(Duration::from_secs(60));
        runtime.shutdown_background();
        assert_eq!(outcome, Ok(()));
    }
}
