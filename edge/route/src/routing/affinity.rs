//! Keeps a conversation with the model and the provider key that have its prompt cached.
//!
//! The edge orders the keys also for a call that central relays, so relays need no state to agree.

use base::Name;
use edge_core::bound::CostBound;
use edge_core::plan::{ModelCandidate, ResolvedRoute, TargetAttempt};
use edge_front::identity::Caller;
use upstream::{AffinityId, PrefixMatches};
use wire::call::KeyChoice;
use wire::catalog::{Operation, ProviderKey};
use wire::prompt::PromptChain;

use super::{CallRoute, Router, RoutingContext, bound_at};
use crate::convert::ParsedCall;

/// A call that finds this many keys unavailable takes any other.
const MAX_PREFERRED_KEYS: usize = 8;

/// What the usable models of a route, which have `bounds`, have received of a prompt.
pub(super) fn among_models(
    route: &ResolvedRoute,
    bounds: &[(usize, CostBound)],
    prompt: &PromptChain,
    RoutingContext { router, trace, .. }: &RoutingContext<'_>,
) -> PrefixMatches {
    let matches =
        if bounds.len() > 1 { router.look_up(model_scope(route), prompt) } else { PrefixMatches::default() };
    if trace.is_recording() && !prompt.prefixes.is_empty() {
        for (candidate, bound) in route.candidates().filter_map(|one| Some((one, bound_at(bounds, one)?))) {
            let model = &candidate.model.name;
            let input = bound.likely;
            let longest = |scope| router.look_up(scope, prompt).longest(input);
            // Clients read the trace, so it names no key or replica.
            let (tokens, place) = (matches.cached(model_id(candidate), input), "")
                .max((longest(key_scope(candidate)), ", with one of its keys"))
                .max((longest(AffinityId::replicas(candidate.pool_name())), ", at one of its replicas"));
            trace.candidate(candidate, |report| {
                report.terms.extend([("matched_prefix".to_owned(), tokens.0 as f64)]);
            });
            if tokens.0 > 0 {
                trace.step("prefix", || {
                    format!(
                        "{model} has received about {} of the prompt's {} tokens{place}.",
                        tokens.0, input.0
                    )
                });
            }
        }
    }
    matches
}

/// Whether the model last served the conversation.
pub(super) fn is_warm(matches: &PrefixMatches, candidate: &ModelCandidate) -> bool {
    matches.holds(model_id(candidate))
}

/// The named keys of a model's provider.
pub(super) fn provider_keys<'a>(caller: &'a Caller, candidate: &ModelCandidate) -> &'a [ProviderKey] {
    let provider =
        candidate.model.provider.as_ref().and_then(|name| caller.snapshot().catalog().providers.get(name));
    provider.map_or(&[], |provider| &provider.keys)
}

impl Router {
    pub(super) fn look_up(&self, scope: AffinityId, prompt: &PromptChain) -> PrefixMatches {
        if prompt.is_empty() {
            PrefixMatches::default()
        } else {
            self.regions.prefixes.lookup(scope, prompt, self.node.host.now())
        }
    }

    pub(super) fn record(&self, scope: AffinityId, target: AffinityId, prompt: &PromptChain) {
        if !prompt.is_empty() {
            self.regions.prefixes.record(scope, target, prompt, self.node.host.now());
        }
    }
}

impl CallRoute {
    /// Orders the provider's keys for an attempt: the issuer of the call's encrypted items, the key that has its
    /// conversation, and then the others by weighted rendezvous hashing. Except for the issuer, keys with which the call
    /// has failed come last.
    pub fn choose_keys(
        &self,
        router: &Router,
        caller: &Caller,
        call: &ParsedCall,
        attempt: &TargetAttempt,
    ) -> KeyChoice {
        let candidate = &attempt.candidate;
        let prompt = &self.steering_context.prompt;
        let keys = provider_keys(caller, candidate);
        let has_prompt = matches!(call.operation(), Operation::Chat | Operation::Completions);
        let last_failure = |key: &ProviderKey| {
            self.failed_keys.iter().rposition(|(provider, name)| {
                candidate.model.provider.as_ref() == Some(provider) && *name == key.name
            })
        };
        let is_retry = keys.iter().any(|key| last_failure(key).is_some());
        if keys.len() < 2 || !(has_prompt || is_retry) || !attempt.path.is_provider() {
            return KeyChoice::default();
        }
        let excluded = self.issuers.refusing_keys(candidate);
        let is_issuer = |key: &ProviderKey| self.issuers.is_issuer(candidate, key.name.as_str());
        let mut ranked: Vec<_> = keys
            .iter()
            .filter(|key| !excluded.contains(&key.name) && (is_retry || !prompt.is_empty() || is_issuer(key)))
            .collect();
        if ranked.len() > 1 {
            let matches = router.look_up(key_scope(candidate), prompt);
            let random = router.node.rng.next_u64();
            ranked.sort_by_cached_key(|key| {
                (
                    !is_issuer(key),
                    last_failure(key),
                    matches.rank(key_id(&key.name), key.weight.max(1), random),
                )
            });
        }
        KeyChoice {
            preferred: ranked.into_iter().take(MAX_PREFERRED_KEYS).map(|key| key.name.clone()).collect(),
            excluded,
        }
    }

    /// Makes later attempts at any model of this provider prefer its other keys.
    pub fn demote_key(&mut self, candidate: &ModelCandidate, key: &Name) {
        if let Some(provider) = &candidate.model.provider {
            self.failed_keys.push((provider.clone(), key.clone()));
        }
    }

    /// Records that the prompt is sent to a model. A canary counts as its baseline, which has its place in the order.
    pub fn record_model(&self, router: &Router, candidate: &ModelCandidate) {
        if self.has_choice {
            let route = &self.resolved_route;
            router.record(
                model_scope(route),
                model_id(route.original_of(candidate)),
                &self.steering_context.prompt,
            );
        }
    }

    /// Records that the prompt is sent with a key of the model's provider.
    pub fn record_key(&self, router: &Router, candidate: &ModelCandidate, key: &Name) {
        router.record(key_scope(candidate), key_id(key), &self.steering_context.prompt);
    }
}

fn model_scope(route: &ResolvedRoute) -> AffinityId {
    AffinityId::of(&["models", route.name().as_str()])
}

fn model_id(candidate: &ModelCandidate) -> AffinityId {
    AffinityId::of(&[candidate.model.name.as_str()])
}

/// An account has a separate cache for each model.
fn key_scope(candidate: &ModelCandidate) -> AffinityId {
    AffinityId::of(&["keys", candidate.served_name().as_str()])
}

fn key_id(key: &Name) -> AffinityId {
    AffinityId::of(&["key", key.as_str()])
}
