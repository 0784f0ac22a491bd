//! Who makes a call: a client, or the edge itself for one of its features.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use base::{BudgetId, Code, ModelName, RequestId, ServiceTier, UserHash};
use bytes::Bytes;
use edge_core::plan::TargetAttempt;
use edge_front::identity::Caller;
use serde::{Deserialize, Serialize};
use wire::call::ProviderResponse;
use wire::catalog::Timeouts;
use wire::explain::AccountBalance;

use crate::arrival::tap::CallTap;
use crate::route_trace::RouteTrace;

/// The maker of a call. No header or key leads to any but the first three.
#[derive(Debug)]
pub enum CallOrigin {
    /// A client that receives the response's headers.
    Client,
    /// An endpoint that passes only the body on to its client, such as a WebSocket.
    Endpoint,
    /// A line of a batch.
    Batch(Arc<BatchCall>),
    /// Model verification.
    Verification(Arc<CallTap>),
    /// A guardrail that calls its moderation model as this caller.
    Guardrail(Box<Caller>),
    /// Shadow traffic that copies this request.
    Shadow(RequestId),
    /// A probe of a target that is silent or slow.
    Probe,
    /// `portolan routes test`. The call must change no counter, assignment or metric.
    DryRun(Arc<DryRun>),
    /// The request of a background response, repeated after its edge has stopped. No model may get it again.
    Resumption(Box<Resumption>),
}

/// The state of a background response when it was saved. It belongs to a stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Resumption {
    pub model: ModelName,
    pub at_provider: ProviderResponse,
    /// The response object as its client knows it.
    pub response: Bytes,
    /// The lowest number that the locator of its next runner can have.
    pub locator: u32,
    /// The client's request, as [`describe`](super::submitter::describe) keeps it.
    pub fields: Vec<(String, Vec<u8>)>,
    /// The key under which it is saved.
    #[serde(skip)]
    pub key: String,
    /// Who made the request.
    #[serde(skip)]
    pub caller: Option<Box<Caller>>,
}

/// The terms on which a batch runs one line.
#[derive(Debug)]
pub struct BatchCall {
    /// The end user who created the batch.
    pub user: Option<UserHash>,
    /// `None` leaves the choice to each provider's `flex_batches`.
    pub tier: Option<ServiceTier>,
    /// The requested models that have rejected the `flex` tier.
    pub without_flex: Arc<BTreeSet<String>>,
    /// Whether the batch has so many open lines that it may itself be what fills an upstream or a budget.
    pub is_surplus: bool,
    /// The requested model, once the gateway has chosen `flex` for an attempt.
    pub flex_model: OnceLock<String>,
}

/// The inputs and results of a call that is only explained.
#[derive(Debug)]
pub struct DryRun {
    /// Central's figures for the call's budgets.
    balances: Vec<AccountBalance>,
    pub trace: RouteTrace,
    /// The accounts that the call would hold; set if it passes admission.
    pub accounts: OnceLock<Vec<BudgetId>>,
    /// The attempt that dispatch would make first; set if the dry run succeeds.
    pub target: OnceLock<(TargetAttempt, Timeouts)>,
}

impl CallOrigin {
    /// The caller that replaces authentication.
    pub fn caller(&self) -> Option<&Caller> {
        match self {
            Self::Verification(tap) => Some(&tap.caller),
            Self::Guardrail(caller) => Some(caller),
            Self::Resumption(resumption) => resumption.caller.as_deref(),
            Self::Client
            | Self::Endpoint
            | Self::Batch(_)
            | Self::Shadow(_)
            | Self::Probe
            | Self::DryRun(_) => None,
        }
    }

    pub fn batch(&self) -> Option<&BatchCall> {
        if let Self::Batch(line) = self { Some(line) } else { None }
    }

    /// Central's figures for `account`, which only a dry run has.
    pub fn central_balance(&self, account: BudgetId) -> Option<&AccountBalance> {
        let Self::DryRun(dry_run) = self else { return None };
        dry_run.balances.iter().find(|balance| balance.account == account)
    }
}

impl BatchCall {
    /// Whether the line returns to its batch after this failure, instead of queueing or trying another model.
    pub fn defers_on(&self, code: Code) -> bool {
        (self.is_surplus || self.flex_model.get().is_some())
            && matches!(
                code,
                Code::RateLimited | Code::UpstreamRateLimited | Code::ModelOverloaded | Code::QueueFull
            )
    }
}

impl DryRun {
    pub fn new(balances: Vec<AccountBalance>) -> Self {
        Self { balances, trace: RouteTrace::recording(), accounts: OnceLock::new(), target: OnceLock::new() }
    }
}
