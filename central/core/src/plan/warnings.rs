//! Warnings about objects that are valid but probably do not do what the operator intended.

use std::collections::{BTreeMap, BTreeSet};

use base::tokenizer::TokenizerRef;
use base::{PriceVersion, RegionName, Unit, WallMs};
use wire::catalog::{Budget, BudgetScope, Catalog, CatalogObject, Model, Operation};

use super::holds::HoldWarnings;
use crate::collect::CollectOrdered as _;

const MAX_LISTED_NAMES: usize = 5;

/// Budget warnings by unit and by the models paid for (`None`: all), so that many budgets share one pass over the
/// models.
#[derive(Debug, Default)]
pub(super) struct WarningCache {
    unbounded: BTreeMap<(Unit, Option<BudgetScope>), Option<String>>,
    holds: HoldWarnings,
}

impl WarningCache {
    fn models_of(&mut self, budget: &Budget, next: &Catalog) -> Option<String> {
        let models = match &budget.scope {
            _rate if budget.is_provider_rate() => return None,
            BudgetScope::Model(_, name) | BudgetScope::KeyModel((_, name)) => {
                Some(BudgetScope::Model(None, name.clone()))
            }
            BudgetScope::Provider(_) | BudgetScope::Overhead(_) | BudgetScope::Shadow(_) => {
                Some(budget.scope.clone())
            }
            BudgetScope::Tenant(_)
            | BudgetScope::App(..)
            | BudgetScope::Key(_)
            | BudgetScope::Scenario(..)
            | BudgetScope::EachUser(..)
            | BudgetScope::Tenants(_) => None,
        };
        self.unbounded.entry((budget.unit, models)).or_insert_with(|| models_of(budget, next)).clone()
    }
}

/// The warnings for a new or changed object within the resulting configuration.
pub(super) fn for_object(
    object: &CatalogObject,
    next: &Catalog,
    regions: &BTreeSet<RegionName>,
    cache: &mut WarningCache,
) -> Vec<String> {
    match object {
        CatalogObject::Model(model) => {
            let warnings = unreachable_replicas(model, regions).chain(budgets_of(model, next));
            warnings
                .chain(unknown_placement_regions(model, regions))
                .chain(cache.holds.of_model(model, next))
                .chain(late_price_warning(model))
                .chain(tokenizer_warning(model))
                .chain(crate::verification::plan_warning(model))
                .chain(auto_cache_warning(model, next))
                .collect()
        }
        CatalogObject::Budget(budget) => {
            let warnings =
                cache.models_of(budget, next).into_iter().chain(cache.holds.of_budget(budget, next));
            warnings.chain(unlisted_model_warning(budget, next)).collect()
        }
        CatalogObject::Tenant(tenant) => {
            let steering = &tenant.steering;
            let residency_regions = steering
                .countries
                .values()
                .chain([&steering.residency])
                .filter_map(|rule| rule.regions())
                .flatten()
                .collect_set();
            residency_regions
                .into_iter()
                .filter(|region| !regions.contains(*region))
                .map(|region| format!("its residency names {region}, where no edge runs"))
                .collect()
        }
        CatalogObject::Provider(provider) => {
            let absent = provider.direct.iter().filter(|region| !regions.contains(*region));
            absent.map(|region| format!("`direct` names {region}, where no edge runs")).collect()
        }
        CatalogObject::App(_)
        | CatalogObject::Key(_)
        | CatalogObject::Group(_)
        | CatalogObject::Route(_)
        | CatalogObject::Issuer(_)
        | CatalogObject::RoleBinding(_)
        | CatalogObject::Region(_)
        | CatalogObject::Guardrail(_)
        | CatalogObject::Prompt(_)
        | CatalogObject::DnsZone(_)
        | CatalogObject::Integration(_) => Vec::new(),
    }
}

/// A wildcard takes any name after its prefix, so a mistyped one gives a budget that limits nothing.
fn unlisted_model_warning(budget: &Budget, next: &Catalog) -> Option<String> {
    let name = budget.scope.model().filter(|name| !next.models.contains_key(*name))?;
    let model = next.find_model(name.as_str())?;
    let is_unlisted = model.stored_facts()?.entry(model.upstream_name()).is_none();
    is_unlisted.then(|| format!("the catalogue does not list {name}; check its spelling"))
}

/// Tokenizer files of the same name may differ between edges, which then take different holds for the same call.
fn tokenizer_warning(model: &Model) -> Option<String> {
    let name = model.tokenizer.as_deref()?;
    match name.parse() {
        Ok(TokenizerRef::BuiltIn(_) | TokenizerRef::File { digest: Some(_), .. }) => None,
        Ok(TokenizerRef::File { digest: None, .. }) => Some(format!(
            "tokenizer {name} is read from {name}.json in each edge's tokenizer directory, and those files may differ: add `@sha256:` and \
             the output of `sha256sum` so that all edges count alike"
        )),
        Err(bad) => {
            Some(format!("tokenizer {name} {bad}; until then strict budgets hold a token for each byte"))
        }
    }
}

/// Either trait can come from the provider, the family or the dialect.
fn auto_cache_warning(model: &Model, next: &Catalog) -> Option<String> {
    let provider = model.provider.as_ref().and_then(|name| next.providers.get(name));
    let traits = model.resolved_traits(provider).for_dialect(model.dialect);
    let takes_none = traits.cache_marks == Some(0) && traits.cache_breakpoints != Some(true);
    (traits.auto_cache == Some(true) && takes_none).then(|| {
        "`auto_cache` has no effect while `cache_marks` is 0: raise `cache_marks` or remove `auto_cache`"
            .to_owned()
    })
}

/// A price is unknown before its first version.
fn late_price_warning(model: &Model) -> Option<String> {
    let first = model.price.as_ref()?.versions.first()?;
    let late = first.from > WallMs::default();
    late.then(|| {
        "no price before the first `from`: until then no strict budget in usd pays for a call".to_owned()
    })
}

/// Warns if a price version changes or is removed, because existing receipts were computed with its rates.
pub(super) fn repricing_warning(old: &Model, new: &Model) -> Option<String> {
    let old = old.price.as_ref()?;
    let new = new.price.as_ref()?;
    let listed = old.versions.len().max(new.versions.len()) > 1;
    let changed = old.versions.iter().find(|version| !new.versions.contains(version)).filter(|_| listed);
    changed.map(|_version| {
        "a price version is changed or removed: existing receipts keep their cost and cannot be recomputed; \
         add a version with a later `from` instead"
            .to_owned()
    })
}

/// Only the edges of its own region can reach a model server. Nothing is reported before the first edge registers.
fn unreachable_replicas<'a>(
    model: &'a Model,
    regions: &'a BTreeSet<RegionName>,
) -> impl Iterator<Item = String> + 'a {
    let is_unreachable =
        |replica: &&wire::catalog::Replica| !regions.is_empty() && !regions.contains(&replica.region);
    model.replicas.iter().filter(is_unreachable).map(|replica| {
        format!("replica {}: region {} has no edge, so that no call reaches it", replica.name, replica.region)
    })
}

fn unknown_placement_regions(model: &Model, regions: &BTreeSet<RegionName>) -> Vec<String> {
    let Some(profile) = model.serving.placement.as_ref().filter(|_| !regions.is_empty()) else {
        return Vec::new();
    };
    let named = profile.regions.regions().into_iter().flatten().chain(profile.controls.per_region.keys());
    let unknown = named.filter(|region| !regions.contains(*region)).collect_set();
    unknown.iter().map(|region| format!("its placement names {region}, where no edge runs")).collect()
}

fn budgets_of(model: &Model, next: &Catalog) -> Option<String> {
    refusal_reason(model, Unit::NanoUsd, next).or_else(|| refusal_reason(model, Unit::Tokens, next))?;
    let budgets =
        next.budgets.values().filter(|budget| may_pay(budget, model, next) && !budget.is_provider_rate());
    let mut unpaid = budgets
        .filter_map(|budget| Some((budget.name.as_str(), refusal_reason(model, budget.unit, next)?)))
        .peekable();
    let (_first, reason) = *unpaid.peek()?;
    let same = unpaid.filter(|(_name, other)| *other == reason).map(|(name, _what)| name);
    Some(format!("{reason} under {} (unbounded_cost)", list_names("budget", same)))
}

fn models_of(budget: &Budget, next: &Catalog) -> Option<String> {
    let unpaid: Vec<_> = next
        .models
        .values()
        .filter(|model| may_pay(budget, model, next))
        .filter_map(|model| Some((model.name.as_str(), refusal_reason(model, budget.unit, next)?)))
        .collect();
    let (_first, reason) = unpaid.first()?;
    let same = unpaid.iter().filter(|(_name, other)| other == reason).map(|(name, _what)| *name);
    Some(format!("{}: {reason} (unbounded_cost)", list_names("model", same)))
}

/// Whether a budget pays for some calls that the model serves.
pub(super) fn may_pay(budget: &Budget, model: &Model, next: &Catalog) -> bool {
    match &budget.scope {
        BudgetScope::Model(_, name) | BudgetScope::KeyModel((_, name)) => {
            *name == model.name
                || (name.is_pattern() && next.models.get(name).is_some_and(|of| of.is_refined_by(model)))
                || next.groups.get(name).is_some_and(|group| group.models.contains(&model.name))
        }
        BudgetScope::Shadow(name) => *name == model.name,
        BudgetScope::Provider(provider) | BudgetScope::Overhead(provider) => {
            model.provider.as_ref() == Some(provider)
        }
        BudgetScope::Tenant(_)
        | BudgetScope::App(..)
        | BudgetScope::Key(_)
        | BudgetScope::Scenario(..)
        | BudgetScope::EachUser(..)
        | BudgetScope::Tenants(_) => true,
    }
}

/// Describes the calls of the model that a budget of this unit rejects regardless of its balance.
fn refusal_reason(model: &Model, unit: Unit, next: &Catalog) -> Option<&'static str> {
    // The known models of a wildcard have their own prices and bounds.
    let provider = model.provider.as_ref().and_then(|name| next.providers.get(name));
    if provider.is_some_and(|of| of.auth.is_client()) {
        return None;
    }
    if model.price.is_none()
        && (model.has_prices() || provider.is_some_and(|of| model.estimated_price(of).is_some()))
    {
        return None;
    }
    let chats = model.operations.contains(&Operation::Chat);
    let open = chats && model.output_cap.is_none() && model.context.is_none();
    let versions = model.price.as_ref().map(|price| price.versions.as_slice()).unwrap_or_default();
    let per_token = !versions.iter().all(PriceVersion::is_free_by_token);
    match unit {
        Unit::NanoUsd if versions.is_empty() && model.policy.is_inference() => {
            Some("no `price`, so that every call is refused")
        }
        Unit::NanoUsd if open && per_token => Some(UNBOUNDED_OUTPUT),
        Unit::Tokens | Unit::OutputTokens if open => Some(UNBOUNDED_OUTPUT),
        Unit::NanoUsd | Unit::Tokens | Unit::Requests | Unit::InputTokens | Unit::OutputTokens => None,
    }
}

const UNBOUNDED_OUTPUT: &str = "neither `output_cap` nor `context`, so that, unless its servers list a context, calls without max_tokens are refused";

pub(super) fn list_names<'a>(kind: &str, names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.take(MAX_LISTED_NAMES + 1).collect();
    let plural = if names.len() == 1 { "" } else { "s" };
    let some = names.iter().take(MAX_LISTED_NAMES).copied().collect::<Vec<_>>().join(", ");
    let more = if names.len() > MAX_LISTED_NAMES { ", …" } else { "" };
    format!("{kind}{plural} {some}{more}")
}
