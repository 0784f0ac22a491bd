//! Replicas as pods of a Deployment, by its subresource `scale` (Kubernetes API reference, `autoscaling/v1`).
//!
//! Calls go to a pod's own address and not to a Service, which would hide each pod's cache and queue. The drained pod
//! gets the lowest deletion cost (KEP-2255) before the Deployment shrinks, so that Kubernetes removes that one.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use super::{PlacementAgent, RosterEntry};
use crate::config::placement::KubernetesConfig;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const POD_POLL_INTERVAL: Duration = Duration::from_secs(1);

impl PlacementAgent {
    pub(super) async fn add_pod(
        &self,
        cluster: &KubernetesConfig,
        entry: &RosterEntry,
    ) -> Result<String, String> {
        let scale = self.scale(cluster, entry, true).await?;
        let selector = scale
            .as_ref()
            .and_then(|scale| scale.pointer("/status/selector")?.as_str())
            .filter(|selector| !selector.is_empty());
        let selector = selector.ok_or_else(|| {
            format!(
                "there is no Deployment {}/{}; create it with 0 replicas",
                cluster.namespace,
                self.deployment(cluster, entry)
            )
        })?;
        let path = format!(
            "/api/v1/namespaces/{}/pods?labelSelector={}",
            cluster.namespace,
            utf8_percent_encode(selector, NON_ALPHANUMERIC)
        );
        loop {
            if let Some(address) = self
                .call_api(&cluster.api, Method::GET, &path, None)
                .await?
                .and_then(|pods| self.adopt(&pods, entry))
            {
                return Ok(format!("http://{}", SocketAddr::new(address, cluster.port)));
            }
            self.edge.host.sleep(POD_POLL_INTERVAL).await;
        }
    }

    pub(super) async fn remove_pod(
        &self,
        cluster: &KubernetesConfig,
        entry: &RosterEntry,
    ) -> Result<(), String> {
        let pod = self.roster.lock().get(&entry.placed.name).and_then(|entry| entry.pod.clone());
        if let Some(pod) = pod {
            let (path, patch) = (
                format!("/api/v1/namespaces/{}/pods/{pod}", cluster.namespace),
                json!({"metadata": {"annotations": {DELETION_COST: "-1000"}}}),
            );
            self.call_api(&cluster.api, Method::PATCH, &path, Some(patch)).await?;
        }
        self.scale(cluster, entry, false).await.map(drop)
    }

    /// Scales the Deployment to the roster's pod count, `with` this entry or without it. Idempotent.
    async fn scale(
        &self,
        cluster: &KubernetesConfig,
        entry: &RosterEntry,
        with: bool,
    ) -> Result<Option<Value>, String> {
        self.update_entry(&entry.placed.name, |entry| entry.is_scaled = with).await?;
        let (_turn, deployment) = (self.writing.lock().await, self.deployment(cluster, entry));
        let replicas = self
            .roster
            .lock()
            .entries()
            .filter(|other| other.is_scaled && self.deployment(cluster, other) == deployment)
            .count();
        let path = format!("/apis/apps/v1/namespaces/{}/deployments/{deployment}/scale", cluster.namespace);
        self.call_api(&cluster.api, Method::PATCH, &path, Some(json!({"spec": {"replicas": replicas}}))).await
    }

    /// Claims a pod that is ready, is not terminating and belongs to no other replica.
    fn adopt(&self, pods: &Value, entry: &RosterEntry) -> Option<IpAddr> {
        let mut roster = self.roster.lock();
        let (name, address) = pods
            .get("items")?
            .as_array()?
            .iter()
            .filter_map(ready_pod)
            .find(|(name, _)| roster.entries().all(|other| other.pod.as_deref() != Some(name)))?;
        roster.get(&entry.placed.name)?.pod = Some(name.to_owned());
        Some(address)
    }

    fn deployment(&self, cluster: &KubernetesConfig, entry: &RosterEntry) -> String {
        self.fill(&cluster.deployment, entry)
            .to_lowercase()
            .replace(|one: char| !one.is_ascii_alphanumeric(), "-")
    }
}

fn ready_pod(pod: &Value) -> Option<(&str, IpAddr)> {
    let (metadata, status) = (pod.get("metadata")?, pod.get("status")?);
    let field_is =
        |condition: &Value, field, word: &str| condition.get(field).is_some_and(|value| value == word);
    let is_ready = status
        .get("conditions")?
        .as_array()?
        .iter()
        .any(|condition| field_is(condition, "type", "Ready") && field_is(condition, "status", "True"));
    let is_terminating = metadata.get("deletionTimestamp").is_some()
        || metadata.get("annotations").is_some_and(|notes| field_is(notes, DELETION_COST, "-1000"));
    (is_ready && !is_terminating)
        .then_some((metadata.get("name")?.as_str()?, status.get("podIP")?.as_str()?.parse().ok()?))
}
