//! Checks the settings that send a call a second time: `continuation` and `shadow`.

use wire::catalog::policy::ShadowTraffic;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Model, ObjectId, Operation};

use super::Checker;

impl Checker<'_> {
    pub(super) fn copies(&mut self) {
        let catalog = self.catalog;
        for model in catalog.models.values() {
            self.continuation(model);
            if let Some(shadow) = &model.policy.shadow {
                self.shadow(&ObjectId::Model(model.name.clone()), shadow, [model]);
            }
        }
        for route in catalog.routes.values() {
            let Some(shadow) = &route.policy.shadow else { continue };
            let names = route.targets.iter().flat_map(|target| match catalog.groups.get(&target.model) {
                Some(group) => group.models.as_slice(),
                None => std::slice::from_ref(&target.model),
            });
            let models: Vec<_> = names.filter_map(|name| catalog.find_model(name.as_str())).collect();
            self.shadow(&ObjectId::Route(route.name.clone()), shadow, models.iter().map(AsRef::as_ref));
        }
    }

    fn continuation(&mut self, model: &Model) {
        let Some(settings) = model.policy.continuation else { return };
        let id = ObjectId::Model(model.name.clone());
        let style = settings.prefill;
        if !model
            .operations
            .iter()
            .any(|operation| matches!(operation, Operation::Chat | Operation::Completions))
        {
            self.add(&id, "continuation", "applies only to `chat` and `completions`; leave it out");
        } else if style.dialect() != model.dialect {
            let message = format!(
                "{} needs `dialect: {}`, and the model has `dialect: {}`; only `openai` and `anthropic` take a prefill",
                style.as_str(),
                style.dialect().as_str(),
                model.dialect.as_str()
            );
            self.add(&id, "continuation.prefill", message);
        } else {
            let provider = model.provider.as_ref().and_then(|name| self.catalog.providers.get(name));
            if model.resolved_traits(provider).for_dialect(model.dialect).prefill == Some(false) {
                let message = "needs a model that takes a prefill, and this one's trait `prefill` is false; leave it \
                               out, or set `traits: {prefill: true}` if the model does take one";
                self.add(&id, "continuation", message);
            }
        }
    }

    /// A copy must not take capacity from the `primaries`, whose calls are copied.
    fn shadow<'m>(
        &mut self,
        id: &ObjectId,
        settings: &ShadowTraffic,
        primaries: impl IntoIterator<Item = &'m Model>,
    ) {
        let name = settings.model.as_str();
        let message = match self.catalog.find_model(name).as_deref() {
            None => format!("no model {name:?}; name one under `models`, not a group or route"),
            Some(shadow) if shadow.name.is_pattern() => format!("{name:?} is a wildcard; name one model"),
            Some(shadow) => match primaries.into_iter().find(|primary| primary.shares_upstream(shadow)) {
                None => return,
                Some(primary) if primary.name == shadow.name => {
                    format!("{name} already serves these requests; name another model")
                }
                Some(primary) => format!(
                    "{name} shares a provider or a server with {}, whose capacity the copies would use; give it \
                     servers of its own, or a second entry under `providers` with its own key",
                    primary.name
                ),
            },
        };
        self.add(id, "shadow.model", message);
    }

    pub(super) fn shadow_budget(&mut self, id: &ObjectId, budget: &Budget) {
        if matches!(budget.scope, BudgetScope::Shadow(_)) && budget.mode != BudgetMode::Strict {
            self.add(id, "mode", "a shadow budget must be strict");
        }
    }
}
