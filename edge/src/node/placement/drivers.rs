//! What starts and stops one replica: a program, a webhook, or a cluster. Errors are words for operators, without commands or tokens.

use std::collections::BTreeMap;

use base::template;
use bytes::Bytes;
use egress::Tls;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request};
use runtime::Host;
use serde_json::{Value, json};
use telemetry::redact::redact;

use super::{Agent, Entry};
use crate::config::placement::{Api, Cluster, Driver, PLACEHOLDERS};

/// Longest answer, in bytes: a list of some hundred pods.
const LONGEST: usize = 16 << 20;

/// Whom a driver's service may be certified by.
pub(super) async fn trust(host: &Host, driver: &Driver) -> Result<Tls, String> {
    let file = match driver {
        Driver::Kubernetes(Cluster { api, .. }) | Driver::Webhook(api) => api.authorities.as_ref(),
        Driver::Process { .. } => None,
    };
    let Some(file) = file else { return Tls::public().map_err(|bad| bad.to_string()) };
    let pem = host.disk().read(file).await.map_err(|error| format!("{}: {error}", file.display()))?;
    Tls::with_authorities(&pem).map_err(|bad| format!("{}: {bad}", file.display()))
}

impl Agent {
    /// Has a replica started, and gives the root of its API, where it need not answer yet.
    pub(super) async fn launch(&self, entry: &Entry) -> Result<String, String> {
        match &self.config.driver {
            Driver::Process { start, url, .. } => {
                self.command(start, entry).await.map(|()| self.fill(url, entry))
            }
            Driver::Kubernetes(cluster) => self.add_pod(cluster, entry).await,
            Driver::Webhook(api) => {
                let answer = self.ask(api, Method::POST, "/start", Some(json!(self.facts(entry)))).await?;
                let url = answer.as_ref().and_then(|answer| answer.get("url")?.as_str());
                Ok(url.ok_or("the webhook's /start answered no `url`")?.to_owned())
            }
        }
    }

    /// Has a replica stopped, which may never have started.
    pub(super) async fn stop(&self, entry: &Entry) -> Result<(), String> {
        match &self.config.driver {
            Driver::Process { stop, .. } => self.command(stop, entry).await,
            Driver::Kubernetes(cluster) => self.remove_pod(cluster, entry).await,
            Driver::Webhook(api) => {
                self.ask(api, Method::POST, "/stop", Some(json!(self.facts(entry)))).await.map(drop)
            }
        }
    }

    async fn command(&self, words: &[String], entry: &Entry) -> Result<(), String> {
        let words: Vec<_> = words.iter().map(|word| self.fill(word, entry)).collect();
        runtime::run_program(&words).await.map_err(|error| {
            format!("the command failed ({error}); its output is in the log of {}", self.edge.node)
        })
    }

    fn facts(&self, Entry { placed, node, gpus, port, .. }: &Entry) -> BTreeMap<&'static str, String> {
        let numbers = gpus.iter().map(u8::to_string).collect::<Vec<_>>().join(",");
        let values: [&dyn ToString; 8] = [
            &placed.model,
            &placed.version,
            &placed.name,
            &self.edge.region,
            node,
            &numbers,
            &gpus.len(),
            port,
        ];
        PLACEHOLDERS.into_iter().zip(values.map(ToString::to_string)).collect()
    }

    pub(super) fn fill(&self, text: &str, entry: &Entry) -> String {
        let facts = self.facts(entry);
        template::fill(text, |name| facts.get(name).map_or("", String::as_str))
    }

    /// One request; `None`: there is no such thing.
    pub(super) async fn ask(
        &self,
        api: &Api,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Option<Value>, String> {
        let failed = |why: &dyn std::fmt::Display| format!("{method} {path}: {why}");
        let media_type =
            if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
        let mut request = Request::builder().method(&method).uri(path).header(CONTENT_TYPE, media_type);
        if let Some(file) = &api.token_file {
            let token = self
                .edge
                .host
                .disk()
                .read(file)
                .await
                .map_err(|error| format!("{}: {error}", file.display()))?;
            request = request.header(AUTHORIZATION, [b"Bearer ", token.trim_ascii()].concat());
        }
        let request = request
            .body(body.map_or_else(Bytes::new, |body| body.to_string().into()))
            .map_err(|error| failed(&error))?;
        let answer = egress::fetch(&self.edge.host, Some(&self.tls), &api.url, request, LONGEST)
            .await
            .map_err(|error| failed(&error))?;
        match answer.status().as_u16() {
            200..300 => Ok(Some(serde_json::from_slice(answer.body()).unwrap_or_default())),
            404 => Ok(None),
            status => {
                Err(failed(&format!("{status} {}", redact(&String::from_utf8_lossy(answer.body()), 300))))
            }
        }
    }
}
