//! Best-fit allocation of a region's GPUs. A replica never spans nodes.

use wire::catalog::ResourceProfile;
use wire::regions::{AllocationMode, GpuAllocation, GpuNode, gpus_for};

/// The GPU memory in use on each node of a region.
#[derive(Clone, Debug)]
pub struct GpuAllocator<'a> {
    mode: AllocationMode,
    nodes: Vec<NodeUsage<'a>>,
}

#[derive(Clone, Debug)]
struct NodeUsage<'a> {
    node: &'a GpuNode,
    /// The GB in use on each GPU. Allocations may overlap, as when one waits for another's end.
    used_gb: Vec<u64>,
    /// The number of GPUs in all allocations that name this node.
    allocated: usize,
}

impl<'a> GpuAllocator<'a> {
    /// An allocator with all GPUs free.
    pub fn new(nodes: &'a [GpuNode], mode: AllocationMode) -> Self {
        let unused = |node: &'a GpuNode| NodeUsage { node, used_gb: vec![0; node.gpus.into()], allocated: 0 };
        Self { mode, nodes: nodes.iter().map(unused).collect() }
    }

    /// The fewest GPUs that a replica needs on any node; `None` if it would not fit even an empty one.
    pub fn gpus_needed(&self, profile: &ResourceProfile) -> Option<u8> {
        self.nodes.iter().filter_map(|usage| gpus_on(usage.node, profile)).min()
    }

    /// Finds room for a replica on a node of the lowest `rank`; a node without a rank is excluded. Among those, it takes
    /// the least memory, and then the fullest GPU and node, which leaves room for large models.
    pub fn find<R: Ord>(
        &self,
        profile: &ResourceProfile,
        rank: impl Fn(&GpuNode) -> Option<R>,
    ) -> Option<GpuAllocation> {
        let candidates = self.nodes.iter().filter_map(|usage| {
            let rank = rank(usage.node)?;
            let (gpus, shared_gb) = self.fit(usage, profile)?;
            let free_gb: u64 = gpus.iter().map(|gpu| usage.free_gb(*gpu)).sum();
            Some(((rank, free_gb, gpus.len(), usage.free_gpus().count()), usage.node, gpus, shared_gb))
        });
        let (_, node, gpus, shared_gb) = candidates.min_by(|a, b| a.0.cmp(&b.0))?;
        Some(GpuAllocation { node: node.name.clone(), gpus, shared_gb })
    }

    /// Marks an allocation as in use. Nodes and GPUs that no longer exist are ignored.
    pub fn take(&mut self, allocation: &GpuAllocation) {
        self.change(allocation, 1);
    }

    /// Undoes [`Self::take`].
    pub fn release(&mut self, allocation: &GpuAllocation) {
        self.change(allocation, -1);
    }

    /// The number of GPUs that are wholly or partly in use.
    pub fn gpus_in_use(&self) -> usize {
        let in_use = |usage: &NodeUsage<'_>| match self.mode {
            AllocationMode::Totals => usage.allocated,
            AllocationMode::WholeGpus | AllocationMode::SharedGpus => {
                usage.used_gb.len() - usage.free_gpus().count()
            }
        };
        self.nodes.iter().map(in_use).sum()
    }

    fn change(&mut self, allocation: &GpuAllocation, sign: i8) {
        let Some(usage) = self.nodes.iter_mut().find(|usage| usage.node.name == allocation.node) else {
            return;
        };
        let gb = i64::from(allocation.shared_gb.unwrap_or(usage.node.gpu_gb)) * i64::from(sign);
        for gpu in &allocation.gpus {
            usage.allocated = usage.allocated.saturating_add_signed(sign.into());
            if self.mode != AllocationMode::Totals
                && let Some(used) = usage.used_gb.get_mut(usize::from(*gpu))
            {
                *used = used.saturating_add_signed(gb);
            }
        }
    }

    /// The GPUs that a replica would get on a node, and its memory if it shares one.
    fn fit(&self, usage: &NodeUsage<'_>, profile: &ResourceProfile) -> Option<(Vec<u8>, Option<u32>)> {
        let node = usage.node;
        let count = gpus_on(node, profile)?;
        let memory_gb = profile.weights_gb.saturating_add(profile.cache_gb).max(1);
        match self.mode {
            AllocationMode::Totals => {
                let alike = self
                    .nodes
                    .iter()
                    .filter(|other| other.node.gpu_gb == node.gpu_gb && other.node.gpu_type == node.gpu_type);
                let total: usize = alike.clone().map(|other| other.used_gb.len()).sum();
                let allocated: usize = alike.map(|other| other.allocated).sum();
                (allocated + usize::from(count) <= total).then(|| ((0..count).collect(), None))
            }
            AllocationMode::SharedGpus if count == 1 && profile.controls.gpus.is_none() => {
                let fitting = (0..node.gpus).filter(|gpu| usage.free_gb(*gpu) >= memory_gb.into());
                Some((vec![fitting.min_by_key(|gpu| usage.free_gb(*gpu))?], Some(memory_gb)))
            }
            AllocationMode::WholeGpus | AllocationMode::SharedGpus => {
                let gpus: Vec<_> = usage.free_gpus().take(count.into()).collect();
                (gpus.len() == usize::from(count)).then_some((gpus, None))
            }
        }
    }
}

impl NodeUsage<'_> {
    fn free_gb(&self, gpu: u8) -> u64 {
        self.used_gb.get(usize::from(gpu)).map_or(0, |used| u64::from(self.node.gpu_gb).saturating_sub(*used))
    }

    fn free_gpus(&self) -> impl Iterator<Item = u8> {
        (0..self.node.gpus).zip(&self.used_gb).filter(|(_, used)| **used == 0).map(|(gpu, _)| gpu)
    }
}

/// The number of a node's GPUs that a replica needs; `None` if their type, number or memory does not suit it.
pub(crate) fn gpus_on(node: &GpuNode, profile: &ResourceProfile) -> Option<u8> {
    let types = &profile.controls.gpu_types;
    let has_type = types.is_empty() || node.gpu_type.as_ref().is_some_and(|own| types.contains(own));
    let count =
        profile.controls.gpus.or_else(|| gpus_for(profile.weights_gb, profile.cache_gb, node.gpu_gb))?;
    let memory_gb = u64::from(profile.weights_gb) + u64::from(profile.cache_gb);
    (has_type && count <= node.gpus && u64::from(count) * u64::from(node.gpu_gb) >= memory_gb)
        .then_some(count)
}
