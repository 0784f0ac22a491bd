//! Lays the settings of a provider's model over those of its wildcard, so that defining a model lifts no restriction.

use std::sync::Arc;

use base::Feature;
use wire::catalog::names::ModelNames;
use wire::catalog::policy::lifecycle::Lifecycle;
use wire::catalog::policy::listing::INHERITED;
use wire::catalog::{Catalog, Change, Limits, Model, ObjectId, Owner, Timeouts};

use super::{FactSource, store};
use crate::yaml::ParsedConfig;

/// The entry of `StoredFacts::filled` that tells a model which the operator has defined from a plan's copy.
pub(super) const DEFINED: &str = "defined";

/// Gives each of the named fields its new value, unless the operator has changed it.
macro_rules! follow_fields {
    ($own:expr, $old:expr, $new:expr; $($field:ident),+) => {
        $(follow_value(&mut $own.$field, &$old.$field, &$new.$field);)+
    };
}

fn follow_value<T: Clone + PartialEq>(own: &mut T, old: &T, new: &T) {
    if own == old {
        own.clone_from(new);
    }
}

fn follow(model: &mut Model, old: &Model, new: &Model) {
    follow_fields!(model, old, new; provider, tokenizer, image_tokens, file_tokens, timeouts, schema, serving);
    follow_fields!(model.limits, old.limits, new.limits; requests_per_s, concurrency, streams, requests_per_min, tokens_per_min, tokens_per_day, scope);
    if model.dialect == new.dialect {
        follow_fields!(model, old, new; request, profile);
    }
    let policy = Arc::make_mut(&mut model.policy);
    follow_fields!(policy, old.policy, new.policy; continuation, shadow, queue, lifecycle, inference, default_parameters);
}

/// Completes a model that a file or a command defines. One that was stored before its wildcard, or by an earlier release, stays
/// as it is.
pub(super) fn complete(
    model: &mut Model,
    old: Option<&Model>,
    next: &Catalog,
    names: &ModelNames,
    (parsed, level): (&ParsedConfig, u16),
) {
    let is_hosted = model.provider.is_some() && model.replicas.is_empty() && !model.name.is_pattern();
    if !is_hosted || old.is_some_and(|old| !old.inherits_settings()) {
        return;
    }
    let own = (model.price.clone(), model.context, model.output_cap);
    let is_by_api = parsed.owners.get(&ObjectId::Model(model.name.clone())) == Some(&Some(Owner::Api));
    match names.wildcard_for(model) {
        Some(of) => {
            let upstream = model.upstream_name().to_owned();
            let refined = names.refinements(of, &upstream).find(|other| other.name != model.name);
            let below = refined.cloned().unwrap_or_else(|| names.instance(of, &upstream));
            // A second name of a private model is private too. A wildcard's own audience is inherited later.
            let is_offered = old.is_some_and(|old| !old.policy.audience.is_private());
            if !model.policy.audience.is_private()
                && !is_offered
                && below.policy.audience != of.policy.audience
            {
                Arc::make_mut(&mut model.policy).audience.clone_from(&below.policy.audience);
            }
            let follows_wildcard =
                Feature::BindingPolicies.exists_at(level) && of.policy.lifecycle != Lifecycle::default();
            let stays_live =
                !follows_wildcard && old.is_some_and(|old| old.policy.lifecycle == Lifecycle::default());
            let has_own_status = parsed.with_status.contains(&ObjectId::Model(model.name.clone()));
            inherit(model, below, stays_live || has_own_status);
        }
        None if is_by_api && model.price.is_some() && model.stored_facts().is_some() => {}
        None => return,
    }
    let mut facts =
        model.stored_facts().cloned().unwrap_or_else(|| FactSource::of(model, next).without_entries());
    // An export would otherwise return a value from the wildcard to the catalogue's.
    let taken = [
        ("price", model.price != own.0),
        ("context", model.context != own.1),
        ("output_cap", model.output_cap != own.2),
    ];
    facts.filled.retain(|field| !taken.contains(&(field.as_str(), true)));
    facts.filled.extend([INHERITED, DEFINED].map(str::to_owned));
    store(model, Some(facts));
}

fn inherit(model: &mut Model, mut below: Model, keeps_status: bool) {
    let unset = Model {
        tokenizer: None,
        image_tokens: None,
        file_tokens: None,
        timeouts: Timeouts::default(),
        limits: Limits::default(),
        schema: Arc::default(),
        serving: Arc::default(),
        request: Box::default(),
        profile: Default::default(),
        policy: Default::default(),
        ..model.clone()
    };
    if keeps_status {
        Arc::make_mut(&mut below.policy).lifecycle = unset.policy.lifecycle;
    }
    follow(model, &unset, &below);
    let is_filled = |field| model.stored_facts().is_some_and(|stored| stored.fills(field));
    let [price, context, cap] = ["price", "context", "output_cap"].map(is_filled);
    if below.has_typed_price() && (price || model.price.is_none()) {
        model.price = below.price;
    }
    if context && below.context >= model.output_cap.filter(|_typed| !cap) {
        model.context = below.context.or(model.context);
    }
    if cap || model.output_cap.is_none() {
        model.output_cap =
            below.output_cap.or(model.output_cap).map(|cap| cap.min(model.context.unwrap_or(cap)));
    }
}

/// Applies the changes of wildcards to the models that are laid over them and that the files do not define.
pub(super) fn follow_wildcards(next: &mut Catalog, current: &Catalog, parsed: &ParsedConfig) {
    let names = ModelNames::of(current);
    let followed = |model: &Model| {
        let old = names.wildcard_of(model)?;
        let new = next.models.get(&old.name).filter(|new| *new != old)?;
        let [old, new] = [old, new].map(|of| of.instance(model.upstream_name().to_owned()));
        let mut model = model.clone();
        follow(&mut model, &old, &new);
        follow_fields!(model, old, new; dialect, context, output_cap);
        if old.has_typed_price() || new.has_typed_price() || old.provider != new.provider {
            follow_fields!(model, old, new; price);
        }
        Some(model)
    };
    let others = next.models.values().filter(|model| {
        model.inherits_settings() && !parsed.owners.contains_key(&ObjectId::Model(model.name.clone()))
    });
    let changed: Vec<_> = others.filter_map(followed).collect();
    changed.into_iter().for_each(|model| next.apply(Change::Put(model.into())));
}
