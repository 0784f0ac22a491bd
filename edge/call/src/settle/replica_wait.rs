//! The credit and the timing of a call that waits for a replica to start.

use std::time::Duration;

use edge_route::convert::ParsedCall;
use edge_route::routing::CallRoute;
use http::HeaderValue;

use super::CallState;
use crate::admission::{AdmissionError, thresholds};

impl CallState {
    /// Releases the call's credit for other calls. No attempt may begin before [`Self::hold_again`] has succeeded.
    pub fn begin_replica_wait(&mut self) {
        let Some(open) = &mut self.0 else { return };
        open.permit.release_credit();
        open.current.outstanding = None;
        open.times.replica_wait_started.get_or_insert_with(|| open.services.now());
        open.times.replica_wait_ended = None;
    }

    /// Returns the time since the call first began to wait.
    pub fn end_replica_wait(&mut self) -> Duration {
        let Some(open) = &mut self.0 else { return Duration::ZERO };
        let now = open.services.now();
        open.times.replica_wait_ended = Some(now);
        open.times.replica_wait(now).unwrap_or_default()
    }

    /// Holds the call's worst-case cost at `route`. Returns the budget notices that its last hold did not have.
    ///
    /// # Errors
    /// [`AdmissionError`] if a budget refuses.
    pub async fn hold_again(
        &mut self,
        call: &mut ParsedCall,
        route: &mut CallRoute,
    ) -> Result<Vec<HeaderValue>, AdmissionError> {
        let Some(open) = self.0.as_deref_mut() else { return Ok(Vec::new()) };
        let known = open.permit.notices.clone();
        let held = open.permit.exchange_hold(&open.services.admission, &open.caller, call, route).await;
        open.details.budget = held.as_ref().err().and_then(AdmissionError::budget);
        held?;
        open.details.disabled_features = thresholds::feature_names(call.disabled_features());
        Ok(open.permit.notices.iter().filter(|notice| !known.contains(notice)).cloned().collect())
    }
}
