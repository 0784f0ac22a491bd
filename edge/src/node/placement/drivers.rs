//! Starts and stops one replica through a program, a webhook or Kubernetes. Error messages are for operators, and
//! contain no commands or tokens.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use base::{Mono, template};
use bytes::Bytes;
use edge_front::config::placement::{DriverApi, KubernetesConfig, PLACEHOLDERS, PlacementDriver};
use egress::{HttpClient, Origin, UpstreamTls};
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request};
use runtime::Host;
use serde_json::{Value, json};
use telemetry::redact::redact;

use super::liveness::PortState;
use super::{PlacementAgent, RosterEntry};

/// Enough for a list of several hundred pods.
const MAX_RESPONSE_BYTES: usize = 16 << 20;
/// A webhook may answer `/start` only when its server runs, so each caller sets a shorter limit of its own.
const MAX_WAIT: Duration = Duration::from_secs(86_400);
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest `gpu_fraction`, in ten-thousandths. A server needs some memory beyond the limit that it is given.
const MAX_GPU_FRACTION: u64 = 9_000;

/// The TLS roots for a driver's service.
pub(super) async fn tls_config(host: &Host, driver: &PlacementDriver) -> Result<UpstreamTls, String> {
    let file = match driver {
        PlacementDriver::Kubernetes(KubernetesConfig { api, .. }) | PlacementDriver::Webhook(api) => {
            api.ca_file.as_deref()
        }
        PlacementDriver::Process { .. } => None,
    };
    UpstreamTls::load(host, file).await
}

impl PlacementAgent {
    /// Starts a replica, unless an earlier run of the edge has, and returns its base URL, which may not respond yet.
    /// `None` if that run was interrupted and left no server that can be found. The wait for a pod extends `deadline`.
    pub(super) async fn launch(
        &self,
        entry: &RosterEntry,
        is_resumed: bool,
        deadline: &mut Mono,
    ) -> Result<Option<String>, String> {
        if !entry.placed.url.is_empty() {
            return Ok(Some(entry.placed.url.clone()));
        }
        let host = &self.edge.host;
        let timeout = deadline.since(host.now());
        match &self.config.driver {
            PlacementDriver::Kubernetes(cluster) => self.add_pod(cluster, entry, deadline).await.map(Some),
            PlacementDriver::Process { url, .. } if is_resumed => Ok(self.find_server(entry, url).await),
            PlacementDriver::Process { start, url, .. } => {
                let started = host.timeout(timeout, self.command(start, entry)).await;
                started
                    .map_err(|_late| "timed out: a start command must end, and leave the server running")??;
                Ok(Some(self.fill(url, entry)))
            }
            // A second `/start` might start a second server.
            PlacementDriver::Webhook(_) if is_resumed => Ok(None),
            PlacementDriver::Webhook(api) => {
                let call = Box::pin(self.call_api(
                    api,
                    Method::POST,
                    "/start",
                    Some(json!(self.placeholders(entry))),
                ));
                let response =
                    host.timeout(timeout, call).await.map_err(|_late| "POST /start: timed out")??;
                let url = response.as_ref().and_then(|response| response.get("url")?.as_str());
                Ok(Some(url.ok_or("the webhook's /start response has no `url`")?.to_owned()))
            }
        }
    }

    /// The URL of a server that has outlived its interrupted start command.
    async fn find_server(&self, entry: &RosterEntry, url: &str) -> Option<String> {
        let url = self.fill(url, entry);
        let origin: Origin = url.parse().ok()?;
        let is_running = match self.is_running(entry).await {
            Some(is_running) => is_running,
            None => self.port_state(&origin).await == PortState::Open,
        };
        is_running.then_some(url)
    }

    /// The verdict of the `check` command; `None` if there is none, or it did not run to its end.
    pub(super) async fn is_running(&self, entry: &RosterEntry) -> Option<bool> {
        let PlacementDriver::Process { check: Some(check), .. } = &self.config.driver else { return None };
        let args: Vec<_> = check.iter().map(|arg| self.fill(arg, entry)).collect();
        match self.edge.host.timeout(CHECK_TIMEOUT, runtime::run_program(&args)).await.ok()? {
            Ok(()) => Some(true),
            Err(exit) if exit.kind() == io::ErrorKind::Other => Some(false),
            Err(error) => {
                self.show_obstacle(entry, &format!("the `check` command cannot be run: {error}"));
                None
            }
        }
    }

    /// Stops a replica, which may never have started.
    pub(super) async fn stop(&self, entry: &RosterEntry) -> Result<(), String> {
        match &self.config.driver {
            PlacementDriver::Process { stop, .. } => self.command(stop, entry).await,
            PlacementDriver::Kubernetes(cluster) => self.remove_pod(cluster, entry).await,
            PlacementDriver::Webhook(api) => self
                .call_api(api, Method::POST, "/stop", Some(json!(self.placeholders(entry))))
                .await
                .map(drop),
        }
    }

    async fn command(&self, args: &[String], entry: &RosterEntry) -> Result<(), String> {
        let args: Vec<_> = args.iter().map(|arg| self.fill(arg, entry)).collect();
        runtime::run_program(&args).await.map_err(|error| {
            format!("the command failed ({error}); its output is in the log of {}", self.edge.node.name)
        })
    }

    fn placeholders(&self, entry: &RosterEntry) -> BTreeMap<&'static str, String> {
        let RosterEntry { placed, node, gpus, port, .. } = entry;
        let numbers = gpus.iter().map(u8::to_string).collect::<Vec<_>>().join(",");
        let machine = self.config.nodes.iter().find(|machine| machine.name == *node);
        let gpu_type = machine.and_then(|machine| machine.gpu_type.as_ref()).map_or("", |name| name.as_str());
        let gpu_gb = machine.map_or(0, |machine| machine.gpu_gb);
        let memory_gb = entry.shared_gb.unwrap_or(gpu_gb);
        let upstream_model =
            entry.upstream_model.clone().unwrap_or_else(|| self.upstream_model(&placed.model));
        let values: [&dyn ToString; PLACEHOLDERS.len()] = [
            &placed.model,
            &placed.version,
            &placed.name,
            &self.edge.node.region,
            node,
            &numbers,
            &gpus.len(),
            port,
            &upstream_model,
            &gpu_type,
            &memory_gb,
            &gpu_fraction(memory_gb, gpu_gb),
        ];
        PLACEHOLDERS.into_iter().zip(values.map(ToString::to_string)).collect()
    }

    pub(super) fn fill(&self, text: &str, entry: &RosterEntry) -> String {
        let placeholders = self.placeholders(entry);
        template::fill(text, |name| placeholders.get(name).map_or("", String::as_str))
    }

    /// Sends one request to a driver's API; `None` for a 404.
    pub(super) async fn call_api(
        &self,
        api: &DriverApi,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Option<Value>, String> {
        let failed = |why: &dyn std::fmt::Display| format!("{method} {path}: {why}");
        let media_type =
            if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let mut request = Request::builder().method(&method).uri(path).header(CONTENT_TYPE, media_type);
        if let Some(file) = &api.token_file {
            let token = egress::secret_file::read(&self.edge.host, file).await?;
            request = request.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request
            .body(body.map_or_else(Bytes::new, |body| body.to_string().into()))
            .map_err(|error| failed(&error))?;
        let call = HttpClient::new(&self.edge.host, Some(self.tls.clone()))
            .direct_if_internal()
            .request(&api.url, request);
        let response = call
            .timeout(MAX_WAIT)
            .max_bytes(MAX_RESPONSE_BYTES)
            .send()
            .await
            .map_err(|error| failed(&error))?;
        match response.status().as_u16() {
            200..300 => Ok(Some(serde_json::from_slice(response.body()).unwrap_or_default())),
            404 => Ok(None),
            status => {
                Err(failed(&format!("{status} {}", redact(&String::from_utf8_lossy(response.body()), 300))))
            }
        }
    }
}

/// A replica's part of each of its GPUs. It is rounded down, so that the parts of one GPU never exceed it.
fn gpu_fraction(memory_gb: u32, gpu_gb: u32) -> String {
    let fraction = (u64::from(memory_gb) * 10_000 / u64::from(gpu_gb.max(1))).clamp(1, MAX_GPU_FRACTION);
    format!("0.{fraction:04}").trim_end_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gpu_fraction_is_rounded_down_and_never_the_whole_gpu() {
        let fractions = [(1, 80), (20, 80), (16, 24), (80, 80)].map(|(part, all)| gpu_fraction(part, all));
        assert_eq!(fractions, ["0.0125", "0.25", "0.6666", "0.9"]);
    }
}
