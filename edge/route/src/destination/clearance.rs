//! Decides whether an earlier response may still be sent: as a replay, a resumed stream or an MCP event stream.

use std::sync::Arc;

use base::Code;
use edge_front::identity::Caller;
use edge_front::ingress::headers;
use edge_front::rejection::Rejection;
use ring::digest::Digest;

use super::{bindings, find_name};
use crate::request::CallRequest;

/// The name that a response was requested under, and the guardrails that it has passed. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Clearance {
    name: Option<Arc<str>>,
    guardrails: Arc<[Digest]>,
}

impl Clearance {
    pub fn of(caller: &Caller, name: Option<&str>) -> Self {
        let guardrails = bindings::guardrails(caller, name).iter().map(|one| one.digest).collect();
        Self { name: name.map(Arc::from), guardrails }
    }

    /// The clearance of a request for `name`, if its response can be replayed or resumed.
    pub fn if_repeatable(CallRequest { arrival, caller, .. }: &CallRequest, name: &str) -> Option<Self> {
        let is_repeatable = arrival.idempotency_key.is_some()
            || (arrival.has_options && arrival.headers.contains_key(headers::RESUMABLE));
        is_repeatable.then(|| Self::of(caller, Some(name)))
    }

    /// # Errors
    /// [`Rejection`] if `caller` may no longer request the name, or has an enforced guardrail that is new or changed.
    pub fn check(&self, caller: &Caller) -> Result<(), Rejection> {
        let name = self.name.as_deref();
        if name.is_some_and(|name| find_name(caller, name).is_err()) {
            let why = "The API key may no longer use the model of this response. GET /v1/models lists what it may use.";
            return Err(Rejection::new(Code::Forbidden, why));
        }
        let has_passed =
            |needed: &Digest| self.guardrails.iter().any(|passed| passed.as_ref() == needed.as_ref());
        if bindings::guardrails(caller, name).iter().any(|one| one.is_enforced() && !has_passed(&one.digest))
        {
            let why = "A guardrail now applies that has not checked this response. Send the original request again.";
            return Err(Rejection::new(Code::GuardrailBlocked, why));
        }
        Ok(())
    }
}
