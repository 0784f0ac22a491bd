//! Extends a limiter's checks and figures to the calls of the edges that share its limits.

use base::{Mono, Priority};
use edge_core::limits::{Cost, LimitExceeded, Limiter, RateKind, RateStatus};
use egress::{LimitTier, SharePermit, ShareRefusal, ShareRequest, SharedLimits};
use wire::limits::LimitKind;

/// A call's demand on a limiter's shared limits.
pub fn request(limiter: &Limiter, cost: Cost) -> Option<ShareRequest<'_>> {
    Some(ShareRequest {
        tier: LimitTier::Admission,
        subject: limiter.subject.as_ref()?,
        limits: *limiter.limits(),
        calls: cost.is_new_call.into(),
        stream: cost.stream,
        tokens: cost.tokens,
        queues_as: cost.stream.then_some(Priority::Interactive),
    })
}

/// As [`Limiter::check`], with what is known of other edges.
pub fn check(shared: &SharedLimits, limiter: &Limiter, cost: Cost, now: Mono) -> Result<(), LimitExceeded> {
    let elsewhere =
        request(limiter, cost).and_then(|request| shared.check(&request, now).err()).map(exceeded);
    limiter
        .check(now, &cost)
        .err()
        .into_iter()
        .chain(elsewhere)
        .reduce(LimitExceeded::longer)
        .map_or(Ok(()), Err)
}

pub fn reserve(shared: &SharedLimits, limiter: &Limiter, cost: Cost) -> Option<Box<SharePermit>> {
    shared.reserve(&request(limiter, cost)?)
}

/// As [`Limiter::rate_statuses`], for the limits' scope.
pub fn rate_statuses<'a>(
    shared: &SharedLimits,
    limiter: &'a Limiter,
    now: Mono,
) -> impl Iterator<Item = (RateKind, RateStatus)> + use<'a> {
    let all =
        request(limiter, Cost::default()).map(|request| shared.statuses(&request, now)).unwrap_or_default();
    limiter.rate_statuses(now).map(move |(rate, own)| {
        let Some((_kind, all)) = all.iter().find(|(kind, _status)| rate_kind(*kind) == Some(rate)) else {
            return (rate, own);
        };
        (
            rate,
            RateStatus {
                remaining: own.remaining.min(all.remaining),
                reset: own.reset.max(all.reset),
                ..own
            },
        )
    })
}

/// The free slots of `kind` at all edges, if that is known.
pub fn free_slots(shared: &SharedLimits, limiter: &Limiter, kind: LimitKind, now: Mono) -> Option<u64> {
    let all = shared.statuses(&request(limiter, Cost { stream: true, ..Cost::default() })?, now);
    all.iter().find(|(known, _status)| *known == kind).map(|(_kind, status)| status.remaining)
}

pub fn exceeded(ShareRefusal { kind, until }: ShareRefusal) -> LimitExceeded {
    match rate_kind(kind).zip(until) {
        Some((rate, until)) => LimitExceeded::Rate(rate, until),
        None if kind == LimitKind::Streams => LimitExceeded::Streams,
        None => LimitExceeded::Concurrency,
    }
}

const fn rate_kind(kind: LimitKind) -> Option<RateKind> {
    match kind {
        LimitKind::Streams | LimitKind::Concurrency => None,
        LimitKind::RequestsPerS => Some(RateKind::RequestsPerS),
        LimitKind::RequestsPerMin => Some(RateKind::RequestsPerMin),
        LimitKind::TokensPerMin => Some(RateKind::TokensPerMin),
        LimitKind::TokensPerDay => Some(RateKind::TokensPerDay),
    }
}
