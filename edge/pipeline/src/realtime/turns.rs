//! Admits a session's events and responses under the current configuration.
//!
//! The destination is checked again before each response, after a change of the configuration, and before an event that
//! brings a new kind of content. A response in progress is paid by the budgets that hold for it.

use std::sync::Arc;

use base::Code;
use dialect::ClientApi;
use edge_front::identity::{AuthError, Caller};
use edge_front::rejection::Rejection;
use edge_route::destination;
use edge_route::routing::RouteError;
use edge_route::routing::session::{SessionRoute, SessionUpstream};
use edge_stages::guardrails::CallPolicy;
use wire::catalog::policy::ProviderTool;

use super::RealtimeRelay;

/// The state of a session's admission.
pub(super) struct SessionPolicy {
    /// The caller under the configuration of the last check.
    pub(super) caller: Caller,
    pub(super) upstream: SessionUpstream,
    /// The result of that check, until the hold has moved to its budgets.
    next: Option<Box<SessionRoute>>,
    /// Whether the server has begun a response that is not admitted yet.
    pub(super) has_unrequested_turn: bool,
    /// The opening of the session has counted as the request of its first response.
    is_first_turn: bool,
    /// Collects the turn's texts, and submits them to the content log when it is dropped.
    log: Option<Arc<CallPolicy>>,
    /// The text of the response in progress, if the tenant has a content log.
    streamed: String,
}

impl SessionPolicy {
    pub(super) const fn new(caller: Caller, upstream: SessionUpstream) -> Self {
        Self {
            caller,
            upstream,
            next: None,
            has_unrequested_turn: false,
            is_first_turn: true,
            log: None,
            streamed: String::new(),
        }
    }
}

impl RealtimeRelay {
    /// Releases the next `response.create`, if one is due. Returns the refusal of a rate limit that has discarded it.
    ///
    /// # Errors
    /// The [`Rejection`] that ends the session.
    pub(super) async fn admit(&mut self) -> Result<Option<Rejection>, Rejection> {
        let is_requested = self.unsent.is_none() && self.session.has_next_request();
        let is_unrequested = std::mem::take(&mut self.policy.has_unrequested_turn);
        self.authorize(is_requested || is_unrequested)?;
        if !self.session.has_unbilled_work() || !self.is_held {
            self.move_hold().await;
        }
        if !self.is_held {
            let why = "A budget of this session cannot cover another response. Open a new session to see which one.";
            return Err(Rejection::new(Code::BudgetExceeded, why));
        }
        if is_unrequested {
            self.count_turn().await?;
        }
        if is_requested {
            if let Err(limited) = self.count_turn().await {
                self.session.refuse_next_request();
                return Ok(Some(limited));
            }
            self.unsent = self.session.next_request();
        }
        Ok(None)
    }

    /// Checks that the session may go on with the content of a client's event. Returns the refusal of that event alone.
    ///
    /// # Errors
    /// The [`Rejection`] that ends the session.
    pub(super) fn check_event(&mut self, event: &[u8]) -> Result<Option<Rejection>, Rejection> {
        self.authorize(false)?;
        let content = self.call.content().with(&event.to_vec().into());
        if content == self.call.content() {
            return Ok(None);
        }
        let is_forbidden = |tool: &ProviderTool| {
            content.has(*tool) && !destination::may_use_tool(&self.policy.caller, *tool)
        };
        if let Some(tool) = ProviderTool::ALL.into_iter().find(is_forbidden) {
            return Ok(Some(RouteError::ProviderTool(tool).into()));
        }
        self.call.set_content(content);
        self.authorize(true).map(|()| None)
    }

    /// Moves the hold to the budgets of the last check.
    pub(super) async fn move_hold(&mut self) {
        if let Some(next) = self.policy.next.take() {
            self.is_held = Box::pin(self.state.readmit(&mut self.call, *next, self.is_held)).await;
        }
    }

    /// Adds an event to the turn's entry in the content log. A server's event ends the entry, unless a response goes on.
    pub(super) fn log(&mut self, event: &[u8], is_from_client: bool) {
        let SessionPolicy { caller, log, streamed, .. } = &mut self.policy;
        if log.is_none()
            && caller.principal().tenant_policy.content_log.is_some()
            && let Some(open) = self.state.view()
        {
            *log = CallPolicy::for_log(&self.edge.guardrails, &open.arrival, caller, self.call.model());
        }
        let has_output = log.as_ref().is_some_and(|log| log.log_session_event(event, is_from_client));
        if is_from_client || self.session.is_busy() {
            return;
        }
        let streamed = std::mem::take(streamed);
        if let Some(log) = log.take().filter(|_log| !has_output && !streamed.is_empty()) {
            log.log_session_deltas(&streamed);
        }
    }

    /// Keeps the text of a server's event in the middle of a response.
    pub(super) fn log_delta(&mut self, event: &[u8]) {
        if self.policy.caller.principal().tenant_policy.content_log.is_some() {
            CallPolicy::add_session_delta(event, &mut self.policy.streamed);
        }
    }

    /// Authenticates the client again. Checks the destination if that `is_due`, or if the configuration has changed.
    fn authorize(&mut self, is_due: bool) -> Result<(), Rejection> {
        let Self { edge, policy, call, state, .. } = self;
        let Some(arrival) = state.view().map(|open| &open.arrival) else { return Ok(()) };
        let mut caller = edge.authenticate(
            edge.token_verifier.confirm(arrival.key, arrival.token.as_ref()),
            &arrival.connection,
        )?;
        if !is_due && Arc::ptr_eq(caller.snapshot(), policy.caller.snapshot()) {
            return Ok(());
        }
        caller.credential.clone_from(&policy.caller.credential);
        let now = caller.principal();
        let before = policy.caller.principal();
        if now.tenant_id != before.tenant_id {
            return Err(AuthError::NoSuchKey.into());
        }
        policy.log.take_if(|_log| now.tenant_policy.content_log != before.tenant_policy.content_log);
        policy.next = Some(Box::new(edge.router.route_session(arrival, &caller, call, &policy.upstream)?));
        policy.caller = caller;
        Ok(())
    }

    async fn count_turn(&mut self) -> Result<(), Rejection> {
        if std::mem::take(&mut self.policy.is_first_turn) {
            return Ok(());
        }
        let admission = &self.edge.admission;
        let model = &self.policy.upstream.attempt.candidate.bindings.limiter;
        admission
            .count_turn(&self.policy.caller, model)
            .await
            .map_err(|denied| admission.reject(denied, ClientApi::Openai))
    }
}
