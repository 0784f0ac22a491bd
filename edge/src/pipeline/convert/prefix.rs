//! The chain of hashes that describes a call's prompt to every choice of a target.

use edge_core::plan::ModelCandidate;
use wire::catalog::Operation;
use wire::prompt::{PromptChain, chain_hash, chain_name};

use super::ParsedCall;
use crate::identity::Caller;
use crate::pipeline::arrival::Arrival;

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

impl ParsedCall {
    /// The call's chain. The first use reads the whole prompt, so use it only where there is a choice.
    pub(crate) fn prompt_chain(&self, arrival: &Arrival, caller: &Caller) -> &PromptChain {
        self.prompt_chain.get_or_init(|| {
            let seed = upstream::tenant_seed(&caller.principal().tenant_id);
            let session = arrival.attribution.session.map(|session| chain_hash(seed, session));
            if !matches!(self.operation, Operation::Chat | Operation::Completions) {
                return PromptChain::of_session(session);
            }
            let mut ids = SESSION_HEADERS.into_iter().filter_map(|name| arrival.headers.get(name));
            let session =
                session.or_else(|| Some(chain_name(seed, ids.find(|id| !id.is_empty())?.as_bytes())));
            upstream::describe_prompt(self.client_json(), seed, session)
        })
    }

    /// The call's chain if `models` have more than one replica or provider key in all, and otherwise an empty one.
    pub(crate) fn prompt_chain_among<'a>(
        &self,
        mut models: impl Iterator<Item = &'a ModelCandidate>,
        arrival: &Arrival,
        caller: &Caller,
    ) -> PromptChain {
        let has_several_targets = |ModelCandidate { model, .. }: &ModelCandidate| {
            let provider =
                model.provider.as_ref().and_then(|name| caller.snapshot().catalog().providers.get(name));
            model.replicas.len() + provider.map_or(0, |provider| provider.keys.len().max(1)) > 1
                || model.replicas.iter().any(|replica| replica.policy.discover.is_some())
        };
        let has_choice = models.next().is_some_and(has_several_targets) || models.next().is_some();
        if has_choice { self.prompt_chain(arrival, caller).clone() } else { PromptChain::default() }
    }
}
