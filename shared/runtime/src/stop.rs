//! The signal for graceful shutdown. A node first drains (accepts no new work and finishes the rest), then stops.

use tokio::sync::watch;

/// Triggers its [`StopToken`]s, explicitly or on drop.
#[derive(Debug)]
pub struct StopHandle(watch::Sender<bool>);

/// The receiving side of a stop request. Cheap to clone.
#[derive(Clone, Debug)]
pub struct StopToken(watch::Receiver<bool>);

impl StopHandle {
    /// Creates a handle and its token.
    #[must_use]
    pub fn new() -> (Self, StopToken) {
        let (sender, receiver) = watch::channel(false);
        (Self(sender), StopToken(receiver))
    }

    /// Requests a stop.
    pub fn stop(&self) {
        self.0.send_replace(true);
    }

    /// Returns another token for this handle.
    #[must_use]
    pub fn subscribe(&self) -> StopToken {
        StopToken(self.0.subscribe())
    }
}

impl StopToken {
    /// Whether a stop was requested.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }

    /// Waits until a stop is requested. Cancel safe.
    pub async fn requested(&self) {
        let mut receiver = self.0.clone();
        // An error means that the handle was dropped, which also requests a stop.
        drop(receiver.wait_for(|stop| *stop).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn dropping_the_stopper_asks_to_stop() {
        let (stopper, stop) = StopHandle::new();
        assert!(!stop.is_requested());
        drop(stopper);
        stop.requested().await;
        assert!(stop.is_requested());
    }
}
