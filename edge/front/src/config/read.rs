//! Declares the tables of `edge.toml`.

use std::time::Duration;

use settings::scalar::{ADDRESS, FLAG, HOST_PORT, NAME, PATH, Scalar};
use settings::shape::{INTEGER, Shape, TEXTS};
use settings::{FieldReader, SettingValue, ValueParser, host_port, range, table, whole};
use telemetry::recent::RecentLimits;
use telemetry::record::{RecordSampling, RecordSink};
use wire::catalog::Limits;

use super::{
    Config, DEFAULT_CALLS, FilesConfig, IngressConfig, MeshConfig, MetricsAccess, NodeLimits, RecordConfig,
    ResponsesConfig, TlsFiles, TlsSource, TracesConfig,
};

/// Long enough for most streams. The chart and the systemd units wait longer than this.
const DEFAULT_DRAIN: Duration = Duration::from_secs(120);

/// Long enough for an election and a restart of central.
const DEFAULT_DEREGISTER_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of record files retained, of 64 MiB each.
const DEFAULT_RECORD_FILES: u32 = 16;

/// A duration in milliseconds, from `min` to `max`.
macro_rules! millis {
    ($min:literal, $max:literal) => {
        Scalar {
            shape: Shape::Range(&INTEGER, &$min, &$max),
            parse: |value| ranged(value, $min, $max).map(Duration::from_millis),
            export: |time: &Duration| time.as_millis().to_string().into(),
        }
    };
}

const MILLIS: Scalar<Duration> = millis!(1, 86_400_000);
const RETENTION: Scalar<Duration> = INTEGER.shown_by(
    |value| ranged(value, 1, 365 * 86_400).map(Duration::from_secs),
    |time| format!("{} ({} days)", time.as_secs(), time.as_secs() / 86_400).into(),
);
const DEPTH: Scalar<u32> = range!(u32, 0, 100_000, ranged);
const PER_MILLE: Scalar<u16> = range!(u16, 0, 1_000, ranged);
const COUNT: Scalar<u32> = INTEGER.parsed_by(|value| ranged(value, 1, 1_000_000_000));
const TOKENS: Scalar<u64> = INTEGER.parsed_by(|value| ranged(value, 1, 1_000_000_000_000_000));
/// HTTP/1.1 needs a buffer of 8 KiB; no legitimate request has more than 1 MiB of headers.
const HEADER_BYTES: Scalar<u32> = INTEGER.parsed_by(|value| ranged(value, 8 << 10, 1 << 20));
/// Bodies are held in memory.
const BODY_BYTES: Scalar<usize> = size(|value| ranged(value, 1 << 10, 1 << 30));
/// A limit above 1 TiB would limit nothing.
pub(super) const BYTES: Scalar<usize> = size(|value| ranged(value, 2 << 10, 1 << 40));
/// A search reads every record.
const RECENT_BYTES: Scalar<usize> = size(|value| zero_or_mib(value, 256));
/// A look-up may read the whole log.
const FAILURE_BYTES: Scalar<usize> = size(|value| zero_or_mib(value, 1_024));

table! {
    pub(super) const ROOT = fn root(fields) -> Config;
    /// Directory for the journal, the receipt spool and the last configuration.
    data: required(PATH);
    /// Mesh addresses of central nodes, as `host:port`. One that has a majority is enough to discover the rest. Host names
    /// are resolved at each dial.
    central: custom(Shape::Required(&TEXTS), fields.list("central", host_port));
    {
        let hint = "add a list of addresses, such as [\"10.0.0.1:7400\"] or [\"central-eu.example:7400\"]";
        let central = require(fields, "central", central, hint);
        if central.as_ref().is_some_and(Vec::is_empty) {
            fields.invalid("central", "may not be empty; name at least one central node");
        }
    }
    /// The connections between nodes.
    mesh: custom(Shape::Required(&Shape::Object(MESH)), fields.mapping("mesh", mesh));
    /// Listeners for clients.
    ingress: custom(Shape::Required(&Shape::List(&Shape::Object(INGRESS))), fields.mappings("ingress", ingress));
    {
        let mesh = require(fields, "mesh", mesh, "add a table with `listen` and `credentials`");
        if ingress.as_ref().is_some_and(Vec::is_empty) {
            fields.missing("ingress", "is required; add a table [[ingress]] with `listen = \"0.0.0.0:8443\"`");
        }
    }
    /// Node limits.
    guard: nested(GUARD, guard);
    /// Calls from web pages.
    cors: nested(super::CORS, super::read_cors);
    /// Uploads and stored files.
    files: nested(FILES, files);
    /// Stored responses.
    responses: nested(RESPONSES, responses);
    /// The region's S3-compatible bucket for files, batches and stored responses. Default: none.
    bucket: nested(super::bucket::BUCKET, super::bucket::read);
    /// Access log, failure log and recent requests.
    record: nested(RECORD, record);
    /// OpenTelemetry tracing. Default: off, unless `OTEL_EXPORTER_OTLP_ENDPOINT` is set.
    traces: nested(TRACES, traces);
    /// PEM file of CAs to trust in all outbound TLS but the mesh's, in addition to the public ones and the system's.
    authorities "upstream_authorities": optional(PATH);
    /// Directory of tokenizer files. Default: `tokenizers` in `data`.
    tokenizers: optional(PATH);
    /// Graceful shutdown: time for requests in progress to finish.
    drain "drain_ms": or(MILLIS, DEFAULT_DRAIN);
    /// Time to keep serving after SIGTERM while `/readyz` fails, before the drain starts.
    lame_duck "lame_duck_ms": or(millis!(0, 3_600_000), Duration::ZERO);
    /// Whether every graceful stop is final: the edge settles with central and leaves the registry.
    deregister: or(FLAG, false);
    /// Time that a final stop, or that of a removed edge, keeps trying to reach central.
    deregister_timeout "deregister_timeout_ms": or(MILLIS, DEFAULT_DEREGISTER_TIMEOUT);
    /// Whether keys with `debug: true` can get the routing decision, attempts and timings.
    debug: or(FLAG, true);
    /// Geolocation of clients. Default: off.
    geo: nested(zone::config::GEO, zone::config::databases);
    /// GeoDNS. Requires `geo`. Default: off.
    dns: nested(zone::config::DNS, zone::config::dns);
    {
        if geo == Some(None) && dns != Some(None) {
            fields.invalid("dns", "needs geolocation; add a table [geo] with `databases = [\"city.mmdb\"]`");
        }
    }
    /// The IPv4 and IPv6 address that GeoDNS gives to clients. Default: the mesh address.
    public_addresses: custom(TEXTS, zone::config::public_addresses(fields));
    /// Whether the edge opens the DNS and HTTPS ports of the mesh's `dns` object, as `serve` does.
    managed_dns: or(FLAG, false);
    /// GPU placement. Default: off.
    placement: nested(super::placement::PLACEMENT, super::placement::read);
    { let data = data?; }
    => Config {
        tokenizers: tokenizers?.unwrap_or_else(|| data.join("tokenizers")),
        data,
        central: central?,
        mesh: mesh?,
        ingress: ingress?,
        node_limits: guard?.unwrap_or_default(),
        cors: cors?.unwrap_or_default(),
        files: files?.unwrap_or_default(),
        responses: responses?.unwrap_or_default(),
        bucket: bucket?,
        record: record?.unwrap_or_default(),
        traces: traces?,
        upstream_ca_file: authorities?,
        drain: drain?,
        lame_duck: lame_duck?,
        deregister: deregister?,
        deregister_timeout: deregister_timeout?,
        debug: debug?,
        geo: geo?,
        dns: dns?,
        public_addresses: public_addresses?,
        managed_dns: managed_dns?,
        placement: placement?,
    }
}

/// Reports an error if a field that was parsed as optional is absent.
fn require<T>(
    fields: &mut FieldReader<'_, '_>,
    name: &str,
    read: Option<Option<T>>,
    hint: &str,
) -> Option<T> {
    if let Some(None) = read {
        fields.missing(name, format!("is required; {hint}"));
    }
    read?
}

table! {
    const MESH = fn mesh(fields) -> MeshConfig;
    /// UDP address for QUIC with mTLS between nodes.
    listen: required(ADDRESS);
    /// Address at which other nodes reach this one. Required when `listen` is `0.0.0.0` or `::`. Default:
    /// `mesh.listen`.
    advertise: optional(HOST_PORT);
    /// Directory with `node.pem`, `node.key` and `ca.pem`.
    credentials: required(PATH);
    {
        if advertise == Some(None) && listen.is_some_and(|at| at.ip().is_unspecified()) {
            fields.missing(
                "advertise",
                "is required: other nodes cannot reach an unspecified address; add the one they reach this node at",
            );
        }
    }
}

table! {
    const INGRESS = fn ingress(fields) -> IngressConfig;
    /// Address for clients.
    listen: required(ADDRESS);
    /// Enables TLS. Without it, the listener serves cleartext HTTP/1.1 and h2c.
    tls: nested(TLS, tls);
    /// Serves HTTP/3 on the same port over UDP. Requires `tls`. Default: `true` with `tls`.
    http3: optional(FLAG);
    {
        if http3 == Some(Some(true)) && tls == Some(None) {
            fields.invalid("http3", "needs TLS; add `tls = { certificate = \"…\", key = \"…\" }` or remove it");
        }
    }
    /// The port that clients see, for `Alt-Svc`. Default: the port of `listen`.
    public_port: optional(INTEGER.parsed_by(whole::<u16>));
    clients: flatten(super::clients::CLIENTS, super::clients::read(fields, tls != Some(None)));
    /// Serves `/metrics` here, without authentication. Metrics include tenant names and spending. On loopback, a request with a
    /// foreign `Host` or a proxy's headers gets them only with `trusted_proxies`.
    metrics: or(FLAG, false);
    /// Answers HTTP-01 challenges, and everything else with 404. Excludes `tls`.
    challenges_only: or(FLAG, false);
    {
        if challenges_only == Some(true) && tls != Some(None) {
            fields.invalid(
                "challenges_only",
                "excludes `tls`: a CA asks for HTTP-01 challenges in cleartext on port 80",
            );
        }
        let is_proxied = clients.as_ref().is_some_and(|clients| !clients.trusted_proxies.is_empty());
        let private = listen.is_some_and(|at| at.ip().is_loopback()) && !is_proxied;
        let metrics = Some(match metrics? {
            true if private => MetricsAccess::Direct,
            true => MetricsAccess::On,
            false => MetricsAccess::Off,
        });
        let http3 = http3?.or_else(|| Some(tls != Some(None)));
    }
}

table! {
    const TLS = fn tls(fields) -> TlsSource;
    /// Uses this certificate from central instead of files.
    acme: optional(NAME);
    /// PEM certificate chain. Required without `acme`.
    certificate: optional(PATH);
    /// PEM private key. Required without `acme`.
    key: optional(PATH);
    {
        for file in ["certificate", "key"] {
            match (fields.has("acme"), fields.has(file)) {
                (true, true) => fields.invalid(file, "and `acme` exclude each other; remove one"),
                (false, false) => fields.missing(file, "is required"),
                _one_source => {}
            }
        }
    }
    => match acme? {
        Some(name) => TlsSource::Acme(name),
        None => TlsSource::Files(TlsFiles { certificate: certificate??, key: key?? }),
    }
}

table! {
    const RATES = fn rates(fields) -> Limits;
    /// Rate limits for the node. Requests that fail authentication do not count. Default: unlimited.
    requests_per_s: optional(COUNT);
    /// Rate limits for the node. Requests that fail authentication do not count. Default: unlimited.
    requests_per_min: optional(COUNT);
    /// Rate limits for the node. Requests that fail authentication do not count. Default: unlimited.
    tokens_per_min: optional(TOKENS);
    /// Rate limits for the node. Requests that fail authentication do not count. Default: unlimited.
    tokens_per_day: optional(TOKENS);
    /// Requests in progress.
    concurrency "calls": or(COUNT, DEFAULT_CALLS);
    /// Streaming requests in progress.
    streams: or(COUNT, DEFAULT_CALLS);
    scope: computed(Some(None));
    {
        let concurrency = concurrency.map(Some);
        let streams = streams.map(Some);
    }
}

table! {
    const GUARD = fn guard(fields) -> NodeLimits;
    limits: flatten(RATES, rates(fields));
    /// Client connections, across all listeners.
    connections: or(COUNT, NodeLimits::default().connections);
    /// Concurrent requests on one HTTP/2 or HTTP/3 connection.
    streams_per_connection: or(COUNT, NodeLimits::default().streams_per_connection);
    /// Size of a request's target and headers, counting 32 extra bytes per header. Range: 8 KiB to 1 MiB.
    header_bytes: or(HEADER_BYTES, NodeLimits::default().header_bytes);
    /// Size of a request body. Range: 1 KiB to 1 GiB.
    body_bytes: or(BODY_BYTES, NodeLimits::default().body_bytes);
    /// Memory for all request bodies, including those from other edges. Beyond it, requests get `overloaded`. Range: at
    /// least twice `body_bytes`. Default: 1.5 GiB, or that minimum.
    held_bytes: optional(BYTES);
    /// Memory for cached responses.
    cache_bytes: or(BYTES, NodeLimits::default().cache_bytes);
    /// The most of `cache_bytes` that one tenant may use.
    cache_tenant_bytes: or(BYTES, NodeLimits::default().cache_tenant_bytes);
    /// Timeout for the handshake and a request's headers.
    header_timeout "header_ms": or(MILLIS, NodeLimits::default().header_timeout);
    /// Timeout for a request's body.
    body_timeout "body_ms": or(MILLIS, NodeLimits::default().body_timeout);
    /// A client that reads nothing for this long is disconnected.
    stall_timeout "stall_ms": or(MILLIS, NodeLimits::default().stall_timeout);
    /// Silence on an event stream before a keep-alive is sent.
    keep_alive "keep_alive_ms": or(MILLIS, NodeLimits::default().keep_alive);
    /// How long a resumable stream is kept without a reader.
    resume_timeout "resume_ms": or(MILLIS, NodeLimits::default().resume_timeout);
    /// Streams that may wait for a concurrency limit.
    queue_depth: or(DEPTH, NodeLimits::default().queue_depth);
    /// Waiting streams of one tenant.
    queue_tenant_depth: or(DEPTH, NodeLimits::default().queue_tenant_depth);
    /// Maximum wait of a stream, unless its model sets one.
    queue_timeout "queue_ms": or(millis!(1, 600_000), NodeLimits::default().queue_timeout);
    {
        // With twice the largest body, one body always fits on an idle node.
        let least = body_bytes?.saturating_mul(2);
        let held_bytes = held_bytes?.or_else(|| Some(NodeLimits::default().held_bytes.max(least)));
        if held_bytes? < least {
            fields.invalid("held_bytes", format!("must be at least twice `body_bytes`, that is {least}"));
        }
    }
}

table! {
    const RESPONSES = fn responses(fields) -> ResponsesConfig;
    /// Whether this edge stores responses. They hold prompts and completions, and are not encrypted.
    store: or(FLAG, ResponsesConfig::default().store);
    /// Whether stored responses and provider ids are also written to the bucket, or else to `responses` in `data`, so
    /// that they survive a restart.
    persist: or(FLAG, ResponsesConfig::default().persist);
    /// Disk space for all stored responses, and as much again for provider ids. A full store refuses new ones. Default:
    /// 256 GiB, or 512 MiB of memory without `persist`.
    stored_bytes: optional(BYTES);
    /// The same for one tenant. Default: 64 GiB, or 128 MiB of memory without `persist`.
    tenant_bytes: optional(BYTES);
    {
        let usual = ResponsesConfig::default();
        let (total, each) =
            if persist == Some(false) { (512 << 20, 128 << 20) } else { (usual.stored_bytes, usual.tenant_bytes) };
        let stored_bytes = stored_bytes.map(|set| set.unwrap_or(total));
        let tenant_bytes = tenant_bytes.map(|set| set.unwrap_or(each));
    }
    /// Earlier responses that one request may continue.
    chain_length: or(range!(u32, 1, 65_536, ranged), ResponsesConfig::default().chain_length);
    /// Time after its last use at which a response or a provider id expires. Range: 1 to 31536000.
    retention "retention_s": or(RETENTION, ResponsesConfig::default().retention);
}

table! {
    const FILES = fn files(fields) -> FilesConfig;
    /// Directory for uploads and stored files. They are not encrypted. Default: `files` in `data`.
    directory: optional(PATH);
    /// Size of one multipart body; replaces `body_bytes`.
    upload_bytes: or(BYTES, FilesConfig::default().upload_bytes);
    /// Timeout for a multipart body; replaces `body_ms`.
    upload_timeout "upload_ms": or(MILLIS, FilesConfig::default().upload_timeout);
    /// Disk space for all uploads in progress. Range: at least twice `upload_bytes`. Default: 4 GiB, or that minimum.
    uploading_bytes: optional(BYTES);
    /// Space for all stored files, including batch results: on this disk, or in the region's bucket.
    stored_bytes: or(BYTES, FilesConfig::default().stored_bytes);
    /// The same for one tenant.
    tenant_bytes: or(BYTES, FilesConfig::default().tenant_bytes);
    /// Time that a stopping edge has after its drain to hand over files, batches and stored responses.
    handover_timeout "handover_ms": or(MILLIS, FilesConfig::default().handover_timeout);
    /// UTC hours, from 0 to 23, in which batches start requests. Default: all.
    batch_hours: optional_list(range!(u8, 0, 23, ranged));
    {
        if matches!(&batch_hours, Some(Some(hours)) if hours.is_empty()) {
            fields.invalid("batch_hours", "would never let a batch run; leave it out for all hours");
        }
        let least = upload_bytes?.saturating_mul(2);
        let uploading_bytes = uploading_bytes?.or_else(|| Some(FilesConfig::default().uploading_bytes.max(least)));
        if uploading_bytes? < least {
            fields.invalid("uploading_bytes", format!("must be at least twice `upload_bytes`, that is {least}"));
        }
    }
}

table! {
    const RECORD = fn record(fields) -> RecordConfig;
    /// Writes records to standard output.
    to_stdout "stdout": or(FLAG, false);
    /// Writes records to files of 64 MiB. Excludes `stdout`.
    directory: optional(PATH);
    /// Number of files to retain.
    keep: or(COUNT, DEFAULT_RECORD_FILES);
    /// Successful requests recorded per thousand. Failures are always recorded. Default: `100`.
    success "success_per_mille": optional(PER_MILLE);
    /// Rate of records of successes above which their share is lowered. Default: 1000, or no limit if
    /// `success_per_mille` is set.
    max_successes "max_successes_per_s": optional(COUNT);
    /// Requests slower than this are always recorded.
    slow "slow_ms": or(MILLIS, RecordSampling::default().slow);
    /// Size limit of the failure log, in `failures` under `data`. 0 turns it off. Range: 0, or 1 MiB to 1 GiB.
    failure_bytes: or(FAILURE_BYTES, RecordConfig::default().failure_bytes);
    /// Memory for the recent requests that central searches. 0 turns them off. Range: 0, or 1 MiB to 256 MiB.
    recent_bytes: or(RECENT_BYTES, RecentLimits::default().bytes);
    /// Successes per second above which recent requests are sampled.
    recent_per_s: or(COUNT, RecentLimits::default().per_second);
    {
        let defaults = RecordSampling::default();
        let sink = match (to_stdout?, directory?) {
            (true, Some(_)) => {
                fields.invalid("directory", "and `stdout = true` exclude each other; remove one");
                None
            }
            (true, None) => Some(RecordSink::Stdout),
            (false, Some(path)) => Some(RecordSink::Directory { path, keep: keep? }),
            (false, None) => Some(RecordSink::Off),
        };
        let success = success?;
        let sampling = RecordSampling {
            success_per_mille: success.unwrap_or(defaults.success_per_mille),
            // A share that is set explicitly holds at any load, unless a limit is set too.
            max_successes_per_s: max_successes?
                .or_else(|| defaults.max_successes_per_s.filter(|_| success.is_none())),
            slow: slow?,
        };
        let recent = RecentLimits { bytes: recent_bytes?, per_second: recent_per_s? };
    }
    => RecordConfig { sink: sink?, sampling, failure_bytes: failure_bytes?, recent }
}

table! {
    const TRACES = fn traces(fields) -> TracesConfig;
    collector: flatten(settings::COLLECTOR, settings::collector(fields));
    /// Requests traced per thousand, among those that arrive without a trace context. Default: that of
    /// `OTEL_TRACES_SAMPLER`, or 1000.
    sample_per_mille: optional(PER_MILLE);
    /// New traces per second above which the sampled share falls. Default: no limit.
    max_per_s: optional(range!(u32, 1, 1_000_000, ranged));
}

/// A number of bytes, whose default is a whole number of MiB.
const fn size(parse: ValueParser<usize>) -> Scalar<usize> {
    INTEGER.shown_by(parse, |bytes| format!("{bytes} ({} MiB)", *bytes >> 20).into())
}

fn zero_or_mib(value: &SettingValue, max_mib: u64) -> Result<usize, String> {
    if whole::<u64>(value) == Ok(0) { Ok(0) } else { ranged(value, 1 << 20, max_mib << 20) }
}

fn ranged<T: TryFrom<u64>>(value: &SettingValue, low: u64, high: u64) -> Result<T, String> {
    let number: u64 = whole(value)?;
    if !(low..=high).contains(&number) {
        return Err(format!("must be from {low} to {high}, this is {number}"));
    }
    T::try_from(number).map_err(|_too_large| format!("{number} is too large"))
}
