//! The settings of a route.

use base::ModelName;
use serde_json::{Value, json};
use settings::scalar::{MODEL_NAME, NAME, POSITIVE};
use settings::shape::Shape::{AnyOf, List, Object, OneOf, Required};
use settings::shape::{INTEGER, Shape, TEXT, TEXTS};
use settings::{FieldReader, ValueKind, whole, word};
use wire::catalog::policy::audience::Audience;
use wire::catalog::policy::rule::RouteRules;
use wire::catalog::policy::{RouteCache, RoutePolicy, Selection, ShadowTraffic};
use wire::catalog::{Route, RouteTarget};

use super::{access, cache, guardrails, prompts, rules, shadow, strategies};

const TARGET: Shape = AnyOf(&[
    TEXT,
    Object(fields! {
        /// A model or a group.
        "model": Required(&TEXT);
        /// Share of conversations under `weighted`. Range: from 1. Default: `1`.
        "weight": INTEGER;
    }),
]);

section! {
    /// `source` is the text of the route's file.
    pub(super) fn read(fields, source: &str) -> Route;
    [export_first: name aliases strategy targets stale_if_error_s last_resort cache guardrails prompts shadow
        time_zone rules examples tenants]
    /// The name that clients request.
    name: required(MODEL_NAME);
    /// Other names for the route.
    aliases: custom(TEXTS, fields.list("aliases", MODEL_NAME.parse).map(Option::unwrap_or_default), |all| all);
    { let (order, selection) = strategies::of_route(fields).unzip(); }
    strategy: computed(order);
    /// The order in which the targets are tried. Default: `ordered`.
    "strategy": manual(
        OneOf(&["ordered", "weighted", "round_robin", "cheapest", "fastest", "least_outstanding"]),
        |route| route.policy.selection.strategy.map_or_else(|| json!(route.strategy), |other| json!(other))
    );
    /// The latency that `cheapest` accepts. Default: any.
    "latency_budget_ms": manual(INTEGER, |route| route.policy.selection.latency_budget_ms);
    /// Names of models and groups, or maps.
    targets: custom(
        Required(&List(&TARGET)),
        targets(fields),
        |all| all.iter().map(|target| json!({"model": target.model, "weight": target.weight})).collect::<Value>()
    );
    /// When every target fails, returns the cached response to an identical request, if it is no older than this.
    /// Range: 1 to 604800. Default: off.
    stale_if_error_s: optional(POSITIVE);
    /// Fallback model, used when no target is live, or every target fails and no cached response exists. It cannot be
    /// one of the targets.
    last_resort: optional(MODEL_NAME);
    policy: flatten(RoutePolicy, policy(fields, source, selection));
}

section! {
    fn policy(fields, source: &str, order: Option<Selection>) -> RoutePolicy;
    selection: computed(order);
    rules: flatten(RouteRules, rules::read(fields, source));
    /// Sends copies of the requests that name this route to another model. Default: off.
    shadow: nested(ShadowTraffic, shadow::read);
    /// Serves identical requests from a cache. Default: off.
    cache: nested(RouteCache, cache::read);
    /// The guardrails of its requests.
    guardrails: distinct(NAME, guardrails::MAX_LISTED);
    /// System prompts to add, as `NAME` or `NAME@VERSION`.
    prompts: distinct(prompts::REFERENCE, prompts::MAX_LISTED);
    audience: flatten(Audience, access::audience(fields));
}

fn targets(fields: &mut FieldReader<'_, '_>) -> Option<Vec<RouteTarget>> {
    let named = named_items(fields, "targets", 1, |target| target.or("weight", whole, 1))?;
    Some(named.into_iter().map(|(model, weight)| RouteTarget { model, weight }).collect())
}

/// Parses a list whose items are either names, paired with `default`, or mappings of `model` and the fields that `more`
/// reads.
pub(super) fn named_items<T: Clone>(
    fields: &mut FieldReader<'_, '_>,
    list: &'static str,
    default: T,
    more: impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
) -> Option<Vec<(ModelName, T)>> {
    let mut all = Vec::new();
    for item in &fields.items(list) {
        all.push(if matches!(item.value.kind, ValueKind::Map(_)) {
            fields
                .mapping_of(item, &|one: &mut FieldReader<'_, '_>| one.required("model", word).zip(more(one)))
        } else {
            word(item.value)
                .map_err(|what| fields.push_error(item.error(what)))
                .ok()
                .map(|model| (model, default.clone()))
        });
    }
    all.into_iter().collect()
}
