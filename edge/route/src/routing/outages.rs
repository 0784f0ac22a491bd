//! Moves a model behind the others of its route while its provider's status feed reports an outage.
//!
//! The model stays a candidate, so a feed never makes a call fail. A model that also has replicas keeps its place.

use std::sync::Arc;

use edge_core::plan::ModelCandidate;
use wire::catalog::Catalog;

use super::RoutingContext;

/// The indices of the `candidates` that are in an outage. Empty unless an unaffected one remains.
pub(super) fn demoted<'a>(
    candidates: impl Iterator<Item = &'a Arc<ModelCandidate>> + Clone,
    context: &RoutingContext<'_>,
) -> Vec<usize> {
    let snapshot = context.caller.snapshot();
    let trace = context.trace;
    let mut demoted = Vec::new();
    if !snapshot.has_outages() {
        return demoted;
    }
    let has_alternative = candidates.clone().any(|candidate| outage(candidate, snapshot.catalog()).is_none());
    for candidate in candidates {
        let Some(outage) = outage(candidate, snapshot.catalog()) else { continue };
        let cause = || format!("its provider's status feed reports {outage}");
        if has_alternative {
            trace.candidate(candidate, |report| report.demoted = Some(cause()));
            demoted.push(candidate.index);
        } else {
            trace.step("health", || {
                format!("{} has no alternative, although {}", candidate.model.name, cause())
            });
        }
    }
    demoted
}

fn outage<'a>(candidate: &ModelCandidate, catalog: &'a Catalog) -> Option<&'a str> {
    let provider = candidate.model.provider.as_ref().filter(|_| candidate.model.replicas.is_empty())?;
    catalog.providers.get(provider)?.policy.outage()
}
