//! Moves a call to another central node when its relay cannot serve it: the relay drains, is overloaded, cannot connect
//! to the provider, is refused by it, or has its circuit breaker open.
//!
//! No upstream has worked on the call, so the move is outside the retry policy and its budget. The failure opens a breaker
//! of that relay. Once every relay has failed, the failure counts as the provider's, and each call tries only the relay
//! whose breaker closes first.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, GenerationCache, ModelName, Mono, Name, Role, TenantName};
use edge_core::plan::{NodeLink, TargetAttempt, UpstreamPath};
use edge_link::regions::PlannedAttempt;
use edge_route::routing::CallRoute;
use egress::CallError;
use runtime::Lock;
use upstream::{TenantBreakers, TripReason};

use super::Dispatcher;
use crate::settle::CallState;

/// How long calls avoid a relay that could not reach their provider.
const UNREACHABLE_TTL: Duration = Duration::from_secs(30);
/// The same for one that drains or is overloaded.
const DECLINED_TTL: Duration = Duration::from_secs(2);
/// A call with this many attempts changes its relay no more.
const MAX_ATTEMPTS: u16 = 12;
/// Maximum number of remembered failures.
const MAX_FAILURES: usize = 32_768;

/// The breakers of each relay that has failed for a model.
#[derive(Debug)]
pub(super) struct RelayFailures(Lock<GenerationCache<(ModelName, Name), TenantBreakers>>);

impl Default for RelayFailures {
    fn default() -> Self {
        Self(Lock::new(GenerationCache::with_capacity(MAX_FAILURES)))
    }
}

impl RelayFailures {
    /// Records that the attempt got a response.
    pub(super) fn clear(&self, attempt: &TargetAttempt) {
        if let UpstreamPath::Central(relay) = &attempt.path {
            self.0.lock().remove(&key(attempt, relay));
        }
    }

    fn avoided_until(
        &self,
        attempt: &TargetAttempt,
        relay: &NodeLink,
        tenant: &TenantName,
        now: Mono,
    ) -> Option<Mono> {
        self.0.lock().peek(&key(attempt, relay))?.blocks_until(tenant, now)
    }
}

impl Dispatcher {
    /// Replaces the attempt's relay if it has failed recently.
    pub(super) fn avoid_failed_relay(
        &self,
        attempt: &mut TargetAttempt,
        tenant: &TenantName,
        route: &CallRoute,
    ) {
        if let UpstreamPath::Central(relay) = &attempt.path
            && self.relay_failures.avoided_until(attempt, relay, tenant, self.host.now()).is_some()
            && let Some((_until, best)) = self.best_relay(attempt, tenant, route)
        {
            attempt.path = UpstreamPath::Central(best);
        }
    }

    /// Remembers a failure that may be the relay's own. Returns whether it is one, and another relay has had none.
    pub(super) fn blame_relay(
        &self,
        attempt: &TargetAttempt,
        tenant: &TenantName,
        failed: &CallError,
        route: &CallRoute,
    ) -> bool {
        let Some((relay, ttl)) = relay_failure(attempt, failed) else { return false };
        let now = self.host.now();
        let mut all = self.relay_failures.0.lock();
        let mut breakers = all.remove(&key(attempt, relay)).unwrap_or_default();
        match ttl {
            Some(ttl) => breakers.all.open_until(TripReason::SiteDown, now + ttl, now),
            None => _ = breakers.record_failure(tenant, (TripReason::Denied, 1), now, now, u64::MAX),
        }
        all.insert(key(attempt, relay), breakers);
        drop(all);
        matches!(self.best_relay(attempt, tenant, route), Some((None, _)))
    }

    /// The same attempt through a relay that has not failed, if the failure may be the relay's own.
    pub(super) fn next_relay(
        &self,
        planned: &PlannedAttempt,
        failed: &CallError,
        route: &CallRoute,
        state: &CallState,
    ) -> Option<Box<PlannedAttempt>> {
        relay_failure(&planned.attempt, failed)?;
        let (avoided_until, relay) =
            self.best_relay(&planned.attempt, &state.view()?.caller.principal().tenant, route)?;
        if avoided_until.is_some() || state.view()?.attempts.count >= MAX_ATTEMPTS {
            return None;
        }
        route.trace_failure(failed.failure.code);
        let mut next = Box::new(planned.clone());
        next.attempt.path = UpstreamPath::Central(relay);
        Some(next)
    }

    /// The nearest working relay within the call's residency that is not avoided, or else the one that is avoided for the
    /// shortest time.
    fn best_relay(
        &self,
        attempt: &TargetAttempt,
        tenant: &TenantName,
        route: &CallRoute,
    ) -> Option<(Option<Mono>, Arc<NodeLink>)> {
        let links = self.view.load();
        let residency = &route.steering_context().residency;
        let now = self.host.now();
        let usable = links.routes(Role::Central).filter(|relay| {
            residency.allows(&relay.region)
                && relay.via.as_ref().is_none_or(|via| residency.allows(&via.region))
                && self.links.live(relay.first_hop()).is_some()
                && !self.regions.is_nearly_silent(relay.first_hop())
        });
        usable
            .map(|relay| (self.relay_failures.avoided_until(attempt, relay, tenant, now), Arc::clone(relay)))
            .min_by_key(|(until, _relay)| *until)
    }
}

/// The relay of an attempt that another relay might have served, and how long all calls avoid it. A denial has no such time,
/// because the request may be its cause.
fn relay_failure<'a>(
    attempt: &'a TargetAttempt,
    failed: &CallError,
) -> Option<(&'a NodeLink, Option<Duration>)> {
    let UpstreamPath::Central(relay) = &attempt.path else { return None };
    let ttl = match failed.failure.code {
        // A provider refuses the addresses of some countries and networks. An account without credit is so everywhere.
        Code::UpstreamAuth if failed.failure.message != egress::NO_CREDIT => Some(UNREACHABLE_TTL),
        Code::Forbidden if matches!(failed.failure.upstream_status, Some(403)) => None,
        _any if failed.tail.reached_upstream => return None,
        Code::UpstreamUnreachable => Some(UNREACHABLE_TTL),
        Code::NoTarget if failed.failure.retry_after_ms.is_some() => Some(UNREACHABLE_TTL),
        // The relay is catching up with the configuration, or cannot decrypt the credential.
        Code::NoTarget => Some(DECLINED_TTL),
        // On a detour, the refusal may be the middle node's.
        Code::Draining | Code::Overloaded if relay.via.is_none() => Some(DECLINED_TTL),
        _other => return None,
    };
    Some((relay, ttl))
}

fn key(attempt: &TargetAttempt, relay: &NodeLink) -> (ModelName, Name) {
    (attempt.candidate.served_name().clone(), relay.node.clone())
}
