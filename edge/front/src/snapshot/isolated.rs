//! Private configurations for model verification, in which one model is live and has one kind of upstream.
//!
//! A private configuration has a single key, of the mesh's own tenant, and no route. Requests are never authenticated
//! against it.

use std::sync::Arc;

use base::{KeyHash, LookupMap, ModelName, Mono, Name, Priority, RegionName, TenantName};
use wire::catalog::policy::ModelPolicy;
use wire::catalog::{App, Catalog, CatalogObject, Change, Key, Limits, Model, Tenant};
use wire::idempotency::IdempotencyFallback;
use wire::verification::CALLER_NAME;

use super::{ConfigSnapshot, SharedLimiter, SnapshotStore};

/// The hash of the only key in a private configuration.
pub const ISOLATED_KEY: KeyHash = KeyHash([0; 32]);

/// The longest that one call may take. It also bounds the hold of a model that is priced by time.
const MAX_CALL_MS: u32 = 60_000;

/// The reasoning that is assumed for verification's short prompts, where no cap limits it.
const MAX_REASONING_TOKENS: u32 = 4_096;

/// The upstreams that a private configuration leaves to its model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpstreamKind {
    Replicas,
    Provider,
}

impl ConfigSnapshot {
    /// A store in which `model` is live and is served only by `upstreams`. The budgets and the limiter of the model and
    /// its provider are the shared ones.
    pub fn isolate(
        &self,
        model: &Model,
        upstreams: UpstreamKind,
        home: &RegionName,
        now: Mono,
    ) -> SnapshotStore {
        let providers = self.catalog.providers.clone();
        let models = self.catalog.models.clone();
        let mut catalog = Catalog { epoch: self.catalog.epoch, providers, models, ..Catalog::default() };
        let model = restrict(model, upstreams, &mut catalog);
        own_caller()
            .into_iter()
            .chain([CatalogObject::from(model)])
            .for_each(|one| catalog.apply(Change::Put(one)));
        self.private_store(catalog, Arc::clone(&self.model_limiters), home, now)
    }

    /// A copy of a private configuration in which `model` has another limiter.
    pub fn with_limiter(
        &self,
        model: &ModelName,
        limiter: SharedLimiter,
        home: &RegionName,
        now: Mono,
    ) -> SnapshotStore {
        self.private_store(
            self.catalog.clone(),
            Arc::new(LookupMap::from_iter([(
                self.all_routes().model(model.as_str()).map_or(model, |of| &of.bindings.limiter).clone(),
                limiter,
            )])),
            home,
            now,
        )
    }

    fn private_store(
        &self,
        catalog: Catalog,
        model_limiters: Arc<LookupMap<ModelName, SharedLimiter>>,
        home: &RegionName,
        now: Mono,
    ) -> SnapshotStore {
        let compiled = Self::default().successor(self.stamp, catalog, home, now);
        let snapshot = Self { model_budgets: Arc::clone(&self.model_budgets), model_limiters, ..compiled };
        let store = SnapshotStore::new(home.clone());
        store.0.current.store(Arc::new(snapshot));
        store.mark_current(now);
        store
    }
}

/// The model without its gate, without retries, and without the features that involve other calls.
fn restrict(model: &Model, upstreams: UpstreamKind, catalog: &mut Catalog) -> Model {
    let mut policy = ModelPolicy {
        queue: model.policy.queue,
        lora: model.policy.lora.clone(),
        registry: model.policy.registry.clone(),
        inference: model.policy.inference.clone(),
        ..ModelPolicy::default()
    };
    (policy.registry.retries, policy.inference.batching) = (Some(0), None);
    let has_servers = !model.replicas.is_empty() || model.serving.placement.is_some();
    let mut model = Model { policy: Arc::new(policy), ..model.clone() };
    model.timeouts.total_ms = model.timeouts.total_ms.min(MAX_CALL_MS);
    Arc::make_mut(&mut model.serving).latch_on.clear();
    let Some(provider) = model.provider.as_ref().and_then(|name| catalog.providers.get_mut(name)) else {
        return model;
    };
    let most = model.resolved_traits(Some(provider)).max_reasoning_budget;
    Arc::make_mut(&mut model.profile).traits.max_reasoning_budget = most.min(Some(MAX_REASONING_TOKENS));
    if has_servers {
        // Clients reach such a model only through the APIs that it declares itself.
        Arc::make_mut(&mut provider.profile).apis = Default::default();
    }
    match upstreams {
        UpstreamKind::Provider => {
            model.replicas.clear();
            Arc::make_mut(&mut model.serving).placement = None;
        }
        UpstreamKind::Replicas => {
            model.inherit_pricing(provider);
            (model.profile, model.provider) = (model.profile_at(provider), None);
        }
    }
    model
}

/// The tenant, app and key under which `usage` reports verification.
fn own_caller() -> [CatalogObject; 3] {
    let tenant = TenantName::mesh();
    let limits = Limits::default();
    let priority = Priority::Interactive;
    let name: Name = CALLER_NAME.parse().unwrap_or_else(|_invalid| Name::mesh());
    [
        CatalogObject::Tenant(Tenant {
            name: tenant.clone(),
            limits,
            max_stale_s: u32::MAX,
            weight: 1,
            priority,
            idempotency_fallback: IdempotencyFallback::Refuse,
            steering: Arc::default(),
            storage: Default::default(),
            policy: Default::default(),
        }),
        CatalogObject::App(App {
            tenant: tenant.clone(),
            name: name.clone(),
            limits,
            policy: Default::default(),
            generation: 0,
            personal_keys: None,
        }),
        CatalogObject::Key(Key {
            name: name.clone(),
            tenant,
            app: name,
            hash: ISOLATED_KEY,
            limits,
            models: None,
            debug: false,
            revoked: false,
            priority,
            policy: Default::default(),
            lifecycle: Default::default(),
        }),
    ]
}
