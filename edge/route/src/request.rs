//! An authenticated request, as the stages before dispatch take it.

use std::fmt;
use std::sync::Arc;

use base::{ModelName, Mono, Name};
use edge_front::identity::Caller;
use edge_front::rejection::Rejection;
use telemetry::record::GuardrailRecord;
use wire::refusal::BudgetAtRefusal;

use crate::arrival::Arrival;
use crate::overrides::Overrides;
use crate::route_trace::RouteTrace;

/// A request head, its caller, and what the stages have found out about the request.
#[derive(Debug)]
pub struct CallRequest {
    pub arrival: Box<Arrival>,
    pub caller: Caller,
    pub details: RequestDetails,
}

/// The findings of the stages that a request has passed. Its records are built from them, however it ends.
#[derive(Debug, Default)]
pub struct RequestDetails {
    /// The time at which the client was authenticated.
    pub identified: Option<Mono>,
    pub requested_model: Option<ModelName>,
    pub stream: bool,
    pub bytes_in: u64,
    /// Whether the body has tags that must not reach an upstream.
    pub has_body_tags: bool,
    /// The tags that no record may have until an external guard has seen them.
    pub unchecked_tags: Vec<String>,
    /// The routing rule that applies.
    pub rule: Option<Name>,
    /// Whether the request reads or creates stored objects.
    pub has_stored_state: bool,
    /// The end of routing and the start of admission.
    pub routed: Option<Mono>,
    /// Set if the call is kept among the recent requests when it succeeds: the number of calls that it stands for.
    pub recent_weight: Option<u32>,
    /// The routing decision; recorded only for debug output and for a call with a `recent_weight`.
    pub route_trace: RouteTrace,
    /// Features that thresholds disabled.
    pub disabled_features: Vec<&'static str>,
    /// The budget that refused the call, or ended its stream.
    pub budget: Option<Name>,
    /// The limit that refused it.
    pub limit: Option<String>,
    /// The status of its budgets at the time of the refusal.
    pub budget_statuses: Vec<BudgetAtRefusal>,
    /// Set if guardrails, prompts or the content log apply. The policy reports when its last reference is dropped.
    pub policy: Option<Arc<dyn PolicyReport>>,
}

/// What a call's records show of its guardrails and system prompts.
pub trait PolicyReport: fmt::Debug + Send + Sync {
    /// The results of the checks so far.
    fn guardrail_records(&self) -> Vec<GuardrailRecord>;

    fn prompt_versions(&self) -> Vec<String>;
}

impl CallRequest {
    /// Attributes the call to the end user that its JWT or personal key names, whatever its headers name.
    pub fn attribute_to_token_user(&mut self) {
        if let Some(user) = self.caller.end_user() {
            self.arrival.attribution.user = user.0;
        }
    }

    /// Reads the timeouts, strategy and region that the request sets, if its key may.
    pub fn read_overrides(&mut self) -> Result<(), Rejection> {
        if self.arrival.has_options {
            self.arrival.overrides =
                Overrides::read(&self.arrival.headers, &self.caller, &self.details.route_trace)?;
        }
        Ok(())
    }
}
