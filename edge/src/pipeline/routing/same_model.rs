//! Narrows a route to the model whose stream is to be continued.

use base::Name;
use edge_core::plan::{FailureCause, NodeLinks, TargetAttempt, UpstreamPath};

use super::CallRoute;

impl CallRoute {
    /// Leaves the paths to one model, after its attempts in `cut` failed during their responses. Each comes with whether
    /// its node was lost. Paths that failed before the stream began are open again: they may have been merely full.
    pub(crate) fn keep_model(
        &mut self,
        cut: &[(TargetAttempt, bool)],
        failed_replicas: &[Name],
        links: &NodeLinks,
    ) {
        let Some((last, _is_lost)) = cut.last() else { return };
        self.bounds.retain(|(model, _bound)| *model == last.candidate.index);
        self.has_choice = false;
        self.demoted.clear();
        // A receipt names one provider, which must have served all of the stream or none.
        self.plan.restart_like(last);
        for (attempt, _is_lost) in cut {
            let region = match &attempt.path {
                UpstreamPath::Local => &self.region,
                UpstreamPath::Peer(link) => &link.region,
                UpstreamPath::Central(_) | UpstreamPath::Direct => continue,
            };
            // An attempt that must fail would use up the retry budget, when a replica with many streams dies.
            let mut replicas =
                attempt.candidate.model.replicas.iter().filter(|replica| replica.region == *region);
            if replicas.all(|replica| failed_replicas.contains(&replica.name)) {
                self.plan.record_failure(attempt, FailureCause::Upstream);
            }
        }
        let with_lost_nodes = self.plan.clone();
        for (attempt, _is_lost) in cut.iter().filter(|(_attempt, is_lost)| *is_lost) {
            self.plan.record_failure(attempt, FailureCause::Node);
        }
        // A lost node may be back already, and is better than none.
        if self.first(links, &[]).is_none() {
            self.plan = with_lost_nodes;
        }
    }
}
