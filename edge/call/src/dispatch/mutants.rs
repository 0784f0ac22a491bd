//! Faults that the simulator can inject into dispatch (`base::mutant`). They never run otherwise.

use std::time::Duration;

use edge_route::convert::OutboundCall;

use super::Dispatcher;

impl Dispatcher {
    /// Injected bug for mutation testing: a retry timer that the first response did not cancel.
    pub(super) fn send_duplicate(&self, outbound: OutboundCall) {
        let host = self.host.clone();
        let egress = self.egress.clone();
        drop(self.host.spawn("duplicate", async move {
            host.sleep(Duration::from_millis(200)).await;
            drop(egress.serve(outbound.head, outbound.body, None).await);
        }));
    }
}
