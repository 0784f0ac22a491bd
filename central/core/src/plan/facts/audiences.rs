//! Gives a model that names no `tenants` those of its wildcard, whichever of the two came first.

use std::cmp::Reverse;
use std::sync::Arc;

use base::Feature;
use wire::catalog::names::ModelNames;
use wire::catalog::policy::audience::Audience;
use wire::catalog::{Catalog, Change, Model, ObjectId};

use super::{copies, store};

/// The entry of `StoredFacts::filled` that marks an inherited audience.
pub(super) const TENANTS: &str = "tenants";

/// Updates the models that a change defines, and those whose wildcard gets another audience.
pub(crate) fn inherit_audiences(
    next: &mut Catalog,
    current: &Catalog,
    defines: impl Fn(&ObjectId) -> bool,
    level: u16,
) {
    let has_private_wildcard = |catalog: &Catalog| {
        catalog.models.values().any(|model| model.name.is_pattern() && model.policy.audience.is_private())
    };
    if !has_private_wildcard(next) && !has_private_wildcard(current) {
        return;
    }
    let old_names = ModelNames::of(current);
    let mut names = ModelNames::of(next);
    let all = next.models.clone();
    // A wildcard may itself be within a wider one.
    let mut models: Vec<_> = all.values().collect();
    models.sort_by_key(|model| (!model.name.is_pattern(), model.upstream_name().len()));
    for model in models {
        let Some(offered) = wildcard_audience(&names, model) else { continue };
        let old = current.models.get(&model.name);
        let before = old.and_then(|old| wildcard_audience(&old_names, old));
        let is_defined = defines(&ObjectId::Model(model.name.clone()));
        // Below this level, a model that is public beside a private wildcard stays so.
        let stays_public = !Feature::BindingPolicies.exists_at(level)
            && old.is_some_and(|old| !old.policy.audience.is_private());
        if before == Some(offered) && (!is_defined || stays_public) {
            continue;
        }
        if let Some(changed) = following(model, before, offered).filter(|changed| changed != model) {
            next.apply(Change::Put(changed.into()));
            if model.name.is_pattern() {
                names = ModelNames::of(next);
            }
        }
    }
}

/// The audience of the wildcard that serves the model's upstream name at its provider or servers. One with the model's
/// prefix is first, and then the narrowest.
fn wildcard_audience<'a>(names: &'a ModelNames, model: &Model) -> Option<&'a Audience> {
    let upstream = model.upstream_name();
    let serving = names.wildcards().filter(|of| {
        model.policy.is_inference()
            && of.shares_upstream(model)
            && of.matched_part(upstream).is_some()
            && (!model.name.is_pattern() || of.upstream_name().len() < upstream.len())
    });
    let order = |of: &&Model| {
        (!of.name.covers(model.name.as_str()), Reverse(of.upstream_name().len()), !of.has_short_names())
    };
    serving.min_by_key(order).map(|of| &of.policy.audience)
}

/// The model under a wildcard whose audience was `before` and is `offered`; `None` if it keeps its own.
fn following(model: &Model, before: Option<&Audience>, offered: &Audience) -> Option<Model> {
    let own = &model.policy.audience;
    let is_marked = model.stored_facts().is_some_and(|stored| stored.fills(TENANTS));
    let is_inherited = !own.is_private() || is_marked || (before == Some(own) && copies::is_copy(model));
    let mut changed = model.clone();
    if is_inherited {
        Arc::make_mut(&mut changed.policy).audience.clone_from(offered);
        if let Some(mut facts) = model.stored_facts().cloned() {
            facts.filled.retain(|field| field != TENANTS);
            facts.filled.extend(offered.is_private().then(|| TENANTS.to_owned()));
            store(&mut changed, Some(facts));
        }
        return Some(changed);
    }
    // An equal list without the mark may be the model's own, so it only narrows.
    Arc::make_mut(&mut changed.policy).audience.0.retain(|tenant| offered.0.contains(tenant));
    (before == Some(own) && changed.policy.audience.is_private()).then_some(changed)
}
