//! Admits a cache hit. It counts as a request without tokens in the caller's limits, and holds nothing under any budget.

use super::{Admission, AdmissionError, AdmissionPermit, billing_identity};
use crate::pipeline::request::CallRequest;
use crate::pipeline::routing::downgrade::DowngradeKinds;
use crate::rejection::Rejection;

impl Admission {
    /// Returns a permit whose empty hold yields the receipt.
    ///
    /// # Errors
    /// [`Rejection`] if a limit is reached.
    pub(crate) async fn admit_cache_hit(
        &self,
        request: &mut CallRequest,
    ) -> Result<AdmissionPermit, Rejection> {
        let (caller_limits, rate_limits) =
            self.check_caller_limits(&request.caller).await.map_err(|denied| self.refuse(request, denied))?;
        let held = self.budgets.hold(request.arrival.request, billing_identity(self, request), &[]).await;
        Ok(AdmissionPermit {
            hold: Some(held.map_err(|error| self.refuse(request, AdmissionError::Budget(error, None)))?),
            hold_amounts: Vec::new(),
            payers: Vec::new(),
            notices: Vec::new(),
            lowered_cap: None,
            downgrade: DowngradeKinds::default(),
            rate_limits,
            caller_limits,
            model_limits: None,
        })
    }
}
