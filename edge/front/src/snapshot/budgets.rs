//! Determines the budgets that pay for a call: always those of the mesh and of its tenant, the tenant's labels, its app,
//! key, scenario and end user, and also those of the models and providers that may serve it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{BudgetId, ModelName, Name};
use edge_core::plan::{ModelCandidate, TargetAttempt};
use wire::catalog::{Budget, BudgetScope, Catalog};

use crate::ingress::headers::Attribution;
use crate::snapshot::Principal;

/// The budgets that are compiled into no principal, so that a change of one costs the same for any number of keys.
#[derive(Debug, Default)]
pub struct ModelBudgets {
    by_model: BTreeMap<ModelName, Vec<Arc<Budget>>>,
    by_key: BTreeMap<Name, BTreeMap<ModelName, Vec<Arc<Budget>>>>,
    by_provider: BTreeMap<Name, Vec<Arc<Budget>>>,
    by_shadow: BTreeMap<ModelName, Vec<Arc<Budget>>>,
    /// By the name and the value of a tenant's label.
    by_label: BTreeMap<String, BTreeMap<String, Vec<Arc<Budget>>>>,
    of_mesh: Vec<Arc<Budget>>,
}

impl ModelBudgets {
    /// Indexes the budgets of a consistent catalog.
    pub fn compile(catalog: &Catalog) -> Self {
        let mut compiled = Self::default();
        for budget in catalog.budgets.values() {
            match &budget.scope {
                BudgetScope::Model(_, name) | BudgetScope::KeyModel((_, name)) => {
                    let table = match budget.scope.key() {
                        Some(key) => compiled.by_key.entry(key.clone()).or_default(),
                        None => &mut compiled.by_model,
                    };
                    let budget = Arc::new(budget.clone());
                    let group = catalog.groups.get(name).map(|group| group.models.as_slice());
                    for model in group.unwrap_or_else(|| std::slice::from_ref(name)) {
                        table.entry(model.clone()).or_default().push(Arc::clone(&budget));
                    }
                }
                BudgetScope::Provider(provider) | BudgetScope::Overhead(provider) => {
                    compiled.by_provider.entry(provider.clone()).or_default().push(Arc::new(budget.clone()));
                }
                BudgetScope::Shadow(model) => {
                    compiled.by_shadow.entry(model.clone()).or_default().push(Arc::new(budget.clone()));
                }
                BudgetScope::Tenants(None) => compiled.of_mesh.push(Arc::new(budget.clone())),
                BudgetScope::Tenants(Some((name, value))) => {
                    let by_value = compiled.by_label.entry(name.clone()).or_default();
                    by_value.entry(value.clone()).or_default().push(Arc::new(budget.clone()));
                }
                BudgetScope::Tenant(_)
                | BudgetScope::App(..)
                | BudgetScope::Key(_)
                | BudgetScope::Scenario(..)
                | BudgetScope::EachUser(..) => {}
            }
        }
        compiled
    }

    /// The budgets that pay for the shadow copies that `model` gets.
    pub fn of_shadow(&self, model: &ModelCandidate) -> Vec<Arc<Budget>> {
        model.bindings.names.iter().filter_map(|name| self.by_shadow.get(name)).flatten().cloned().collect()
    }

    /// The budgets that the tenant of `principal` shares with others.
    fn above<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = &'a Arc<Budget>> {
        let labels = &principal.tenant_policy.caller.labels;
        let of_labels = self.by_label.iter().filter_map(|(name, by_value)| by_value.get(labels.get(name)?));
        of_labels.flatten().chain(&self.of_mesh)
    }

    /// The budgets that pay if `candidate` serves a call of `principal`, as the canary of `baseline` if that is given.
    fn of<'a>(
        &'a self,
        candidate: &'a ModelCandidate,
        baseline: Option<&'a ModelCandidate>,
        principal: &'a Principal,
    ) -> impl Iterator<Item = &'a Arc<Budget>> {
        let applies_to_tenant = move |budget: &&Arc<Budget>| match &budget.scope {
            BudgetScope::Model(Some(only), _name) => *only == principal.tenant,
            _any => true,
        };
        let provider = candidate.model.provider.as_ref().filter(|_| candidate.relayed);
        let tables = [&self.by_model]
            .into_iter()
            .chain(self.by_key.get(&principal.key))
            .filter(|table| !table.is_empty());
        let of_model = tables.flat_map(move |table| {
            let names = baseline.into_iter().chain([candidate]).flat_map(|one| &one.bindings.names);
            names.filter_map(|name| table.get(name)).flatten()
        });
        let of_provider = provider.and_then(|provider| self.by_provider.get(provider)).into_iter().flatten();
        of_model.filter(applies_to_tenant).chain(of_provider)
    }
}

/// One budget that pays for a call.
#[derive(Clone, Debug)]
pub struct PayingBudget {
    pub budget: Arc<Budget>,
    /// Indexes of the models that it pays for; `None` means all.
    models: Option<Vec<usize>>,
    /// The account that is charged: the budget itself, or the end user's account in it.
    account: BudgetId,
}

impl PayingBudget {
    fn new(budget: &Arc<Budget>, user: u64, models: Option<Vec<usize>>) -> Self {
        let account = if budget.is_per_user() { budget.id.of_user(user) } else { budget.id };
        Self { budget: Arc::clone(budget), models, account }
    }

    /// Whether the budget pays if this model serves the call.
    pub fn pays_for(&self, model: usize) -> bool {
        self.models.as_ref().is_none_or(|models| models.contains(&model))
    }

    /// Whether the budget pays if this attempt succeeds.
    pub fn pays(&self, attempt: &TargetAttempt) -> bool {
        match &self.budget.scope {
            BudgetScope::Provider(_) => self.pays_overhead(attempt),
            BudgetScope::Overhead(_) => false,
            _other => self.pays_for(attempt.candidate.index),
        }
    }

    /// Whether the budget pays if this attempt fails and the provider bills it anyway.
    pub fn pays_overhead(&self, attempt: &TargetAttempt) -> bool {
        // A model may have replicas of its own beside its provider.
        (self.is_of_provider() || matches!(self.budget.scope, BudgetScope::Shadow(_)))
            && attempt.path.is_provider()
            && self.pays_for(attempt.candidate.index)
    }

    /// Whether the budget bounds what a provider may bill.
    pub fn is_of_provider(&self) -> bool {
        matches!(self.budget.scope, BudgetScope::Provider(_) | BudgetScope::Overhead(_))
    }

    /// Whether the budget pays only for certain models.
    pub const fn is_model_specific(&self) -> bool {
        self.models.is_some()
    }

    /// The id of the account that is charged.
    pub const fn id(&self) -> BudgetId {
        self.account
    }
}

/// All budgets that pay for a call of `principal` that one of `candidates` serves. A canary comes with its baseline.
/// No budget pays for a model that takes the client's own credential.
pub fn payers<'a>(
    principal: &Principal,
    attribution: &Attribution,
    mut candidates: impl Iterator<Item = (&'a ModelCandidate, Option<&'a ModelCandidate>)> + Clone,
    of_models: &ModelBudgets,
) -> Vec<PayingBudget> {
    let of_scenario = attribution.scenario.as_ref().and_then(|scenario| principal.scenarios.get(scenario));
    let of_caller =
        principal.budgets.iter().chain(of_scenario.into_iter().flatten()).chain(of_models.above(principal));
    let paid = candidates.clone().filter(|(model, _baseline)| model.client_provider.is_none());
    let is_all_paid = candidates.all(|(model, _baseline)| model.client_provider.is_none())
        || base::mutant!(ClientCallCharged);
    let only: Option<Vec<_>> =
        (!is_all_paid).then(|| paid.clone().map(|(model, _baseline)| model.index).collect());
    if only.as_ref().is_some_and(Vec::is_empty) {
        return Vec::new();
    }
    let mut payers: Vec<PayingBudget> =
        of_caller.map(|budget| PayingBudget::new(budget, attribution.user, only.clone())).collect();
    let caller_count = payers.len();
    for (candidate, baseline) in paid {
        for budget in of_models.of(candidate, baseline, principal) {
            let known = payers.iter_mut().skip(caller_count).find(|payer| payer.id() == budget.id);
            match known.and_then(|payer| payer.models.as_mut()) {
                Some(models) => models.push(candidate.index),
                None => {
                    payers.push(PayingBudget::new(budget, attribution.user, Some(vec![candidate.index])));
                }
            }
        }
    }
    payers
}
