//! The hashes that describe a call's prompt, and its token counts. Each hash is computed once, if a stage needs it.

use std::sync::{Arc, OnceLock};

use base::Tokens;
use edge_core::plan::{ModelCandidate, ResolvedRoute};
use edge_front::identity::Caller;
use edge_front::reuse::Fingerprints;
use edge_front::tokenize::{CallInput, Sampling};
use http::HeaderMap;
use wire::catalog::{Dialect, Model, Operation};
use wire::prompt::{PromptChain, chain_hash, chain_name};

use super::{ParsedCall, large};
use crate::arrival::Arrival;
use crate::context::NodeContext;

/// The headers in which coding agents and other gateways' clients name their session, in order of precedence.
const SESSION_HEADERS: [&str; 7] = [
    "x-claude-code-session-id",
    "session-id",
    "session_id",
    "x-session-affinity",
    "x-session-id",
    "x-litellm-session-id",
    "x-amp-thread-id",
];

/// The start of the value of `anthropic-beta` that raises a model's context, and that context.
const LONG_CONTEXT: (&[u8], Tokens) = (b"context-1m", Tokens(1_000_000));

/// The hashes of a prompt, keyed per tenant.
#[derive(Debug, Default)]
pub(super) struct PromptDescription {
    /// The hashes for the choice of a target. All nodes agree on them, so they can have no secret key.
    chain: OnceLock<PromptChain>,
    /// The hashes for token counts and guardrails, which must resist collisions.
    fingerprints: OnceLock<Arc<Fingerprints>>,
}

impl ParsedCall {
    /// The fingerprints of the call's texts. `None` if its tenant has turned retention off.
    pub fn fingerprints(&self, node: &NodeContext, caller: &Caller) -> Option<Arc<Fingerprints>> {
        let principal = caller.principal();
        let begin = || {
            Arc::new(node.fingerprints.begin(&node.host, &principal.tenant_id, self.client_body().clone()))
        };
        principal
            .tenant_policy
            .retains_prompts()
            .then(|| Arc::clone(self.description.fingerprints.get_or_init(begin)))
    }

    /// Takes the fingerprints of the texts that this edited copy shares with the `original` call.
    pub(super) fn inherit_fingerprints(&mut self, original: &Self) {
        if let Some(known) = original.description.fingerprints.get() {
            self.description.fingerprints =
                OnceLock::from(Arc::new(known.after_edit(&original.json, &self.json)));
        }
    }

    /// Counts the input tokens for each model of `resolved_route`.
    pub async fn count_tokens(
        &mut self,
        node: &NodeContext,
        caller: &Caller,
        resolved_route: &ResolvedRoute,
        sampling: Sampling,
    ) {
        let tokenizers = node.token_counter.tokenizers(resolved_route);
        let fingerprints = if tokenizers.is_empty() { None } else { self.fingerprints(node, caller) };
        let input = CallInput { sampling, tokenizers, fingerprints, ..self.input() };
        let (tokens, bytes) = node.token_counter.count_input(&node.host, input).await;
        node.metrics.reuse.count("tokenizer", bytes);
        self.input_tokens = tokens;
        self.add_contexts(node, resolved_route);
    }

    /// Replaces the contexts that servers list, for a call that has waited for a server.
    pub fn reread_contexts(&mut self, node: &NodeContext, resolved_route: &ResolvedRoute) {
        self.server_contexts.clear();
        self.add_contexts(node, resolved_route);
    }

    /// Notes whether the request's `headers` unlock a longer context.
    pub(crate) fn read_context_option(&mut self, headers: &HeaderMap) {
        let mut betas =
            headers.get_all(const { http::HeaderName::from_static("anthropic-beta") }).into_iter();
        self.has_long_context =
            betas.any(|list| memchr::memmem::find(list.as_bytes(), LONG_CONTEXT.0).is_some());
    }

    /// See [`edge_core::bound::CallSize::server_context`].
    pub(super) fn server_context(&self, model: &Model) -> Option<Tokens> {
        let listed = self.server_contexts.iter().find(|(name, _context)| *name == model.name);
        let is_unlocked =
            self.has_long_context && model.dialect == Dialect::Anthropic && model.provider.is_some();
        listed.map(|listed| listed.1).max(is_unlocked.then_some(LONG_CONTEXT.1))
    }

    fn add_contexts(&mut self, node: &NodeContext, resolved_route: &ResolvedRoute) {
        let listed = |one: &Arc<ModelCandidate>| {
            node.server_contexts.of(one).map(|context| (one.model.name.clone(), context))
        };
        self.server_contexts.extend(resolved_route.candidates().filter_map(listed));
        self.update_variants();
    }

    pub(super) fn input(&self) -> CallInput {
        CallInput::new(self.operation, self.json.clone(), self.text_spans().cloned())
    }

    /// The call's chain. The first use reads the whole prompt, so use it only where there is a choice.
    pub(crate) fn prompt_chain(&self, arrival: &Arrival, caller: &Caller) -> &PromptChain {
        self.description.chain.get_or_init(|| self.describer(arrival, caller)())
    }

    /// Computes the chain of a large call on the compute pool, if its route offers a choice.
    pub(crate) async fn describe_on_pool(
        &self,
        node: &NodeContext,
        arrival: &Arrival,
        caller: &Caller,
        resolved_route: &ResolvedRoute,
    ) {
        let is_due =
            large::is_large(&self.json) && has_choice(resolved_route.candidates().map(AsRef::as_ref), caller);
        if is_due
            && let Ok(chain) = Box::pin(node.host.compute_for_request(self.describer(arrival, caller))).await
        {
            self.description.chain.get_or_init(|| chain);
        }
    }

    fn describer(&self, arrival: &Arrival, caller: &Caller) -> impl FnOnce() -> PromptChain + Send + use<> {
        let seed = dialect::view::tenant_seed(&caller.principal().tenant_id);
        let json =
            matches!(self.operation, Operation::Chat | Operation::Completions).then(|| self.json.clone());
        let session = self.sequence().or(arrival.attribution.session);
        let session = session.map(|session| chain_hash(seed, session)).or_else(|| {
            let mut ids = SESSION_HEADERS.into_iter().filter_map(|name| arrival.headers.get(name));
            json.as_ref()
                .and_then(|_prompt| ids.find(|id| !id.is_empty()))
                .map(|id| chain_name(seed, id.as_bytes()))
        });
        move || match json {
            Some(json) => dialect::view::describe_prompt(&json, seed, session),
            None => PromptChain::of_session(session),
        }
    }

    /// The call's chain if `models` have more than one replica or provider key in all, and otherwise an empty one.
    pub(crate) fn prompt_chain_among<'a>(
        &self,
        models: impl Iterator<Item = &'a ModelCandidate>,
        arrival: &Arrival,
        caller: &Caller,
    ) -> PromptChain {
        if has_choice(models, caller) {
            self.prompt_chain(arrival, caller).clone()
        } else {
            PromptChain::default()
        }
    }
}

fn has_choice<'a>(mut models: impl Iterator<Item = &'a ModelCandidate>, caller: &Caller) -> bool {
    let has_several_targets = |ModelCandidate { model, .. }: &ModelCandidate| {
        let provider =
            model.provider.as_ref().and_then(|name| caller.snapshot().catalog().providers.get(name));
        model.replicas.len() + provider.map_or(0, |provider| provider.keys.len().max(1)) > 1
            || model.replicas.iter().any(|replica| replica.policy.discover.is_some())
    };
    models.next().is_some_and(has_several_targets) || models.next().is_some()
}
