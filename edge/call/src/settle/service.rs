//! The settlement service, which opens every admitted call, and the hooks by which higher stages follow a call.

use std::fmt;
use std::sync::Arc;

use base::{ModelName, Mono};
use dialect::ClientApi;
use dialect::canon::LossReport;
use edge_link::budget::Budgets;
use edge_route::context::NodeContext;
use edge_route::convert::ParsedCall;
use edge_route::request::{CallRequest, RequestDetails};
use edge_route::routing::Router;
use egress::CallProgress;
use runtime::BoxFuture;
use wire::call::CallTail;
use wire::catalog::CallFeature;
use wire::ledger::Receipt;

use super::names::ModelNameLimiter;
use super::wait_group::WaitGroup;
use super::{BillingState, CallState, CurrentAttempt, OpenCall};
use crate::admission::headers::AdmissionHeaders;
use crate::admission::{Admission, AdmissionPermit, thresholds};
use crate::observe::CallReporter;
use crate::observe::attempts::AttemptHistory;
use crate::observe::summary::{CallTimes, SentResponse};

/// What settlement needs. Every open call holds it, so that the call can settle when it is dropped.
#[derive(Debug)]
pub struct Settlement {
    pub node: Arc<NodeContext>,
    pub(super) router: Arc<Router>,
    pub(crate) admission: Arc<Admission>,
    pub(super) reporter: Arc<CallReporter>,
    pub(super) budgets: Budgets,
    pub(super) model_names: ModelNameLimiter,
    /// Bounds the variety of tags in receipts.
    pub(super) tags: super::tags::TagLimiter,
    /// Cancelled calls that wait for the serving node's usage report before they settle.
    pub pending: WaitGroup,
}

/// A stage that follows a call from its admission to its settlement. The call keeps its hooks alive until then, even
/// if the client has disconnected.
pub trait CallHook: Send + Sync {
    fn on_admitted(&self) {}

    /// An attempt at `model` begins. The hook may add to the fields that are reported as lost.
    fn on_attempt(&self, _model: &ModelName, _losses: &mut LossReport) {}

    /// The last attempt has begun to respond.
    fn on_response_started(&self, _open: &OpenCall) {}

    /// Whether a later call would follow the response to its end if this process crashed, and pay for it.
    fn is_resumable(&self) -> bool {
        false
    }

    /// The call is about to be billed with `tail`. That waits for the future, if there is one.
    fn on_ending(
        self: Arc<Self>,
        _open: &OpenCall,
        _tail: &CallTail,
        _ended: Mono,
    ) -> Option<BoxFuture<'static, ()>> {
        None
    }

    /// Whether another call pays for the response.
    fn is_suspended(&self) -> bool {
        false
    }

    /// The last receipt is about to be spooled.
    fn amend_receipt(&self, _receipt: &mut Receipt) {}

    /// The hold is settled.
    fn on_settled(&self, _open: &OpenCall, _receipt: &Receipt, _ended: Mono) {}
}

/// Hooks refer to most of the node. As a supertrait, `Debug` would put code to print all of it into the executable.
impl fmt::Debug for dyn CallHook {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("CallHook").finish_non_exhaustive()
    }
}

/// A call's hooks, in the order in which they are called.
pub type CallHooks = Vec<Arc<dyn CallHook>>;

impl Settlement {
    pub fn new(
        node: &Arc<NodeContext>,
        router: &Arc<Router>,
        admission: &Arc<Admission>,
        reporter: &Arc<CallReporter>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            admission: Arc::clone(admission),
            reporter: Arc::clone(reporter),
            budgets: admission.budgets.clone(),
            model_names: ModelNameLimiter::default(),
            tags: Default::default(),
            pending: WaitGroup::default(),
        }
    }

    /// Opens an admitted call. From here on it produces a receipt, whatever its outcome.
    pub fn open(
        self: &Arc<Self>,
        CallRequest { arrival, caller, details }: CallRequest,
        call: &ParsedCall,
        permit: AdmissionPermit,
        hooks: CallHooks,
    ) -> (CallState, AdmissionHeaders) {
        hooks.iter().for_each(|hook| hook.on_admitted());
        let headers = AdmissionHeaders::new(&permit, arrival.target.form.api, self.node.host.wall());
        let waited_for_credit = permit.waited() && !arrival.is_internal();
        let open = Box::new(OpenCall {
            services: Arc::clone(self),
            hooks,
            details: RequestDetails {
                requested_model: details
                    .requested_model
                    .filter(|name| name.as_str() == call.model())
                    .or_else(|| call.model().parse().ok()),
                stream: call.stream(),
                bytes_in: call.len() as u64,
                disabled_features: thresholds::feature_names(call.disabled_features()),
                ..details
            },
            arrival,
            caller,
            permit,
            times: CallTimes { admitted: Some(self.now()), waited_for_credit, ..CallTimes::default() },
            attempts: AttemptHistory::default(),
            current: CurrentAttempt {
                timer: None,
                in_flight: None,
                outstanding: None,
                progress: CallProgress::not_started(),
                timed_out: None,
                is_empty: None,
                has_choice: false,
            },
            response: SentResponse::default(),
            billing: BillingState {
                asks_reasoning: call.uses(CallFeature::Reasoning).is_some(),
                ..BillingState::default()
            },
            may_continue: false,
            expects_usage: call.operation().is_capped()
                && (call.form().api != ClientApi::Openai || call.form().include_usage),
            rollout: None,
            segments: None,
        });
        (CallState(Some(open)), headers)
    }

    pub(super) fn now(&self) -> Mono {
        self.node.host.now()
    }
}
