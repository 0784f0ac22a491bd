//! The `[placement]` table: a region's GPUs and the driver that starts and stops model servers on them.
//!
//! Commands are configured here and not in the mesh's configuration, so that permission to change models does not allow
//! running programs on edges.

use std::path::PathBuf;

use base::template;
use egress::Origin;
use settings::scalar::{FLAG, NAME, PATH, POSITIVE, STRING, Scalar};
use settings::shape::{INTEGER, Shape, TEXT, TEXTS};
use settings::{FieldReader, SettingValue, positive, table, text};
use wire::regions::{AllocationMode, GpuNode};

/// Placeholders allowed in templates.
pub const PLACEHOLDERS: [&str; 12] = [
    "model",
    "version",
    "replica",
    "region",
    "node",
    "gpus",
    "gpu_count",
    "port",
    "upstream_model",
    "gpu_type",
    "memory_gb",
    "gpu_fraction",
];
/// The placeholders that do not depend on a node or a replica, and so can name a Deployment.
const DEPLOYMENT_PLACEHOLDERS: [&str; 7] =
    ["model", "version", "region", "upstream_model", "gpu_type", "gpu_count", "memory_gb"];

/// A region's GPU pool and its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementConfig {
    /// The machines, each with its own name.
    pub nodes: Vec<GpuNode>,
    pub mode: AllocationMode,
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
        /// Command that fails if the server has exited.
        check: Option<Vec<String>>,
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

const POSITIVE_U16: Scalar<u16> = INTEGER.parsed_by(positive);
const TEMPLATE: Scalar<String> = TEXT.parsed_by(templated);

table! {
    pub(super) const PLACEMENT = fn read(fields) -> PlacementConfig;
    /// Memory of each GPU, in GB. Required unless every node has its own.
    gpu_gb: optional(POSITIVE);
    /// GPU machines. A replica never spans machines.
    nodes: custom(Shape::Required(&Shape::List(&Shape::Object(NODE))), nodes(fields, gpu_gb));
    /// Lets small models share a GPU by their memory. Not with `kubernetes`. Default: `true` if `process.start` uses
    /// `gpu_fraction` or `memory_gb`.
    share_gpus: optional(FLAG);
    /// Cost of a GPU here, relative to other regions.
    cost_percent: or(POSITIVE_U16, 100);
    /// Each replica gets the lowest unassigned port from here on.
    first_port: or(POSITIVE_U16, 18_000);
    /// A driver that runs commands.
    process: nested(PROCESS, process);
    /// A driver that scales Deployments.
    kubernetes: nested(KUBERNETES, kubernetes);
    /// A driver that calls your service.
    webhook: nested(API, api);
    {
        let drivers = [process?, kubernetes?.map(PlacementDriver::Kubernetes), webhook?.map(PlacementDriver::Webhook)];
        let given: Vec<_> = drivers.into_iter().flatten().collect();
        let Ok([driver]) = <[_; 1]>::try_from(given) else {
            fields.missing(
                "process",
                "give one of [placement.process], [placement.kubernetes] and [placement.webhook]",
            );
            return None;
        };
        if let (PlacementDriver::Process { url, .. }, Some(nodes)) = (&driver, &nodes) {
            check_url(fields, url, nodes);
        }
        let mode = allocation_mode(fields, &driver, share_gpus?);
    }
    => PlacementConfig {
        nodes: nodes?,
        mode: mode?,
        cost_percent: cost_percent?,
        first_port: first_port?,
        driver,
    }
}

table! {
    const NODE = fn node(fields, default_gb: Option<Option<u32>>) -> GpuNode;
    /// The machine's name.
    name: required(STRING);
    /// The machine's number of GPUs.
    gpus: required(INTEGER.parsed_by(positive::<u8>));
    /// A name for its kind of GPU, such as `h100`, which a model's `gpu_types` can require.
    gpu_type: optional(NAME);
    /// Memory of each of its GPUs, in GB. Default: `gpu_gb`.
    gpu_gb: optional(POSITIVE);
    failing: computed(Some(false));
    {
        let gpu_gb = gpu_gb?.or(default_gb?);
        if gpu_gb.is_none() {
            fields.missing("gpu_gb", "is required, here or in [placement]: the memory of each GPU in GB, such as 80");
        }
    }
}

fn nodes(fields: &mut FieldReader<'_, '_>, default_gb: Option<Option<u32>>) -> Option<Vec<GpuNode>> {
    let listed = fields.mappings("nodes", |fields| node(fields, default_gb))?;
    if listed.is_empty() && default_gb.is_some() {
        fields.missing("nodes", r#"is required, such as [{ name = "gpu-1", gpus = 8 }]"#);
    }
    // A repeated name means the same machine, whose GPUs count once.
    let mut nodes: Vec<GpuNode> = Vec::new();
    for node in listed {
        match nodes.iter_mut().find(|earlier| earlier.name == node.name) {
            None => nodes.push(node),
            Some(earlier) if earlier.gpu_gb == node.gpu_gb && earlier.gpu_type == node.gpu_type => {
                earlier.gpus = earlier.gpus.max(node.gpus);
            }
            Some(_different) => fields.invalid(
                "nodes",
                format!("lists {:?} with two kinds of GPU; give each kind its own name", node.name),
            ),
        }
    }
    Some(nodes)
}

/// GPUs are shared by default only if the start command can limit a server's memory, since most servers take all of it.
fn allocation_mode(
    fields: &mut FieldReader<'_, '_>,
    driver: &PlacementDriver,
    share_gpus: Option<bool>,
) -> Option<AllocationMode> {
    let limits_memory = match driver {
        PlacementDriver::Kubernetes(_) if share_gpus == Some(true) => {
            fields.invalid("share_gpus", "has no effect on Kubernetes, which assigns the GPUs; list each MIG instance or time slice as a GPU");
            return None;
        }
        PlacementDriver::Kubernetes(_) => return Some(AllocationMode::Totals),
        PlacementDriver::Process { start, .. } => start
            .iter()
            .flat_map(|word| template::names(word))
            .any(|name| matches!(name, "gpu_fraction" | "memory_gb")),
        PlacementDriver::Webhook(_) => false,
    };
    Some(if share_gpus.unwrap_or(limits_memory) {
        AllocationMode::SharedGpus
    } else {
        AllocationMode::WholeGpus
    })
}

table! {
    const PROCESS = fn process(fields) -> PlacementDriver;
    /// Command that starts a server and exits without waiting for it to end.
    start: custom(Shape::Required(&TEXTS), command(fields, "start"));
    /// Command that stops a server. It must succeed if the server is not running.
    stop: custom(Shape::Required(&TEXTS), command(fields, "stop"));
    /// Command that fails if the server has exited. It runs every second until the server's port opens. Without it, an
    /// exit before then is noticed only at the start's timeout.
    check: optional_list(TEMPLATE);
    /// Root of the replica's API, without `/v1`.
    url: or(TEMPLATE, "http://127.0.0.1:{{port}}".to_owned());
    { let check = check?.filter(|words| !words.is_empty()); }
    => PlacementDriver::Process { start: start?, stop: stop?, check, url: url? }
}

fn command(fields: &mut FieldReader<'_, '_>, name: &'static str) -> Option<Vec<String>> {
    let words = fields
        .list(name, templated)?
        .filter(|words| words.first().is_some_and(|program| !program.is_empty()));
    if words.is_none() {
        fields.missing(name, "is required: a program and its arguments, as a list");
    }
    words
}

/// Reports a URL template that is invalid with every node's name.
fn check_url(fields: &mut FieldReader<'_, '_>, url: &str, nodes: &[GpuNode]) {
    let errors = nodes.iter().map(|node| {
        let filled = template::fill(url, |name| if name == "node" { node.name.as_str() } else { "1" });
        filled.parse::<Origin>().err()
    });
    if let Some(Some(error)) = errors.reduce(Option::and) {
        fields.invalid("process.url", error.to_string());
    }
}

table! {
    const KUBERNETES = fn kubernetes(fields) -> KubernetesConfig;
    api: flatten(API, api(fields));
    /// Port on which the pods serve.
    port: required(POSITIVE_U16);
    /// Namespace of the Deployments.
    namespace: or(STRING, "default".to_owned());
    /// Name of a Deployment. It is lowercased, and characters other than letters and digits become `-`. The template
    /// can use `model`, `version`, `region`, `upstream_model`, `gpu_type`, `gpu_count` and `memory_gb`.
    deployment: or(TEXT.parsed_by(deployment_name), "{{model}}-{{version}}".to_owned());
}

table! {
    const API = fn api(fields) -> DriverApi;
    /// The webhook, or the API server, such as `https://kubernetes.default.svc`.
    url: required(TEXT.read_by(|value| text(value)?.parse::<Origin>().map_err(|bad| bad.to_string())));
    /// Bearer token, read for each request. A pod's own is `/var/run/secrets/kubernetes.io/serviceaccount/token`.
    token_file: optional(PATH);
    /// PEM file of additional CAs. A cluster's own is `ca.crt` beside that token.
    ca_file "authorities": optional(PATH);
}

fn deployment_name(value: &SettingValue) -> Result<String, String> {
    text(value).and_then(|name| template::check(&name, &DEPLOYMENT_PLACEHOLDERS).map(|()| name))
}

fn templated(value: &SettingValue) -> Result<String, String> {
    let text = text(value)?;
    template::check(&text, &PLACEHOLDERS).map(|()| text)
}
