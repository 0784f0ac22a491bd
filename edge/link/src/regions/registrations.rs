//! This edge's state of self-registration: the heartbeats that it has received, and the probes in progress.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{ModelName, Mono, RegionName};
use runtime::Lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use upstream::registration::HeartbeatTracker;
use wire::catalog::Catalog;

/// Maximum registrations of one model that an edge handles at once.
const MAX_CONCURRENT_PROBES: usize = 8;

/// The heartbeats and probes of the servers that register at this edge.
#[derive(Debug, Default)]
pub struct Registrations {
    pub heartbeats: Lock<HeartbeatTracker>,
    /// Has entries only for models with a recent probe.
    probes: Lock<BTreeMap<ModelName, Arc<Semaphore>>>,
}

impl Registrations {
    /// A permit to probe a server of `model`, unless too many probes are in progress.
    pub fn begin_probe(&self, model: &ModelName) -> Option<OwnedSemaphorePermit> {
        let mut probes = self.probes.lock();
        probes.retain(|_model, permits| Arc::strong_count(permits) > 1);
        let permits =
            probes.entry(model.clone()).or_insert_with(|| Arc::new(Semaphore::new(MAX_CONCURRENT_PROBES)));
        Arc::clone(permits).try_acquire_owned().ok()
    }

    /// The IDs of the registrations in `home` whose heartbeats are overdue. A draining edge cannot receive any.
    pub fn missed(
        &self,
        catalog: &Catalog,
        home: &RegionName,
        is_draining: bool,
        now: Mono,
    ) -> BTreeSet<u64> {
        let accepting =
            catalog.models.values().filter_map(|model| Some((model, model.policy.registration.as_ref()?)));
        let registered = accepting.flat_map(|(model, terms)| {
            let timeout = Duration::from_secs(terms.timeout_s.into());
            let local = model.replicas.iter().filter(|replica| replica.region == *home);
            local.filter_map(move |replica| Some((replica.policy.registration.as_ref()?.id, timeout)))
        });
        let mut heartbeats = self.heartbeats.lock();
        if is_draining {
            heartbeats.restart(now);
        }
        heartbeats.missed(registered, now)
    }
}
