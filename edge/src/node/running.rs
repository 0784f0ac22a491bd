//! A running edge, and the order in which its components stop.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use edge_api::stored::{self, StoredObjects};
use edge_call::settle::wait_group::WaitGroup;
use edge_link::budget::StorageError;
use edge_link::control::ControlError;
use edge_pipeline::services::Edge;
use mesh::MeshEndpoint;
use runtime::{Host, JoinError, StopHandle, StopToken, Task};
use tokio::sync::watch;
use wire::credentials::CredentialSet;

use super::{EdgeHandle, NodeError};

/// The longest time for which a region's removal waits for the background responses that cannot move.
const BACKGROUND_TIMEOUT: Duration = Duration::from_mins(15);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A running edge. Its components stop in reverse dependency order.
#[derive(Debug)]
pub struct RunningEdge {
    pub(super) host: Host,
    pub(super) edge: Arc<Edge>,
    pub(super) objects: Arc<StoredObjects>,
    pub(super) secrets: watch::Sender<Arc<CredentialSet>>,
    pub(super) endpoint: MeshEndpoint,
    pub(super) calls: WaitGroup,
    pub(super) drain_timeout: Duration,
    pub(super) listening: Option<Task<()>>,
    pub(super) control: Option<Task<Result<(), ControlError>>>,
    pub(super) leaving: StopHandle,
    /// Stops the writers of what central sends, which it does until the session has ended.
    pub(super) saving: StopHandle,
    pub(super) budget_writer: Option<Task<Result<(), StorageError>>>,
    pub(super) closing: StopHandle,
}

impl RunningEdge {
    /// The edge's node-wide state.
    pub fn handle(&self) -> EdgeHandle {
        EdgeHandle::new(&self.edge, self.secrets.clone())
    }

    /// Waits until the node is stopped or a component fails.
    async fn wait_for_stop(&mut self, stop: &StopToken) -> Result<(), NodeError> {
        tokio::select! {
            biased;
            () = stop.requested() => Ok(()),
            () = self.edge.retired.notified() => Err(NodeError::Removed),
            ended = ended(&mut self.control) => ended,
            ended = ended(&mut self.budget_writer) => ended,
        }
    }

    /// Waits until the edge must drain. `None` means that only its objects are to move so far.
    pub(super) async fn wait_for_drain(&mut self, stop: &StopToken) -> Option<Result<(), NodeError>> {
        let objects = Arc::clone(&self.objects);
        let edge = Arc::clone(&self.edge);
        let evacuation = async {
            objects.evacuation.begun().await;
            edge.node.lame_duck.store(true, Ordering::Relaxed);
            let deadline = edge.host.now() + BACKGROUND_TIMEOUT;
            while edge.background.has_unsaved() && edge.host.now() < deadline {
                edge.host.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            ended = self.wait_for_stop(stop) => Some(ended),
            () = evacuation => None,
        }
    }

    /// Hands stored objects to other regions until the node is stopped, or its removal is cancelled.
    pub(super) async fn evacuate(&mut self, stop: &StopToken) -> Result<(), NodeError> {
        let objects = Arc::clone(&self.objects);
        let edge = Arc::clone(&self.edge);
        let cancellation = async {
            while edge.responses.peers.is_leaving() {
                edge.host.sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            ended = self.wait_for_stop(stop) => ended,
            () = cancellation => Err(NodeError::Resumed),
            never = Box::pin(stored::handover::evacuation::run(&objects)) => never,
        }
    }

    /// Waits until all calls of clients and of other nodes have ended, or until the drain timeout, and hands over the
    /// stored objects. Returns the number of those that no edge took.
    pub async fn drain(&mut self) -> usize {
        let handover = stored::handover::Handover::begin(&self.objects);
        let listening = &mut self.listening;
        let calls = &self.calls;
        let remaining = &self.edge.settlement.pending;
        let every_call = async {
            if let Some(listening) = listening.take() {
                let _ended: Result<(), JoinError> = listening.await;
            }
            calls.wait().await;
            remaining.wait().await;
        };
        if self.host.timeout(self.drain_timeout, every_call).await.is_err() {
            let remaining = self.edge.admission.limiter.lock().in_progress().0;
            tracing::warn!(calls = remaining, "drain timeout exceeded; aborting the remaining calls");
        }
        self.edge.background.interrupt().await;
        self.edge.idempotency.flush().await;
        self.edge.responses.flush().await;
        self.edge.reporter.failures.flush().await;
        handover.finish().await
    }

    /// Closes the mesh endpoint without a drain or a final report.
    pub async fn abandon(self) {
        self.endpoint.close("dies").await;
    }

    /// Stops the `background` tasks, sends central the final report and returns unused credit, then closes the journal,
    /// the spool and the mesh endpoint.
    pub(super) async fn shut_down(mut self, background: &StopHandle) -> Result<(), NodeError> {
        background.stop();
        self.leaving.stop();
        self.edge.admission.limit_queue.shared_limits().save_daily_usage().await;
        let left = match ended(&mut self.control).await {
            Err(error @ NodeError::Link(ControlError::Superseded)) => {
                tracing::warn!(%error, "failed to send the final report to central");
                Ok(())
            }
            other => other,
        };
        // The journal's lock keeps the next process out of the data directory until the last writes have ended.
        tokio::join!(biased; background.finish(&self.host), self.saving.finish(&self.host));
        self.closing.stop();
        let closed = match ended(&mut self.budget_writer).await {
            Err(NodeError::Storage(error)) => {
                tracing::error!(
                    error = &error as &dyn std::error::Error,
                    "failed to close the journal and spool"
                );
                Ok(())
            }
            other => other,
        };
        self.endpoint.close("the node leaves").await;
        left.and(closed)
    }
}

/// Awaits a component's result; returns `Ok` at once if it was already awaited.
async fn ended<E: Into<NodeError>>(part: &mut Option<Task<Result<(), E>>>) -> Result<(), NodeError> {
    let Some(task) = part else { return Ok(()) };
    let ended = task.await;
    *part = None;
    ended.map_err(|JoinError| NodeError::Panicked)?.map_err(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_component_that_panics_is_a_failure_of_the_node() {
        let mut task: Option<Task<Result<(), StorageError>>> =
            Some(Host::real().spawn("component", async { panic!("a bug") }));
        let result = ended(&mut task).await;
        assert!(matches!(result, Err(NodeError::Panicked)), "{result:?}");
        assert!(ended(&mut task).await.is_ok(), "the failure is reported once");
    }
}
