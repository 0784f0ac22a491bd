//! Applies the `parameters` of a rule, and those of its single targets, to a call.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ModelName;
use edge_core::plan::ResolvedRoute;
use edge_front::ingress::CallKind;
use edge_front::rejection::Rejection;
use json::IndexedJson;
use wire::catalog::policy::rule::Rule;

use crate::convert::variants::CallVariant;
use crate::convert::{ParsedCall, parameters};
use crate::request::CallRequest;
use crate::routing::Router;

/// Returns the call with the overrides of `rule`, whose targets are in `route`.
///
/// # Errors
/// [`Rejection`] if the body cannot take them, or its copies exceed the memory budget.
pub(super) async fn apply(
    router: &Router,
    request: &CallRequest,
    call: Box<ParsedCall>,
    rule: &Rule,
    route: &ResolvedRoute,
) -> Result<Box<ParsedCall>, Rejection> {
    let CallRequest { arrival, details, .. } = request;
    if rule.deny.is_some() || !call.has_parameters() || arrival.target.verb == CallKind::CountTokens {
        return Ok(call);
    }
    let kind = (arrival.target.form.api, call.operation());
    let overridden = |values: BTreeMap<String, String>, target: Option<&ModelName>| {
        details.route_trace.step("rule", || {
            let set = values.iter().map(|(name, value)| {
                let note =
                    if parameters::is_in_api(name, kind) { "" } else { " (left out: not in this API)" };
                format!("{name} to {value}{note}")
            });
            let target = target.map(|target| format!(" for {target}")).unwrap_or_default();
            format!("{} sets {}{target}", rule.name, set.collect::<Vec<_>>().join(", "))
        });
        let edit = move |json: &IndexedJson| {
            parameters::overridden(json.body(), kind, &values).map_err(Rejection::from)
        };
        call.rewritten(&router.node, request, Arc::new(edit))
    };
    let mut variants = Vec::new();
    for (target, own) in &rule.target_parameters {
        let models = models_of(route, target);
        if !models.is_empty() {
            let mut values = rule.parameters.clone();
            values.extend(own.clone());
            variants.push(CallVariant { models, call: *overridden(values, Some(target)).await? });
        }
    }
    let mut call =
        if rule.parameters.is_empty() { call } else { overridden(rule.parameters.clone(), None).await? };
    call.set_variants(variants);
    Ok(call)
}

/// The models of `target`, and their canaries: both arms of a rollout must get the same requests.
fn models_of(route: &ResolvedRoute, target: &ModelName) -> Vec<ModelName> {
    let is_unlisted = |name: &&ModelName| route.candidates().all(|listed| listed.model.name != **name);
    let members = route.candidates().filter(|candidate| route.target_of(candidate) == Some(target));
    let names = members.flat_map(|member| {
        let canaries = member.model.policy.rollouts.iter().map(|rollout| &rollout.canary);
        canaries.filter(is_unlisted).chain([&member.model.name])
    });
    names.cloned().collect()
}
