//! The settings of a model's `replicas`, `queue` and `registration`.

use std::collections::BTreeSet;

use base::{ModelName, Name};
use data_encoding::HEXLOWER;
use ring::digest::{SHA256, digest};
use serde_json::Value;
use settings::scalar::{FLAG, POSITIVE, REGION_NAME, STRING, Scalar, U32, U64, one_of};
use settings::shape::Shape::MapOf;
use settings::shape::{BOOLEAN, INTEGER, TEXT};
use settings::{FieldReader, SettingValue, flag, positive, word};
use wire::catalog::policy::discovery::DnsRecords;
use wire::catalog::policy::registration::RegistrationPolicy;
use wire::catalog::policy::replica::{QueueSettings, ReplicaPolicy};
use wire::catalog::{Auth, Replica, Transport};

use super::secrets::{FieldSecret, SecretReader};
use super::section::Section as _;
use super::values::map_json;
use super::{ReadContext, mcp, principals, providers, secrets, serving};
use crate::CredentialId;

/// The region of a replica that states none, until planning fills it in.
pub(crate) const UNSTATED_REGION: &str = "unstated-region";
const QUEUE_DEPTH: Scalar<u32> = range!(u32, 0, 100_000);
/// Edges report missed heartbeats once per second, so a shorter timeout would remove live servers.
const MIN_HEARTBEAT_TIMEOUT_S: u32 = 3;

/// Parses a model's replicas, and adds their credentials to the [`ReadContext`].
pub(super) fn read(
    fields: &mut FieldReader<'_, '_>,
    model: Option<&ModelName>,
    file: &mut ReadContext<'_>,
) -> Option<Vec<Replica>> {
    let current = model.and_then(|name| file.current.models.get(name));
    let current = current.map_or(&[][..], |model| &model.replicas);
    let repeated = repeated_names(fields);
    let given = fields.mappings("replicas", |one| {
        let mut secret = None;
        replica(one, file.secrets, current, &repeated, &mut secret).zip(secret)
    });
    let given = given?;
    let model = model?;
    let mut replicas = Vec::new();
    for (replica, secret) in given {
        file.credentials
            .extend(secret.map(|secret| providers::plain(CredentialId::of_replica(model, &replica), secret)));
        replicas.push(replica);
    }
    Some(replicas)
}

/// Exports the replicas that files define.
pub(super) fn to_json(replicas: &[Replica]) -> Value {
    replicas.iter().filter(|one| !one.is_placed() && !one.is_registered()).map(Replica::export).collect()
}

section! {
    /// Stores the result of reading the credential in `secret`.
    fn replica(fields, secrets: SecretReader<'_>, current: &[Replica], repeated: &BTreeSet<Name>, secret: &mut Option<Option<FieldSecret>>) -> Replica;
    [export_first: name region url concurrency requests_per_s requests_per_min tokens_per_min tokens_per_day streams]
    { fields.reject_blank(&principals::LIMIT_FIELDS); }
    /// Unique in the model. The prefix `placed-` is reserved. Default: its host and port, with a hash if replicas share them.
    name: custom(TEXT, fields.optional("name", serving::replica_name), |name| name);
    /// The region whose edges call the replica. Default: the mesh's only region.
    region: custom(TEXT, fields.optional("region", REGION_NAME.parse), |region| region);
    { let region = region.and_then(|given| given.or_else(|| UNSTATED_REGION.parse().ok())); }
    /// Root of the API, without `/v1beta` or an operation's path.
    url: required(STRING);
    {
        let name = name.and_then(|given| given.or_else(|| default_name(url.as_deref()?, current, repeated)));
        let url = url.map(mcp::with_query);
    }
    /// Requests in progress. Default: learned.
    concurrency: optional(U32);
    /// Requests per second. Default: unlimited.
    requests_per_s: optional(U32);
    /// Requests per minute. Default: unlimited.
    requests_per_min: optional(U32);
    /// Input and output tokens per minute. Default: unlimited.
    tokens_per_min: optional(U64);
    policy: flatten(ReplicaPolicy, policy(fields));
    /// The server's API key. Stored encrypted. Default: unchanged.
    "credential": manual(secrets::SECRET);
    { *secret = providers::credential(fields, secrets, Some(&Auth::Dialect)); }
    /// `false` removes the stored credential. Default: `true` if it has a credential.
    authenticated: custom(
        BOOLEAN,
        authenticated(fields, name.as_ref(), url.as_deref(), secret.as_ref().map(Option::is_some), current),
        |authenticated| authenticated.then_some(true)
    );
}

/// The names that several of a model's replicas have, as given or from their host and port.
fn repeated_names(fields: &FieldReader<'_, '_>) -> BTreeSet<Name> {
    let replicas = fields.peek("replicas").and_then(|list| list.items()).unwrap_or_default();
    let names = replicas.iter().filter_map(|one| match one.field("name") {
        Some(name) => word::<Name>(name.value).ok(),
        None => host_name(&settings::text(one.field("url")?.value).ok()?),
    });
    let mut seen = BTreeSet::new();
    names.filter(|name| !seen.insert(name.clone())).collect()
}

/// A replica's host and port. If those are `repeated`, a hash of the URL follows, because a path may contain a secret.
/// A replica in `current` keeps its form of the name, to which its credential belongs.
fn default_name(url: &str, current: &[Replica], repeated: &BTreeSet<Name>) -> Option<Name> {
    let root = |url: &str| url.trim_end_matches('/').trim_end_matches("/v1").to_owned();
    let plain = host_name(url)?;
    let hash = HEXLOWER.encode(digest(&SHA256, root(url).as_bytes()).as_ref());
    // The length is within `Replica::MAX_DISCOVERING_NAME`.
    let hashed: Name = format!("{:.31}-{hash:.8}", plain.as_str()).parse().ok()?;
    let owns_plain = current.iter().any(|one| one.name == plain && root(&one.url) == root(url));
    let owns_hashed = current.iter().any(|one| one.name == hashed);
    Some(if owns_hashed || (repeated.contains(&plain) && !owns_plain) { hashed } else { plain })
}

/// A replica's host and port, in the characters of a name.
fn host_name(url: &str) -> Option<Name> {
    let authority = url.split(['/', '?', '#']).nth(2).unwrap_or_default().rsplit('@').next()?;
    let name = authority.replace(|c: char| !c.is_ascii_alphanumeric() && c != '.', "-");
    let name = name.trim_matches('-').trim_start_matches(wire::catalog::PLACED_PREFIX);
    [name, name.split('.').next()?, "server"].into_iter().find_map(|name| name.parse().ok())
}

/// If the file sets neither `credential` nor `authenticated`, the setting in `current` is retained.
fn authenticated(
    fields: &mut FieldReader<'_, '_>,
    name: Option<&Name>,
    url: Option<&str>,
    has_secret: Option<bool>,
    current: &[Replica],
) -> Option<bool> {
    let given = fields.optional("authenticated", flag)?;
    let name = name?;
    let url = url?;
    let has_secret = has_secret?;
    let was = current.iter().any(|one| one.name == *name && one.authenticated && !one.is_registered());
    let authenticated = uses_credential(fields, given, has_secret, was);
    if authenticated && matches!(Transport::from_url(url), Some((Transport::Tcp | Transport::Zmq, _))) {
        fields.invalid(
            "url",
            "tcp:// and zmq:// carry no credential; leave it out, and set `authenticated: false`",
        );
    }
    Some(authenticated)
}

/// The value of `authenticated`, from the one that is `given`, a new secret, and the value that it `had` before.
pub(super) fn uses_credential(
    fields: &mut FieldReader<'_, '_>,
    given: Option<bool>,
    has_secret: bool,
    had: bool,
) -> bool {
    let authenticated = given.unwrap_or(had || has_secret);
    if has_secret && !authenticated {
        fields.invalid("credential", "is not used with `authenticated: false`; leave one of them out");
    }
    authenticated
}

section! {
    pub(super) fn policy(fields) -> ReplicaPolicy;
    /// Share of requests among its region's replicas.
    weight: or(range!(u32, 1, ReplicaPolicy::MAX_WEIGHT), 1);
    /// Tags that rules can require. Range: 0 to 16.
    tags: custom(MapOf(&TEXT), fields.entries("tags", tag, tag), |tags| map_json(tags, STRING.export));
    /// Gets requests only while the others are down or full.
    standby: or(FLAG, false);
    /// Streams in progress. Default: unlimited.
    streams: optional(POSITIVE);
    /// Tokens per 24 hours. Default: unlimited.
    tokens_per_day: optional(INTEGER.parsed_by(positive::<u64>));
    /// The nodes whose requests count together towards its limits. Default: `mesh`.
    limit_scope: optional(principals::LIMIT_SCOPE);
    /// Makes each of these DNS records of the URL's host a replica with these settings. `ip` is A and AAAA. Not with
    /// `placement`.
    discover: optional(choice!(DnsRecords, "a kind of DNS record", one_of));
    registration: computed(Some(None));
    {
        if tags.as_ref()?.len() > ReplicaPolicy::MAX_TAGS {
            fields.invalid("tags", format!("may have at most {} entries", ReplicaPolicy::MAX_TAGS));
        }
    }
}

section! {
    pub(super) fn queue(fields) -> QueueSettings;
    /// Waiting requests; 0 turns queueing off. Default: `256`.
    depth: optional(QUEUE_DEPTH);
    /// Waiting requests of one tenant; at most `depth`. Default: `depth` if that is set, otherwise 128.
    tenant_depth: optional(QUEUE_DEPTH);
    /// Maximum wait. Default: `20000`.
    timeout_ms: optional(range!(u32, 1, 600_000));
    {
        if let (Some(depth), Some(of_tenant)) = (depth?, tenant_depth?) && of_tenant > depth {
            fields.invalid("tenant_depth", format!("exceeds `depth`, which is {depth}"));
        }
    }
}

section! {
    pub(super) fn registration(fields) -> RegistrationPolicy;
    /// Registered replicas over all regions.
    max_replicas: or_shown(range!(u32, 1, 1_000), RegistrationPolicy::default().max_replicas);
    /// Time without a heartbeat after which a replica is removed. Servers are asked for four heartbeats in that time.
    timeout_s: or_shown(range!(u32, MIN_HEARTBEAT_TIMEOUT_S, 600), RegistrationPolicy::default().timeout_s);
    tokens: computed(Some(Vec::new()));
}

fn tag(value: &SettingValue) -> Result<String, String> {
    word::<Name>(value).map(String::from)
}
