//! The node's prefix index, and the changes that the other edges of its region should learn at once: where prompts were
//! sent, the calls and the prefill that wait at each replica, and how long its calls took.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{ModelName, Mono};
use runtime::Lock;
use tokio::sync::Notify;
use upstream::{AffinityId, PrefixIndex, PrefixMatches, ReplicaBalancer, ReplicaTicket};
use wire::catalog::SpeedProfile;
use wire::prompt::{PrefixNote, PromptChain};
use wire::regions::{CallTiming, LearnedLimit, LoadDatagram, replica_key};

use super::{Egress, Groups};

/// Further notes are dropped until these are taken.
const MAX_UNSENT_NOTES: usize = 256;
/// Likewise for response times: one datagram's worth.
const MAX_UNSENT_TIMINGS: usize = LoadDatagram::MAX_SIGNALS;
/// A shorter call is over before other edges could act on it.
const MIN_ANNOUNCED_CALL: Duration = Duration::from_millis(40);

/// The [`PrefixIndex`] of a node. Clones share it. No other lock is taken while one of its own is held.
#[derive(Clone, Debug, Default)]
pub struct SharedPrefixes(Arc<SharedState>);

#[derive(Debug, Default)]
struct SharedState {
    index: Lock<PrefixIndex>,
    /// Whether the region has other edges. No changes are collected otherwise.
    has_siblings: AtomicBool,
    unsent: Lock<UnsentChanges>,
    changed: Notify,
    /// All replicas, by [`replica_key`].
    replicas: Lock<BTreeMap<u64, BalancedReplica>>,
}

/// A balancer, and a replica's index in it.
#[derive(Clone, Debug)]
struct BalancedReplica {
    balancer: Arc<Lock<ReplicaBalancer>>,
    index: usize,
    /// Whether other edges need its current load, to choose among replicas or to learn its limit.
    is_announced: bool,
}

#[derive(Debug, Default)]
struct UnsentChanges {
    notes: Vec<PrefixNote>,
    replicas: BTreeSet<u64>,
    timings: Vec<(u64, CallTiming)>,
}

/// The changes since the last [`SharedPrefixes::take_changes`].
#[derive(Debug)]
pub struct SiblingUpdate {
    pub notes: Vec<PrefixNote>,
    /// This node's calls and prefill backlog, by [`replica_key`].
    pub in_flight: BTreeMap<u64, (u32, Duration)>,
    /// The response times of this node's calls, by [`replica_key`].
    pub timings: Vec<(u64, CallTiming)>,
}

impl SharedPrefixes {
    /// See [`PrefixIndex::lookup`].
    pub fn lookup(&self, scope: AffinityId, chain: &PromptChain, now: Mono) -> PrefixMatches {
        if chain.is_empty() {
            PrefixMatches::default()
        } else {
            self.0.index.lock().lookup(scope, chain, now)
        }
    }

    /// Records that `chain` was sent to `target`, here and at the region's other edges.
    pub fn record(&self, scope: AffinityId, target: AffinityId, chain: &PromptChain, now: Mono) {
        if !chain.is_empty() {
            let note = self.0.index.lock().record(scope, target, chain, now);
            self.announce(|unsent| {
                unsent.notes.extend(note.filter(|_| unsent.notes.len() < MAX_UNSENT_NOTES));
            });
        }
    }

    /// Records what another edge sent.
    pub fn apply(&self, note: &PrefixNote, now: Mono) {
        self.0.index.lock().apply(note, now);
    }

    /// Sets the calls and the prefill backlog that all other edges have at a replica.
    pub fn set_remote_load(&self, replica: u64, load: (u32, Duration), now: Mono) {
        if let Some(BalancedReplica { balancer, index, .. }) = self.replica(replica) {
            balancer.lock().set_remote_load(index, load, now);
        }
    }

    /// Adopts the limit that another edge has learned for a replica.
    pub fn adopt_limit(&self, (replica, limit): (u64, LearnedLimit), now: Mono) {
        if let Some(BalancedReplica { balancer, index, .. }) = self.replica(replica) {
            balancer.lock().adopt_limit(index, limit, now);
        }
    }

    /// Learns from the response times of another edge's call.
    pub fn add_remote_timing(&self, (replica, timing): (u64, CallTiming), now: Mono) {
        if let Some(BalancedReplica { balancer, index, .. }) = self.replica(replica) {
            balancer.lock().add_remote_timing(index, timing, now);
        }
    }

    /// Starts or stops collecting changes.
    pub fn set_has_siblings(&self, has_siblings: bool) {
        self.0.has_siblings.store(has_siblings, Ordering::Relaxed);
    }

    /// Waits until there may be changes to take. Cancel safe.
    pub async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Takes the changes to send to the region's other edges.
    pub fn take_changes(&self, now: Mono) -> SiblingUpdate {
        let unsent = std::mem::take(&mut *self.0.unsent.lock());
        let in_flight = unsent.replicas.into_iter().filter_map(|replica| {
            let BalancedReplica { balancer, index, .. } = self.replica(replica)?;
            Some((replica, balancer.lock().in_flight(now).nth(index)?))
        });
        SiblingUpdate { notes: unsent.notes, in_flight: in_flight.collect(), timings: unsent.timings }
    }

    /// Notes that a call starts, responds or ends. The caller holds the balancer's lock until it has.
    pub(super) fn load_changed(&self, ticket: &ReplicaTicket) {
        let AffinityId(replica) = ticket.id();
        if self.has_siblings()
            && !ticket.is_shorter_than(MIN_ANNOUNCED_CALL)
            && self.0.replicas.lock().get(&replica).is_some_and(|known| known.is_announced)
        {
            self.announce(|unsent| unsent.replicas.extend([replica]));
        }
    }

    /// Notes the response times of a call at a replica whose limit is learned from them.
    pub(super) fn share_timing(&self, ticket: &ReplicaTicket, timing: CallTiming) {
        let AffinityId(replica) = ticket.id();
        // The usual duration decides. If the call's own did, other edges would hear only of the slow ones.
        if !ticket.is_shorter_than(MIN_ANNOUNCED_CALL) {
            self.announce(|unsent| {
                if unsent.timings.len() < MAX_UNSENT_TIMINGS {
                    unsent.timings.push((replica, timing));
                }
            });
        }
    }

    pub(super) fn set_replicas(&self, groups: &Groups) {
        let mut replicas = BTreeMap::new();
        for (model, group) in groups {
            let has_peers = group.instances.len() > 1;
            for member in &group.instances {
                replicas.insert(
                    replica_key(model, &member.spec.name),
                    BalancedReplica {
                        balancer: Arc::clone(&group.replicas),
                        index: member.index(),
                        is_announced: has_peers || member.spec.has_slots(),
                    },
                );
            }
        }
        *self.0.replicas.lock() = replicas;
    }

    fn replica(&self, key: u64) -> Option<BalancedReplica> {
        self.0.replicas.lock().get(&key).cloned()
    }

    fn has_siblings(&self) -> bool {
        self.0.has_siblings.load(Ordering::Relaxed)
    }

    fn announce(&self, add: impl FnOnce(&mut UnsentChanges)) {
        if self.has_siblings() {
            add(&mut self.0.unsent.lock());
            self.0.changed.notify_one();
        }
    }
}

impl Egress {
    /// Where this node and the other edges of its region have sent prompts.
    pub fn prefixes(&self) -> &SharedPrefixes {
        &self.shared.prefixes
    }

    /// The speed of a model's mean replica; see [`upstream::Occupancy::speed`].
    pub fn speed(&self, model: &ModelName) -> Option<SpeedProfile> {
        self.shared.groups.load().get(model)?.replicas.lock().occupancy(self.shared.host.now()).speed
    }
}
