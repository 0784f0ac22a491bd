//! The capacity of a model server: a number of slots, a FIFO queue before them, and an engine that can hang. The
//! gateway's configuration has no effect on it.

use std::sync::Arc;
use std::time::Duration;

use runtime::Host;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// The slots and the queue of one server.
#[derive(Debug)]
pub(super) struct ServerCapacity {
    slots: Arc<Semaphore>,
    /// One permit for each request that runs or waits.
    admitted: Arc<Semaphore>,
    is_hung: watch::Sender<bool>,
}

/// A request's slot. Dropping it lets the next request of the queue run.
#[derive(Debug)]
pub(super) struct GenerationSlot {
    host: Host,
    is_hung: watch::Receiver<bool>,
    _permits: [OwnedSemaphorePermit; 2],
}

impl ServerCapacity {
    pub(super) fn new(slots: u16, queue: u16) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(slots.into())),
            admitted: Arc::new(Semaphore::new(usize::from(slots) + usize::from(queue))),
            is_hung: watch::Sender::new(false),
        }
    }

    /// Waits for a slot. Returns `None` at once if the queue is full.
    pub(super) async fn acquire(&self, host: &Host) -> Option<GenerationSlot> {
        let admitted = Arc::clone(&self.admitted).try_acquire_owned().ok()?;
        let slot = Arc::clone(&self.slots).acquire_owned().await.ok()?;
        Some(GenerationSlot {
            host: host.clone(),
            is_hung: self.is_hung.subscribe(),
            _permits: [admitted, slot],
        })
    }

    /// Adds slots for good.
    pub(super) fn grow(&self, slots: u16) {
        self.slots.add_permits(slots.into());
        self.admitted.add_permits(slots.into());
    }

    pub(super) fn set_hung(&self, is_hung: bool) {
        self.is_hung.send_replace(is_hung);
    }

    /// Waits until the server does not hang.
    pub(super) async fn resumed(&self) {
        resumed(&mut self.is_hung.subscribe()).await;
    }
}

impl GenerationSlot {
    pub(super) const fn host(&self) -> &Host {
        &self.host
    }

    /// Works for `time`, and then waits for as long as the server hangs.
    pub(super) async fn work(&mut self, time: Duration) {
        self.host.sleep(time).await;
        resumed(&mut self.is_hung).await;
    }
}

async fn resumed(is_hung: &mut watch::Receiver<bool>) {
    // The only error is that the server is gone, which ends the hang too.
    drop(is_hung.wait_for(|is_hung| !is_hung).await);
}
