//! The guardrails, residencies and routing rules that files tighten. They apply also if the files cannot be applied whole.

use std::sync::Arc;

use base::Name;
use wire::catalog::policy::CallerPolicy;
use wire::catalog::policy::lifecycle::ModelStatus;
use wire::catalog::policy::rule::RouteRules;
use wire::catalog::{CatalogObject, Model, Residency, Tenant};

use super::{content, narrowing, widening};

/// `object` with the safeguards that `wanted` adds. None is removed.
pub(super) fn tightened(mut object: CatalogObject, wanted: &CatalogObject) -> CatalogObject {
    use CatalogObject as Object;
    match (&mut object, wanted) {
        (Object::Tenant(own), Object::Tenant(wanted)) => tenant(own, wanted),
        (Object::App(own), Object::App(wanted)) => caller(&mut own.policy, wanted.policy.as_deref()),
        (Object::Key(own), Object::Key(wanted)) => caller(&mut own.policy, wanted.policy.as_deref()),
        (Object::Model(own), Object::Model(wanted)) => model(own, wanted),
        (Object::Route(own), Object::Route(wanted)) => {
            let policy = Arc::make_mut(&mut own.policy);
            guardrails(&mut policy.guardrails, &wanted.policy.guardrails);
            routing_rules(&mut policy.rules, &wanted.policy.rules);
        }
        (Object::Guardrail(own), Object::Guardrail(wanted))
            if content::weakened_fields(own, wanted).next().is_none() =>
        {
            own.clone_from(wanted);
        }
        _without_safeguards => {}
    }
    object
}

fn tenant(own: &mut Tenant, wanted: &Tenant) {
    guardrails(&mut Arc::make_mut(&mut own.policy).caller.guardrails, &wanted.policy.caller.guardrails);
    let steering = Arc::make_mut(&mut own.steering);
    residency(&mut steering.residency, &wanted.steering.residency);
    for (country, listed) in &wanted.steering.countries {
        residency(steering.countries.entry(country.clone()).or_default(), listed);
    }
}

/// A move to other regions waits for the files, because the part that both allow would be no region at all.
fn residency(own: &mut Residency, wanted: &Residency) {
    let common = own.intersect(wanted);
    if common.regions().is_none_or(|regions| !regions.is_empty()) {
        *own = common;
    }
}

fn caller(own: &mut Option<Arc<CallerPolicy>>, wanted: Option<&CallerPolicy>) {
    if let Some(wanted) = wanted.filter(|wanted| !wanted.guardrails.is_empty()) {
        guardrails(&mut Arc::make_mut(own.get_or_insert_default()).guardrails, &wanted.guardrails);
    }
}

fn model(own: &mut Model, wanted: &Model) {
    narrowing::limits(&mut own.limits, &wanted.limits);
    if wanted.policy.lifecycle.status == ModelStatus::Disabled {
        Arc::make_mut(&mut own.policy).lifecycle = wanted.policy.lifecycle;
    }
}

fn guardrails(own: &mut Vec<Name>, wanted: &[Name]) {
    let added: Vec<_> = wanted.iter().filter(|name| !own.contains(name)).cloned().collect();
    own.extend(added);
}

/// Rules depend on their order, so they are taken together: if they add a restriction and lift none.
fn routing_rules(own: &mut RouteRules, wanted: &RouteRules) {
    if widening::lifts_rule(wanted, own) && !widening::lifts_rule(own, wanted) {
        own.clone_from(wanted);
    }
}
