//! Applies only the restrictions of a change to an object. A field without a rule here keeps its old value.
//!
//! A change only narrows access if this gives the changed object itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{AddressRange, ModelName, Priority};
use serde_json::Value;
use wire::catalog::policy::CallerPolicy;
use wire::catalog::policy::audience::Audience;
use wire::catalog::policy::mcp::McpAccess;
use wire::catalog::{Budget, BudgetMode, CatalogObject, Key, Limits, PersonalKeys, RoleBinding, Tenant};

use super::content;
use crate::collect::CollectOrdered as _;
use crate::yaml::export_object;

/// The entry of an `allowed_ips` that allows nothing. An empty list would allow everything.
pub(super) const NO_ADDRESS: AddressRange = AddressRange::v4([0; 4], 32);

/// The entry of a `models` that allows nothing. An empty list is invalid.
const NO_MODEL: &str = "none.invalid/*";

/// `old` with the restrictions of `wanted`.
pub(super) fn narrowed(old: &CatalogObject, wanted: &CatalogObject) -> CatalogObject {
    use CatalogObject as Object;
    let mut object = old.clone();
    match (&mut object, wanted) {
        (Object::Tenant(own), Object::Tenant(wanted)) => tenant(own, wanted),
        (Object::App(own), Object::App(wanted)) => {
            limits(&mut own.limits, &wanted.limits);
            optional_policy(&mut own.policy, wanted.policy.as_deref());
            if let Some(terms) = &mut own.personal_keys {
                personal_keys(Arc::make_mut(terms), wanted.personal_keys.as_deref());
            }
        }
        (Object::Key(own), Object::Key(wanted)) => key(own, wanted),
        (Object::Budget(own), Object::Budget(wanted))
            if (&own.scope, own.unit, own.window) == (&wanted.scope, wanted.unit, wanted.window) =>
        {
            budget(own, wanted);
        }
        (Object::RoleBinding(own), Object::RoleBinding(wanted)) => members(own, wanted),
        (Object::Model(own), Object::Model(wanted)) => {
            audience(&mut Arc::make_mut(&mut own.policy).audience, &wanted.policy.audience);
        }
        (Object::Group(own), Object::Group(wanted)) => {
            audience(&mut Arc::make_mut(&mut own.policy).audience, &wanted.policy.audience);
        }
        (Object::Route(own), Object::Route(wanted)) => {
            audience(&mut Arc::make_mut(&mut own.policy).audience, &wanted.policy.audience);
        }
        _without_access => {}
    }
    object
}

/// The fields in which the change from `old` to `new` does more than narrow.
pub(super) fn widened_fields(old: &CatalogObject, new: &CatalogObject) -> Vec<String> {
    let [allowed, wanted] = [&narrowed(old, new), new].map(export_object);
    changed_fields(&allowed, &wanted).into_iter().map(str::to_owned).collect()
}

/// The names of the fields that differ between two JSON objects. Any other value has no fields.
pub(super) fn changed_fields<'a>(before: &'a Value, after: &'a Value) -> BTreeSet<&'a str> {
    let names = [before, after].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys);
    names.map(String::as_str).filter(|name| before.get(*name) != after.get(*name)).collect_set()
}

/// Whether `new` lifts or raises one of the `old` limits.
pub(super) fn raises_limits(old: &Limits, new: &Limits) -> bool {
    let mut allowed = *old;
    limits(&mut allowed, new);
    // A scope means nothing without a limit.
    allowed != *new && *old != Limits { scope: old.scope, ..Limits::default() }
}

/// `names` as an allow-list, also if there are none.
pub(crate) fn model_list(names: Vec<ModelName>) -> Vec<ModelName> {
    if names.is_empty() { NO_MODEL.parse().into_iter().collect() } else { names }
}

fn tenant(own: &mut Tenant, wanted: &Tenant) {
    limits(&mut own.limits, &wanted.limits);
    let settings = Arc::make_mut(&mut own.policy);
    // A tenant without these lists has none of their items, whereas an app or key inherits them.
    let had_mcp = settings.caller.mcp.is_some();
    let had_overrides = settings.caller.overrides.is_some();
    policy(&mut settings.caller, &wanted.policy.caller);
    settings.caller.mcp.take_if(|_list| !had_mcp || wanted.policy.caller.mcp.is_none());
    settings.caller.overrides.take_if(|_list| !had_overrides);
    settings.allows_shadow &= wanted.policy.allows_shadow;
    if !wanted.policy.models.is_empty() {
        settings.models = models(&settings.models, &wanted.policy.models);
    }
}

fn budget(own: &mut Budget, wanted: &Budget) {
    let limit = own.limit.min(wanted.limit);
    let users = own.user_limits.keys().chain(wanted.user_limits.keys());
    own.user_limits = users
        .map(|user| (*user, own.limit_of(user.0).min(wanted.limit_of(user.0))))
        .filter(|(user, lower)| *lower != limit || wanted.user_limits.contains_key(user))
        .collect_map();
    own.limit = limit;
    if wanted.mode == BudgetMode::Strict {
        own.mode = BudgetMode::Strict;
    }
}

fn personal_keys(own: &mut PersonalKeys, wanted: Option<&PersonalKeys>) {
    let Some(wanted) = wanted else {
        own.paused = true;
        return;
    };
    own.paused |= wanted.paused;
    own.lifetime_s = own.lifetime_s.min(wanted.lifetime_s);
    own.removed.extend(wanted.removed.iter().cloned());
    if !wanted.models.is_empty() {
        own.models = models(&own.models, &wanted.models);
    }
    if own.everyone {
        own.everyone = wanted.everyone;
        own.groups.clone_from(&wanted.groups);
        own.claims.clone_from(&wanted.claims);
    } else if !wanted.everyone {
        own.groups = intersection(&own.groups, &wanted.groups, PartialEq::eq);
        claims(&mut own.claims, &wanted.claims);
    }
}

fn key(own: &mut Key, wanted: &Key) {
    end_key(own, wanted);
    own.debug &= wanted.debug;
    if wanted.priority == Priority::Batch {
        own.priority = Priority::Batch;
    }
    limits(&mut own.limits, &wanted.limits);
    if let Some(listed) = &wanted.models {
        own.models = Some(models(own.models.as_deref().unwrap_or_default(), listed));
    }
    optional_policy(&mut own.policy, wanted.policy.as_deref());
}

/// Applies a key's revocation, its pause and its earlier expiry.
pub(super) fn end_key(own: &mut Key, wanted: &Key) {
    own.revoked |= wanted.revoked;
    if wanted.is_paused() {
        own.edit_lifecycle(|lifecycle| lifecycle.paused = true);
    }
    let expires = lower(own.expires(), wanted.expires());
    if expires != own.expires() {
        own.edit_lifecycle(|lifecycle| lifecycle.expires = expires);
    }
}

/// Certificates stay, because a machine's operator is an admin unless a binding names it.
pub(super) fn members(own: &mut RoleBinding, wanted: &RoleBinding) {
    own.groups = intersection(&own.groups, &wanted.groups, PartialEq::eq);
    own.subjects = intersection(&own.subjects, &wanted.subjects, PartialEq::eq);
    own.tokens = intersection(&own.tokens, &wanted.tokens, PartialEq::eq);
    claims(&mut own.claims, &wanted.claims);
}

fn claims(own: &mut BTreeMap<String, Vec<String>>, wanted: &BTreeMap<String, Vec<String>>) {
    if own.is_empty() {
        return;
    }
    // A user must match every claim, so a further claim narrows the set of users.
    for (claim, values) in wanted {
        let kept =
            own.get(claim).map_or_else(|| values.clone(), |own| intersection(own, values, PartialEq::eq));
        own.insert(claim.clone(), kept);
    }
    if wanted.is_empty() || own.values().any(Vec::is_empty) {
        own.clear();
    }
}

/// No list stands for no tenant, so a list without any of the old tenants replaces them.
fn audience(own: &mut Audience, wanted: &Audience) {
    if !own.0.is_disjoint(&wanted.0) {
        own.0.retain(|tenant| wanted.0.contains(tenant));
    } else if wanted.is_private() {
        own.clone_from(wanted);
    }
}

fn optional_policy(own: &mut Option<Arc<CallerPolicy>>, wanted: Option<&CallerPolicy>) {
    let Some(wanted) = wanted else { return };
    let mut next = own.as_deref().cloned().unwrap_or_default();
    policy(&mut next, wanted);
    *own = (next != CallerPolicy::default()).then(|| Arc::new(next));
}

fn policy(own: &mut CallerPolicy, wanted: &CallerPolicy) {
    if own.allowed_ips.is_empty() {
        own.allowed_ips.clone_from(&wanted.allowed_ips);
    } else if !wanted.allowed_ips.is_empty() {
        let common = intersection(&own.allowed_ips, &wanted.allowed_ips, |wide, one| wide.includes(*one));
        own.allowed_ips = if common.is_empty() { vec![NO_ADDRESS] } else { common };
    }
    if let Some(listed) = &wanted.overrides {
        own.overrides = Some(own.overrides.as_ref().map_or_else(|| listed.clone(), |before| before & listed));
    }
    if let Some(listed) = wanted.mcp.as_deref() {
        let before = own.mcp.as_deref().unwrap_or(listed);
        let common = |of: fn(&McpAccess) -> &[String]| {
            intersection(of(before), of(listed), |wide, one| content::covers(wide, one))
        };
        let tools = common(|list| &list.tools);
        let prompts = common(|list| &list.prompts);
        own.mcp = Some(Arc::new(McpAccess { tools, prompts, resources: common(|list| &list.resources) }));
    }
}

/// The names that both lists allow. An empty `own` allows all.
pub(super) fn models(own: &[ModelName], wanted: &[ModelName]) -> Vec<ModelName> {
    if own.is_empty() {
        return wanted.to_vec();
    }
    model_list(intersection(own, wanted, |wide, one| wide.covers(one.as_str())))
}

/// The entries of either list that an entry of the other covers; `wanted` itself if `own` covers all of it.
fn intersection<T: Clone + PartialEq>(own: &[T], wanted: &[T], covers: fn(&T, &T) -> bool) -> Vec<T> {
    let is_in = |list: &[T], one: &T| list.iter().any(|wide| wide == one || covers(wide, one));
    let mut common: Vec<T> = wanted.iter().filter(|one| is_in(own, one)).cloned().collect();
    let rest: Vec<T> = own.iter().filter(|one| is_in(wanted, one) && !is_in(&common, one)).cloned().collect();
    common.extend(rest);
    common
}

pub(super) fn limits(own: &mut Limits, wanted: &Limits) {
    own.requests_per_s = lower(own.requests_per_s, wanted.requests_per_s);
    own.requests_per_min = lower(own.requests_per_min, wanted.requests_per_min);
    own.tokens_per_min = lower(own.tokens_per_min, wanted.tokens_per_min);
    own.tokens_per_day = lower(own.tokens_per_day, wanted.tokens_per_day);
    own.concurrency = lower(own.concurrency, wanted.concurrency);
    own.streams = lower(own.streams, wanted.streams);
    // A wider scope is stricter. An unset one is at most a region, and at least an edge.
    let rank =
        |limits: &Limits| (limits.scope.unwrap_or(wire::limits::LimitScope::Region), limits.scope.is_some());
    if rank(wanted) > rank(own) {
        own.scope = wanted.scope;
    }
}

/// The lower of two bounds, of which `None` is no bound.
fn lower<T: Ord>(one: Option<T>, other: Option<T>) -> Option<T> {
    one.into_iter().chain(other).min()
}
