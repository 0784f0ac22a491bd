//! Names the deployments, and converts weights, `order`, fallbacks and aliases into groups and routes.
//!
//! A public name with one deployment and no fallback is that model. Otherwise its models are `NAME@1`, `NAME@2`, …,
//! deployments of equal `order` form a group, and a route puts those groups before the fallbacks.

use std::collections::{BTreeMap, BTreeSet};

use base::spelling;
use commands::exact_json::{entries, items, nano, whole};
use serde_json::{Value, json};

use super::input::given;
use super::models::{Deployment, is_model_name};
use super::report::Grade::{Approximate, Exact, Manual};
use super::{Conversion, grade_pre_call_checks, is_pattern, member_name, proxy_wide, requests_affinity};

/// The most fallbacks that follow a name's own deployments.
const MAX_FALLBACKS: usize = 16;

/// The weight of a group's heaviest model, at most.
const MAX_WEIGHT: u64 = 1_000_000;

/// For each name that clients can request, the entries of a key's `models` that allow it.
pub(super) type PublicNames = BTreeMap<String, BTreeSet<String>>;

pub(super) fn convert(conversion: &mut Conversion<'_>, deployments: Vec<Deployment<'_>>) -> PublicNames {
    let mut by_name: BTreeMap<String, Vec<_>> = BTreeMap::new();
    for deployment in deployments {
        by_name.entry(deployment.public_name.clone()).or_default().push(deployment);
    }
    let mut names = PublicNames::new();
    for (name, own) in &by_name {
        // An access group must not open a deployment that is outside it.
        let groups = own.iter().flat_map(|one| &one.access_groups);
        let shared = groups.filter(|group| own.iter().all(|one| one.access_groups.contains(*group)));
        names.insert(name.clone(), shared.chain([name]).cloned().collect());
    }
    let aliases = aliases(conversion, &names);
    let fallbacks = Fallbacks::read(conversion, &names, &aliases);
    let score = score(conversion);
    grade_pre_call_checks(conversion);
    let cache = proxy_wide::cache(conversion);
    let mut targets = BTreeMap::new();
    let mut guarded = BTreeMap::<String, BTreeSet<String>>::new();
    for (name, own) in by_name {
        guarded.extend(guardrails(conversion, &own).map(|all| (name.clone(), all)));
        // A route can have the name of its model, but not that of its group.
        let is_wrapped = own.len() > 1 && (cache.is_some() || guarded.contains_key(&name));
        let is_routed = is_wrapped || !fallbacks.chain(&name).is_empty();
        let pools = pools(conversion, &name, own, is_routed, score);
        targets.insert(name, pools);
    }
    for (name, own) in names.keys().map(|name| (name, name)).chain(&aliases) {
        let mut chain = fallbacks.chain(name);
        chain.retain(|other| other != own);
        let served = [own.as_str()].into_iter().chain(chain.iter().copied());
        let guardrails: BTreeSet<_> = served.filter_map(|one| guarded.get(one)).flatten().collect();
        let guardrails = Some(guardrails).filter(|all| !all.is_empty());
        let all: Vec<_> =
            [own.as_str()].into_iter().chain(chain).filter_map(|one| targets.get(one)).flatten().collect();
        if all != [name] || cache.is_some() || guardrails.is_some() {
            conversion.output.push(
                "routes",
                json!({"name": name, "targets": all, "cache": cache, "guardrails": guardrails}),
            );
        }
    }
    for (alias, target) in aliases {
        let grants = names.get(&target).into_iter().flatten().chain([&alias]).cloned().collect();
        names.insert(alias, grants);
    }
    names
}

/// The guardrails of any deployment of one name; `None` if they have none.
fn guardrails(conversion: &Conversion<'_>, own: &[Deployment<'_>]) -> Option<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for list in own.iter().filter_map(|one| given(one.params, "guardrails")) {
        match conversion.guardrails.of(list) {
            Some(names) => {
                conversion.grades.set(
                    list,
                    Approximate,
                    "the guardrails of the routes that lead to the deployment",
                );
                all.extend(names);
            }
            None => conversion.grades.not_enforced(list, "one of these guardrails is not converted"),
        }
    }
    (!all.is_empty()).then_some(all)
}

/// The target of each alias.
fn aliases(conversion: &Conversion<'_>, names: &PublicNames) -> BTreeMap<String, String> {
    let mut aliases = BTreeMap::new();
    for setting in ["model_group_alias", "model_alias_map"] {
        for (alias, value) in entries(conversion.config.routing(setting)) {
            let spelled = spelling::model_name(alias);
            let alias: &str = &spelled;
            let target = value.get("model").unwrap_or(value).as_str().map(spelling::model_name);
            let target = target.as_deref().filter(|name| names.contains_key(*name) && !is_pattern(name));
            let (grade, note) = match target {
                None => (Manual, "the alias is left out: its target is not converted"),
                Some(_target) if names.contains_key(alias) || !is_model_name(alias) => {
                    (Manual, "the alias is left out: its name is taken or not valid")
                }
                Some(target) => {
                    aliases.insert(alias.to_owned(), target.to_owned());
                    if value.get("hidden").is_some() {
                        (Approximate, "a route, which is listed")
                    } else {
                        (Exact, "a route")
                    }
                }
            };
            conversion.grades.set(value, grade, note);
        }
    }
    aliases
}

/// The term by which groups rank their models. All have the same quality, so that term leaves the choice to weights.
fn score(conversion: &Conversion<'_>) -> &'static str {
    let Some(strategy) = conversion.config.routing("routing_strategy") else { return "quality" };
    let (term, grade, note) = match strategy.as_str().unwrap_or_default() {
        "simple-shuffle" => ("quality", Exact, "groups choose by weight"),
        "latency-based-routing" => ("latency", Approximate, "groups are scored by latency"),
        "cost-based-routing" => ("cost", Approximate, "groups are scored by cost"),
        "least-busy" => ("queue", Approximate, "groups are scored by waiting requests"),
        _other => ("quality", Approximate, "groups choose by weight, and pass over models at their limit"),
    };
    conversion.grades.set(strategy, grade, note);
    term
}

/// Writes the models and groups of one public name, and returns them in the order in which they are tried.
fn pools(
    conversion: &mut Conversion<'_>,
    name: &str,
    own: Vec<Deployment<'_>>,
    is_routed: bool,
    score: &str,
) -> Vec<String> {
    let weights = weights(conversion, &own);
    let is_wildcard = |one: &Deployment<'_>| {
        one.fields.get("upstream_model").and_then(Value::as_str).is_some_and(|model| model.contains('*'))
    };
    // A pattern for one fixed model needs a route.
    let is_alone = !is_routed && matches!(own.as_slice(), [only] if is_wildcard(only) == is_pattern(name));
    let mut by_order: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (at, (mut deployment, weight)) in own.into_iter().zip(weights).enumerate() {
        let model = if is_alone {
            name.to_owned()
        } else {
            member_name(name, &(at + 1).to_string(), is_wildcard(&deployment))
        };
        let order = given(deployment.params, "order").and_then(|value| {
            whole(value).inspect(|_order| conversion.grades.set(value, Exact, "the position in the route"))
        });
        if let Some(limit) = given(deployment.params, "max_budget") {
            let duration = given(deployment.params, "budget_duration");
            conversion.add_budget(&format!("model-{model}"), &json!({"model": model}), limit, duration);
        }
        // A short name would lead past the group or the route.
        deployment.fields.retain(|field, _value| is_alone || field != "short_names");
        let fields = [("name".to_owned(), json!(model))].into_iter().chain(deployment.fields);
        conversion.output.push("models", fields.collect());
        by_order.entry((order.unwrap_or(u64::MAX), weight == 0)).or_default().push((model, weight.max(1)));
    }
    // The term outweighs any difference in the other one. Among equal scores, a conversation stays without it.
    let needs_term = score != "quality" && requests_affinity(conversion, name);
    let score = if needs_term { json!({score: 1, "affinity": 1}) } else { json!({score: 1}) };
    let is_only_pool = by_order.len() == 1 && !is_routed;
    let pool = |(at, members): (usize, Vec<(String, u64)>)| {
        if let [(model, _weight)] = members.as_slice() {
            return model.clone();
        }
        let group = if is_only_pool {
            name.to_owned()
        } else {
            member_name(name, &format!("pool{}", at + 1), is_pattern(name))
        };
        let models: Value =
            members.iter().map(|(model, weight)| json!({"model": model, "weight": weight})).collect();
        conversion.output.push("groups", json!({"name": group, "score": score, "models": models}));
        group
    };
    by_order.into_values().enumerate().map(pool).collect()
}

/// As `LiteLLM`, takes the first of `weight`, `rpm` and `tpm` that any deployment has. A deployment without it gets 0.
fn weights(conversion: &Conversion<'_>, own: &[Deployment<'_>]) -> Vec<u64> {
    for metric in ["weight", "rpm", "tpm"] {
        let values = own.iter().map(|one| given(one.params, metric));
        let weights: Vec<_> =
            values.clone().map(|value| value.and_then(|value| nano(value, -3)).unwrap_or(0)).collect();
        let Some(largest) = weights.iter().copied().max().filter(|largest| *largest > 0) else { continue };
        let common = weights.iter().copied().fold(0, greatest_common_divisor);
        let unit = common.max(largest.div_ceil(MAX_WEIGHT));
        for (value, weight) in values.zip(&weights).filter_map(|(value, weight)| Some((value?, weight))) {
            match weight {
                0 => conversion.grades.set(
                    value,
                    Approximate,
                    "the deployment is used only when the others fail",
                ),
                _positive if unit == common => conversion.grades.set(value, Exact, "the weight in its group"),
                _positive => conversion.grades.set(value, Approximate, "the weight in its group, rounded"),
            }
        }
        return weights.iter().map(|weight| weight.div_ceil(unit)).collect();
    }
    vec![1; own.len()]
}

fn greatest_common_divisor(one: u64, other: u64) -> u64 {
    if other == 0 { one } else { greatest_common_divisor(other, one % other) }
}

/// The fallbacks of each public name, and under `*` those of all others.
struct Fallbacks(BTreeMap<String, Vec<String>>);

impl Fallbacks {
    fn read(conversion: &Conversion<'_>, names: &PublicNames, aliases: &BTreeMap<String, String>) -> Self {
        let config = &conversion.config;
        let listed = |setting: &str| {
            let given = config.routing(setting);
            items(given).iter().chain(given).flat_map(|item| entries(Some(item)))
        };
        let resolve = |target: &Value| {
            let target =
                spelling::model_name(target.as_str().filter(|target| !is_pattern(target))?).into_owned();
            aliases.get(&target).cloned().or_else(|| names.contains_key(&target).then_some(target))
        };
        let defaults = config.routing("default_fallbacks").map(|list| ("*", list));
        let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, list) in listed("fallbacks").chain(defaults).chain(listed("context_window_fallbacks")) {
            let name = spelling::model_name(name).into_owned();
            let targets: Vec<_> = items(Some(list)).iter().filter_map(resolve).collect();
            let is_known = name == "*" || names.contains_key(&name) || aliases.contains_key(&name);
            let is_whole = list.as_array().is_some_and(|list| list.len() == targets.len());
            let (grade, note) = match (is_known, is_whole && targets.len() <= MAX_FALLBACKS) {
                (true, true) => (
                    Approximate,
                    "a route, which passes over a model that fails or whose context is too small",
                ),
                (true, false) => {
                    (Manual, "the route lacks some of these, which are not converted or too many")
                }
                (false, _whole) => (Manual, "the fallbacks are left out: their model is not converted"),
            };
            conversion.grades.set(list, grade, note);
            all.entry(name).or_default().extend(targets);
        }
        Self(all)
    }

    /// The fallbacks of `name`, each followed by its own.
    fn chain<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let mut chain = Vec::new();
        let mut pending = vec![name];
        while let Some(next) = pending.pop().filter(|_next| chain.len() <= MAX_FALLBACKS) {
            if !chain.contains(&next) {
                chain.push(next);
                let own = self.0.get(next).or_else(|| self.0.get("*").filter(|_all| next == name));
                pending.extend(own.into_iter().flatten().rev().map(String::as_str));
            }
        }
        chain.split_off(1)
    }
}
