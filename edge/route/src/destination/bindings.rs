//! The guardrails and system prompts that bind a call.
//!
//! A route *wraps* the model of its own name. Its guardrails then belong to that model, whichever name leads there.

use std::sync::Arc;

use base::LookupSet;
use edge_core::plan::ModelCandidate;
use edge_front::identity::Caller;
use edge_front::snapshot::guardrails::CompiledGuardrail;
use wire::catalog::{Model, PromptRef, Route};

/// The guardrails of the tenant, the app, the key, the route `name` and its models, in that order, each once.
pub fn guardrails(caller: &Caller, name: Option<&str>) -> Vec<Arc<CompiledGuardrail>> {
    let snapshot = caller.snapshot();
    let mut all = Vec::new();
    if snapshot.catalog().guardrails.is_empty() {
        return all;
    }
    let of_caller = caller.principal().guardrails.iter().filter_map(|name| snapshot.guardrails().get(name));
    let resolution = name.and_then(|name| caller.resolve(caller.routes().resolve(name)));
    let of_name =
        resolution.iter().flat_map(|one| one.guardrails.get_or_init(|| route_guardrails(caller, &one.name)));
    for guardrail in of_caller.chain(of_name) {
        if !all.iter().any(|known| Arc::ptr_eq(known, guardrail)) {
            all.push(Arc::clone(guardrail));
        }
    }
    all
}

/// The guardrails of the route `name` and of its models. All keys of the caller's tenant share the result.
fn route_guardrails(caller: &Caller, name: &str) -> Vec<Arc<CompiledGuardrail>> {
    let routes = caller.route(name).into_iter().chain(wrappers_behind(caller, name).unwrap_or_default());
    let names: LookupSet<_> = routes.flat_map(|route| &route.policy.guardrails).collect();
    names.into_iter().filter_map(|name| caller.snapshot().guardrails().get(name)).cloned().collect()
}

/// The prompts of a call and their texts. The route's come first, so that its tenants share a cached prefix.
pub fn prompts(caller: &Caller, name: &str) -> (Vec<PromptRef>, Vec<Arc<str>>) {
    let mut versions = Vec::<PromptRef>::new();
    let mut texts = Vec::new();
    if caller.snapshot().catalog().prompts.is_empty() {
        return (versions, texts);
    }
    let of_route = caller.route(name).into_iter().flat_map(|route| &route.policy.prompts);
    for reference in of_route.chain(&caller.principal().tenant_policy.prompts) {
        if versions.iter().all(|known| known.name != reference.name)
            && let Some((version, text)) = caller.snapshot().catalog().prompt_text(reference)
        {
            versions.push(PromptRef { name: reference.name.clone(), version: Some(version) });
            texts.push(Arc::clone(text));
        }
    }
    (versions, texts)
}

/// The routes with guardrails, prompts or rules that wrap a model for the caller's tenant.
pub(super) fn wrappers<'a>(caller: &'a Caller, candidate: &ModelCandidate) -> Vec<&'a Route> {
    let catalog = caller.snapshot().catalog();
    let wrapped = caller.snapshot().wrapped_models();
    let model = &candidate.model;
    if wrapped.is_empty() {
        return Vec::new();
    }
    let similar = candidate.matched.iter().flat_map(|_matched| wrapped).filter(|name| {
        caller
            .snapshot()
            .all_routes()
            .model(name.as_str())
            .is_some_and(|other| is_variant(model, &other.model))
    });
    let names = candidate.bindings.names.iter().filter(|name| wrapped.contains(*name)).chain(similar);
    let view = &caller.snapshot().view(&caller.principal().tenant).routes;
    names.filter(|name| view.has_route(name)).filter_map(|name| catalog.routes.get(name)).collect()
}

/// The wrappers of every model that may serve a call for `name`, since guardrails run before one is chosen. Canaries and
/// shadows must not change a call, so they add none, and get only the calls that have their guardrails.
fn wrappers_behind<'a>(caller: &'a Caller, name: &str) -> Option<Vec<&'a Route>> {
    caller.snapshot().wrapped_models().first()?;
    let routes = caller.routes();
    let own = routes.find(name)?;
    let rules = caller.rules().find(routes.pattern_of(name).map_or(name, base::ModelName::as_str));
    let route = routes.filled(name, rules.map_or(own, |rules| &rules.all_targets)).ok()?;
    let substituted = routes.substituted(name, &route, &caller.principal().tenant_policy.substitutes);
    let last_resort = own.last_resort().into_iter().flat_map(|fallback| fallback.candidates());
    let models = substituted.as_ref().unwrap_or(&route).candidates().chain(last_resort);
    Some(models.flat_map(|model| wrappers(caller, model)).collect())
}

/// Whether a filled wildcard model is `other` in another spelling, or with a date or a tag.
fn is_variant(filled: &Model, other: &Model) -> bool {
    let is_date = |rest: &str| {
        rest.starts_with("-20") && rest.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit())
    };
    filled.upstream_name().split_at_checked(other.upstream_name().len()).is_some_and(|(start, rest)| {
        start.eq_ignore_ascii_case(other.upstream_name())
            && (rest.is_empty() || rest.starts_with(':') || is_date(rest))
            && filled.shares_upstream(other)
    })
}
