//! The secrets and the limits of integrations.
//!
//! A secret is stored under its destination. An integration that moves has no secret until one is given, so nobody can
//! read a secret by changing an address, and a rollback finds the one that was given for the earlier address.

use base::{Name, base64};
use serde::{Deserialize, Serialize};
use wire::catalog::integration::{Integration, WebhookFormat};
use wire::catalog::{Catalog, ObjectId};

use crate::CredentialId;
use crate::catalog::{CatalogProblem, url};
use crate::plan::credentials::origin;

pub const BUDGET_THRESHOLD: &str = "budget.threshold";
pub const REGION_LOST: &str = "region.lost";
pub const REGION_RECOVERED: &str = "region.recovered";
pub const LATCH_SET: &str = "latch.set";
pub const KEY_SUSPENDED: &str = "key.suspended";
pub const ROLLOUT_ABORTED: &str = "rollout.aborted";

/// The types of events that a webhook can receive.
pub const EVENT_TYPES: [&str; 9] = [
    BUDGET_THRESHOLD,
    crate::events::USER_THRESHOLD,
    REGION_LOST,
    REGION_RECOVERED,
    LATCH_SET,
    KEY_SUSPENDED,
    ROLLOUT_ABORTED,
    crate::events::PROBLEM_OPENED,
    crate::events::PROBLEM_CLOSED,
];

/// Maximum number of webhooks in the configuration, and in a node's file.
pub const MAX_WEBHOOKS: usize = 16;
/// Maximum number of further webhooks that are each limited to a tenant. The leader runs a task for each.
const MAX_TENANT_WEBHOOKS: usize = 256;

const MAX_SECRET_BYTES: usize = 4_096;

/// Two are enough for a rotation.
const MAX_SIGNING_KEYS: usize = 4;

/// A secret field of an integration.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    utoipa::ToSchema,
    strum::VariantArray,
)]
#[serde(rename_all = "snake_case")]
pub enum SecretField {
    WebhookUrl,
    WebhookSecret,
    AcmeKey,
    KafkaPassword,
    ClickHousePassword,
}

/// The field and destination that an integration's secret was given for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, utoipa::ToSchema)]
pub struct SecretUse {
    /// The field.
    pub field: SecretField,
    /// The settings that decide who can see the secret.
    pub destination: String,
}

impl SecretField {
    const ALL: [Self; 5] = base::variants();

    /// The field's path in its integration. Seals contain it, so it never changes.
    pub const fn path(self) -> &'static str {
        match self {
            Self::WebhookUrl => "webhook.url",
            Self::WebhookSecret => "webhook.secret",
            Self::AcmeKey => "acme.external_key",
            Self::KafkaPassword => "kafka.sasl.password",
            Self::ClickHousePassword => "clickhouse.password",
        }
    }

    pub(crate) fn key(self) -> &'static str {
        self.path().rsplit('.').next().unwrap_or_default()
    }

    /// The setting that calls for the secret.
    pub(crate) const fn condition(self) -> &'static str {
        match self {
            Self::WebhookUrl => "`webhook`",
            Self::WebhookSecret => "`format: json`",
            Self::AcmeKey => "`external_key_id`",
            Self::KafkaPassword => "`sasl`",
            Self::ClickHousePassword => "`user`",
        }
    }

    /// Checks the form of a secret. No error quotes it.
    pub(crate) fn check(self, secret: &str) -> Result<(), String> {
        if !(1..=MAX_SECRET_BYTES).contains(&secret.len()) {
            return Err(format!("must have 1 to {MAX_SECRET_BYTES} bytes"));
        }
        match self {
            Self::WebhookUrl => webhook_origin(secret).map(drop),
            Self::WebhookSecret => signing_keys(secret).map(drop).ok_or_else(|| {
                "must be whsec_ and 24 to 64 bytes in Base64; create one with `echo whsec_$(openssl rand -base64 32)`"
                    .to_owned()
            }),
            Self::AcmeKey | Self::KafkaPassword | Self::ClickHousePassword => {
                if secret.contains(char::is_control) { Err("must be one line of text".to_owned()) } else { Ok(()) }
            }
        }
    }

    /// `None` if the integration does not use this secret.
    fn destination(self, of: &Integration) -> Option<String> {
        match self {
            Self::WebhookUrl => of.webhook.as_ref().map(|one| one.origin.clone()),
            Self::WebhookSecret => of
                .webhook
                .as_ref()
                .filter(|one| one.format == WebhookFormat::Json)
                .map(|one| one.origin.clone()),
            Self::AcmeKey => {
                of.acme.as_ref().filter(|one| one.external_key_id.is_some()).map(|one| origin(&one.directory))
            }
            Self::KafkaPassword => {
                let kafka = of.kafka.as_ref()?;
                let mechanism = kafka.sasl.as_ref()?.mechanism.as_str();
                Some(format!("{mechanism} tls={} {}", kafka.tls, kafka.brokers.join(",")))
            }
            Self::ClickHousePassword => {
                of.clickhouse.as_ref().filter(|one| one.user.is_some()).map(|one| origin(&one.url))
            }
        }
    }
}

impl SecretUse {
    /// Checks a new version of the secret, which must not move a webhook past `allowed_hosts`.
    pub(crate) fn check(&self, secret: &str) -> Result<(), String> {
        if self.field == SecretField::WebhookUrl && webhook_origin(secret)? != self.destination {
            return Err("has another scheme, host or port than before; apply the webhook again".to_owned());
        }
        self.field.check(secret)
    }
}

impl CredentialId {
    /// Names a secret of an integration at its present destination; `None` if it uses no such secret.
    pub fn of_integration(integration: &Integration, field: SecretField) -> Option<Self> {
        let used = SecretUse { field, destination: field.destination(integration)? };
        Some(Self { integration: Some(used), ..Self::of_provider(Name::mesh(), integration.name.clone()) })
    }

    /// Whether this names the URL of a webhook, which is a setting although it is sealed.
    pub(crate) fn is_webhook_url(&self) -> bool {
        self.integration.as_ref().is_some_and(|used| used.field == SecretField::WebhookUrl)
    }

    pub(crate) fn is_used_by_integration(&self, integration: &Integration) -> bool {
        let used = self.integration.as_ref().and_then(|used| Self::of_integration(integration, used.field));
        used.as_ref() == Some(self)
    }
}

/// Decodes the secrets of Standard Webhooks, separated by white space; `None` unless there are 1 to 4 and all are valid.
pub fn signing_keys(secrets: &str) -> Option<Vec<Vec<u8>>> {
    let decode = |secret: &str| {
        let key = base64::decode(secret.strip_prefix("whsec_")?.as_bytes()).ok()?;
        (24..=64).contains(&key.len()).then_some(key)
    };
    let keys: Vec<_> = secrets.split_whitespace().map(decode).collect::<Option<_>>()?;
    (1..=MAX_SIGNING_KEYS).contains(&keys.len()).then_some(keys)
}

/// Validates a webhook's URL, and returns the part of it that is no secret.
pub(crate) fn webhook_origin(given: &str) -> Result<String, String> {
    url::check_endpoint(given).map_err(|_any| {
        "is not a URL that begins with https:// or http:// and has no user name or password".to_owned()
    })?;
    Ok(origin(&given.replace('?', "/")))
}

/// Reports the secrets that integrations need and, according to `sealed`, do not have for their destinations.
pub(crate) fn missing_secrets(
    catalog: &Catalog,
    sealed: impl Fn(&CredentialId) -> bool,
) -> Vec<CatalogProblem> {
    let fields = catalog.integrations.values().flat_map(|one| SecretField::ALL.map(|field| (one, field)));
    fields
        .filter(|(one, field)| CredentialId::of_integration(one, *field).is_some_and(|id| !sealed(&id)))
        .map(|(one, field)| CatalogProblem {
            object: ObjectId::Integration(one.name.clone()),
            field: field.path().to_owned(),
            message: format!(
                "is required with {}, and again when the destination changes",
                field.condition()
            ),
        })
        .collect()
}

/// Reports the first webhook beyond each limit, and those of tenants that do not exist. Otherwise a new tenant of that
/// name would be reported to the former one's receiver.
pub(crate) fn webhook_problems(catalog: &Catalog) -> Vec<CatalogProblem> {
    let problem = |name: &Name, field: &str, message| CatalogProblem {
        object: ObjectId::Integration(name.clone()),
        field: field.to_owned(),
        message,
    };
    let webhooks = catalog.integrations.values().filter_map(|one| Some((&one.name, one.webhook.as_ref()?)));
    let (of_tenants, of_mesh): (Vec<_>, Vec<_>) = webhooks.partition(|(_name, one)| one.tenant.is_some());
    let mut problems = Vec::new();
    if let Some((name, _excess)) = of_mesh.get(MAX_WEBHOOKS) {
        let message = format!("a mesh may have at most {MAX_WEBHOOKS} webhooks; remove one");
        problems.push(problem(name, "webhook", message));
    }
    if let Some((name, _excess)) = of_tenants.get(MAX_TENANT_WEBHOOKS) {
        let message =
            format!("a mesh may have at most {MAX_TENANT_WEBHOOKS} webhooks of tenants; remove one");
        problems.push(problem(name, "webhook", message));
    }
    for (name, webhook) in of_tenants {
        if let Some(tenant) = webhook.tenant.as_ref().filter(|tenant| !catalog.tenants.contains_key(*tenant))
        {
            let message = format!("no tenant {tenant:?}; name an existing one, or remove the webhook");
            problems.push(problem(name, "webhook.tenant", message));
        }
    }
    problems
}
