//! An edge's configuration file, `edge.toml`, as usable values.
//!
//! Decided here: what each setting means, its unit and its default. The whole file is read before anything is
//! reported, so that every mistake shows at once, each with its place and how to mend it; an unknown key is a mistake.
//! Who the node is stands in its certificate, never here; what the mesh serves comes from central.

pub mod placement;
mod read;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use settings::{HostPort, SettingError};
use telemetry::record::{RecordSampling, RecordSink};
use wire::catalog::Limits;

/// Everything wrong with a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", settings::list_faults(faults))]
pub struct ConfigError {
    /// In order of their places; never empty.
    pub faults: Vec<SettingError>,
}

/// Everything an edge is told by its operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// Where the journal, the receipt spool and the last snapshot are kept.
    pub data: PathBuf,
    /// Mesh endpoints of central nodes to find the others by; never empty.
    pub central: Vec<HostPort>,
    /// This node's end of the mesh.
    pub mesh: MeshConfig,
    /// Where callers reach this node; never empty.
    pub ingress: Vec<IngressConfig>,
    /// What protects this node from its callers.
    pub node_limits: NodeLimits,
    /// Uploads, stored files and batches.
    pub files: FilesConfig,
    /// Call records.
    pub record: RecordConfig,
    /// Traces; `None`: not sent.
    pub traces: Option<TracesConfig>,
    /// PEM file of authorities to trust, besides the public ones, among model servers that speak TLS.
    pub upstream_ca_file: Option<PathBuf>,
    /// Directory of `tokenizer.json` files that models name, each `NAME.json`.
    pub tokenizers: PathBuf,
    /// How long calls in progress may take to end once the node was asked to stop.
    pub drain: Duration,
    /// How long it serves on after it was asked to stop, while it says that it is not ready.
    pub lame_duck: Duration,
    /// Whether keys that may debug are told a call's hops, attempts and timings.
    pub debug: bool,
    /// Databases of where addresses are; `None`: the node does not know.
    pub geo: Option<Vec<PathBuf>>,
    /// The zone that it is a name server of; only with `geo`.
    pub dns: Option<zone::config::DnsConfig>,
    /// The region's GPUs and their driver; one edge of a region has them at most.
    pub placement: Option<placement::PlacementConfig>,
}

/// This node's end of the mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MeshConfig {
    /// Address to bind.
    pub listen: SocketAddr,
    /// Address that other nodes reach it at; `None`: the one bound.
    pub advertise: Option<SocketAddr>,
    /// Directory of `node.pem`, `node.key` and `ca.pem`.
    pub credentials: PathBuf,
}

/// One address for callers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IngressConfig {
    /// Address to bind, for TCP and, with HTTP/3, for UDP.
    pub listen: SocketAddr,
    /// Certificate chain and key; `None`: cleartext.
    pub tls: Option<TlsFiles>,
    /// Whether HTTP/3 is served too.
    pub http3: bool,
    /// The port that callers see, for `Alt-Svc`; `None`: the one bound.
    pub public_port: Option<u16>,
    /// Whether `/metrics` is served here, to anybody who reaches the address; by default only where that is loopback.
    pub metrics: bool,
}

/// A listener's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// PEM file of the chain.
    pub certificate: PathBuf,
    /// PEM file of the private key.
    pub key: PathBuf,
}

/// What protects the node from its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLimits {
    /// Rates, calls and streams in progress, of all callers together.
    pub limits: Limits,
    /// Connections at once, on all listeners together.
    pub connections: u32,
    /// Calls in progress on one HTTP/2 or HTTP/3 connection.
    pub streams_per_connection: u32,
    /// Bytes of a request's headers.
    pub header_bytes: u32,
    /// Bytes of a request's body.
    pub body_bytes: usize,
    /// Bytes of all bodies held at once, peers' calls included; as many again of whole answers.
    pub held_bytes: usize,
    /// Until a connection's handshake is done, its first and each further request's headers are here.
    pub header_timeout: Duration,
    /// Until a request's body is here.
    pub body_timeout: Duration,
    /// A caller that reads nothing of its answer for so long is gone.
    pub stall_timeout: Duration,
    /// Silence on an event stream after which a comment keeps it alive.
    pub keep_alive: Duration,
    /// How long a resumable stream is kept without a reader.
    pub resume_timeout: Duration,
}

impl Default for NodeLimits {
    fn default() -> Self {
        Self {
            limits: Limits { concurrency: Some(8_192), streams: Some(8_192), ..Limits::default() },
            connections: 16_384,
            streams_per_connection: 128,
            header_bytes: 32 * 1024,
            body_bytes: 32 * 1024 * 1024,
            held_bytes: 1024 * 1024 * 1024,
            header_timeout: Duration::from_secs(30),
            body_timeout: Duration::from_secs(60),
            stall_timeout: Duration::from_secs(60),
            // Proxies and balancers commonly cut what is silent for 30 or 60 seconds.
            keep_alive: Duration::from_secs(10),
            resume_timeout: Duration::from_secs(30),
        }
    }
}

/// What callers may put on the node's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilesConfig {
    /// Where; `None`: `files` in the data directory.
    pub directory: Option<PathBuf>,
    /// Bytes of one multipart body.
    pub upload_bytes: usize,
    /// Until such a body is here.
    pub upload_timeout: Duration,
    /// Bytes of all those whose calls are in progress.
    pub uploading_bytes: usize,
    /// Bytes of all stored files, results of batches included.
    pub stored_bytes: usize,
    /// The same, of one tenant.
    pub tenant_bytes: usize,
    /// The hours of the day, in UTC, in which batches begin calls; `None`: all.
    pub batch_hours: Option<Vec<u8>>,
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
        }
    }
}

/// Call records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordConfig {
    /// Where they go.
    pub sink: RecordSink,
    /// Which are kept.
    pub sampling: RecordSampling,
}

/// Traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TracesConfig {
    /// Root of an OTLP/HTTP collector.
    pub endpoint: String,
    /// Of a thousand calls that bring no trace of their own, how many are traced.
    pub sample_per_mille: u16,
}

impl Config {
    /// Reads the text of a configuration file; `name` is the file's name for messages. Relative paths stay relative
    /// to the process's directory.
    ///
    /// # Errors
    /// [`ConfigError`] lists every fault.
    pub fn parse(name: &str, text: &str) -> Result<Self, ConfigError> {
        read::config(name, text)
    }
}

#[cfg(test)]
mod tests;
