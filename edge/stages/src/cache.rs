//! The exact response cache of routes, which also stores the responses for `stale_if_error_s`.
//!
//! [`EdgeCache::look_up`] runs after authentication, guardrails and routing rules, and before tokens are counted. A hit passes the
//! caller's request limits and needs no budget. A miss gets a [`CacheSlot`], through which identical requests share its
//! upstream call. Entries stay in the memory of the edge that received the request, and of siblings that copy them.

mod key;
mod lookup;
mod quality;
mod replay;
mod reshape;
mod response;
mod shared_body;
mod siblings;
mod slot;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Stamp;
use edge_call::admission::Admission;
use edge_call::dispatch::Dispatcher;
use edge_front::rejection::HandlerResult;
use edge_route::context::NodeContext;
use edge_route::routing::Router;
use egress::MemoryBudget;
use http::{HeaderName, HeaderValue};
pub use key::stale_digest;
pub use lookup::CacheLookup;
pub use replay::CacheHit;
pub(crate) use response::response_head;
pub use response::{CachedResponse, MAX_BODY_BYTES, StaleResponse};
use runtime::Lock;
pub use slot::CacheSlot;
use store::{CacheStore, Generations};
use telemetry::metrics::CacheResult;
use tokio::sync::watch;
use wire::catalog::Route;
use wire::edge_query::{CacheCounts, RouteCacheCounts};
use wire::siblings::ResponseForm;

/// RFC 9211.
const CACHE_STATUS: HeaderName = HeaderName::from_static("cache-status");

/// Total bytes of the streams in progress that are retained to be stored or shared.
const MAX_STREAMING_BYTES: usize = 64 * 1024 * 1024;

/// The cache of one edge.
#[derive(Debug)]
pub struct EdgeCache {
    node: Arc<NodeContext>,
    router: Arc<Router>,
    admission: Arc<Admission>,
    dispatcher: Arc<Dispatcher>,
    state: Lock<CacheState>,
    streaming: MemoryBudget,
}

#[derive(Debug)]
struct CacheState {
    store: CacheStore,
    in_flight: BTreeMap<(key::Digest, ResponseForm), RequestInFlight>,
}

/// The configuration of a request that others may wait for, and its stream once that starts.
type RequestInFlight = (Stamp, watch::Receiver<Option<slot::StreamHandle>>);

/// The cache's part in a call that goes upstream. The default is none.
#[derive(Debug, Default)]
pub struct CacheUse {
    /// Why the cache did not answer; `None` if the route has no `cache`.
    reason: Option<Forwarded>,
    /// Set if the response may be stored.
    pub slot: Option<Arc<CacheSlot>>,
}

/// The reason why a request went upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Forwarded {
    Miss,
    Stale,
    /// The request's directives exclude the stored response.
    Request,
    NoStore,
    /// The request reads or creates stored objects.
    StoredState,
    Unsupported,
}

impl EdgeCache {
    pub fn new(
        node: &Arc<NodeContext>,
        router: &Arc<Router>,
        admission: &Arc<Admission>,
        dispatcher: &Arc<Dispatcher>,
    ) -> Self {
        let limits = &node.limits;
        let store = CacheStore::new(limits.cache_bytes, limits.cache_tenant_bytes);
        Self {
            node: Arc::clone(node),
            router: Arc::clone(router),
            admission: Arc::clone(admission),
            dispatcher: Arc::clone(dispatcher),
            state: Lock::new(CacheState { store, in_flight: BTreeMap::new() }),
            streaming: MemoryBudget::new(MAX_STREAMING_BYTES),
        }
    }

    /// Frees the entries that have expired or were purged, one tenant at a time.
    pub fn sweep(&self) {
        let tenants = self.state.lock().store.tenants();
        for tenant in tenants {
            let mut state = self.state.lock();
            let snapshot = self.node.snapshots.load();
            let now = self.node.host.now();
            state.store.retain(&tenant, |entry| {
                now < entry.expires
                    && Generations::of(snapshot.catalog(), &tenant, &entry.route) == Some(entry.generations)
            });
            self.node.metrics.cache.record_size(state.store.bytes(), 0);
        }
    }

    /// The cache's size and results, for central.
    pub fn counts(&self) -> CacheCounts {
        let snapshot = self.node.snapshots.load();
        let metrics = &self.node.metrics.cache;
        let cached = snapshot.catalog().routes.values().filter(|route| route.policy.cache.is_some());
        let routes = cached.map(|Route { name, .. }| RouteCacheCounts {
            route: name.clone(),
            hits: metrics.requests(name, CacheResult::Hit) + metrics.requests(name, CacheResult::Collapsed),
            misses: metrics.requests(name, CacheResult::Miss),
            bypassed: metrics.requests(name, CacheResult::Bypass),
            saved: metrics.saved(name),
        });
        let routes = routes.collect();
        let state = self.state.lock();
        let entries = state.store.entries() as u64;
        let bytes = state.store.bytes() as u64;
        CacheCounts { entries, bytes, max_bytes: self.node.limits.cache_bytes as u64, routes }
    }
}

impl CacheUse {
    /// Whether the cache has any part in the response.
    pub const fn applies(&self) -> bool {
        self.reason.is_some() || self.slot.is_some()
    }

    /// Sets `Cache-Status` on an upstream's response, and stores the response as it passes.
    pub async fn finish(self, result: HandlerResult) -> HandlerResult {
        let mut response = result?;
        let Self { reason, slot } = self;
        if let Some(reason) = reason {
            response.headers_mut().append(CACHE_STATUS, reason.status());
        }
        match slot {
            Some(slot) => slot.tee(response).await,
            None => Ok(response),
        }
    }
}

impl Forwarded {
    const fn result(self) -> CacheResult {
        match self {
            Self::Miss | Self::Stale | Self::Request => CacheResult::Miss,
            Self::NoStore | Self::StoredState | Self::Unsupported => CacheResult::Bypass,
        }
    }

    const fn status(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Miss => "portolan; fwd=miss",
            Self::Stale => "portolan; fwd=stale",
            Self::Request => "portolan; fwd=request",
            Self::NoStore => "portolan; fwd=bypass; detail=no-store",
            Self::StoredState => "portolan; fwd=bypass; detail=stored-state",
            Self::Unsupported => "portolan; fwd=bypass; detail=unsupported",
        })
    }
}
