//! Loads low-rank adapters into the replicas of their base models, with the routes of vLLM and `SGLang`.
//!
//! Some servers answer for an unknown name with the base model, so an adapter's calls go only to replicas that list it.
//! The list is compared with the configuration periodically, so a restarted server gets its adapters back. Every edge of
//! the region does this; a server refuses a second load of one name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Mono;
use serde_json::{Value, json};
use wire::call::CallHead;
use wire::catalog::RequestOverrides;
use wire::regions::ReplicaProblemKind;

use crate::Upstream;
use crate::pool::EgressState;
use crate::pool::instance::UpstreamInstance;
use crate::pool::server::text;

pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A load may have to download the weights.
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// The wait before a load that failed is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The path of each adapter, by its name at the server.
pub type LoraAdapters = BTreeMap<String, String>;

/// The adapters of one server.
#[derive(Debug, Default)]
pub(super) struct AdapterStates {
    /// The path and state of each adapter that was configured. No others are ever unloaded.
    known: BTreeMap<String, (String, AdapterState)>,
    is_sglang: bool,
}

/// Whether a server has an adapter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum AdapterState {
    Loading,
    Loaded,
    Failed { why: Arc<str>, retry: Mono },
}

/// The name of the adapter that a call asks for.
pub(crate) fn requested(call: &CallHead) -> Option<&str> {
    call.wildcard_match.as_deref().filter(|_| !call.model.is_pattern())
}

impl UpstreamInstance {
    /// `None` if the adapter is not configured.
    pub(super) fn adapter_state(&self, name: &str) -> Option<AdapterState> {
        let path = self.spec.lora_adapters.get(name)?;
        let server = self.server().lock();
        let known = server.adapters.known.get(name).filter(|(known, _state)| known == path);
        Some(known.map_or(AdapterState::Loading, |(_path, state)| state.clone()))
    }

    pub(super) fn has_adapters(&self) -> bool {
        !self.spec.lora_adapters.is_empty() || !self.server().lock().adapters.known.is_empty()
    }

    /// The change of the body that selects the call's adapter. `SGLang` reads it after the first colon of `model`.
    pub(crate) fn adapter_selection(&self, call: &CallHead) -> Option<RequestOverrides> {
        let name = requested(call).filter(|_| self.server().lock().adapters.is_sglang)?;
        let model = Value::from(format!("{}:{name}", self.spec.upstream_model.replace(':', "-")));
        Some(RequestOverrides {
            set: [("model".to_owned(), model.to_string())].into(),
            ..RequestOverrides::default()
        })
    }
}

impl EgressState {
    /// Brings the server's adapters in line with the configuration.
    pub(super) async fn sync_adapters(self: Arc<Self>, member: Arc<UpstreamInstance>) {
        let wanted = &member.spec.lora_adapters;
        let loader = AdapterLoader { shared: &self, member: &member };
        match loader.list().await {
            Ok(listed) => loader.reconcile(&listed).await,
            // A busy server that misses one poll still has its adapters.
            Err(why) => {
                for name in
                    wanted.keys().filter(|name| member.adapter_state(name) == Some(AdapterState::Loading))
                {
                    loader
                        .set(name, AdapterState::Failed { why: why.as_str().into(), retry: self.host.now() });
                }
            }
        }
        let problem = wanted.keys().find_map(|name| match member.adapter_state(name)? {
            AdapterState::Failed { why, .. } => Some(format!("{name}: {why}")),
            AdapterState::Loading | AdapterState::Loaded => None,
        });
        member.set_problem(ReplicaProblemKind::Adapter, problem.as_deref());
    }
}

/// One comparison of a server's adapters with the configuration.
struct AdapterLoader<'a> {
    shared: &'a Arc<EgressState>,
    member: &'a UpstreamInstance,
}

impl AdapterLoader<'_> {
    /// The server's models. A path is empty if the server reports none.
    async fn list(&self) -> Result<LoraAdapters, String> {
        let models = self
            .shared
            .list_models(&self.member.spec)
            .await
            .map_err(|error| error.message)?
            .unwrap_or_default();
        self.member.server().lock().adapters.is_sglang =
            models.iter().any(|one| text(one, "owned_by") == "sglang");
        Ok(models.iter().map(|one| (text(one, "id").to_owned(), text(one, "root").to_owned())).collect())
    }

    async fn reconcile(&self, listed: &LoraAdapters) {
        let wanted = &self.member.spec.lora_adapters;
        let known = self.member.server().lock().adapters.known.clone();
        let mut missing = Vec::new();
        for (name, path) in wanted.iter() {
            let state = self.member.adapter_state(name);
            // A server may report a path in another spelling than the one that it was given, or none.
            let is_current = |root: &String| {
                root == path
                    || state == Some(AdapterState::Loaded)
                    || (root.is_empty() && !known.contains_key(name))
            };
            match state {
                _ if listed.get(name).is_some_and(is_current) => self.set(name, AdapterState::Loaded),
                Some(AdapterState::Failed { retry, .. }) if self.shared.host.now() < retry => {}
                Some(AdapterState::Failed { .. }) => missing.push((name, path)),
                Some(AdapterState::Loading | AdapterState::Loaded) | None => {
                    self.set(name, AdapterState::Loading);
                    missing.push((name, path));
                }
            }
        }
        for name in known.keys().filter(|name| !wanted.contains_key(*name)) {
            if listed.contains_key(name)
                && let Err(why) = self.change("unload", json!({"lora_name": name})).await
            {
                tracing::warn!(replica = %self.member.spec.name, adapter = name, why, "failed to unload a LoRA adapter");
            }
            self.member.server().lock().adapters.known.remove(name);
        }
        for (name, path) in missing {
            let loaded = self.load(name, path, listed.contains_key(name)).await;
            let retry = self.shared.host.now() + RETRY_INTERVAL;
            self.set(
                name,
                loaded.map_or_else(
                    |why| AdapterState::Failed { why: why.into(), retry },
                    |()| AdapterState::Loaded,
                ),
            );
        }
    }

    /// The list decides, because another edge may have made the same change first.
    async fn load(&self, name: &str, path: &str, is_outdated: bool) -> Result<(), String> {
        let is_cleared = !is_outdated || self.change("unload", json!({"lora_name": name})).await.is_ok();
        let loaded = self.change("load", json!({"lora_name": name, "lora_path": path})).await;
        if self.list().await?.get(name).is_some_and(|root| is_cleared || root == path) {
            return Ok(());
        }
        loaded?;
        Err("the server accepted it, but /v1/models does not list it".to_owned())
    }

    async fn change(&self, action: &str, body: Value) -> Result<(), String> {
        let spec = &self.member.spec;
        let adapter = text(&body, "lora_name").to_owned();
        let prefix = if self.member.server().lock().adapters.is_sglang { "" } else { "/v1" };
        let path = format!("{prefix}/{action}_lora_adapter");
        self.shared
            .ask_server(spec, (&spec.origin, &path), Some(body), LOAD_TIMEOUT)
            .await
            .map_err(|error| error.message)?;
        tracing::info!(model = %spec.model, replica = %spec.name, adapter, "{action}ed a LoRA adapter");
        Ok(())
    }

    /// Records an adapter's state, and wakes the calls that wait for it.
    fn set(&self, name: &str, state: AdapterState) {
        let Upstream { model, lora_adapters, .. } = &self.member.spec;
        let Some(entry) = lora_adapters.get(name).map(|path| (path.clone(), state)) else { return };
        let before = self.member.server().lock().adapters.known.insert(name.to_owned(), entry.clone());
        if let Some(queue) = self.shared.queue(model).filter(|_| before != Some(entry)) {
            self.shared.dispatch_queue(&queue);
        }
    }
}
