//! Applies the strategies of a route and of its groups to one call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use base::ModelName;
use wire::catalog::policy::{Selection, Strategy};
use wire::catalog::{ModelGroup, RouteStrategy};
use wire::prompt::chain_name;

use super::{ModelCandidate, ResolvedRoute, ResolvedTarget};
use crate::strategy::{Alternative, ModelFigures, Ordering, mix, needs_measurements};

/// The strategy of a group, with its state.
#[derive(Debug)]
pub(super) struct GroupOrder {
    selection: Selection,
    weights: BTreeMap<ModelName, u32>,
    /// Whether scoring may have put a model before one of higher priority.
    must_restore_priorities: bool,
    /// Calls that tried the group first, for round robin.
    turn: AtomicU64,
}

impl GroupOrder {
    pub(super) fn new(group: &ModelGroup, members: &[Arc<ModelCandidate>]) -> Self {
        let ratings = group.scoring.iter().flat_map(|scoring| &scoring.ratings);
        let mut weights = group.policy.weights.clone();
        weights.extend(ratings.map(|(model, rating)| (model.clone(), rating.weight)));
        let has_priorities = members.iter().any(|member| priority(member) != 0);
        Self {
            selection: group.policy.selection,
            weights,
            must_restore_priorities: has_priorities && group.scoring.is_some(),
            turn: AtomicU64::new(0),
        }
    }
}

/// Picks targets one at a time, without replacement.
pub(super) struct TargetOrder<'a> {
    pub(super) remaining: Vec<&'a ResolvedTarget>,
    pub(super) strategy: RouteStrategy,
    pub(super) random: u64,
}

impl<'a> TargetOrder<'a> {
    pub(super) fn next(&mut self) -> Option<&'a ResolvedTarget> {
        if self.remaining.is_empty() {
            return None;
        }
        let at = match self.strategy {
            RouteStrategy::Ordered => 0,
            RouteStrategy::Weighted => self.pick_weighted(),
        };
        Some(self.remaining.remove(at))
    }

    /// Picks an index into `remaining` by weight, or the first if all weights are zero.
    fn pick_weighted(&mut self) -> usize {
        let total: u64 = self.remaining.iter().map(|target| target.weight).sum();
        let mut point = self.random.checked_rem(total).unwrap_or(0);
        self.random = mix(self.random);
        self.remaining
            .iter()
            .position(|target| match point.checked_sub(target.weight) {
                Some(rest) => {
                    point = rest;
                    false
                }
                None => true,
            })
            .unwrap_or(0)
    }
}

/// The inputs of one call to the strategies.
#[derive(Clone, Copy, Debug, Default)]
pub struct OrderRequest {
    /// Replaces the strategies of the route and of its groups.
    pub strategy: Option<Strategy>,
    pub random: u64,
    /// The hash by which weights divide conversations; `None` divides calls.
    pub conversation: Option<u64>,
    /// A dry run does not advance round robin.
    pub is_dry_run: bool,
}

impl OrderRequest {
    fn ordering(&self, selection: Selection) -> Ordering {
        Ordering {
            strategy: self.strategy.or(selection.strategy).unwrap_or(Strategy::Ordered),
            latency_budget: selection.latency_budget_ms.map(|ms| Duration::from_millis(ms.into())),
            turn: 0,
            random: self.random,
        }
    }

    fn draw(&self, name: &ModelName) -> Option<u64> {
        self.conversation.map(|conversation| chain_name(conversation, name.as_str().as_bytes()))
    }

    fn take_turn(&self, counter: &AtomicU64) -> u64 {
        if self.is_dry_run { counter.load(Relaxed) } else { counter.fetch_add(1, Relaxed) }
    }
}

impl ResolvedRoute {
    /// Whether the route leads to one model outside any group, so that there is nothing to order.
    pub fn is_single_model(&self) -> bool {
        matches!(self.targets.as_slice(), [only] if only.order.is_none() && only.candidates.len() == 1)
            && self.inserted.is_empty()
            && self.substitutes.models().next().is_none()
    }

    /// The first model of [`Self::in_order`], if it depends on no random number and no canary.
    pub fn leading_model(&self) -> Option<&Arc<ModelCandidate>> {
        let is_fixed = self.targets.len() == 1 || self.strategy == RouteStrategy::Ordered;
        self.targets.first().filter(|_first| is_fixed && self.inserted.is_empty())?.candidates.first()
    }

    /// The configured strategy: of the route, or of the group if the route has only that target.
    pub fn strategy(&self) -> Strategy {
        match (self.targets.as_slice(), self.strategy) {
            ([only], _) if only.scoring.is_some() => Strategy::Score,
            ([only], _) => {
                only.order.as_ref().and_then(|order| order.selection.strategy).unwrap_or(Strategy::Ordered)
            }
            (_, RouteStrategy::Ordered) => self.selection.strategy.unwrap_or(Strategy::Ordered),
            (_, RouteStrategy::Weighted) => Strategy::Weighted,
        }
    }

    /// Whether [`Self::arranged`] reads more than the cost of the figures.
    pub fn needs_measurements(&self, replacement: Option<Strategy>) -> bool {
        let of_groups = self.orders().filter_map(|order| order.selection.strategy);
        match replacement {
            Some(strategy) => needs_measurements(strategy),
            None => of_groups.chain(self.selection.strategy).any(needs_measurements),
        }
    }

    fn orders(&self) -> impl Iterator<Item = &Arc<GroupOrder>> {
        self.targets.iter().filter_map(|target| target.order.as_ref())
    }

    /// A copy in the order of the strategies, with only the models that have `figures`. `None` if no strategy applies
    /// beyond the listed order and scores. Scored groups must have been ranked before.
    pub fn arranged(
        &self,
        mut request: OrderRequest,
        figures: impl Fn(&ModelCandidate) -> Option<ModelFigures>,
    ) -> Option<Self> {
        let is_ordered =
            |order: &Arc<GroupOrder>| order.selection.strategy.is_some() || order.must_restore_priorities;
        let weighted = (self.strategy == RouteStrategy::Weighted).then_some(Strategy::Weighted);
        if request.strategy.or(self.selection.strategy).or(weighted).is_none()
            && !self.orders().any(is_ordered)
        {
            return None;
        }
        let mut copy = Self { strategy: RouteStrategy::Ordered, ..self.clone() };
        for target in &mut copy.targets {
            request.random = mix(request.random);
            target.candidates.retain(|candidate| figures(candidate).is_some());
            target.sort(&request, 0, &figures);
        }
        copy.targets.retain(|target| !target.candidates.is_empty());

        request.random = mix(request.random);
        let mut ordering =
            request.ordering(Selection { strategy: self.selection.strategy.or(weighted), ..self.selection });
        if ordering.strategy == Strategy::RoundRobin {
            ordering.turn = request.take_turn(&self.turn);
        }
        // A listed order and weights are the operator's explicit choice, which priorities leave alone.
        let has_priorities = !matches!(ordering.strategy, Strategy::Ordered | Strategy::Weighted);
        ordering.sort(&mut copy.targets, |target| {
            let first = target.candidates.first();
            let is_warm = target.candidates.iter().any(|model| figures(model).is_some_and(|of| of.is_warm));
            Alternative {
                priority: first.filter(|_| has_priorities).map_or(0, |first| priority(first)),
                weight: target.weight,
                draw: request.draw(&target.name),
                figures: ModelFigures {
                    is_warm,
                    ..first.and_then(|first| figures(first)).unwrap_or_default()
                },
            }
        });

        // Only the first target takes a turn. Otherwise its turns would be in step with those of the route.
        for (position, target) in copy.targets.iter_mut().enumerate() {
            let Some(order) = &target.order else { continue };
            if request.ordering(order.selection).strategy == Strategy::RoundRobin {
                let turn = if position == 0 { request.take_turn(&order.turn) } else { request.random };
                target.sort(&request, turn, &figures);
            }
        }
        Some(copy)
    }
}

impl ResolvedTarget {
    fn sort(
        &mut self,
        request: &OrderRequest,
        turn: u64,
        figures: impl Fn(&ModelCandidate) -> Option<ModelFigures>,
    ) {
        let Some(order) = &self.order else { return };
        Ordering { turn, ..request.ordering(order.selection) }.sort(&mut self.candidates, |candidate| {
            Alternative {
                priority: priority(candidate),
                weight: order.weights.get(&candidate.model.name).copied().unwrap_or(1).into(),
                draw: request.draw(&candidate.model.name),
                figures: figures(candidate).unwrap_or_default(),
            }
        });
    }
}

fn priority(candidate: &ModelCandidate) -> i32 {
    candidate.model.policy.registry.priority
}
