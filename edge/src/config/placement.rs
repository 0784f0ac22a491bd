//! The `[placement]` table: a region's GPUs and the driver that starts and stops model servers on them.
//!
//! Commands are configured here and not in the mesh's configuration, so that permission to change models does not allow
//! running programs on edges.

use std::path::PathBuf;

use base::template;
use egress::Origin;
use settings::{FieldReader, SettingValue, path, positive, text};

/// Placeholders allowed in templates.
pub(crate) const PLACEHOLDERS: [&str; 8] =
    ["model", "version", "replica", "region", "node", "gpus", "gpu_count", "port"];

/// A region's GPU pool and its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementConfig {
    /// Each machine's name and its GPUs.
    pub nodes: Vec<(String, u8)>,
    /// Memory of each GPU, in GB.
    pub gpu_gb: u32,
    /// GPU cost in this region, as a percentage of the standard cost.
    pub cost_percent: u16,
    /// Each replica gets the lowest unused port from this one up.
    pub first_port: u16,
    pub driver: PlacementDriver,
}

/// The mechanism that starts and stops replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementDriver {
    /// Programs on this machine.
    Process {
        /// Command that starts a server and exits without waiting for it.
        start: Vec<String>,
        /// Command that stops the server; must also succeed if it is not running.
        stop: Vec<String>,
        /// Template of the server's base URL.
        url: String,
    },
    /// Kubernetes Deployments.
    Kubernetes(KubernetesConfig),
    /// An external service.
    Webhook(DriverApi),
}

/// The Kubernetes cluster whose pods are replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KubernetesConfig {
    /// The cluster's API server.
    pub api: DriverApi,
    /// Namespace of the Deployments.
    pub namespace: String,
    /// Template of a Deployment's name.
    pub deployment: String,
    /// Port on which the pods serve.
    pub port: u16,
}

/// A JSON-over-HTTP service that a driver calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DriverApi {
    /// Base URL.
    pub url: Origin,
    /// File of a bearer token; read for each request, since such tokens are rotated.
    pub token_file: Option<PathBuf>,
    /// PEM file of CAs to trust in addition to the public ones.
    pub ca_file: Option<PathBuf>,
}

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<PlacementConfig> {
    let nodes =
        fields.mappings("nodes", |node| node.required("name", text).zip(node.required("gpus", positive)));
    if nodes.as_ref().is_some_and(Vec::is_empty) {
        fields.missing("nodes", r#"is required, such as [{ name = "gpu-1", gpus = 8 }]"#);
    }
    let gpu_gb = fields.required("gpu_gb", positive);
    let cost_percent = fields.or("cost_percent", positive, 100);
    let first_port = fields.or("first_port", positive, 18_000);
    let drivers = [
        fields.mapping("process", process),
        fields.mapping("kubernetes", kubernetes),
        fields.mapping("webhook", webhook),
    ];
    let given: Vec<_> = drivers.into_iter().collect::<Option<Vec<_>>>()?.into_iter().flatten().collect();
    let Ok([driver]) = <[_; 1]>::try_from(given) else {
        fields.missing(
            "process",
            "give one of [placement.process], [placement.kubernetes] and [placement.webhook]",
        );
        return None;
    };
    Some(PlacementConfig {
        nodes: nodes?,
        gpu_gb: gpu_gb?,
        cost_percent: cost_percent?,
        first_port: first_port?,
        driver,
    })
}

fn process(fields: &mut FieldReader<'_, '_>) -> Option<PlacementDriver> {
    let [start, stop] = ["start", "stop"].map(|name| {
        let words = fields.list(name, templated)?.filter(|words| !words.is_empty());
        if words.is_none() {
            fields.missing(name, "is required: a program and its arguments, as a list");
        }
        words
    });
    let url = fields.or("url", templated, "http://127.0.0.1:{{port}}".to_owned());
    Some(PlacementDriver::Process { start: start?, stop: stop?, url: url? })
}

fn kubernetes(fields: &mut FieldReader<'_, '_>) -> Option<PlacementDriver> {
    let api = api(fields);
    let port = fields.required("port", positive);
    let namespace = fields.or("namespace", text, "default".to_owned());
    let named = |value: &SettingValue| {
        text(value).and_then(|name| template::check(&name, &["model", "version", "region"]).map(|()| name))
    };
    let deployment = fields.or("deployment", named, "{{model}}-{{version}}".to_owned());
    Some(PlacementDriver::Kubernetes(KubernetesConfig {
        api: api?,
        namespace: namespace?,
        deployment: deployment?,
        port: port?,
    }))
}

fn webhook(fields: &mut FieldReader<'_, '_>) -> Option<PlacementDriver> {
    api(fields).map(PlacementDriver::Webhook)
}

fn api(fields: &mut FieldReader<'_, '_>) -> Option<DriverApi> {
    let url = fields.required("url", |value| text(value)?.parse::<Origin>().map_err(|bad| bad.to_string()));
    let token_file = fields.optional("token_file", path);
    let authorities = fields.optional("authorities", path);
    Some(DriverApi { url: url?, token_file: token_file?, ca_file: authorities? })
}

fn templated(value: &SettingValue) -> Result<String, String> {
    let text = text(value)?;
    template::check(&text, &PLACEHOLDERS).map(|()| text)
}
