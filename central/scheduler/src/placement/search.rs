//! Large-neighbourhood search: remove some replicas, refill with a noisy greedy heuristic, and accept as in simulated
//! annealing (Ropke and Pisinger, "An adaptive large neighborhood search heuristic", 2006). Every intermediate
//! placement is feasible.

use super::cost::ModelCosts;
use super::packing::GpuPacking;
use super::{MIN_REPLICA_AGE, PlacementProblem, PlacementProposal, ReplicaCounts};

/// Maximum relative noise, in either direction, added to a gain in the greedy step.
const NOISE: f64 = 0.3;

/// The initial temperature, as a fraction of a model's mean cost.
const INITIAL_TEMPERATURE: f64 = 0.05;

/// An incremental search for a cheaper placement.
#[derive(Debug)]
pub struct PlacementSearch<'a> {
    problem: &'a PlacementProblem,
    costs: Vec<ModelCosts<'a>>,
    /// Replicas too young to be stopped.
    pinned: ReplicaCounts,
    current: (f64, GpuPacking),
    best: (f64, GpuPacking),
}

impl<'a> PlacementSearch<'a> {
    /// Starts from the running placement plus greedy additions.
    #[must_use]
    pub fn new(problem: &'a PlacementProblem) -> Self {
        let running = GpuPacking::new(problem, &problem.running(|_| true));
        let mut search = Self {
            problem,
            costs: problem.models.iter().map(|model| ModelCosts::new(problem, model)).collect(),
            pinned: problem.running(|age| age < MIN_REPLICA_AGE),
            current: (0.0, running.clone()),
            best: (0.0, running.clone()),
        };
        search.best = search.repair(running, &mut || u64::MAX / 2);
        search.current = search.best.clone();
        search
    }

    /// Tries one neighbour. `progress` is the used fraction of the caller's time, 0 to 1; two seconds are plenty for a
    /// hundred (model, region) pairs. `rng` returns random numbers.
    pub fn step(&mut self, progress: f64, rng: &mut impl FnMut() -> u64) {
        if self.problem.models.is_empty() || self.problem.regions.is_empty() {
            return;
        }
        let next = self.repair(self.destroy(rng), rng);
        let temperature =
            INITIAL_TEMPERATURE * (1.0 - progress).max(0.0) * self.best.0 / self.costs.len() as f64;
        if next.0 < self.best.0 {
            self.best = next.clone();
        }
        if next.0 <= self.current.0 || fraction(rng()) < ((self.current.0 - next.0) / temperature).exp() {
            self.current = next;
        }
    }

    /// Returns the best placement found and the moves that reach it.
    #[must_use]
    pub fn finish(mut self) -> PlacementProposal {
        PlacementProposal::new(self.problem, &mut self.costs, &self.best.1.counts)
    }

    fn destroy(&self, rng: &mut impl FnMut() -> u64) -> GpuPacking {
        let mut packing = self.current.1.clone();
        let models = [(); 3].map(|()| index(rng(), self.problem.models.len()));
        let regions = [(); 2].map(|()| index(rng(), self.problem.regions.len()));
        let kind = rng() % 4;
        for (model, region) in packing.cells() {
            let chance = match kind {
                0 if models.contains(&model) => 0.75,
                1 if regions.contains(&region) => 0.75,
                2 => 0.1,
                3 if model == models[0] || region == regions[0] => 0.5,
                _ => continue,
            };
            for _ in self.pinned[model][region]..packing.counts[model][region] {
                if fraction(rng()) < chance {
                    packing.change(model, region, -1);
                }
            }
        }
        // The greedy step fills gaps with small models and never makes room for a large one, so force a random one in.
        if kind % 2 == 1 && packing.fits(models[0], regions[0]) {
            packing.change(models[0], regions[0], 1);
        }
        packing
    }

    /// Adds the replicas with the highest gain per GPU, then removes those that gain nothing.
    fn repair(&mut self, mut packing: GpuPacking, rng: &mut impl FnMut() -> u64) -> (f64, GpuPacking) {
        let mut candidates: Vec<_> =
            (0..self.costs.len()).filter_map(|model| self.best_addition(&packing, model, rng)).collect();
        while let Some(best) =
            (0..candidates.len()).max_by(|a, b| candidates[*a].0.total_cmp(&candidates[*b].0))
        {
            let (_, model, region) = candidates.swap_remove(best);
            if packing.fits(model, region) {
                packing.change(model, region, 1);
            }
            candidates.extend(self.best_addition(&packing, model, rng));
        }
        for (model, region) in packing.cells() {
            while packing.counts[model][region] > self.pinned[model][region]
                && self.costs[model].gain(&packing.counts[model], region, -1) > 0.0
            {
                packing.change(model, region, -1);
            }
        }
        (self.costs.iter_mut().zip(&packing.counts).map(|(costs, row)| costs.cost(row)).sum(), packing)
    }

    /// A model's best next replica, as (gain per GPU, model, region).
    fn best_addition(
        &mut self,
        packing: &GpuPacking,
        model: usize,
        rng: &mut impl FnMut() -> u64,
    ) -> Option<(f64, usize, usize)> {
        let regions = (0..self.problem.regions.len()).filter(|region| packing.fits(model, *region));
        let gains = regions.filter_map(|region| {
            let gain = self.costs[model].gain(&packing.counts[model], region, 1);
            (gain > 0.0).then_some((gain / f64::from(packing.size(model, region)?), region))
        });
        let (gain, region) = gains.max_by(|a, b| a.0.total_cmp(&b.0))?;
        Some((gain * (1.0 + NOISE * (2.0 * fraction(rng()) - 1.0)), model, region))
    }
}

fn fraction(random: u64) -> f64 {
    random as f64 / u64::MAX as f64
}

fn index(random: u64, count: usize) -> usize {
    usize::try_from(random % count as u64).unwrap_or_default()
}
