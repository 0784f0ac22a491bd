//! Replicas as pods of a Deployment, by its subresource `scale` (Kubernetes API reference, `autoscaling/v1`).
//!
//! Calls go to a pod's own address and not to a Service, which would hide each pod's cache and queue. The drained pod
//! is marked before the Deployment shrinks. Kubernetes may remove another, so a marked pod that stays is released for
//! adoption, and a replica whose pod is gone is retired.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base::Mono;
use edge_front::config::placement::{KubernetesConfig, PlacementDriver};
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use wire::regions::ReplicaStage;

use super::pods::{ActivePods, DELETION_COST, MARK};
use super::{PlacementAgent, RosterEntry};

const POD_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The wait for a pod's containers after which its reason is reported.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// Longest wait for a pod's containers. It covers a new machine, the image's pull and init containers.
const PENDING_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Interval at which the pods of running replicas are looked up.
const POD_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Longest that a stop waits for another replica's pod to become ready again; below the timeout of a stop.
const UNREADY_WAIT: Duration = Duration::from_secs(30);
/// Timeout of one request, during which no other replica can be scaled.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// The label selector of each Deployment that has been scaled since the edge started.
pub(super) type Selectors = BTreeMap<String, String>;

/// One Deployment, with exclusive access: no pod is adopted or marked between a listing and the writes based on it.
struct Deployment<'a> {
    agent: &'a PlacementAgent,
    cluster: &'a KubernetesConfig,
    name: String,
    selectors: tokio::sync::MutexGuard<'a, Selectors>,
}

/// The state of the pod for which a starting replica waits.
enum PodProgress {
    /// The pod's containers have not started, for this reason.
    Pending(String),
    Loading,
    Ready(IpAddr),
    Failed(String),
}

impl PlacementAgent {
    /// Scales the Deployment up, and returns the URL of a ready pod. The time before its containers start, and an
    /// outage of the API server, extend `deadline`.
    pub(super) async fn add_pod(
        &self,
        cluster: &KubernetesConfig,
        entry: &RosterEntry,
        deadline: &mut Mono,
    ) -> Result<String, String> {
        let host = &self.edge.host;
        let name = self.deployment_name(cluster, entry);
        if entry.is_scaled {
            // The start is resumed, and claims its pod again.
            self.update_entry(&entry.placed.name, |entry| entry.pod = None).await?;
        } else {
            self.deployment(cluster, &name).await.include(entry, true).await?;
        }
        let began = host.now();
        let timeout = deadline.since(began);
        loop {
            let progress = self.deployment(cluster, &name).await.claim_pod(entry).await;
            let waited = host.now().since(began);
            match progress.unwrap_or_else(PodProgress::Pending) {
                PodProgress::Ready(address) => return Ok(pod_url(cluster, address)),
                PodProgress::Failed(why) => return Err(why),
                PodProgress::Loading if host.now() >= *deadline => {
                    return Err("timed out: its pod has started, but is not ready".to_owned());
                }
                PodProgress::Loading => self.clear_obstacle(entry),
                PodProgress::Pending(why) if waited >= PENDING_TIMEOUT => {
                    return Err(format!("timed out: {why}"));
                }
                PodProgress::Pending(why) => {
                    *deadline = host.now() + timeout;
                    if waited >= REPORT_AFTER {
                        self.show_obstacle(entry, &why);
                    }
                }
            }
            host.sleep(POD_POLL_INTERVAL).await;
        }
    }

    pub(super) async fn remove_pod(
        &self,
        cluster: &KubernetesConfig,
        entry: &RosterEntry,
    ) -> Result<(), String> {
        let host = &self.edge.host;
        let name = self.deployment_name(cluster, entry);
        let own = self.read_entry(&entry.placed.name, |entry| entry.pod.clone()).flatten();
        let until = host.now() + UNREADY_WAIT;
        while !self.deployment(cluster, &name).await.shrink(entry, own.as_deref(), host.now() < until).await?
        {
            host.sleep(POD_POLL_INTERVAL).await;
        }
        let Some(own) = own else { return Ok(()) };
        while !self.deployment(cluster, &name).await.release(&own).await? {
            host.sleep(POD_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Retires replicas whose pods were removed or evicted, before another pod gets the address.
    pub(super) async fn watch_pods(&self) -> ! {
        let PlacementDriver::Kubernetes(cluster) = &self.config.driver else {
            std::future::pending::<!>().await;
        };
        loop {
            self.edge.host.sleep(POD_CHECK_INTERVAL).await;
            let names: BTreeSet<_> = self
                .reconciler
                .lock()
                .roster
                .entries()
                .filter(|entry| entry.pod.is_some())
                .map(|entry| self.deployment_name(cluster, entry))
                .collect();
            for name in names {
                let checked = self.deployment(cluster, &name).await.retire_lost_replicas().await;
                if let Err(why) = checked {
                    tracing::warn!(deployment = name, why, "cannot check the pods of placed replicas");
                }
            }
        }
    }

    async fn deployment<'a>(&'a self, cluster: &'a KubernetesConfig, name: &str) -> Deployment<'a> {
        Deployment { agent: self, cluster, name: name.to_owned(), selectors: self.selectors.lock().await }
    }

    fn deployment_name(&self, cluster: &KubernetesConfig, entry: &RosterEntry) -> String {
        self.fill(&cluster.deployment, entry)
            .to_lowercase()
            .replace(|one: char| !one.is_ascii_alphanumeric(), "-")
    }
}

impl Deployment<'_> {
    /// Claims a pod for `entry` if one is ready, or if one has failed, so that the replica's stop removes that one.
    async fn claim_pod(&mut self, entry: &RosterEntry) -> Result<PodProgress, String> {
        let Some(pods) = self.pods().await? else {
            let namespace = &self.cluster.namespace;
            return Ok(PodProgress::Failed(format!(
                "there is no Deployment {namespace}/{}; create it with 0 replicas",
                self.name
            )));
        };
        let owned = self.owned();
        let (pod, progress) = if let Some((pod, address)) = pods.adoptable(&owned, self.replicas()) {
            (pod, PodProgress::Ready(address))
        } else if let Some((pod, why)) = pods.failed(&owned) {
            (pod, PodProgress::Failed(format!("pod {}: {why}", pod.name)))
        } else if pods.has_started(&owned, self.starts_ahead(entry)) {
            return Ok(PodProgress::Loading);
        } else {
            let missing = || format!("Deployment {} has created no pod; see its events", self.name);
            return Ok(PodProgress::Pending(pods.obstacle(&owned).unwrap_or_else(missing)));
        };
        if pod.is_marked {
            self.set_deletion_cost(&pod.name, None).await?;
        }
        let saved =
            self.agent.update_entry(&entry.placed.name, |entry| entry.pod = Some(pod.name.clone())).await;
        Ok(saved.map_or_else(PodProgress::Failed, |()| progress))
    }

    /// The number of older replicas that also wait for a pod.
    fn starts_ahead(&self, entry: &RosterEntry) -> usize {
        let entries = self.entries();
        let older = entries.iter().take_while(|other| other.placed.name != entry.placed.name);
        older.filter(|other| other.pod.is_none() && other.placed.stage == ReplicaStage::Starting).count()
    }

    /// Marks the pods that may go and scales down. Returns `false` if it `may_wait` and another replica's pod would go.
    async fn shrink(
        &mut self,
        entry: &RosterEntry,
        own: Option<&str>,
        may_wait: bool,
    ) -> Result<bool, String> {
        if let Some(pods) = self.pods().await? {
            let owned = self.owned();
            if may_wait && pods.endangers_another(own, &owned) {
                return Ok(false);
            }
            for pod in pods.to_mark(own, &owned) {
                self.set_deletion_cost(&pod.name, Some(MARK)).await?;
            }
        }
        self.include(entry, false).await.map(|()| true)
    }

    /// Whether Kubernetes has acted on a scale-down. If it kept the marked pod, the mark is removed.
    async fn release(&mut self, marked: &str) -> Result<bool, String> {
        let Some(pods) = self.pods().await?.filter(|pods| pods.get(marked).is_some()) else {
            return Ok(true);
        };
        if !pods.fit(self.replicas()) {
            return Ok(false);
        }
        tracing::info!(pod = marked, "Kubernetes kept the drained pod; another replica may adopt it");
        self.set_deletion_cost(marked, None).await.map(|()| true)
    }

    async fn retire_lost_replicas(&mut self) -> Result<(), String> {
        let Some(pods) = self.pods().await? else { return Ok(()) };
        for RosterEntry { placed, pod, .. } in self.entries() {
            let Some(pod) = pod.filter(|_| placed.stage != ReplicaStage::Draining) else { continue };
            // A starting replica may have no URL yet, and a restarting pod may have no address.
            let has_moved = |at| !placed.url.is_empty() && placed.url != pod_url(self.cluster, at);
            if pods.get(&pod).is_none_or(|pod| pod.address.is_some_and(has_moved)) {
                tracing::warn!(replica = %placed.name, pod, "a replica's pod is gone or has moved; replacing it");
                let retire = |entry: &mut RosterEntry| entry.placed.stage = ReplicaStage::Draining;
                self.agent.update_entry(&placed.name, retire).await?;
            }
        }
        Ok(())
    }

    /// Scales the Deployment with or without this entry. Idempotent.
    async fn include(&mut self, entry: &RosterEntry, is_included: bool) -> Result<(), String> {
        self.agent.update_entry(&entry.placed.name, |entry| entry.is_scaled = is_included).await?;
        self.scale().await
    }

    /// Writes the roster's replica count and keeps the selector, if the Deployment exists.
    async fn scale(&mut self) -> Result<(), String> {
        let path =
            format!("/apis/apps/v1/namespaces/{}/deployments/{}/scale", self.cluster.namespace, self.name);
        let scale =
            self.call(Method::PATCH, &path, Some(json!({"spec": {"replicas": self.replicas()}}))).await?;
        let selector = scale
            .and_then(|scale| Some(scale.pointer("/status/selector")?.as_str()?.to_owned()))
            .filter(|selector| !selector.is_empty());
        self.selectors.remove(&self.name);
        self.selectors.extend(selector.map(|selector| (self.name.clone(), selector)));
        Ok(())
    }

    /// `None` if the Deployment does not exist.
    async fn pods(&mut self) -> Result<Option<ActivePods>, String> {
        // Writing the unchanged count returns the selector without the permission to `get` the Deployment.
        if !self.selectors.contains_key(&self.name) {
            self.scale().await?;
        }
        let Some(selector) = self.selectors.get(&self.name) else { return Ok(None) };
        let path = format!(
            "/api/v1/namespaces/{}/pods?labelSelector={}",
            self.cluster.namespace,
            utf8_percent_encode(selector, NON_ALPHANUMERIC)
        );
        let pods = self.call(Method::GET, &path, None).await?.as_ref().and_then(ActivePods::parse);
        pods.map(Some).ok_or_else(|| format!("GET {path}: the response is not a list of pods"))
    }

    async fn set_deletion_cost(&self, pod: &str, cost: Option<&str>) -> Result<(), String> {
        let path = format!("/api/v1/namespaces/{}/pods/{pod}", self.cluster.namespace);
        let patch = json!({"metadata": {"annotations": {DELETION_COST: cost}}});
        self.call(Method::PATCH, &path, Some(patch)).await.map(drop)
    }

    async fn call(&self, method: Method, path: &str, body: Option<Value>) -> Result<Option<Value>, String> {
        let request = Box::pin(self.agent.call_api(&self.cluster.api, method.clone(), path, body));
        let response = self.agent.edge.host.timeout(API_TIMEOUT, request).await;
        response.map_err(|_late| format!("{method} {path}: timed out"))?
    }

    fn entries(&self) -> Vec<RosterEntry> {
        let is_here = |entry: &&RosterEntry| self.agent.deployment_name(self.cluster, entry) == self.name;
        self.agent.reconciler.lock().roster.entries().filter(is_here).cloned().collect()
    }

    fn replicas(&self) -> usize {
        self.entries().iter().filter(|entry| entry.is_scaled).count()
    }

    /// The pods of all replicas, since the selectors of two Deployments may overlap.
    fn owned(&self) -> Vec<String> {
        self.agent.reconciler.lock().roster.entries().filter_map(|entry| entry.pod.clone()).collect()
    }
}

fn pod_url(cluster: &KubernetesConfig, address: IpAddr) -> String {
    format!("http://{}", SocketAddr::new(address, cluster.port))
}
