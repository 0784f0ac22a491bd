//! The edge's configuration file, `edge.toml`.
//!
//! Defines each setting's meaning, unit and default. The whole file is validated before anything is reported, so all
//! errors appear at once, each with its position and a hint. Unknown keys are errors. The node's identity comes from
//! its certificate, and the models and tenants from central.

mod bucket;
mod clients;
pub mod placement;
mod read;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use settings::shape::TEXT;
use settings::{HostPort, SettingError, SettingValue, table, text};
use telemetry::recent::RecentLimits;
use telemetry::record::{RecordSampling, RecordSink};
use wire::catalog::{Limits, Model};

pub use bucket::{BucketConfig, parse_key, signing_key};
pub use clients::{AddressSource, ClientSettings};

/// The default limit of requests in progress, and of streams.
const DEFAULT_CALLS: u32 = 16_384;

/// All errors found in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", settings::list_faults(faults))]
pub struct ConfigError {
    /// Sorted by position; never empty.
    pub faults: Vec<SettingError>,
}

/// The settings of one edge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Directory of the journal, the receipt spool and the last snapshot.
    pub data: PathBuf,
    /// Seed addresses of central nodes, through which the others are discovered; never empty.
    pub central: Vec<HostPort>,
    pub mesh: MeshConfig,
    /// Client listeners; never empty.
    pub ingress: Vec<IngressConfig>,
    pub node_limits: NodeLimits,
    /// The web pages that may call the API.
    pub cors: CorsOrigins,
    /// Uploads, stored files and batches.
    pub files: FilesConfig,
    /// Stored responses of the Responses API.
    pub responses: ResponsesConfig,
    /// The region's bucket for files, batches and stored responses; `None` keeps them at this edge.
    pub bucket: Option<BucketConfig>,
    /// Call records.
    pub record: RecordConfig,
    /// Trace export; `None` disables it.
    pub traces: Option<TracesConfig>,
    /// PEM file of CAs to trust in all outbound TLS but the mesh's, in addition to the public ones and the system's.
    pub upstream_ca_file: Option<PathBuf>,
    /// Directory of `tokenizer.json` files that models name, each `NAME.json`.
    pub tokenizers: PathBuf,
    /// Time that calls in progress have to finish during graceful shutdown.
    pub drain: Duration,
    /// Time that the node keeps serving after a stop signal while it reports that it is not ready.
    pub lame_duck: Duration,
    /// Whether every graceful stop is final, and the edge leaves the registry.
    pub deregister: bool,
    /// Time that a final stop has to reach central. The stop of a removed edge is always final.
    pub deregister_timeout: Duration,
    /// Whether keys with debug permission can see a call's hops, attempts and timings.
    pub debug: bool,
    /// IP geolocation databases; `None` disables geolocation.
    pub geo: Option<Vec<PathBuf>>,
    /// The DNS zone that this node serves; requires `geo`.
    pub dns: Option<zone::config::DnsConfig>,
    /// The addresses at which clients reach this edge, at most one of each family; empty for its mesh address.
    pub public_addresses: Vec<IpAddr>,
    /// Whether the edge opens the DNS and HTTPS ports of the mesh's `dns` object.
    pub managed_dns: bool,
    /// The region's GPUs and their driver; set on at most one edge per region.
    pub placement: Option<placement::PlacementConfig>,
}

/// This node's mesh endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshConfig {
    /// Address to bind.
    pub listen: SocketAddr,
    /// Host and port that other nodes dial; defaults to the bound address. The edge itself resolves a name.
    pub advertise: Option<HostPort>,
    /// Directory of `node.pem`, `node.key` and `ca.pem`.
    pub credentials: PathBuf,
}

/// One client listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressConfig {
    /// Address to bind, for TCP and, with HTTP/3, for UDP.
    pub listen: SocketAddr,
    /// The source of the certificate; `None`: cleartext.
    pub tls: Option<TlsSource>,
    /// Whether HTTP/3 is served too.
    pub http3: bool,
    /// The port advertised in `Alt-Svc`; defaults to the bound port.
    pub public_port: Option<u16>,
    /// The clients that get `/metrics` here, without authentication.
    pub metrics: MetricsAccess,
    /// Whether the listener answers ACME HTTP-01 challenges instead of the API.
    pub challenges_only: bool,
    /// Client certificates and trusted proxies.
    pub clients: ClientSettings,
}

/// The requests to which a listener shows its metrics, which name tenants and their spending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsAccess {
    Off,
    /// Those that show no sign of a proxy or tunnel. A tunnel would otherwise publish a loopback listener.
    Direct,
    On,
}

/// The source of a listener's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TlsSource {
    /// Files that the operator provides.
    Files(TlsFiles),
    /// The certificate of this name that central obtains by ACME.
    Acme(base::Name),
}

impl TlsSource {
    /// The files, unless the certificate comes from central.
    pub const fn files(&self) -> Option<&TlsFiles> {
        match self {
            Self::Files(files) => Some(files),
            Self::Acme(_) => None,
        }
    }
}

/// The files of a listener's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// PEM file of the chain.
    pub certificate: PathBuf,
    /// PEM file of the private key.
    pub key: PathBuf,
}

/// Limits that protect the node from its clients (the `[guard]` table).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLimits {
    /// Rate, concurrency and stream limits over all clients.
    pub limits: Limits,
    /// Concurrent connections over all listeners.
    pub connections: u32,
    /// Calls in progress on one HTTP/2 or HTTP/3 connection.
    pub streams_per_connection: u32,
    /// Bytes of a request's headers.
    pub header_bytes: u32,
    /// Bytes of a request's body.
    pub body_bytes: usize,
    /// Total bytes of buffered request bodies, including peers' calls. Buffered responses have a separate budget of the
    /// same size.
    pub held_bytes: usize,
    /// Total bytes of cached responses.
    pub cache_bytes: usize,
    /// Bytes of one tenant's cached responses.
    pub cache_tenant_bytes: usize,
    /// Timeout for a connection's handshake and for each request's headers.
    pub header_timeout: Duration,
    /// Timeout for receiving a request's body.
    pub body_timeout: Duration,
    /// A client that reads none of its response for this long is disconnected.
    pub stall_timeout: Duration,
    /// Idle time on an event stream after which a keep-alive comment is sent.
    pub keep_alive: Duration,
    /// How long a resumable stream is retained without a reader.
    pub resume_timeout: Duration,
    /// Streams that may wait for a concurrency limit.
    pub queue_depth: u32,
    /// The same, per tenant.
    pub queue_tenant_depth: u32,
    /// Maximum wait of such a stream, unless its model sets one.
    pub queue_timeout: Duration,
}

impl NodeLimits {
    /// The longest that a stream to `model` waits for a concurrency limit.
    pub fn queue_timeout_of(&self, model: Option<&Model>) -> Duration {
        model
            .and_then(|model| model.policy.queue.timeout_ms)
            .map_or(self.queue_timeout, |ms| Duration::from_millis(ms.into()))
    }
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            limits: Limits {
                concurrency: Some(DEFAULT_CALLS),
                streams: Some(DEFAULT_CALLS),
                ..Limits::default()
            },
            connections: 32_768,
            streams_per_connection: 128,
            header_bytes: 32 * 1024,
            body_bytes: 32 * 1024 * 1024,
            held_bytes: egress::EgressOptions::BODY_MEMORY_BYTES,
            cache_bytes: 256 * 1024 * 1024,
            cache_tenant_bytes: 128 * 1024 * 1024,
            header_timeout: Duration::from_secs(30),
            body_timeout: Duration::from_secs(60),
            stall_timeout: Duration::from_secs(60),
            // Proxies and load balancers commonly close connections that are idle for 30 or 60 seconds.
            keep_alive: Duration::from_secs(10),
            resume_timeout: Duration::from_secs(30),
            queue_depth: 1_024,
            queue_tenant_depth: 256,
            queue_timeout: edge_core::retry::MAX_QUEUE_WAIT,
        }
    }
}

/// Limits on the disk space used by clients' uploads, files and batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilesConfig {
    /// Defaults to `files` in the data directory.
    pub directory: Option<PathBuf>,
    /// Bytes of one multipart body.
    pub upload_bytes: usize,
    /// Timeout for receiving one multipart body.
    pub upload_timeout: Duration,
    /// Total bytes of the multipart bodies of calls in progress.
    pub uploading_bytes: usize,
    /// Total bytes of stored files, including batch results.
    pub stored_bytes: usize,
    /// Bytes of stored files per tenant.
    pub tenant_bytes: usize,
    /// UTC hours in which batches may start calls; `None` means all hours.
    pub batch_hours: Option<Vec<u8>>,
    /// Time that a stopping edge has after its drain to hand over files, batches and stored responses.
    pub handover_timeout: Duration,
}

impl Default for FilesConfig {
    fn default() -> Self {
        Self {
            directory: None,
            upload_bytes: 256 << 20,
            upload_timeout: Duration::from_secs(600),
            uploading_bytes: 4 << 30,
            stored_bytes: 8 << 30,
            tenant_bytes: 2 << 30,
            batch_hours: None,
            handover_timeout: Duration::from_secs(30),
        }
    }
}

/// Limits on stored responses, which hold prompts and completions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponsesConfig {
    /// Whether this edge stores responses.
    pub store: bool,
    /// Whether they are also written to the data directory, so that they survive a restart.
    pub persist: bool,
    /// Total bytes of stored responses.
    pub stored_bytes: usize,
    /// Bytes of stored responses per tenant.
    pub tenant_bytes: usize,
    /// Most responses that one request may continue.
    pub chain_length: u32,
    /// Time after its last use at which a response expires.
    pub retention: Duration,
}

impl Default for ResponsesConfig {
    fn default() -> Self {
        Self {
            store: true,
            persist: true,
            stored_bytes: 256 << 30,
            tenant_bytes: 64 << 30,
            chain_length: 2_048,
            // As at OpenAI.
            retention: Duration::from_secs(30 * 86_400),
        }
    }
}

/// Destination and sampling of call records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordConfig {
    pub sink: RecordSink,
    pub sampling: RecordSampling,
    /// Size limit of the failure log in the data directory; 0 disables it.
    pub failure_bytes: usize,
    pub recent: RecentLimits,
}

impl Default for RecordConfig {
    fn default() -> Self {
        Self {
            sink: RecordSink::Off,
            sampling: RecordSampling::default(),
            failure_bytes: 256 << 20,
            recent: RecentLimits::default(),
        }
    }
}

/// Trace export settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracesConfig {
    /// The destination of spans.
    pub collector: settings::CollectorConfig,
    /// Sampling rate, in thousandths, of calls that arrive without a trace context.
    pub sample_per_mille: Option<u16>,
    /// The rate of new traces, per second, above which the sampling rate falls.
    pub max_per_s: Option<u32>,
}

impl Config {
    /// The description of the file's keys.
    pub const FIELDS: &[settings::shape::Field] = read::ROOT;

    /// Parses the text of a configuration file; `name` is used in error messages. Relative paths stay relative to the
    /// working directory.
    ///
    /// # Errors
    /// [`ConfigError`] lists every error.
    pub fn parse(name: &str, text: &str) -> Result<Self, ConfigError> {
        settings::read_toml(name, text, read::root).map_err(|faults| ConfigError { faults })
    }
}

/// The origins whose pages may read responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CorsOrigins {
    /// Every origin.
    #[default]
    Any,
    /// Only these, each as `scheme://host[:port]`.
    Listed(Vec<String>),
}

table! {
    const CORS = fn read_cors(fields) -> CorsOrigins;
    /// Origins whose pages may call the API, such as `"https://app.example"`. `[]` allows none. Default: any origin.
    origins: optional_list(TEXT.parsed_by(origin));
    { let listed = origins?.filter(|listed| listed.iter().all(|origin| origin != "*")); }
    => listed.map_or(CorsOrigins::Any, CorsOrigins::Listed)
}

/// Parses an origin into the form that browsers send: no trailing slash and no default port.
fn origin(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '*', '?', '#', '@', ' ']);
    match given.trim_end_matches('/').split_once("://") {
        None if given == "*" => Ok(given),
        Some((scheme, host)) if !scheme.is_empty() && is_host(host) => {
            let default_port = if scheme == "https" { ":443" } else { ":80" };
            Ok(format!("{scheme}://{}", host.trim_suffix(default_port)))
        }
        _other => Err(format!(
            "{given:?} is not an origin; write a scheme and a host without a path, such as \"https://app.example\""
        )),
    }
}

#[cfg(test)]
mod tests;
