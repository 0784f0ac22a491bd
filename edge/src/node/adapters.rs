//! Preloads low-rank adapters into this region's replicas of their base models, with vLLM's adapter routes.
//!
//! One task per replica compares the server's model list with the configuration, so a restarted server gets its adapters
//! back. Every edge of the region does this; a server refuses a second load of one name.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{ModelName, Mono, Name, RegionName};
use bytes::Bytes;
use egress::{Egress, Origin};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderValue, Request};
use runtime::{AbortOnDrop, Host};
use serde_json::{Value, json};
use tokio::sync::watch;
use wire::catalog::{Auth, Catalog, DEFAULT_KEY, Model, Replica};
use wire::credentials::{CredentialSet, UpstreamId};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// A load may have to download the weights.
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// The wait before a load that failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// The path of each adapter, by its name at the server.
type Adapters = BTreeMap<String, String>;

/// A replica and the adapters that it should have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Goal {
    origin: Origin,
    authorization: Option<HeaderValue>,
    adapters: Adapters,
}

/// The tasks of the replicas that have or had adapters. They end when it is dropped.
#[derive(Debug, Default)]
pub(super) struct AdapterLoaders(BTreeMap<(ModelName, Name), (watch::Sender<Goal>, AbortOnDrop<()>)>);

impl AdapterLoaders {
    /// Follows a new configuration.
    pub(super) fn install(
        &mut self,
        (host, egress): (&Host, &Egress),
        catalog: &Catalog,
        home: &RegionName,
        credentials: &CredentialSet,
    ) {
        let mut by_base = BTreeMap::<_, Adapters>::new();
        for model in catalog.models.values() {
            if let Some(lora) = &model.policy.lora {
                by_base
                    .entry(&lora.base)
                    .or_default()
                    .insert(model.upstream_name().to_owned(), lora.path.clone());
            }
        }
        let mut old = std::mem::take(&mut self.0);
        if by_base.is_empty() && old.is_empty() {
            return;
        }
        for model in catalog.models.values() {
            for replica in model.replicas.iter().filter(|replica| replica.region == *home) {
                let (id, adapters) = ((model.name.clone(), replica.name.clone()), by_base.get(&model.name));
                let running = old.remove(&id);
                let goal = (adapters.is_some() || running.is_some())
                    .then(|| goal(model, replica, adapters, credentials));
                let Some(goal) = goal.flatten() else { continue };
                let (goals, task) = running.unwrap_or_else(|| {
                    let (goals, receiver) = watch::channel(goal.clone());
                    let loader = Loader::new(host, egress, format!("{}/{}", id.0, id.1));
                    (goals, host.spawn("adapters", loader.run(receiver)).abort_on_drop())
                });
                goals.send_if_modified(|current| std::mem::replace(current, goal.clone()) != goal);
                self.0.insert(id, (goals, task));
            }
        }
    }
}

/// `None` if the replica cannot be called yet.
fn goal(
    model: &Model,
    replica: &Replica,
    adapters: Option<&Adapters>,
    credentials: &CredentialSet,
) -> Option<Goal> {
    let mut authorization = None;
    if *replica.authenticated {
        let id = UpstreamId::Replica(model.name.clone(), replica.name.clone());
        let secret = credentials.get(&id, &replica.url, &Auth::Dialect)?.secret(DEFAULT_KEY)?;
        authorization.insert(HeaderValue::try_from(format!("Bearer {secret}")).ok()?).set_sensitive(true);
    }
    Some(Goal {
        origin: Origin::of_replica(model, replica).ok()?,
        authorization,
        adapters: adapters.cloned().unwrap_or_default(),
    })
}

/// Keeps one replica's adapters loaded.
struct Loader {
    host: Host,
    egress: Egress,
    /// The model and the replica, for logs.
    replica: String,
    /// The configured adapters that the server is known to have had. No others are ever unloaded.
    loaded: Adapters,
    /// The path and the next attempt of each adapter that failed to load.
    failed: BTreeMap<String, (String, Mono)>,
}

impl Loader {
    fn new(host: &Host, egress: &Egress, replica: String) -> Self {
        Self {
            host: host.clone(),
            egress: egress.clone(),
            replica,
            loaded: Adapters::new(),
            failed: BTreeMap::new(),
        }
    }

    async fn run(mut self, mut goals: watch::Receiver<Goal>) {
        loop {
            let goal = goals.borrow_and_update().clone();
            let is_idle = goal.adapters.is_empty() && self.loaded.is_empty();
            // Health checks report a server that is down.
            if !is_idle && let Some(listed) = self.list(&goal).await {
                self.reconcile(&goal, &listed).await;
            }
            if let Ok(Err(_closed)) = self.host.timeout(POLL_INTERVAL, goals.changed()).await {
                return;
            }
        }
    }

    /// The server's models, each with its path if the server reports one.
    async fn list(&self, goal: &Goal) -> Option<BTreeMap<String, Option<String>>> {
        let list: Value = serde_json::from_slice(&self.send(goal, "/v1/models", None).await.ok()?).ok()?;
        let text = |model: &Value, field| Some(model.get(field)?.as_str()?.to_owned());
        Some(
            list.get("data")?
                .as_array()?
                .iter()
                .filter_map(|one| Some((text(one, "id")?, text(one, "root"))))
                .collect(),
        )
    }

    async fn reconcile(&mut self, goal: &Goal, listed: &BTreeMap<String, Option<String>>) {
        self.failed.retain(|name, (path, at)| goal.adapters.get(name) == Some(path) && self.host.now() < *at);
        let removed: Vec<_> =
            self.loaded.keys().filter(|name| !goal.adapters.contains_key(*name)).cloned().collect();
        for name in removed {
            self.loaded.remove(&name);
            if listed.contains_key(&name) {
                self.change(goal, "unload", json!({"lora_name": name})).await;
            }
        }
        for (name, path) in &goal.adapters {
            let known = self.loaded.get(name);
            // A server may report a path in another spelling than the one that it was given.
            let is_current = |root: &Option<String>| {
                known == Some(path) || root.as_ref().or(known).is_none_or(|at| at == path)
            };
            let is_loaded = match listed.get(name) {
                Some(root) if is_current(root) => true,
                _ if self.failed.contains_key(name) => continue,
                outdated => {
                    (outdated.is_none() || self.change(goal, "unload", json!({"lora_name": name})).await)
                        && self.change(goal, "load", json!({"lora_name": name, "lora_path": path})).await
                }
            };
            if is_loaded {
                self.loaded.insert(name.clone(), path.clone());
            } else {
                self.failed.insert(name.clone(), (path.clone(), self.host.now() + RETRY_INTERVAL));
            }
        }
    }

    /// Loads or unloads an adapter. Returns whether the server did.
    async fn change(&self, goal: &Goal, action: &str, body: Value) -> bool {
        let (replica, adapter) = (&self.replica, body.get("lora_name").and_then(Value::as_str));
        let result = self.send(goal, &format!("/v1/{action}_lora_adapter"), Some(body.to_string())).await;
        match &result {
            Ok(_) => tracing::info!(replica, adapter, "{action}ed a LoRA adapter"),
            Err(error) => tracing::warn!(
                replica,
                adapter,
                error,
                "failed to {action} a LoRA adapter; check its path, and that the server allows loading at run time"
            ),
        }
        result.is_ok()
    }

    /// Sends a POST if there is a `body`, else a GET. Errors omit the response, which may quote the credential.
    async fn send(&self, goal: &Goal, path: &str, body: Option<String>) -> Result<Bytes, String> {
        let (mut request, timeout) = match body {
            Some(_) => (Request::post(path).header(CONTENT_TYPE, "application/json"), LOAD_TIMEOUT),
            None => (Request::get(path), LIST_TIMEOUT),
        };
        if let Some(authorization) = &goal.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        let request = request.body(body.unwrap_or_default().into()).map_err(|error| error.to_string())?;
        let response =
            self.host.timeout(timeout, self.egress.fetch(&goal.origin, request, MAX_RESPONSE_BYTES)).await;
        let response =
            response.map_err(|_late| "timed out".to_owned())?.map_err(|error| error.to_string())?;
        let status = response.status();
        status.is_success().then(|| response.into_body()).ok_or_else(|| format!("status {status}"))
    }
}
