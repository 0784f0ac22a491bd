//! The result of a route's rules for one call, and the call's data that conditions read.

use std::sync::Arc;

use base::{Name, Tokens};
use bytes::Bytes;
use dialect::measure::TextSpans;
use dialect::openai::ScannedRequest;
use edge_core::plan::ResolvedRoute;
use edge_front::identity::Caller;
use edge_front::ingress::CallTarget;
use edge_front::rejection::Rejection;
use json::IndexedJson;
use runtime::{BoxFuture, Host};
use wire::catalog::Operation;
use wire::catalog::policy::replica::ReplicaTags;
use wire::catalog::policy::rule::Rule;

use super::continuation::Continuation;
use super::{Attachment, ParsedCall, large};
use crate::context::NodeContext;
use crate::request::CallRequest;
use crate::upload::hold_copy;

/// Returns an edited copy of a body.
type BodyEdit = dyn Fn(&IndexedJson) -> Result<Bytes, Rejection> + Send + Sync;

/// Set on every call to a route that has rules.
#[derive(Clone, Debug)]
pub(crate) struct RuleOutcome {
    /// The rule that applies, and the route with the targets that it leaves.
    pub(crate) applied: Option<(Arc<Rule>, Arc<ResolvedRoute>)>,
    /// Why the condition of that rule or of an enclosing one has no result, so that the call is refused.
    pub(crate) undecided: Option<String>,
    /// Every model that another turn of the conversation may reach.
    pub(crate) all_targets: Arc<ResolvedRoute>,
}

impl ParsedCall {
    /// The routing rule that applies, with the actions that it inherits.
    pub fn applied_rule(&self) -> Option<&Rule> {
        self.rule_outcome.as_ref()?.applied.as_ref().map(|(rule, _resolved_route)| &**rule)
    }

    /// The tags that the call's rule requires of a replica.
    pub fn replica_tags(&self) -> &ReplicaTags {
        static NONE: ReplicaTags = ReplicaTags::new();
        self.applied_rule().map_or(&NONE, |rule| &rule.replica_tags)
    }

    /// The name of that rule.
    pub fn rule(&self) -> Option<&Name> {
        self.applied_rule().map(|rule| &rule.name)
    }

    /// The route of the requested name, with the targets that its rule leaves.
    pub fn resolved_route<'a>(&'a self, caller: &'a Caller) -> Option<&'a Arc<ResolvedRoute>> {
        self.rule_route().or_else(|| caller.find_route(self.model()))
    }

    /// The route with the targets that its rule leaves, if a rule applies.
    pub(crate) fn rule_route(&self) -> Option<&Arc<ResolvedRoute>> {
        self.rule_outcome.as_ref()?.applied.as_ref().map(|(_rule, resolved_route)| resolved_route)
    }

    /// Whether the call's cost bound must hold even if no budget relies on it.
    pub(crate) fn has_cost_limit(&self) -> bool {
        self.applied_rule().is_some_and(|rule| rule.max_cost.is_some())
    }

    /// The route with the targets of all its rules, if it has rules.
    pub(super) fn all_rule_targets(&self) -> Option<&Arc<ResolvedRoute>> {
        self.rule_outcome.as_ref().map(|outcome| &outcome.all_targets)
    }

    pub(crate) fn set_rule_outcome(&mut self, outcome: Option<RuleOutcome>) {
        self.rule_outcome = outcome.map(Box::new);
    }

    /// This call under the rule that was chosen for `original`.
    pub fn with_rule_of(self, original: Self) -> Self {
        Self { rule_outcome: original.rule_outcome, ..self }
    }

    pub(crate) fn undecided_condition(&self) -> Option<&str> {
        self.rule_outcome.as_ref()?.undecided.as_deref()
    }

    /// The JSON in the client's API. Of a form or of tensors, it holds the other fields.
    pub fn client_body(&self) -> &Bytes {
        self.json.body()
    }

    /// The call's settings and measurements.
    pub const fn scanned(&self) -> &ScannedRequest {
        &self.scanned
    }

    /// The positions of the call's texts, if its scan has found them.
    pub(super) fn text_spans(&self) -> Option<&Arc<TextSpans>> {
        self.foreign.as_deref().map(|foreign| &foreign.measured.texts)
    }

    /// A function that estimates the tokens of the input's text without a tokenizer, on any thread.
    pub(crate) fn text_estimator(&self) -> impl FnOnce() -> Tokens + Send + use<> {
        let input = self.input();
        move || input.estimate()
    }

    /// Whether the call generates text, and so has the parameters that a rule can override.
    pub(crate) fn has_parameters(&self) -> bool {
        matches!(self.operation, Operation::Chat | Operation::Completions) && !self.is_compaction()
    }

    /// Replaces [`Self::client_body`] before a rule is chosen. `unexpanded` gives the body of a continuation.
    pub async fn replace_body(
        &mut self,
        host: &Host,
        target: &CallTarget,
        json: &IndexedJson,
        unexpanded: impl Future<Output = Result<Bytes, Rejection>>,
    ) -> Result<(), Rejection> {
        let mut call = large::read_call(host, target, json).await?;
        call.inherit_fingerprints(self);
        call.attachment = self.attachment.take();
        call.index_memory.clone_from(&self.index_memory);
        if let Some(Attachment::Files(files)) = call.attachment.as_deref_mut() {
            files.replace_fields(json.body());
            files.add_to_facts(&mut call.scanned.facts);
        }
        if let Some(mut continuation) = self.continuation.take() {
            let own = IndexedJson::new(unexpanded.await?);
            continuation.call = *large::read_call(host, target, &own).await?;
            call.set_continuation(*continuation);
        }
        *self = *call;
        Ok(())
    }

    /// Parses the call again from an edited body, so that every bound and conversion sees the edit.
    pub fn rewritten<'a>(
        &'a self,
        node: &'a NodeContext,
        request: &'a CallRequest,
        edit: Arc<BodyEdit>,
    ) -> BoxFuture<'a, Result<Box<Self>, Rejection>> {
        Box::pin(async move {
            let own_edit = Arc::clone(&edit);
            let copy = large::read_with(&node.host, &self.json, move |json| own_edit(json)).await?;
            let json = IndexedJson::new(hold_copy(node, &request.caller, copy)?);
            let mut call = large::read_call(&node.host, &request.arrival.target, &json).await?;
            if let Some(Continuation { model, call: unexpanded, stored }) = self.continuation.as_deref() {
                let unexpanded = unexpanded.rewritten(node, request, edit).await?;
                call.set_continuation(Continuation {
                    model: model.clone(),
                    call: *unexpanded,
                    stored: *stored,
                });
            }
            (call.has_lost_tools, call.index_memory) = (self.has_lost_tools, self.index_memory.clone());
            Ok(call)
        })
    }
}
