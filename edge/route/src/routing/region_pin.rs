//! The region pin: a request's choice of the one region whose replicas, or whose provider, may serve it.

use base::RegionName;
use edge_core::plan::{ModelCandidate, UpstreamPath};

use super::filters::{Candidates, ExclusionReason};
use super::{CallRoute, RouteError, RoutingContext};

/// Removes the models that the pinned region does not serve.
///
/// # Errors
/// [`RouteError`] if the region is outside the call's residency or serves none of them.
pub(super) fn retain_pinned(
    left: &mut Candidates<'_>,
    context: &RoutingContext<'_>,
) -> Result<(), RouteError> {
    let Some(pin) = context.arrival.overrides.region() else { return Ok(()) };
    let residency = context.caller.residency();
    if !residency.allows(pin) {
        return Err(RouteError::PinOutsideResidency(pin.clone(), residency.clone()));
    }
    let is_any = left.require(|candidate, ()| {
        let is_served = (candidate.local && *pin == context.router.node.region)
            || candidate.regions.contains(pin)
            || (candidate.relayed && candidate.provider_region.as_ref() == Some(pin));
        (!is_served).then(|| ExclusionReason::RegionPin(pin.clone()))
    });
    if is_any { Ok(()) } else { Err(RouteError::NotInPinnedRegion(pin.clone())) }
}

/// The region in which a path's upstream runs; `None` for a provider that declares none.
pub(super) fn serving_region<'a>(
    candidate: &'a ModelCandidate,
    path: &'a UpstreamPath,
    home: &'a RegionName,
) -> Option<&'a RegionName> {
    match path {
        UpstreamPath::Local => Some(home),
        UpstreamPath::Peer(link) => Some(&link.region),
        UpstreamPath::Central(_) | UpstreamPath::Direct => candidate.provider_region.as_ref(),
    }
}

impl CallRoute {
    /// Whether the client chose the region. The call's latency and errors then say nothing about the model as other
    /// calls reach it, and stay out of its score and standing.
    pub const fn is_pinned(&self) -> bool {
        self.pin.is_some()
    }
}
