//! Bin-packs replicas into a region's nodes. A replica never spans nodes.
//!
//! Sizes are powers of two, so each divides the larger ones. First fit decreasing is then exact (Coffman, Garey and
//! Johnson, "Bin packing with divisible item sizes", 1987), and counting is enough to decide whether it succeeds.

use std::cmp::Reverse;

use super::{PlacementProblem, ReplicaCounts};

/// The node of each replica, given the `free` GPUs of each node and the replicas' `sizes`; `None` if they do not fit.
#[must_use]
pub fn pack(free: &[u8], sizes: &[u8]) -> Option<Vec<usize>> {
    let mut free = free.to_vec();
    let mut nodes = vec![0; sizes.len()];
    let mut order: Vec<_> = (0..sizes.len()).collect();
    order.sort_by_key(|replica| Reverse(sizes[*replica]));
    for replica in order {
        nodes[replica] = free.iter().position(|gpus| *gpus >= sizes[replica])?;
        free[nodes[replica]] -= sizes[replica];
    }
    Some(nodes)
}

/// A placement and its remaining GPU capacity.
#[derive(Clone, Debug)]
pub(super) struct GpuPacking {
    pub(super) counts: ReplicaCounts,
    /// GPUs per replica, by model, then by region.
    sizes: Vec<Vec<Option<u8>>>,
    /// By region, for each power of two: GPUs left for replicas of that size or more.
    free_gpus: Vec<[i64; 8]>,
}

impl GpuPacking {
    /// Packs as much of `counts` as fits.
    pub(super) fn new(problem: &PlacementProblem, counts: &ReplicaCounts) -> Self {
        let regions = || problem.regions.iter();
        let free_gpus = |nodes: &[u8]| {
            std::array::from_fn(|power| nodes.iter().map(|node| i64::from(node >> power << power)).sum())
        };
        let mut packing = Self {
            counts: vec![vec![0; problem.regions.len()]; problem.models.len()],
            sizes: problem
                .models
                .iter()
                .map(|model| regions().map(|region| model.gpus(region)).collect())
                .collect(),
            free_gpus: regions().map(|region| free_gpus(&region.nodes)).collect(),
        };
        for (model, region) in packing.cells() {
            while packing.counts[model][region] < counts[model][region] && packing.fits(model, region) {
                packing.change(model, region, 1);
            }
        }
        packing
    }

    /// All (model, region) index pairs.
    pub(super) fn cells(&self) -> impl Iterator<Item = (usize, usize)> + use<> {
        let regions = self.free_gpus.len();
        (0..self.counts.len()).flat_map(move |model| (0..regions).map(move |region| (model, region)))
    }

    pub(super) fn size(&self, model: usize, region: usize) -> Option<u8> {
        self.sizes[model][region]
    }

    pub(super) fn fits(&self, model: usize, region: usize) -> bool {
        let has_capacity = |size: u8| {
            self.free_gpus[region][..=size.ilog2() as usize].iter().all(|free_gpus| *free_gpus >= size.into())
        };
        self.counts[model][region] < u16::MAX && self.size(model, region).is_some_and(has_capacity)
    }

    /// Adds a replica that fits (1), or removes an existing one (−1).
    pub(super) fn change(&mut self, model: usize, region: usize, by: i16) {
        let Some(size) = self.size(model, region) else { return };
        self.counts[model][region] = self.counts[model][region].saturating_add_signed(by);
        for free_gpus in &mut self.free_gpus[region][..=size.ilog2() as usize] {
            *free_gpus -= i64::from(by) * i64::from(size);
        }
    }
}
