//! A central node's relay, called without the mesh by an edge in the same process.
//!
//! The call uses the relay's own pools, so keys, limits, health and captures are those of every other relayed call, and the edge
//! gets no credential. The edge's task drives the call. The edge has therefore paced it and counted its body already, and the
//! edge's drain waits for it, whether or not the central node has stopped.

use base::Name;
use runtime::{BoxFuture, StopToken};
use wire::call::CallHead;

use crate::spans::ServerSpan;
use crate::{CallProgress, CallResult, Egress, Payload};

/// The relay of a central node in this process. Cheap to clone.
#[derive(Clone, Debug)]
pub struct InProcessRelay {
    egress: Egress,
    draining: StopToken,
}

impl InProcessRelay {
    /// Offers the upstreams of `egress` until `draining`.
    pub const fn new(egress: Egress, draining: StopToken) -> Self {
        Self { egress, draining }
    }

    /// Whether this is the relay of `node`, and still takes calls.
    pub fn serves_as(&self, node: &Name) -> bool {
        self.egress.shared.options.node == *node && !self.draining.is_requested()
    }

    /// As [`Egress::serve`], within the span that a forwarded call has.
    ///
    /// # Errors
    /// [`crate::CallError`] if no response started.
    pub fn serve<'a>(
        &'a self,
        mut call: CallHead,
        body: Payload,
        progress: Option<&'a mut CallProgress>,
    ) -> BoxFuture<'a, CallResult> {
        let span = ServerSpan::begin(&self.egress, &mut call);
        let serving = self.egress.serve(call, body, progress);
        let Some(mut span) = span else { return serving };
        Box::pin(async move {
            let mut result = serving.await;
            match &mut result {
                Ok(response) => response.body.attach_span(span),
                Err(failed) => span.set_result(failed.tail.code),
            }
            result
        })
    }
}
