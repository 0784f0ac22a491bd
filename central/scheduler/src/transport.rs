//! The linear program behind plans and placements: a transportation problem whose sinks cost more as they fill.
//!
//! It is solved exactly, in integers, by successive shortest paths (Ahuja, Magnanti and Orlin, "Network Flows", §9.7,
//! §14.3). There are many sources and few sinks, so paths are searched among sinks only: a step between two sinks moves
//! flow of a source that may use both. Each sink has a price, and every source's flow goes where cost plus price is
//! lowest.

#![expect(
    clippy::indexing_slicing,
    reason = "every index is a source or a sink of the same problem, so it is in bounds"
)]

/// Larger than any sum of amounts or costs.
pub(crate) const INFINITE: i64 = i64::MAX / 4;

/// A sink's cost curve as (load limit, unit cost) pairs, both increasing. The last limit is the sink's capacity.
pub(crate) type CostSegments = Vec<(i64, i64)>;

/// Amounts to send from sources to sinks, with a cost for each pair and a cost for each sink that rises with its load.
#[derive(Clone, Debug)]
pub(crate) struct TransportProblem {
    /// The last sink absorbs unserved flow.
    pub(crate) sinks: Vec<CostSegments>,
    amounts: Vec<i64>,
    /// Indexed by source, then by sink; [`INFINITE`] where the source may not use the sink.
    costs: Vec<i64>,
}

/// The flow from each source to each sink, and the resulting load of each sink.
#[derive(Clone, Debug)]
pub(crate) struct FlowSolution {
    /// Same layout as the costs.
    flows: Vec<i64>,
    pub(crate) loads: Vec<i64>,
}

impl TransportProblem {
    /// Creates a problem without sources, in which each unserved unit costs `unserved`.
    pub(crate) fn new(sinks: impl Iterator<Item = CostSegments>, unserved: i64) -> Self {
        Self {
            sinks: sinks.chain([vec![(INFINITE, unserved)]]).collect(),
            amounts: Vec::new(),
            costs: Vec::new(),
        }
    }

    /// Adds a source with its cost at each sink, `None` for a sink that it may not use.
    pub(crate) fn push(&mut self, amount: i64, costs: impl Iterator<Item = Option<i64>>) {
        let costs = costs.chain(std::iter::repeat(None)).take(self.sinks.len() - 1);
        self.costs.extend(costs.map(|cost| cost.unwrap_or(INFINITE)).chain([0]));
        self.amounts.push(amount);
    }

    /// Finds the cheapest flow while `effort`, counted in arcs examined, lasts. The remainder is assigned greedily to
    /// the cheapest segment with capacity, which is also feasible.
    pub(crate) fn solve(&self, effort: &mut u64) -> FlowSolution {
        let width = self.sinks.len();
        let mut solver = FlowSolver {
            problem: self,
            solution: FlowSolution { flows: vec![0; self.costs.len()], loads: vec![0; width] },
            users: vec![Vec::new(); width],
            prices: vec![0; width],
            labels: vec![PathLabel::default(); width],
        };
        // Route the most constrained sources first. This saves moves and is the greedy fallback's only lookahead.
        let mut sources: Vec<_> = (0..self.amounts.len()).collect();
        sources.sort_by_cached_key(|source| {
            self.costs_of(*source).iter().filter(|cost| **cost < INFINITE).count()
        });
        for source in sources {
            let mut remaining = self.amounts[source];
            while remaining > 0 {
                let exit = solver.search(source, effort);
                remaining -= solver.augment(exit, remaining);
            }
        }
        solver.solution
    }

    /// The same problem after the loss of a sink.
    pub(crate) fn without(&self, sink: usize) -> Self {
        let mut problem = self.clone();
        problem.sinks[sink].clear();
        problem
    }

    /// The flow that splits each source's amount among sinks in the ratio `shares` / `whole`.
    pub(crate) fn split(&self, shares: impl Fn(usize, usize) -> i64, whole: i64) -> FlowSolution {
        let width = self.sinks.len();
        let flow = |at: usize| self.amounts[at / width] * shares(at / width, at % width) / whole;
        let flows: Vec<_> = (0..self.costs.len()).map(flow).collect();
        FlowSolution {
            loads: (0..width).map(|sink| flows.iter().skip(sink).step_by(width).sum()).collect(),
            flows,
        }
    }

    pub(crate) fn cost(&self, solution: &FlowSolution) -> f64 {
        let mut sum =
            solution.flows.iter().zip(&self.costs).map(|(flow, cost)| *flow as f64 * *cost as f64).sum();
        for (segments, load) in self.sinks.iter().zip(&solution.loads) {
            let mut from = 0;
            for (to, cost) in segments {
                sum += (load.min(to) - from).max(0) as f64 * *cost as f64;
                from = *to;
            }
        }
        sum
    }

    pub(crate) fn allows(&self, source: usize, sink: usize) -> bool {
        self.costs_of(source)[sink] < INFINITE
    }

    fn costs_of(&self, source: usize) -> &[i64] {
        &self.costs[source * self.sinks.len()..][..self.sinks.len()]
    }
}

impl FlowSolution {
    /// Each source's flow to each sink, followed by its unserved amount.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &[i64]> {
        self.flows.chunks(self.loads.len())
    }

    pub(crate) fn unserved(&self) -> i64 {
        self.loads.last().copied().unwrap_or_default()
    }
}

/// Working state while one `TransportProblem` is solved.
struct FlowSolver<'a> {
    problem: &'a TransportProblem,
    solution: FlowSolution,
    /// The sources that have flow at each sink.
    users: Vec<Vec<usize>>,
    prices: Vec<i64>,
    labels: Vec<PathLabel>,
}

/// The last step of the shortest known path to a sink: flow of `source` that leaves the sink `from`, or new flow if
/// `None`.
#[derive(Clone, Copy, Default)]
struct PathLabel {
    distance: i64,
    source: usize,
    from: Option<usize>,
    is_final: bool,
}

impl FlowSolver<'_> {
    /// Dijkstra's search for the sink whose load should grow for one more unit of `source`.
    fn search(&mut self, source: usize, effort: &mut u64) -> usize {
        let width = self.prices.len();
        for (sink, cost) in self.problem.costs_of(source).iter().enumerate() {
            self.labels[sink] =
                PathLabel { distance: cost + self.prices[sink], source, from: None, is_final: false };
        }
        let mut least = INFINITE;
        let mut exit = width - 1;
        while let Some(sink) = self.nearest(least) {
            self.labels[sink].is_final = true;
            let distance = self.labels[sink].distance;
            if let Some((_, cost)) = self.segment(sink)
                && distance + cost - self.prices[sink] < least
            {
                (least, exit) = (distance + cost - self.prices[sink], sink);
            }
            if distance < least && *effort > 0 {
                *effort = effort.saturating_sub((self.users[sink].len() * width) as u64);
                self.relax(sink);
            }
        }
        for (price, label) in self.prices.iter_mut().zip(&self.labels) {
            *price += (least - label.distance).max(0);
        }
        exit
    }

    fn nearest(&self, below: i64) -> Option<usize> {
        let open =
            self.labels.iter().enumerate().filter(|(_, label)| !label.is_final && label.distance < below);
        open.min_by_key(|(_, label)| label.distance).map(|(sink, _)| sink)
    }

    fn relax(&mut self, from: usize) {
        for &source in &self.users[from] {
            let costs = self.problem.costs_of(source);
            let start = self.labels[from].distance - costs[from] - self.prices[from];
            for ((label, cost), price) in self.labels.iter_mut().zip(costs).zip(&self.prices) {
                let distance = start + cost + price;
                if distance < label.distance && *cost < INFINITE && !label.is_final {
                    *label = PathLabel { distance, source, from: Some(from), is_final: false };
                }
            }
        }
    }

    /// Sends up to `max_amount` along the path to `exit`, and returns the amount sent.
    fn augment(&mut self, exit: usize, max_amount: i64) -> i64 {
        let capacity = self.segment(exit).map_or(max_amount, |(to, _)| to - self.solution.loads[exit]);
        let width = self.prices.len();
        let labels = &self.labels;
        let flows = &mut self.solution.flows;
        let path =
            || std::iter::successors(Some(exit), |sink| labels[*sink].from).map(|sink| (sink, labels[sink]));
        let movable = path().filter_map(|(_, label)| Some(flows[label.source * width + label.from?]));
        let amount = movable.fold(max_amount.min(capacity), i64::min);
        for (sink, PathLabel { source, from, .. }) in path() {
            for (sink, change) in [(sink, amount)].into_iter().chain(from.map(|from| (from, -amount))) {
                let flow = &mut flows[source * width + sink];
                if *flow == 0 {
                    self.users[sink].push(source);
                }
                *flow += change;
                if *flow == 0 {
                    self.users[sink].retain(|user| *user != source);
                }
            }
        }
        self.solution.loads[exit] += amount;
        amount
    }

    /// The first segment of a sink that has spare capacity.
    fn segment(&self, sink: usize) -> Option<(i64, i64)> {
        self.problem.sinks[sink].iter().copied().find(|(to, _)| self.solution.loads[sink] < *to)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::option::weighted;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_flow_is_feasible_whatever_the_effort(problem in problems(), mut effort in 0..200u64) {
            let solution = problem.solve(&mut effort);
            for (source, row) in solution.rows().enumerate() {
                prop_assert_eq!(row.iter().sum::<i64>(), problem.amounts[source]);
                prop_assert!((0..5).all(|sink| row[sink] == 0 || (row[sink] > 0 && problem.allows(source, sink))));
            }
            for (sink, segments) in problem.sinks.iter().enumerate() {
                prop_assert_eq!(solution.rows().map(|row| row[sink]).sum::<i64>(), solution.loads[sink]);
                prop_assert!(solution.loads[sink] <= segments.last().unwrap().0);
            }
        }

        /// A flow is optimal exactly when its residual network has no cycle of negative cost.
        #[test]
        fn no_cycle_makes_the_flow_cheaper(problem in problems()) {
            let solution = problem.solve(&mut { u64::MAX });
            let mut arcs = Vec::new();
            for (sink, load) in solution.loads.iter().enumerate() {
                let segments = || problem.sinks[sink].iter();
                arcs.extend(segments().find(|(to, _)| load < to).map(|(_, cost)| (sink, 5, *cost)));
                arcs.extend(segments().find(|(to, _)| load <= to && *load > 0).map(|(_, cost)| (5, sink, -cost)));
                for (source, row) in solution.rows().enumerate() {
                    let cost = problem.costs_of(source)[sink];
                    arcs.push((6 + source, sink, cost));
                    arcs.extend((row[sink] > 0).then_some((sink, 6 + source, -cost)));
                }
            }
            let mut distances = [0; 16];
            for (from, to, cost) in arcs.repeat(16) {
                distances[to] = distances[to].min(distances[from] + cost);
            }
            prop_assert!(arcs.iter().all(|(from, to, cost)| distances[*to] <= distances[*from] + cost));
        }
    }

    fn problems() -> impl Strategy<Value = TransportProblem> {
        let sources = vec((0..60i64, vec(weighted(0.7, 0..100i64), 4)), 0..10);
        (vec((0..50i64, 0..30i64, 0..80i64), 4), sources).prop_map(|(sinks, sources)| {
            let sinks = sinks.into_iter().map(|(free, more, cost)| vec![(free, 0), (free + more, cost)]);
            let mut problem = TransportProblem::new(sinks, 150);
            for (amount, costs) in sources {
                problem.push(amount, costs.into_iter());
            }
            problem
        })
    }
}
