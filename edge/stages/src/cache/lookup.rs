//! Decides whether a request is served from the cache, shares an identical request's response, or goes upstream.

use std::sync::Arc;
use std::time::Duration;

use base::Code;
use edge_front::ingress::CallKind;
use edge_front::rejection::Rejection;
use edge_front::snapshot::stores_responses;
use edge_route::arrival::origin::CallOrigin;
use edge_route::arrival::{Arrival, Directives};
use edge_route::convert::ParsedCall;
use edge_route::request::CallRequest;
use edge_route::upload::is_multipart;
use edge_route::{overrides, routing};
use telemetry::metrics::CacheResult;
use tokio::sync::watch;
use wire::catalog::Operation;
use wire::idempotency::ShortDigest;

use super::key::{self, Digest, KeyInputs};
use super::replay::{CacheHit, HitSource};
use super::slot::{CacheSlot, EntryTerms, StreamAnnouncer, StreamHandle};
use super::store::{CacheEntry, Generations};
use super::{CacheUse, EdgeCache, Forwarded, reshape};
use crate::guardrails::CallPolicy;

/// The number of identical requests in flight that a request waits for in turn. If they all fail, it goes upstream.
const MAX_WAITS: usize = 2;

/// The result of a lookup.
#[derive(Debug)]
pub enum CacheLookup {
    Hit(Box<CacheHit>),
    Forward(CacheUse),
}

impl EdgeCache {
    /// Looks a request up, if its route stores responses. A hit is admitted under the caller's limits.
    ///
    /// # Errors
    /// [`Rejection`] if a hit exceeds the caller's limits, the client's timeout passes, or `only-if-cached` finds nothing.
    pub async fn look_up(
        self: &Arc<Self>,
        request: &mut CallRequest,
        call: &ParsedCall,
        policy: Option<&Arc<CallPolicy>>,
        stale_digest: Option<ShortDigest>,
    ) -> Result<CacheLookup, Rejection> {
        let caller = &request.caller;
        if !caller.snapshot().has_cached_routes() || !caller.route(call.model()).is_some_and(stores_responses)
        {
            return Ok(CacheLookup::Forward(CacheUse::default()));
        }
        Box::pin(find(self, request, call, policy, stale_digest)).await
    }
}

async fn find(
    cache: &Arc<EdgeCache>,
    request: &mut CallRequest,
    call: &ParsedCall,
    policy: Option<&Arc<CallPolicy>>,
    stale_digest: Option<ShortDigest>,
) -> Result<CacheLookup, Rejection> {
    let CallRequest { arrival, caller, .. } = &*request;
    let tenant = &caller.principal().tenant;
    let route = caller.route(call.model());
    let generations =
        route.and_then(|route| Generations::of(caller.snapshot().catalog(), tenant, &route.name));
    // A response from the cache must be marked as such.
    let (Some(route), Some(generations), CallOrigin::Client) = (route, generations, &arrival.origin) else {
        return Ok(CacheLookup::Forward(CacheUse::default()));
    };
    let inputs = KeyInputs { arrival, caller, call, policy: policy.map(AsRef::as_ref), generations };
    let directives = Directives::read(&arrival.headers);
    let slot =
        |terms, announcer| CacheSlot::new(cache, arrival.request, policy.cloned(), call, terms, announcer);
    let terms = |key, ttl_s: u32| EntryTerms {
        tenant: tenant.clone(),
        route: route.name.clone(),
        generations,
        key,
        form: reshape::requested_form(call),
        ttl: Duration::from_secs(ttl_s.into()),
        stale_if_error: Duration::from_secs(route.stale_if_error_s.unwrap_or_default().into()),
        directives,
    };
    let exact = match (route.policy.cache.as_ref(), bypass_reason(request, directives)) {
        (None, _) => None,
        (Some(_settings), Some(reason)) => Some(Err(reason)),
        (Some(settings), None) => {
            let key = match routing::eligible_models(&cache.router, arrival, caller, call) {
                Some(models) => inputs.exact(&cache.node, settings.scope, &models).await,
                None => None,
            };
            Some(key.map(|key| terms(key, settings.ttl_s)).ok_or(Forwarded::Unsupported))
        }
    };
    let (reason, slot) = match exact {
        Some(Ok(terms)) => match (Lookup { cache, inputs, terms: &terms }).run().await? {
            Found::Hit(source) => {
                let permit = cache.admission.admit_cache_hit(request).await?;
                return Ok(CacheLookup::Hit(Box::new(CacheHit { source, permit, route: terms.route })));
            }
            Found::Miss(reason, announcer) => (Some(reason), Some(slot(terms, announcer))),
        },
        bypass => {
            let is_stored = route.stale_if_error_s.is_some() && !directives.no_store && !is_upload(arrival);
            let key = is_stored.then(|| stale_key(inputs, stale_digest?)).flatten();
            (bypass.and_then(Result::err), key.map(|key| slot(terms(key, 0), None)))
        }
    };
    if let Some(reason) = reason {
        cache.node.metrics.cache.count(&route.name, reason.result());
        if directives.only_if_cached {
            let message = "The cache has no response to this request. Send it without `only-if-cached`.";
            return Err(Rejection::new(Code::NotCached, message));
        }
    }
    Ok(CacheLookup::Forward(CacheUse { reason, slot }))
}

fn bypass_reason(
    CallRequest { arrival, details, .. }: &CallRequest,
    directives: Directives,
) -> Option<Forwarded> {
    if directives.no_store {
        Some(Forwarded::NoStore)
    } else if details.has_stored_state {
        Some(Forwarded::StoredState)
    } else {
        (is_upload(arrival) || arrival.operation == Operation::Infer).then_some(Forwarded::Unsupported)
    }
}

fn is_upload(arrival: &Arrival) -> bool {
    is_multipart(arrival.operation, &arrival.headers) || arrival.target.verb == CallKind::MappedInfer
}

fn stale_key(inputs: KeyInputs<'_>, request: ShortDigest) -> Option<Digest> {
    let extended = routing::substitutes::extended_route(inputs.caller, inputs.call);
    inputs.stale(request, extended.as_ref().or_else(|| inputs.call.resolved_route(inputs.caller))?)
}

struct Lookup<'a> {
    cache: &'a EdgeCache,
    inputs: KeyInputs<'a>,
    terms: &'a EntryTerms,
}

enum Found {
    Hit(HitSource),
    /// With an announcer if identical requests now wait for this one.
    Miss(Forwarded, Option<StreamAnnouncer>),
}

impl Lookup<'_> {
    async fn run(&self) -> Result<Found, Rejection> {
        let EntryTerms { tenant, key, form, directives, ttl, .. } = self.terms;
        let cache = self.cache;
        let serving = self.inputs.caller.snapshot().serving_stamp();
        let mut waits = 0;
        let mut may_wait = directives.accepts(Duration::ZERO, *ttl);
        if may_wait && !cache.state.lock().in_flight.contains_key(&(*key, *form)) {
            cache.copy_from_sibling(self.terms, *ttl, self.inputs.caller.snapshot()).await;
        }
        loop {
            let now = self.cache.node.host.now();
            let entry = cache.state.lock().store.get(tenant, key, now);
            let reason =
                match entry.as_ref().map_or(Err(Forwarded::Miss), |entry| self.use_entry(entry, waits > 0)) {
                    Ok(source) => return Ok(Found::Hit(source)),
                    Err(reason) if directives.only_if_cached => return Ok(Found::Miss(reason, None)),
                    Err(reason) => reason,
                };
            let first = {
                let mut state = cache.state.lock();
                // An identical request may have ended since the store was read.
                if state.store.get(tenant, key, now).as_ref().map(Arc::as_ptr)
                    != entry.as_ref().map(Arc::as_ptr)
                {
                    continue;
                }
                match state.in_flight.get(&(*key, *form)) {
                    // Under another configuration, the first request may have reached another version of the model.
                    Some((stamp, first)) if *stamp == serving && may_wait && waits < MAX_WAITS => {
                        first.clone()
                    }
                    Some(_first) => return Ok(Found::Miss(reason, None)),
                    None => {
                        let (announcer, receiver) = watch::channel(None);
                        state.in_flight.insert((*key, *form), (serving, receiver));
                        return Ok(Found::Miss(reason, Some(announcer)));
                    }
                }
            };
            waits += 1;
            match self.wait(first).await? {
                Waited::Started(handle) => match handle.join() {
                    Some(reader) => return Ok(Found::Hit(HitSource::Stream(reader))),
                    None => may_wait = false,
                },
                Waited::Ended => {}
                Waited::TimedOut => may_wait = false,
            }
        }
    }

    fn use_entry(&self, entry: &Arc<CacheEntry>, has_waited: bool) -> Result<HitSource, Forwarded> {
        let age = entry.age(self.cache.node.host.now());
        let ttl = self.terms.ttl;
        if age >= ttl || !key::is_current(&entry.origin, self.inputs.caller.snapshot()) {
            return Err(Forwarded::Stale);
        }
        if !self.terms.directives.accepts(age, ttl) {
            return Err(Forwarded::Request);
        }
        let response = reshape::response_for(entry, self.inputs.call).ok_or(Forwarded::Miss)?;
        let result = if has_waited { CacheResult::Collapsed } else { CacheResult::Hit };
        Ok(HitSource::Stored { response, entry: Arc::clone(entry), age, ttl, result })
    }

    /// Waits for an identical request, whose own timeouts bound the wait. A stream's headers are due within the
    /// keep-alive interval after its admission.
    async fn wait(&self, mut first: watch::Receiver<Option<StreamHandle>>) -> Result<Waited, Rejection> {
        let host = &self.cache.node.host;
        let arrival = self.inputs.arrival;
        let waiting = async {
            let handle = first.wait_for(Option::is_some).await.ok().and_then(|handle| handle.clone());
            handle.map_or(Waited::Ended, Waited::Started)
        };
        let own = arrival.overrides.time_left(host.now().since(arrival.started));
        let for_headers = self.inputs.call.stream().then(|| self.cache.node.limits.keep_alive * 2);
        let Some(timeout) = own.into_iter().chain(for_headers).min() else { return Ok(waiting.await) };
        match host.timeout(timeout, waiting).await {
            Ok(waited) => Ok(waited),
            Err(_elapsed) if own == Some(timeout) => Err(overrides::expired_in_admission()),
            Err(_elapsed) => Ok(Waited::TimedOut),
        }
    }
}

/// The result of waiting for an identical request.
enum Waited {
    Started(StreamHandle),
    Ended,
    TimedOut,
}
