//! Parsing and export of integrations.

mod values;

use std::collections::BTreeSet;

use base::Name;
use settings::scalar::{FLAG, NAME, REGION_NAME, Scalar, U32};
use settings::shape::Shape::OneOf;
use settings::shape::TEXT;
use settings::{FieldReader, host_port};
use wire::catalog::integration::{
    AcmeCertificate, AcmeIssuer, ClickHouseExport, Integration, KafkaExport, SaslLogin, SaslMechanism,
    VaultServer, Webhook, WebhookFormat,
};

use super::certificates::AUTHORITIES;
use super::secrets::{FieldSecret, SECRET, SecretReader};
use super::{ReadContext, providers};
use crate::CredentialId;
use crate::integrations::{EVENT_TYPES, SecretField, webhook_origin};
pub use values::{
    body_format, domain, email, event_type, identifier, is_http_challenge, mechanism, parse_directory,
    parse_domain, topic_name, vault_path,
};

/// The directory of the default CA.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

const MAX_CERTIFICATES: usize = 32;

/// Stands for the origin of a URL whose reference is not resolved. Such a webhook is checked but never applied.
const UNKNOWN_ORIGIN: &str = "https://unresolved.invalid";

const LABEL: Scalar<String> = TEXT.parsed_by(values::label);
const DOMAIN: Scalar<String> = TEXT.parsed_by(domain);
const SERVER: Scalar<String> = TEXT.parsed_by(values::server);
const VAULT_PATH: Scalar<String> = TEXT.parsed_by(vault_path);
const IDENTIFIER: Scalar<String> = TEXT.parsed_by(identifier);
const BROKER: Scalar<String> = TEXT.parsed_by(|value| host_port(value).map(String::from));
const KEEP_DAYS: Scalar<u32> = range!(u32, 0, 3_660);
const MECHANISM: Scalar<SaslMechanism> =
    Scalar { shape: names_of!(SaslMechanism), parse: mechanism, export: |one| one.as_str().into() };
const CHALLENGE: Scalar<bool> = Scalar {
    shape: OneOf(&["dns-01", "http-01"]),
    parse: is_http_challenge,
    export: |is_http| if *is_http { "http-01".into() } else { "dns-01".into() },
};

/// Collects the secrets of one integration.
struct GivenSecrets<'a> {
    reader: SecretReader<'a>,
    given: std::cell::RefCell<Vec<(SecretField, FieldSecret)>>,
}

impl GivenSecrets<'_> {
    /// Returns the secret if it is given and known. `Some(None)` is a secret that is invalid or not resolved.
    fn read(&self, fields: &mut FieldReader<'_, '_>, field: SecretField) -> Option<Option<String>> {
        let Some(secret) = self.reader.read(fields, field.key()) else { return Some(None) };
        let secret = secret?;
        let known = secret.is_known.then(|| secret.text.clone());
        if let Some(Err(message)) = known.as_deref().map(|text| field.check(text)) {
            fields.invalid(field.key(), message);
            return Some(None);
        }
        self.given.borrow_mut().push((field, secret));
        Some(known)
    }
}

pub(super) fn read(fields: &mut FieldReader<'_, '_>, file: &mut ReadContext<'_>) -> Option<Integration> {
    let secrets = GivenSecrets { reader: file.secrets, given: std::cell::RefCell::default() };
    let read = integration(fields, &secrets, file.current)?;
    for (field, secret) in secrets.given.into_inner() {
        match CredentialId::of_integration(&read, field) {
            Some(id) => file.credentials.push(providers::plain(id, secret)),
            None => fields.invalid(field.path(), format!("is used only with {}", field.condition())),
        }
    }
    Some(read)
}

section! {
    fn integration(fields, secrets: &GivenSecrets<'_>, catalog: &wire::catalog::Catalog) -> Integration;
    /// `acme`, `vault`, `kafka` or `clickhouse` for the mapping of that name. A webhook has any other name.
    name: required(NAME);
    { let current = name.as_ref().and_then(|name| catalog.integrations.get(name)?.webhook.as_ref()); }
    /// A receiver of events.
    webhook: nested(Webhook, |of| read_webhook(of, secrets, current));
    /// The CA for the certificates of listeners and DNS zones. Setting it accepts the CA's terms.
    acme: nested(AcmeIssuer, |of| read_acme(of, secrets));
    /// The server for `{vault: …}` references. Each central node has its own `[vault_login]`.
    vault: nested(VaultServer, read_vault);
    /// A topic that gets every receipt.
    kafka: nested(KafkaExport, |of| read_kafka(of, secrets));
    /// A table that gets a copy of every receipt.
    clickhouse: nested(ClickHouseExport, |of| read_clickhouse(of, secrets));
    {
        let services = [
            ("webhook", webhook.as_ref()?.is_some()),
            ("acme", acme.as_ref()?.is_some()),
            ("vault", vault.as_ref()?.is_some()),
            ("kafka", kafka.as_ref()?.is_some()),
            ("clickhouse", clickhouse.as_ref()?.is_some()),
        ];
        check_service(fields, name.as_ref()?, &services);
    }
}

/// Checks that the one service which the name calls for is given.
fn check_service(fields: &mut FieldReader<'_, '_>, name: &Name, services: &[(&str, bool)]) {
    let is_reserved = services.iter().any(|(service, _is_given)| *service == name.as_str());
    let expected = if is_reserved { name.as_str() } else { "webhook" };
    let given: Vec<_> =
        services.iter().filter_map(|(service, is_given)| is_given.then_some(*service)).collect();
    match *given.as_slice() {
        [] => fields.missing(expected, "is required"),
        [service] if service == expected => {}
        ["webhook"] => fields.invalid("name", "is reserved for the service of that name; choose another"),
        [service] => fields.invalid("name", format!("must be `{service}`, because a mesh has only one")),
        [first, second, ..] => {
            fields.invalid(
                second,
                format!("cannot be set together with `{first}`; make it another integration"),
            );
        }
    }
}

section! {
    fn read_webhook(fields, secrets: &GivenSecrets<'_>, current: Option<&Webhook>) -> Webhook;
    /// The receiver's URL. It is stored as a secret, because its path may be one. Default: unchanged.
    "url": manual(SECRET);
    /// Scheme, host and port of `url`, which exports show in its place. It is ignored beside `url`.
    origin: custom(TEXT, read_origin(fields, secrets, current), |origin| origin);
    /// `json` sends the whole event with a signature, and `slack` only its text.
    format: or(OneOf(&["json", "slack"]).parsed_by(body_format), WebhookFormat::Json);
    /// The signing secret for `json`: `whsec_` and Base64. Separate several with spaces. Default: unchanged.
    "secret": manual(SECRET);
    { secrets.read(fields, SecretField::WebhookSecret); }
    /// The types of events that it receives. Default: all.
    events: allow_list(OneOf(&EVENT_TYPES).parsed_by(|value| event_type(value).map(str::to_owned)), 16);
    /// Limits it to the budgets and problems of this tenant. Default: the events of the whole mesh.
    tenant: optional(TEXT.parsed_by(settings::word::<base::TenantName>));
    { fields.reject_blank(&["tenant"]); }
}

fn read_origin(
    fields: &mut FieldReader<'_, '_>,
    secrets: &GivenSecrets<'_>,
    current: Option<&Webhook>,
) -> Option<String> {
    let url = secrets.read(fields, SecretField::WebhookUrl);
    let stated = fields.optional("origin", |value| webhook_origin(&settings::text(value)?))?;
    let kept = stated.or_else(|| current.map(|webhook| webhook.origin.clone()));
    match url {
        Some(Some(url)) => webhook_origin(&url).ok(),
        Some(None) => kept.or_else(|| Some(UNKNOWN_ORIGIN.to_owned())),
        None if kept.is_some() => kept,
        None => {
            fields.missing("url", "is required");
            None
        }
    }
}

section! {
    fn read_acme(fields, secrets: &GivenSecrets<'_>) -> AcmeIssuer;
    /// The URL of the CA's directory.
    directory: or_shown(TEXT.parsed_by(values::directory), LETS_ENCRYPT.to_owned());
    /// The address for the CA's notices.
    email: optional(TEXT.parsed_by(email));
    /// Further CAs to trust for the directory, in PEM.
    authorities: optional(AUTHORITIES);
    /// The key's ID, for a CA that requires an external account binding.
    external_key_id: optional(LABEL);
    /// The binding's HMAC key in Base64. Default: unchanged.
    "external_key": manual(SECRET);
    { secrets.read(fields, SecretField::AcmeKey); }
    /// Certificates for listeners. A DNS zone gets its own without an entry. Range: 0 to 32.
    certificates: each(AcmeCertificate, certificate);
    {
        let mut names = BTreeSet::new();
        if let Some(at) = certificates.as_ref()?.iter().position(|one| !names.insert(one.name.clone())) {
            fields.invalid(&format!("certificates[{at}].name"), "is already used by another certificate");
        }
        if names.len() > MAX_CERTIFICATES {
            fields.invalid("certificates", format!("may have at most {MAX_CERTIFICATES} entries"));
        }
    }
}

section! {
    fn certificate(fields) -> AcmeCertificate;
    /// The name that listeners use.
    name: required(NAME);
    /// The names in the certificate. A wildcard needs `dns-01`.
    domains: distinct(DOMAIN, 100);
    /// The proof of control.
    is_http "challenge": or(CHALLENGE, false);
    /// A name in the edges' zone, below which they answer the challenges of other zones.
    dns_alias: optional(DOMAIN);
    /// The regions whose edges get the key. Default: all.
    regions: allow_list(REGION_NAME, 256);
    /// One of the CA's certificate profiles.
    profile: optional(LABEL);
    /// Change it to get a new certificate at once.
    generation: or(U32, 0);
    {
        if domains.as_ref()?.is_empty() {
            fields.missing("domains", "is required, such as [api.example.com]");
        }
        if is_http? && domains.as_ref()?.iter().any(|domain| domain.starts_with('*')) {
            fields.invalid("challenge", "must be dns-01 for a wildcard");
        }
        if dns_alias.as_ref()?.as_ref().is_some_and(|alias| is_http == Some(true) || alias.starts_with('*')) {
            fields.invalid("dns_alias", "needs `challenge: dns-01`, and may not be a wildcard");
        }
    }
}

section! {
    fn read_vault(fields) -> VaultServer;
    /// The server, without `/v1`.
    url: required(SERVER);
    /// The path below which every reference must lie.
    prefix: required(VAULT_PATH);
    /// The mount of the KV engine. Default: the first part of `prefix`.
    mount: optional(VAULT_PATH);
    /// The value of `X-Vault-Namespace`.
    namespace: optional(VAULT_PATH);
    /// Further CAs to trust, in PEM.
    authorities: optional(AUTHORITIES);
    /// Seconds between checks for new versions.
    refresh_s: or(range!(u32, 1, 86_400), 60);
    {
        if let Some(mount) = mount.as_ref()?
            && !format!("{}/", prefix.as_ref()?).starts_with(&format!("{mount}/"))
        {
            fields.invalid("prefix", format!("must begin with the mount, {mount}"));
        }
    }
}

section! {
    fn read_kafka(fields, secrets: &GivenSecrets<'_>) -> KafkaExport;
    /// The bootstrap brokers, each as `HOST:PORT`.
    brokers: distinct(BROKER, 32);
    /// The topic, which must exist.
    topic: or(TEXT.parsed_by(topic_name), "portolan.receipts".to_owned());
    /// Whether connections use TLS.
    tls: or(FLAG, true);
    /// Further CAs to trust, in PEM.
    authorities: optional(AUTHORITIES);
    /// The login. Default: none.
    sasl: nested(SaslLogin, |of| sasl_login(of, secrets));
    /// Further days for which receipts that are not exported yet are kept.
    keep_untaken_days: or(KEEP_DAYS, 7);
    {
        if brokers.as_ref()?.is_empty() {
            fields.missing("brokers", "is required, such as [\"kafka.example:9093\"]");
        }
        if !tls? && authorities.as_ref()?.is_some() {
            fields.invalid("authorities", "has no effect with `tls: false`; remove one of them");
        }
    }
}

section! {
    fn sasl_login(fields, secrets: &GivenSecrets<'_>) -> SaslLogin;
    /// The SASL mechanism.
    mechanism: required(MECHANISM);
    /// The user's name.
    user: required(LABEL);
    /// The user's password. Default: unchanged.
    "password": manual(SECRET);
    { secrets.read(fields, SecretField::KafkaPassword); }
}

section! {
    fn read_clickhouse(fields, secrets: &GivenSecrets<'_>) -> ClickHouseExport;
    /// The server's HTTP interface.
    url: required(SERVER);
    /// The database, which must exist.
    database: or(IDENTIFIER, "default".to_owned());
    /// The table. Central creates it if it is missing.
    table: or(IDENTIFIER, "portolan_receipts".to_owned());
    /// The user's name. Default: the server's default user.
    user: optional(LABEL);
    /// The password of `user`. Default: unchanged.
    "password": manual(SECRET);
    { secrets.read(fields, SecretField::ClickHousePassword); }
    /// Further CAs to trust, in PEM.
    authorities: optional(AUTHORITIES);
    /// Further days for which receipts that are not exported yet are kept.
    keep_untaken_days: or(KEEP_DAYS, 7);
}
