//! Parses and validates a central node's configuration file, `central.toml`.
//!
//! The whole file is checked before reporting, so all errors show at once, each with its location and a hint. An
//! unknown key is an error. The node's identity comes from its certificate. The catalog is not in this file: it is
//! applied through the admin API and replicated.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use base::{NodeId, Role};
use central_admin::DEFAULT_ADMIN_REQUESTS_PER_S;
use central_admin::console_server::ConsoleConfig;
use central_admin::listener_certificate::{CERTIFICATE_FILES, CertificateFiles, certificate_files};
use central_core::yaml::integrations::identifier;
use central_monitor::webhooks::WebhookConfig;
use central_oidc::allowed_hosts::AllowedHosts;
use central_services::acme::config::AcmeConfig;
use central_services::audit::AuditRetention;
use central_services::secret_source::SecretSource;
use central_services::usage::{ClickHouseConfig, KafkaConfig, StoreConfig, UsageRetention};
use central_services::vault::{NodeLogin, VaultConfig};
use egress::Origin;
use settings::scalar::{ADDRESS, FLAG, HOST_PORT, NAME, PATH, REGION_NAME, STRING, Scalar, U64, within};
use settings::shape::{Field, INTEGER, Shape, TEXT};
use settings::{FieldReader, HostPort, SettingError, SettingValue, list_faults, range, table, text};
use wire::control::NodeAddr;

/// Maximum time that a stopping node may wait for calls in progress: one hour.
const MAX_DRAIN_S: u32 = 3_600;

const MAX_ADMIN_REQUESTS_PER_S: u32 = 1_000_000;

const DAY_S: u64 = 24 * 3_600;

const MIB: u64 = 1 << 20;

/// The retention of audit records unless another is configured: one year and 10 GiB.
pub const DEFAULT_AUDIT_RETENTION: AuditRetention =
    AuditRetention { age: Duration::from_secs(365 * DAY_S), bytes: 10_240 * MIB };

/// Maximum retention of usage data and audit records: ten years.
const MAX_RETENTION_DAYS: u32 = 3_660;

/// The configuration of a central node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CentralConfig {
    /// Directory of the log and the snapshots.
    pub data: PathBuf,
    /// This node's member id, which is never reused.
    pub id: NodeId,
    pub mesh: CentralMeshConfig,
    /// Listen address of the admin API.
    pub admin: SocketAddr,
    /// The rate limit of each caller of the admin API at this node.
    pub admin_requests_per_s: u32,
    /// The admin listener's certificate for clients that do not know the mesh's CA.
    pub admin_tls: Option<CertificateFiles>,
    /// The listener for browsers; `None` disables it.
    pub console: Option<ConsoleConfig>,
    /// Cleartext listen address for `/metrics`, `/healthz` and `/readyz`; `None` disables it.
    pub metrics: Option<SocketAddr>,
    /// File with the keys that encrypt provider credentials. Without it, this node neither encrypts nor decrypts any.
    pub seal_keys: Option<PathBuf>,
    /// PEM file of CAs to trust in all outbound TLS but the mesh's, in addition to the public ones and the system's.
    pub upstream_authorities: Option<PathBuf>,
    /// The tokens and CAs for fetching issuers' keys.
    pub issuer_credentials: Vec<central_oidc::IssuerCredential>,
    /// The collector for the spans of relayed calls; `None` disables export.
    pub traces: Option<settings::CollectorConfig>,
    /// The members that bootstrap the cluster on its first start; empty on a node that is added later.
    pub members: Vec<InitialMember>,
    /// How long relayed calls may take to finish during a graceful shutdown.
    pub drain: Duration,
    /// Retention of usage data.
    pub retention: UsageRetention,
    /// How long audit records are kept. The leader's value applies to all members.
    pub audit_retention: AuditRetention,
    /// The server that stores usage, or gets a copy of the receipts.
    pub clickhouse: Option<ClickHouseConfig>,
    /// An optional topic that gets every receipt.
    pub kafka: Option<KafkaConfig>,
    /// The receivers of events.
    pub webhooks: Vec<WebhookConfig>,
    /// Listener certificates from an ACME CA, in place of the mesh's.
    pub acme: Option<AcmeConfig>,
    /// The server that resolves `{vault: …}` references, in place of the mesh's.
    pub vault: Option<VaultConfig>,
    /// This node's login at the mesh's Vault server.
    pub vault_login: Option<NodeLogin>,
    /// The hosts that configuration and registering servers may name.
    pub allowed_hosts: AllowedHosts,
}

/// This node's mesh listener and credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CentralMeshConfig {
    /// Address to bind.
    pub listen: SocketAddr,
    /// The host and port at which other nodes reach this one; defaults to its entry in `members`.
    pub advertise: Option<HostPort>,
    /// Directory of `node.pem`, `node.key` and `ca.pem`.
    pub credentials: PathBuf,
}

/// An initial member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    pub id: NodeId,
    /// The identity. For a DNS name the address is `0.0.0.0`, so that all members bootstrap with equal entries.
    pub addr: NodeAddr,
    /// The host and port as configured.
    pub host: HostPort,
}

/// All errors of a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the configuration cannot be used:\n{}", list_faults(.0))]
pub struct ConfigError(pub Vec<SettingError>);

impl CentralConfig {
    /// The description of the file's keys.
    pub const FIELDS: &[Field] = ROOT;

    /// Parses the text of a configuration file. Errors are prefixed with `file`.
    ///
    /// # Errors
    /// [`ConfigError`] with every error in the file.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfigError> {
        settings::read_toml(file, text, config).map_err(ConfigError)
    }
}

const DAYS: Scalar<Duration> = Shape::Range(&INTEGER, &1, &MAX_RETENTION_DAYS).shown_by(
    |value| within(value, 1, MAX_RETENTION_DAYS).map(|days| Duration::from_secs(u64::from(days) * DAY_S)),
    |time| (time.as_secs() / DAY_S).into(),
);

table! {
    const ROOT = fn config(fields) -> CentralConfig;
    /// Directory for the Raft log and snapshots.
    data: required(PATH);
    /// The node's Raft ID. Never reuse one.
    id: required(U64);
    /// The connections between nodes.
    mesh: custom(Shape::Required(&Shape::Object(MESH)), section(fields, "mesh", mesh));
    /// The listener of the admin API.
    admin: custom(Shape::Required(&Shape::Object(ADMIN)), section(fields, "admin", admin));
    /// The listener for monitoring. Default: off.
    metrics: nested(METRICS, metrics);
    /// The listener of the web console. Default: none.
    console: nested(central_admin::console_server::CONSOLE, central_admin::console_server::read_config);
    /// File of the keys that encrypt upstream credentials. Without it, the node can neither store nor use a credential.
    seal_keys: optional(PATH);
    /// PEM file of CAs to trust in all outbound TLS but the mesh's, in addition to the public ones and the system's.
    upstream_authorities: optional(PATH);
    /// Credentials for fetching the keys of issuers that require one, such as a Kubernetes API server.
    issuer_credentials: each(central_oidc::CREDENTIAL, central_oidc::read_credential);
    /// OpenTelemetry tracing of the relayed requests that an edge sampled. Default: off, unless
    /// `OTEL_EXPORTER_OTLP_ENDPOINT` is set.
    traces: nested(settings::COLLECTOR, settings::collector);
    /// The initial Raft group: an odd number of nodes. Omit it on a node that is added later.
    members: each(MEMBER, member);
    /// Graceful shutdown: time for relayed requests to finish.
    drain_s: or(range!(u32, 0, MAX_DRAIN_S, within), 120);
    /// Retention and export of usage.
    usage: nested(USAGE, usage);
    /// At most 16 receivers of events.
    webhooks: custom(Shape::List(&Shape::Object(central_monitor::webhooks::WEBHOOK)), central_monitor::webhooks::read_config(fields));
    /// Retention of the audit log.
    audit_retention "audit": nested(AUDIT, audit_retention);
    /// The source of `{vault: …}` secrets. Default: off.
    vault: nested(central_services::vault::VAULT, central_services::vault::read_config);
    /// This node's login at the Vault server that the mesh's integration names.
    vault_login: nested(central_services::vault::LOGIN, central_services::vault::read_login);
    /// Certificates for the edges' listeners. Requires `seal_keys`. Default: off.
    acme: nested(central_services::acme::config::ACME, central_services::acme::config::read);
    /// Domains, addresses and address ranges that configuration may name. Range: 0 to 1024. Default: every host.
    allowed_hosts: custom(Shape::List(&Shape::Type("string")), AllowedHosts::read(fields));
    {
        if seal_keys == Some(None) && acme != Some(None) {
            fields.invalid(
                "acme",
                "needs `seal_keys` to encrypt its private keys; see `portolan nodes pki seal-key`",
            );
        }
        if let Some(members) = &members {
            check_members(fields, members);
        }
        let (retention, clickhouse, kafka) = usage?.unwrap_or_default();
        let (admin, admin_requests_per_s, admin_tls) = admin?;
    }
    => CentralConfig {
        data: data?,
        id: NodeId(id?),
        mesh: mesh?,
        admin,
        admin_requests_per_s,
        admin_tls,
        console: console?,
        metrics: metrics?,
        seal_keys: seal_keys?,
        upstream_authorities: upstream_authorities?,
        issuer_credentials: issuer_credentials?,
        traces: traces?,
        members: members?,
        drain: Duration::from_secs(drain_s?.into()),
        retention,
        audit_retention: audit_retention?.unwrap_or(DEFAULT_AUDIT_RETENTION),
        clickhouse,
        kafka,
        webhooks: webhooks?,
        acme: acme?,
        vault: vault?,
        vault_login: vault_login?,
        allowed_hosts: allowed_hosts?,
    }
}

table! {
    const MESH = fn mesh(fields) -> CentralMeshConfig;
    /// UDP address for QUIC with mTLS between nodes.
    listen: required(ADDRESS);
    /// Directory with `node.pem`, `node.key` and `ca.pem`.
    credentials: required(PATH);
    /// Address at which other nodes reach this one; it replaces the stored address. Default: its entry in `members`.
    advertise: optional(HOST_PORT);
}

table! {
    const ADMIN = fn admin(fields) -> (SocketAddr, u32, Option<CertificateFiles>);
    /// Address of the admin API.
    listen: required(ADDRESS);
    /// Rate limit of each caller at this node.
    requests_per_s: or(range!(u32, 1, MAX_ADMIN_REQUESTS_PER_S, within), DEFAULT_ADMIN_REQUESTS_PER_S);
    /// A server certificate for clients that do not know the mesh's CA. Default: the node's own.
    tls: nested(CERTIFICATE_FILES, certificate_files);
    => (listen?, requests_per_s?, tls?)
}

table! {
    const METRICS = fn metrics(fields) -> SocketAddr;
    /// Serves `/metrics`, `/healthz` and `/readyz` in cleartext.
    listen: required(ADDRESS);
    => listen?
}

table! {
    const AUDIT = fn audit_retention(fields) -> AuditRetention;
    /// Retention of audit records; the hashes of about a million more stay. The leader's value applies.
    age "keep_days": or(DAYS, DEFAULT_AUDIT_RETENTION.age);
    /// Size of the audit records beyond which the oldest expire early. The leader's value applies. Default: `10240`.
    mib "max_mib": optional(range!(u32, 16, 1_048_576, within));
    => AuditRetention { age: age?, bytes: mib?.map_or(DEFAULT_AUDIT_RETENTION.bytes, |mib| u64::from(mib) * MIB) }
}

table! {
    const USAGE = fn usage(fields) -> (UsageRetention, Option<ClickHouseConfig>, Option<KafkaConfig>);
    /// Retention of receipts, from when central received them.
    receipts "keep_receipts_days": or(DAYS, UsageRetention::default().receipts);
    /// Retention of hourly totals; at least `keep_receipts_days`.
    hours "keep_hours_days": or(DAYS, UsageRetention::default().hours);
    /// Where usage is kept. `clickhouse` needs the table `clickhouse`, and a mesh does not change back. Default:
    /// `sqlite`.
    store: optional(Shape::OneOf(&["sqlite", "clickhouse"]).read_by(is_clickhouse));
    { let is_store = store == Some(Some(true)); }
    /// The server that is the store, or gets a copy of the receipts. Default: off.
    clickhouse: nested(CLICKHOUSE, |fields| clickhouse(fields, is_store));
    /// Size of the embedded store at which its oldest receipts are deleted early; their hourly totals stay. Default: 70
    /// % of the disk, or no limit for a store that release 0.2 or earlier wrote.
    mib "max_mib": optional(range!(u32, 16, 1_073_741_824, within));
    /// Exports receipts to Kafka. Default: off.
    kafka: nested(central_services::usage::kafka::KAFKA, central_services::usage::kafka::read_config);
    {
        if is_store && clickhouse == Some(None) {
            fields.invalid("store", "needs the table [usage.clickhouse] with the server's `url`");
        }
        let receipts = receipts?;
        let hours = hours?;
        if hours < receipts {
            fields
                .invalid("keep_hours_days", "must be at least keep_receipts_days: totals outlive their receipts");
        }
        let clickhouse = clickhouse?;
        let kafka = kafka?;
        let unexported = clickhouse.as_ref().filter(|sink| sink.exports).map(|sink| sink.keep_longer);
        let unexported_to_kafka = kafka.as_ref().map(|sink| sink.keep_longer);
        let max_bytes = mib?.map(|mib| u64::from(mib) * MIB);
    }
    => (UsageRetention { receipts, hours, max_bytes, unexported, unexported_to_kafka }, clickhouse, kafka)
}

fn is_clickhouse(value: &SettingValue) -> Result<bool, String> {
    match text(value)?.as_str() {
        "sqlite" => Ok(false),
        "clickhouse" => Ok(true),
        other => Err(format!("{other:?} is not a store; use \"sqlite\" or \"clickhouse\"")),
    }
}

fn cluster_name(value: &SettingValue) -> Result<String, String> {
    let name = text(value)?;
    let plain = name.chars().all(|one| one.is_ascii_alphanumeric() || "_-{}".contains(one));
    if plain && !name.is_empty() {
        return Ok(name);
    }
    Err(format!(
        "{name:?} is not a valid name; use letters, digits, '_' and '-', or a macro such as {{cluster}}"
    ))
}

fn origin(value: &SettingValue) -> Result<Origin, String> {
    let given = text(value)?;
    given.parse::<Origin>().map_err(|error| format!("{given:?} {error}"))
}

table! {
    const CLICKHOUSE = fn clickhouse(fields, is_store: bool) -> ClickHouseConfig;
    /// The server's HTTP interface.
    url: required(TEXT.read_by(origin));
    /// An existing database.
    database: or(TEXT.parsed_by(identifier), "default".to_owned());
    /// The export's table, and the start of the names of its view and of the store's tables. Missing ones are created.
    table: or(TEXT.parsed_by(identifier), "portolan_receipts".to_owned());
    /// User name. Default: ClickHouse's default user.
    user: optional(STRING);
    /// File with the password, read at each use. Requires `user`.
    password "password_file": optional(TEXT.read_by(SecretSource::parse_file));
    /// PEM file of CAs to trust, in addition to the public ones and the system's.
    authorities: optional(PATH);
    /// Extra retention for receipts that ClickHouse has not accepted yet.
    keep_longer "keep_untaken_days": or(range!(u32, 0, MAX_RETENTION_DAYS, within), 7);
    /// Whether receipts are exported to `table`. Default: `true` unless ClickHouse is the store.
    exports "export": optional(FLAG);
    store: flatten(STORE, store(fields, is_store));
    {
        if matches!(password, Some(Some(_))) && user == Some(None) {
            fields.invalid("password_file", "requires `user` to be set");
        }
        let keep_longer = keep_longer.map(|days| Duration::from_secs(u64::from(days) * DAY_S));
        let exports = exports?.or(Some(!is_store));
    }
}

table! {
    const STORE = fn store(fields, is_store: bool) -> StoreConfig;
    /// Creates the store's tables on every server of this cluster, as replicas of one shard.
    cluster: optional(TEXT.parsed_by(cluster_name));
    /// Creates the store's tables with a replicated engine.
    replicated: or(FLAG, false);
    {
        let is_replicated = replicated? || matches!(cluster, Some(Some(_)));
        if is_replicated && !is_store {
            let name = if cluster == Some(None) { "replicated" } else { "cluster" };
            fields.invalid(
                name,
                "needs store = \"clickhouse\" in [usage]; create a replicated table for the export yourself",
            );
        }
    }
    => StoreConfig { is_enabled: is_store, is_replicated, cluster: cluster? }
}

/// Reads a required section.
fn section<T>(
    fields: &mut FieldReader<'_, '_>,
    name: &'static str,
    read: impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
) -> Option<T> {
    let section = fields.mapping(name, read)?;
    if section.is_none() {
        fields.missing(name, format!("is required: a section [{name}]"));
    }
    section
}

table! {
    const MEMBER = fn member(fields) -> InitialMember;
    /// The member's `id`.
    id: required(U64);
    /// As in the member's certificate.
    name: required(NAME);
    /// As in the member's certificate.
    region: required(REGION_NAME);
    /// The member's mesh address, as `host:port`.
    host "mesh": required(HOST_PORT);
    {
        let host = host?;
        let addr = NodeAddr { name: name?, role: Role::Central, region: region?, mesh: host.address_or_unspecified() };
    }
    => InitialMember { id: NodeId(id?), addr, host }
}

fn check_members(fields: &mut FieldReader<'_, '_>, members: &[InitialMember]) {
    let mut ids = BTreeSet::new();
    let mut names = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    for (at, member) in members.iter().enumerate() {
        let fresh = [
            ("id", ids.insert(member.id)),
            ("name", names.insert(&member.addr.name)),
            ("mesh", addresses.insert(&member.host)),
        ];
        for (field, _taken) in fresh.into_iter().filter(|(_field, fresh)| !fresh) {
            fields.invalid(&format!("members[{at}].{field}"), "is already used by another member");
        }
    }
    if !members.is_empty() && members.len().is_multiple_of(2) {
        let what = format!(
            "{} members tolerate no more failures than one member fewer; use 1, 3 or 5",
            members.len()
        );
        fields.invalid("members", what);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = r#"
data = "/var/lib/portolan"
id = 1
seal_keys = "/etc/portolan/seal.keys"
drain_s = 80
[mesh]
listen = "127.0.0.1:7001"
credentials = "/etc/portolan/c1"
[admin]
listen = "127.0.0.1:7101"
[[members]]
id = 1
name = "c1"
region = "eu"
mesh = "127.0.0.1:7001"
"#;

    #[test]
    fn a_whole_file_reads() {
        let config = CentralConfig::parse("central.toml", GOOD).unwrap();
        assert_eq!((config.id, config.members.len()), (NodeId(1), 1));
        assert_eq!((config.metrics, config.traces), (None, None));
        let traced = format!("{GOOD}[traces]\nendpoint = \"http://127.0.0.1:4318\"\n");
        let config = CentralConfig::parse("central.toml", &traced).unwrap();
        assert_eq!(config.traces.unwrap().endpoint, "http://127.0.0.1:4318");
        let shorter = format!("{GOOD}[usage]\nkeep_receipts_days = 10\n");
        let config = CentralConfig::parse("central.toml", &shorter).unwrap();
        assert_eq!(config.clickhouse, None);
        assert_eq!(
            config.retention,
            UsageRetention { receipts: Duration::from_secs(10 * DAY_S), ..UsageRetention::default() }
        );
    }

    #[test]
    fn a_server_that_takes_receipts_is_told_with_few_words() {
        let read = |lines: &str| CentralConfig::parse("f", &format!("{GOOD}[usage.clickhouse]\n{lines}\n"));
        let config = read("url = \"https://rows.example:8443\"").unwrap();
        let sink = config.clickhouse.unwrap();
        assert_eq!((sink.database.as_str(), sink.table.as_str()), ("default", "portolan_receipts"));
        assert_eq!(config.retention.unexported, Some(Duration::from_secs(7 * DAY_S)));
        let wrong = "url = \"rows:8123\"\ntable = \"a`b\"\npassword_file = \"/p\"\nkeep_untaken_days = 9999";
        let ConfigError(faults) = read(wrong).unwrap_err();
        let told: Vec<_> = faults.iter().map(ToString::to_string).collect();
        for expected in [
            "usage.clickhouse.url: \"rows:8123\" is not a valid upstream URL",
            "usage.clickhouse.table: \"a`b\" is not a valid name",
            "keep_untaken_days: must be between 0",
        ] {
            assert!(told.iter().any(|fault| fault.contains(expected)), "{expected}\n{told:#?}");
        }
        let ConfigError(faults) = read("url = \"http://rows\"\npassword_file = \"/p\"").unwrap_err();
        assert!(faults[0].to_string().contains("requires `user` to be set"), "{faults:?}");
    }

    #[test]
    fn one_setting_makes_clickhouse_the_store_in_place_of_the_export() {
        let read = |lines: &str| CentralConfig::parse("f", &format!("{GOOD}[usage]\n{lines}\n"));
        let server = "[usage.clickhouse]\nurl = 'http://rows'\ncluster = 'main-1'";
        let config = read(&format!("store = 'clickhouse'\n{server}")).unwrap();
        let ClickHouseConfig { exports, store, .. } = config.clickhouse.unwrap();
        assert!(store.is_enabled && store.is_replicated && !exports && config.retention.unexported.is_none());
        for (lines, expected) in [
            ("store = 'clickhouse'", "usage.store: needs the table"),
            ("store = 'postgres'", "is not a store"),
            (server, "usage.clickhouse.cluster: needs store"),
        ] {
            let ConfigError(faults) = read(lines).unwrap_err();
            assert!(faults[0].to_string().contains(expected), "{faults:?}");
        }
    }

    #[test]
    fn kafka_and_webhooks_have_defaults_and_their_errors_quote_no_url() {
        let read = |lines: &str| CentralConfig::parse("f", &format!("{GOOD}{lines}\n"));
        let hook = "[[webhooks]]\nname = \"a\"\nurl = \"https://h.example/private\"\n";
        let config =
            read(&format!("[usage.kafka]\nbrokers = [\"k:9093\"]\n{hook}format = \"slack\"")).unwrap();
        assert!(!format!("{config:?}").contains("private"));
        let kafka = config.kafka.unwrap();
        assert_eq!(
            (kafka.topic.as_str(), kafka.tls, config.webhooks[0].events.len()),
            ("portolan.receipts", true, 9)
        );
        assert_eq!(config.retention.unexported_to_kafka, Some(Duration::from_secs(7 * DAY_S)));
        for (lines, expected) in [
            ("[usage.kafka]\ntls = false".to_owned(), "usage.kafka.brokers: must list 1 to 32"),
            ("[usage.kafka]\nbrokers = [\"k:1\"]\ntopic = \"a b\"".to_owned(), "topic: is not a valid topic"),
            (hook.to_owned(), "webhooks[0].secret_file: is required unless"),
            (hook.replace("https", "ftp"), "webhooks[0].url: is not a URL"),
            (format!("{hook}events = [\"budget\"]"), "events[0]: is not a type of event"),
            (format!("{hook}url_file = \"/u\""), "url_file: cannot be set together"),
            (format!("{hook}format = \"slack\"\n").repeat(2), "webhooks[1].name: is already used"),
        ] {
            let error = read(&lines).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("private"), "{expected}\n{error}");
        }
    }

    #[test]
    fn every_mistake_shows_at_once_with_its_place() {
        let text = GOOD
            .replace("id = 1\nseal", "id = \"one\"\nseal")
            .replace("listen = \"127.0.0.1:7001\"", "listne = \"127.0.0.1:7001\"")
            .replace("drain_s = 80", "drain_s = 800000")
            .replace("[admin]\nlisten = \"127.0.0.1:7101\"", "[admin]\nlisten = \"localhost\"")
            + "[[members]]\nid = 1\nname = \"c2\"\nregion = \"eu\"\nmesh = \"127.0.0.1:7001\"\n\
               [traces]\nendpoint = \"grpc://127.0.0.1:4317\"\n[usage]\nkeep_receipts_days = 500\n";
        let ConfigError(faults) = CentralConfig::parse("central.toml", &text).unwrap_err();
        let got: Vec<_> = faults.iter().map(ToString::to_string).collect();
        for expected in [
            "central.toml:3:6: id: must be a whole number",
            "central.toml:6:1: mesh.listen: is required",
            "central.toml:7:1: mesh.listne: no such field; did you mean \"listen\"?",
            "central.toml:10:10: admin.listen: \"localhost\" is not an address and a port",
            "central.toml:17:6: members[1].id: is already used by another member",
            "central.toml:20:8: members[1].mesh: is already used by another member",
            "members: 2 members tolerate no more failures",
            "central.toml:5:11: drain_s: must be between 0 and",
            "central.toml:22:12: traces.endpoint: is not a collector URL; give the root of its OTLP endpoint",
        ] {
            assert!(got.iter().any(|fault| fault.contains(expected)), "{expected}\n{got:#?}");
        }
        assert!(
            got.iter().any(|fault| fault.contains("usage.keep_hours_days: must be at least")),
            "{got:#?}"
        );
        assert_eq!(got.len(), 10, "{got:#?}");
    }

    #[test]
    fn the_audit_log_has_a_limit_of_age_and_of_size() {
        let read = |lines: &str| CentralConfig::parse("f", &format!("{GOOD}[audit]\n{lines}\n"));
        let expected = AuditRetention { bytes: 16 << 20, ..DEFAULT_AUDIT_RETENTION };
        assert_eq!(read("max_mib = 16").unwrap().audit_retention, expected);
        let ConfigError(faults) = read("max_mib = 15\nkeep_days = 0").unwrap_err();
        assert_eq!(faults.len(), 2, "{faults:?}");
    }
}
