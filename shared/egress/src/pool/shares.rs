//! Applies the limits that an instance and its keys share with other nodes.

use std::borrow::Cow;
use std::sync::Arc;

use base::{Mono, Name};
use upstream::{Availability, UpstreamLimits};

use crate::pool::waiting::SlotRequest;
use crate::{LimitTier, SharePermit, ShareRequest, SharedLimits, Upstream};

/// The limits of an instance and of its keys, with their names across nodes. Keys without limits are left out.
#[derive(Debug)]
pub(crate) struct InstanceShares {
    own: (Arc<str>, UpstreamLimits),
    keys: Vec<(Name, Arc<str>, UpstreamLimits)>,
}

impl InstanceShares {
    pub(crate) fn of(spec: &Upstream) -> Self {
        let Upstream { name, model, limits, .. } = spec;
        let keys = spec.keys.iter().map(|key| &key.settings).filter(|key| !key.limits.is_unlimited());
        Self {
            own: (format!("replica/{name}/{model}").into(), *limits),
            keys: keys
                .map(|key| (key.name.clone(), format!("provider/{name}/{}", key.name).into(), key.limits))
                .collect(),
        }
    }

    /// The instance's availability, as far as other nodes' calls are known to limit it.
    pub(crate) fn availability(
        &self,
        limits: &SharedLimits,
        request: SlotRequest<'_>,
        now: Mono,
    ) -> Availability {
        let refusal = self.own_request(request).and_then(|own| limits.check(&own, now).err());
        refusal.map_or(Availability::Free, |refusal| Availability::Full { until: refusal.until })
    }

    /// Adds the keys that are known to be at a shared limit to `tried`. Also returns the best availability among those.
    pub(crate) fn excluded_keys<'a>(
        &self,
        limits: &SharedLimits,
        request: SlotRequest<'_>,
        tried: &'a [Name],
        now: Mono,
    ) -> (Cow<'a, [Name]>, Option<Availability>) {
        let mut excluded = Cow::Borrowed(tried);
        let mut best = None::<Availability>;
        for key in self.keys.iter().filter(|key| !tried.contains(&key.0)) {
            if let Err(refusal) = limits.check(&key_request(key, request), now) {
                excluded.to_mut().push(key.0.clone());
                let full = Availability::Full { until: refusal.until };
                best = Some(best.map_or(full, |best| best.best(full)));
            }
        }
        (excluded, best)
    }

    /// When the shared rates admit the call, if they are known to keep it from the instance or from all of its `keys`.
    pub(crate) fn over_rate_until(
        &self,
        limits: &SharedLimits,
        request: SlotRequest<'_>,
        keys: usize,
        now: Mono,
    ) -> Option<Mono> {
        let of_keys =
            self.keys.iter().filter(|_key| self.keys.len() == keys).map(|key| key_request(key, request));
        of_keys
            .chain(self.own_request(request))
            .map(|one| limits.check(&one, now).err()?.until)
            .min()
            .flatten()
    }

    /// Reserves the call's part of the limits of its key, or else of the instance. No upstream has both.
    pub(crate) fn reserve(
        &self,
        limits: &SharedLimits,
        request: SlotRequest<'_>,
        key: Option<&Name>,
    ) -> Option<Box<SharePermit>> {
        let of_key =
            self.keys.iter().find(|known| Some(&known.0) == key).map(|key| key_request(key, request));
        limits.reserve(&of_key.or_else(|| self.own_request(request))?)
    }

    fn own_request(&self, request: SlotRequest<'_>) -> Option<ShareRequest<'_>> {
        let (subject, limits) = &self.own;
        let limits = UpstreamLimits { concurrency: limits.concurrency.or(request.learned_limit), ..*limits };
        (!limits.is_unlimited() && request.call.takes_slot())
            .then(|| share_request(LimitTier::Replica, subject, limits, request))
    }
}

fn key_request<'a>(
    (_name, subject, limits): &'a (Name, Arc<str>, UpstreamLimits),
    request: SlotRequest<'_>,
) -> ShareRequest<'a> {
    let concurrency =
        limits.concurrency.filter(|_limit| !request.key_request(&request.call.model).is_awaited);
    share_request(LimitTier::ProviderKey, subject, UpstreamLimits { concurrency, ..*limits }, request)
}

fn share_request<'a>(
    tier: LimitTier,
    subject: &'a Arc<str>,
    limits: UpstreamLimits,
    request: SlotRequest<'_>,
) -> ShareRequest<'a> {
    ShareRequest {
        tier,
        subject,
        limits,
        calls: 1,
        stream: request.call.stream,
        tokens: request.call.tokens,
        queues_as: Some(request.call.priority),
    }
}
