//! The request stage: checks a parsed call, and then adds its system prompts.
//!
//! It runs before routing rules, token counting and admission, so every later stage sees only the edited call, and a
//! refusal costs nothing. Stored history is checked too, because it may have been stored under other guardrails.

use std::sync::Arc;

use content::{BodyKind, ContentError};
use dialect::canon::ConversionError;
use edge_front::ingress::{CallKind, CallTarget};
use edge_front::rejection::Rejection;
use edge_route::convert::ParsedCall;
use edge_route::destination;
use edge_route::request::{CallRequest, PolicyReport as _};
use edge_route::route_trace::RouteTrace;
use edge_route::routing::rules::moderation::ModerationRestriction;
use edge_route::routing::{RouteError, Router};
use json::IndexedJson;
use json::index::Value;
use telemetry::record::GuardrailStage;
use wire::catalog::Operation;

use super::{CallPolicy, CallRunner, Guardrails, tags};
use crate::receive::ReceivedCall;
use crate::references::References;

impl Guardrails {
    /// Sets the call's policy in `arrival`, and applies it to the request.
    ///
    /// # Errors
    /// [`Rejection`] if a guardrail refuses the request.
    pub async fn check(
        self: &Arc<Self>,
        router: &Router,
        request: &mut CallRequest,
        ReceivedCall { call, references, user, .. }: &mut ReceivedCall,
        runner: impl FnOnce() -> CallRunner,
    ) -> Result<Option<Arc<CallPolicy>>, Rejection> {
        let CallRequest { arrival, caller, details } = request;
        if !super::may_apply(caller) {
            return Ok(None);
        }
        arrival.attribution.default_user(*user);
        let policy = CallPolicy::of(
            self,
            arrival,
            references.restrict(caller).as_ref().unwrap_or(caller),
            call.model(),
            runner,
        );
        details.policy = policy.clone().map(|policy| policy as _);
        if let Some(policy) = policy.as_ref().filter(|_| arrival.operation != Operation::Mcp) {
            if policy.guardrails.iter().any(|one| one.definition.moderation_model().is_some())
                && let Some(found) =
                    ModerationRestriction::find(router, request, call, references.confinements()).await
            {
                policy.moderation.get_or_init(|| found);
            }
            Box::pin(apply(policy, request, call, references)).await?;
        }
        if let Some(policy) = policy.as_ref().filter(|_| !request.details.unchecked_tags.is_empty()) {
            Box::pin(tags::check(policy, request)).await?;
        }
        Ok(policy)
    }
}

async fn apply(
    policy: &Arc<CallPolicy>,
    request: &mut CallRequest,
    call: &mut ParsedCall,
    references: &mut References,
) -> Result<(), Rejection> {
    let CallRequest { arrival, caller, details } = &mut *request;
    let admission = &policy.services.admission;
    (details.requested_model, details.stream) = (call.model().parse().ok(), call.stream());
    policy.trace(&details.route_trace);
    // A token count has passed the limits already, and is not logged.
    let is_counted = arrival.target.verb != CallKind::CountTokens && !arrival.is_dry_run();
    policy.check_access(call.model())?;
    if is_counted
        && policy.at(GuardrailStage::Request).next().is_some()
        && let Err(denied) = admission.check_rates(caller)
    {
        return Err(admission.refuse(request, denied));
    }
    policy.stored_items.get_or_init(|| references.history_len());
    let checked = policy.check_request(arrival.operation, call).await;
    references.set_placeholders(policy.placeholders.get());
    if is_counted {
        if checked.is_err() {
            // A refused request counts towards the rate limits, or a client could keep the guards busy for free.
            drop(admission.check_caller_limits(caller).await);
        }
        let body =
            checked.as_ref().ok().and_then(Option::as_ref).unwrap_or_else(|| call.client_json()).body();
        policy.log_call(call, body, checked.is_err()).await;
    }
    policy.edit(&arrival.target, call, references, checked?).await
}

impl CallPolicy {
    fn trace(&self, trace: &RouteTrace) {
        if !self.guardrails.is_empty() {
            let names =
                || self.guardrails.iter().map(|one| one.name().as_str()).collect::<Vec<_>>().join(", ");
            trace.step("guardrails", names);
        }
        if !self.prompts.is_empty() {
            trace.step("prompts", || self.prompt_versions().join(", "));
        }
    }

    /// Refuses a request on a passthrough route if a guardrail is enforced: an unknown API may encode text in any way.
    pub fn check_passthrough(&self) -> Result<(), Rejection> {
        let error = ContentError::Uninspectable("it is for a passthrough route");
        self.record_content_error((&self.guardrails, GuardrailStage::Request), error)
    }

    /// Refuses a name that routing would refuse, before a guard is called or paid.
    fn check_access(&self, model: &str) -> Result<(), RouteError> {
        destination::find_name(&self.caller, self.caller.routes().resolve(model))?;
        Ok(())
    }

    async fn check_request(
        self: &Arc<Self>,
        operation: Operation,
        call: &ParsedCall,
    ) -> Result<Option<IndexedJson>, Rejection> {
        let error = match operation {
            Operation::Realtime => ContentError::Uninspectable("it is a realtime session"),
            Operation::Infer => ContentError::Uninspectable("it consists of tensors"),
            _with_text => {
                let is_checked = self.at(GuardrailStage::Request).next().is_some();
                let fingerprints = (is_checked && !self.origin.no_store)
                    .then(|| call.fingerprints(&self.services.node, &self.caller))
                    .flatten();
                return self
                    .check_indexed(BodyKind::Request(operation), call.client_json(), fingerprints)
                    .await;
            }
        };
        // The response could not be checked either, so the guardrails of both stages count.
        self.record_content_error((&self.guardrails, GuardrailStage::Request), error).map(|()| None)
    }

    /// Replaces the call's body by the `masked` one with the prompts. Stored items get the masks but not the prompts.
    async fn edit(
        &self,
        target: &CallTarget,
        call: &mut ParsedCall,
        references: &mut References,
        masked: Option<IndexedJson>,
    ) -> Result<(), Rejection> {
        if let Some(masked) = &masked {
            references.replace_input(&self.services.node.host, masked).await?;
        }
        let mut edited = masked;
        if let Some(prompt) = self.prompt_text.clone() {
            let body = edited.as_ref().unwrap_or_else(|| call.client_json()).clone();
            let api = target.form.api;
            let operation = call.operation();
            let apply = self.editor(BodyKind::Request(operation), &body);
            let inserting = self.compute(body.body().len(), move || {
                let root = body.root().unwrap_or(Value::ABSENT);
                let prompted = if operation == Operation::Completions {
                    content::prefix_completion_prompt(root, &prompt)
                } else {
                    content::insert_system_prompt(api, root, &prompt)
                };
                apply(prompted.map_err(|error| ConversionError::new(error.field, error.reason))?)
            });
            edited = inserting.await??.or(edited);
        }
        let Some(edited) = edited else { return Ok(()) };
        let unexpanded = references.without_history(&self.services.node, &self.caller, edited.body());
        call.replace_body(&self.services.node.host, target, &edited, unexpanded).await
    }
}
