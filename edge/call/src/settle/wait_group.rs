//! Lets a draining node wait for calls that have no client connection.

use std::sync::Arc;

use runtime::StopToken;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Capacity of a [`WaitGroup`]. Further calls of other nodes wait at their senders, which the mesh also bounds.
const MAX_CALLS: usize = 32_768;

/// Counts calls that no client connection keeps alive, so that a drain can wait for them: other nodes' calls, or
/// cancelled calls that await settlement.
#[derive(Clone, Debug)]
pub struct WaitGroup(Arc<Semaphore>);

impl Default for WaitGroup {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_CALLS)))
    }
}

impl WaitGroup {
    /// Waits for a permit; `None` once the node drains.
    pub async fn enter_unless_draining(&self, draining: &StopToken) -> Option<OwnedSemaphorePermit> {
        tokio::select! {
            biased;
            () = draining.requested() => None,
            permit = Arc::clone(&self.0).acquire_owned() => permit.ok(),
        }
    }

    /// Takes a permit if one is free.
    pub fn try_enter(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_owned().ok()
    }

    /// Waits until all permits are released.
    pub async fn wait(&self) {
        drop(self.0.acquire_many(u32::try_from(MAX_CALLS).unwrap_or(u32::MAX)).await);
    }
}
