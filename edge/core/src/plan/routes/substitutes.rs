//! Applies a tenant's substitutes to a route.
//!
//! A substitute for `always` takes the place of the model. Any other follows all of the route's own models, and a
//! [`SubstituteGate`] keeps it unused until one of its conditions is met. Substitutes have no substitutes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ModelName;
use wire::catalog::RouteStrategy;
use wire::catalog::policy::{Selection, SubstituteWhen, Substitutes};

use super::{ModelCandidate, ResolvedRoute, ResolvedTarget, RouteTable};

/// A set of [`SubstituteWhen`], one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Conditions(u8);

impl Conditions {
    const fn with(self, condition: SubstituteWhen) -> Self {
        Self(self.0 | (1 << condition as u8))
    }

    const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

/// The substitutes in one call's route.
#[derive(Clone, Debug, Default)]
pub(super) struct RouteSubstitutes {
    conditional: Vec<(Arc<ModelCandidate>, Conditions)>,
    /// Indices of the models that took another's place among the targets.
    unconditional: Vec<usize>,
}

impl RouteSubstitutes {
    pub(super) fn models(&self) -> impl Iterator<Item = &Arc<ModelCandidate>> {
        self.conditional.iter().map(|(model, _when)| model)
    }

    pub(super) fn is_conditional(&self, model: usize) -> bool {
        self.conditions_of(model).is_some()
    }

    fn conditions_of(&self, model: usize) -> Option<Conditions> {
        self.conditional.iter().find(|(one, _when)| one.index == model).map(|(_one, when)| *when)
    }

    pub(super) fn models_mut(&mut self) -> impl Iterator<Item = &mut Arc<ModelCandidate>> {
        self.conditional.iter_mut().map(|(model, _when)| model)
    }
}

/// The conditional substitutes of one call, and the conditions met so far.
#[derive(Clone, Debug, Default)]
pub struct SubstituteGate {
    waiting: Vec<(usize, Conditions)>,
    met: Conditions,
}

impl SubstituteGate {
    /// Whether the model of this index is a conditional substitute.
    pub fn is_conditional(&self, model: usize) -> bool {
        self.waiting.iter().any(|(index, _when)| *index == model)
    }

    /// Whether the model may serve the call, given the conditions met so far and an `assumed` one.
    pub fn admits(&self, model: usize, assumed: Option<SubstituteWhen>) -> bool {
        let met = assumed.map_or(self.met, |condition| self.met.with(condition));
        !self.is_conditional(model)
            || self.waiting.iter().any(|(index, when)| *index == model && when.intersects(met))
    }

    /// Admits the model of this index, whatever its conditions.
    pub fn release(&mut self, model: usize) {
        self.waiting.retain(|(index, _when)| *index != model);
    }

    /// Records why the call cannot use one of its models.
    pub const fn meet(&mut self, condition: SubstituteWhen) {
        self.met = self.met.with(condition);
    }

    /// The condition to assume when the call has no model left. Without a recorded cause, its models are unreachable
    /// or excluded, which counts as failing.
    pub fn default_cause(&self) -> Option<SubstituteWhen> {
        (!self.waiting.is_empty() && self.met == Conditions::default()).then_some(SubstituteWhen::Failing)
    }
}

impl ResolvedRoute {
    /// Whether the model is in the route only as a substitute.
    pub fn is_substitute(&self, model: &ModelCandidate) -> bool {
        self.substitutes.unconditional.contains(&model.index)
            || self.substitutes.models().any(|substitute| substitute.index == model.index)
    }

    /// A copy without the substitutes that have a condition; `None` if there are none.
    pub fn without_conditional_substitutes(&self) -> Option<Self> {
        let mut copy = (!self.substitutes.conditional.is_empty()).then(|| self.clone())?;
        copy.substitutes.conditional.clear();
        copy.inserted.retain(|(_model, baseline)| !self.substitutes.is_conditional(*baseline));
        Some(copy)
    }

    /// The gate of a call for which no condition is met yet. An inserted model has the conditions of its baseline.
    pub fn substitute_gate(&self) -> SubstituteGate {
        let inserted = self
            .inserted
            .iter()
            .map(|(model, baseline)| (model.index, self.substitutes.conditions_of(*baseline)));
        let is_before_target = |index: usize| inserted.clone().any(|one| one == (index, None));
        let own = self.substitutes.conditional.iter().map(|(model, when)| (model.index, *when));
        let waiting = own.chain(inserted.clone().filter_map(|(index, when)| Some((index, when?))));
        SubstituteGate {
            waiting: waiting.filter(|(index, _)| !is_before_target(*index)).collect(),
            met: Conditions::default(),
        }
    }
}

/// Collects the substitutes of one route.
struct Substitution<'a> {
    table: &'a RouteTable,
    rules: &'a BTreeMap<ModelName, Substitutes>,
    found: RouteSubstitutes,
}

impl Substitution<'_> {
    /// Notes the substitutes of `name`. Returns them if they always take its place.
    fn visit(&mut self, name: &str) -> Option<Vec<ResolvedTarget>> {
        let Substitutes { models, when } = self.rules.get(name)?;
        let targets: Vec<_> = models.iter().filter_map(|name| self.table.target(name).cloned()).collect();
        let candidates = targets.iter().flat_map(|target| &target.candidates);
        if when.contains(&SubstituteWhen::Always) {
            self.found.unconditional.extend(candidates.map(|candidate| candidate.index));
            return Some(targets);
        }
        let conditional = &mut self.found.conditional;
        for candidate in candidates {
            let known = conditional.iter_mut().find(|(known, _when)| known.index == candidate.index);
            let added = |to: Conditions| when.iter().copied().fold(to, Conditions::with);
            match known {
                Some((_known, conditions)) => *conditions = added(*conditions),
                None => conditional.push((Arc::clone(candidate), added(Conditions::default()))),
            }
        }
        None
    }

    fn visit_target(&mut self, target: &mut ResolvedTarget) {
        let models = |targets: Vec<ResolvedTarget>| -> Vec<_> {
            targets.into_iter().flat_map(|target| target.candidates).collect()
        };
        if let Some(replacements) = self.visit(target.name.as_str()) {
            (target.candidates, target.scoring, target.order) = (models(replacements), None, None);
            return;
        }
        for member in std::mem::take(&mut target.candidates) {
            let replacements = member.bindings.names.iter().find_map(|name| self.visit(name.as_str()));
            target.candidates.extend(replacements.map_or_else(|| vec![member], models));
        }
    }
}

impl RouteTable {
    /// A copy of `route` with the substitutes of the `requested` name, of the route, and of its groups and models.
    /// `None` if no rule concerns the route.
    pub fn substituted(
        &self,
        requested: &str,
        route: &ResolvedRoute,
        rules: &BTreeMap<ModelName, Substitutes>,
    ) -> Option<ResolvedRoute> {
        let targets = route.targets.iter().map(|target| &target.name);
        let mut names =
            targets.chain(route.candidates().flat_map(|one| &one.bindings.names)).chain([&route.name]);
        if !rules.contains_key(requested) && !names.any(|name| rules.contains_key(name)) {
            return None;
        }
        let found = RouteSubstitutes::default();
        let mut walk = Substitution { table: self, rules, found };
        let mut copy = route.clone();
        match walk.visit(requested).or_else(|| walk.visit(route.name.as_str())) {
            Some(targets) => {
                (copy.targets, copy.strategy, copy.selection) =
                    (targets, RouteStrategy::Ordered, Selection::default());
            }
            None => copy.targets.iter_mut().for_each(|target| walk.visit_target(target)),
        }
        let mut found = walk.found;
        let has = |route: &ResolvedRoute, index: usize| route.candidates().any(|one| one.index == index);
        found.unconditional.retain(|index| !has(route, *index));
        found.conditional.retain(|(model, _when)| !has(&copy, model.index));
        Some(ResolvedRoute { substitutes: found, ..copy })
    }
}
