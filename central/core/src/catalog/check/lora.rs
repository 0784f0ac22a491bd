//! Checks of low-rank adapters and their base models.

use std::collections::BTreeMap;

use wire::catalog::{Dialect, Model, ObjectId, ServingPolicy};

use super::Checker;

/// The most adapters of one base model.
const MAX_ADAPTERS: usize = 256;

impl Checker<'_> {
    pub(super) fn adapters(&mut self) {
        let (catalog, mut names) = (self.catalog, BTreeMap::<_, BTreeMap<_, _>>::new());
        for model in catalog.models.values() {
            let Some(lora) = &model.policy.lora else { continue };
            let (id, base) = (ObjectId::Model(model.name.clone()), catalog.models.get(&lora.base));
            if let Some(problem) = base_problem(model, base) {
                self.add(&id, "lora.base", format!("model {:?} {problem}", lora.base.as_str()));
            }
            let own = [
                ("replicas", !model.replicas.is_empty()),
                ("provider", model.provider.is_some()),
                ("registration", model.policy.registration.is_some()),
                ("serving", *model.serving != ServingPolicy::default()),
                ("queue", model.policy.queue != wire::catalog::policy::replica::QueueSettings::default()),
            ];
            for (field, _) in own.into_iter().filter(|(_, is_set)| *is_set) {
                self.add(&id, field, "an adapter runs on its base model's servers; remove this field");
            }
            let of_base = names.entry(&lora.base).or_default();
            let other = of_base.insert(model.upstream_name(), &model.name);
            if let Some(other) = other
                .or_else(|| Some(&base.filter(|base| base.upstream_name() == model.upstream_name())?.name))
            {
                self.add(
                    &id,
                    "upstream_model",
                    format!("model {other} has this name at the same servers; choose another"),
                );
            }
            if of_base.len() == MAX_ADAPTERS + 1 {
                self.add(&id, "lora", format!("a base model has at most {MAX_ADAPTERS} adapters"));
            }
        }
    }
}

fn base_problem(adapter: &Model, base: Option<&Model>) -> Option<&'static str> {
    let Some(base) = base else {
        return Some("does not exist; name one under `models`, not a group or route");
    };
    let has_servers =
        !base.replicas.is_empty() || base.serving.placement.is_some() || base.policy.registration.is_some();
    if base.policy.lora.is_some() {
        Some("is an adapter itself; name its base")
    } else if !has_servers {
        Some("has no servers of its own; adapters cannot be loaded into a provider")
    } else if base.name.is_pattern() || adapter.name.is_pattern() {
        Some("or this model is a wildcard; an adapter and its base need exact names")
    } else if base.dialect != Dialect::Openai || adapter.dialect != Dialect::Openai {
        Some("and this model must both have the dialect `openai`")
    } else {
        None
    }
}
