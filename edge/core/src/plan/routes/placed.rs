//! Updates the replicas of a route's placed models, for a call that outlives its configuration.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::RegionName;
use wire::catalog::{Catalog, Replica};

use super::{ModelCandidate, ResolvedRoute};

impl ResolvedRoute {
    /// A copy whose placed models have the replicas that `catalog` lists, as seen from `home`.
    pub fn with_replicas_of(&self, catalog: &Catalog, home: &RegionName) -> Self {
        let mut copy = self.clone();
        for candidate in copy.candidates_mut().filter(|one| one.model.serving.placement.is_some()) {
            let listed = catalog.models.get(candidate.pool_name()).map(|model| model.replicas.as_slice());
            Arc::make_mut(candidate).set_replicas(listed.unwrap_or_default(), home);
        }
        copy
    }
}

impl ModelCandidate {
    fn set_replicas(&mut self, replicas: &[Replica], home: &RegionName) {
        let mut regions: BTreeSet<_> = replicas.iter().map(|replica| replica.region.clone()).collect();
        self.local = regions.remove(home);
        self.regions = regions.into_iter().collect();
        self.model.replicas = replicas.to_vec();
        for other in &mut self.other_apis {
            Arc::make_mut(other).set_replicas(replicas, home);
        }
    }
}
