//! The outside services that central uses. Their secrets are sealed separately, and none names a file of a node.

use base::{Name, RegionName, Since, TenantName};
use serde::{Deserialize, Serialize};

/// Certificates in DER, trusted in addition to the public CAs.
pub type Authorities = Option<Vec<Vec<u8>>>;

/// Exactly one service. Except for a webhook, its name is that of the service's field, so a mesh has one of each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Integration {
    pub name: Name,
    pub webhook: Option<Webhook>,
    pub acme: Option<AcmeIssuer>,
    pub vault: Option<VaultServer>,
    pub kafka: Option<KafkaExport>,
    pub clickhouse: Option<ClickHouseExport>,
}

/// A receiver of events. Its whole URL is a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Webhook {
    /// Scheme, host and port of the URL.
    pub origin: String,
    pub format: WebhookFormat,
    /// The types of events that it receives; empty for all.
    pub events: Vec<String>,
    /// Set if it receives only the events of this tenant.
    #[serde(default, with = "Since::<5>")]
    pub tenant: Option<TenantName>,
}

/// The form of a webhook request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WebhookFormat {
    /// The whole event.
    Json,
    /// Only the text, as a message for Slack's incoming webhooks.
    Slack,
}

/// The CA of the certificates of listeners and DNS zones.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeIssuer {
    /// URL of the CA's directory.
    pub directory: String,
    pub email: Option<String>,
    pub authorities: Authorities,
    /// The key's ID for an external account binding (RFC 8555, 7.3.4).
    pub external_key_id: Option<String>,
    /// The certificates other than those of DNS zones.
    pub certificates: Vec<AcmeCertificate>,
}

/// A certificate that central keeps valid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeCertificate {
    pub name: Name,
    pub domains: Vec<String>,
    /// Whether the challenge is HTTP-01 and not DNS-01.
    pub is_http: bool,
    pub dns_alias: Option<String>,
    /// The regions whose edges get the key; empty for all.
    pub regions: Vec<RegionName>,
    pub profile: Option<String>,
    pub generation: u32,
}

/// A Vault server, without the login that each node has for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VaultServer {
    pub url: String,
    pub prefix: String,
    /// The mount of the KV engine; the first part of `prefix` if absent.
    pub mount: Option<String>,
    pub namespace: Option<String>,
    pub authorities: Authorities,
    pub refresh_s: u32,
}

/// A topic that gets every receipt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KafkaExport {
    /// Each is `HOST:PORT`.
    pub brokers: Vec<String>,
    pub topic: String,
    pub tls: bool,
    pub authorities: Authorities,
    pub sasl: Option<SaslLogin>,
    pub keep_untaken_days: u32,
}

/// A Kafka user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaslLogin {
    pub mechanism: SaslMechanism,
    pub user: String,
}

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::VariantArray)]
pub enum SaslMechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl SaslMechanism {
    /// Every mechanism.
    pub const ALL: [Self; 3] = base::variants();

    /// The name in the protocol and in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

/// A table that gets a copy of every receipt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClickHouseExport {
    pub url: String,
    pub database: String,
    pub table: String,
    /// A user always has a password.
    pub user: Option<String>,
    pub authorities: Authorities,
    pub keep_untaken_days: u32,
}
