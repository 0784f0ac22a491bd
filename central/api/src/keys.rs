//! Types of the routes that mint, list and rotate API keys.

use std::collections::BTreeMap;

use base::{ModelName, Name, TenantName, WallMs};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;
use utoipa::openapi::schema::{Object, ObjectBuilder, SchemaType, Type};

/// Request body of `POST /v1/keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateKeyRequest {
    /// Unique in the mesh.
    pub name: Name,
    /// An existing tenant, or the name of `new_tenant`.
    pub tenant: TenantName,
    /// An app of the tenant. By default `default`, which is created if the tenant has no app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub app: Option<Name>,
    /// A name for people, in any script.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128)]
    pub display_name: Option<String>,
    /// Creates the tenant and its app in the same change.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "from_object")]
    pub new_tenant: Option<NewTenant>,
    /// An idempotency ID, unique in the tenant. A repeated request returns the key without its secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(min_length = 1, max_length = 128)]
    pub id: Option<String>,
    /// The time at which the key expires. Excludes `expires_in_s`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<WallMs>,
    /// The key's lifetime in seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_s: Option<u64>,
    /// The names that the key may request; all by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(max_items = 256)]
    pub models: Option<Vec<ModelName>>,
    /// The address ranges of its clients, in CIDR notation; any by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed_ips: Option<Vec<String>>,
    /// Attributes for routing rules and for filters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Rate and concurrency limits.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "from_object")]
    pub limits: Option<KeyLimits>,
    /// A budget for this key alone, named `NAME.budget`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "from_object")]
    pub budget: Option<KeyBudget>,
    /// The deployment stage, for routing rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<Name>,
    /// `interactive`, the default, or `batch`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<String>,
    /// The settings that a request may override by header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overrides: Option<Vec<String>>,
    /// Whether the key may request debug headers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub debug: Option<bool>,
    /// Guardrails of its requests, besides those of its tenant and app.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub guardrails: Option<Vec<Name>>,
    /// The MCP items that it may use; those of its app by default.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "from_object")]
    pub mcp: Option<super::KeyMcpAccess>,
}

impl CreateKeyRequest {
    /// A request without any optional field.
    pub const fn new(name: Name, tenant: TenantName) -> Self {
        Self {
            name,
            tenant,
            app: None,
            display_name: None,
            new_tenant: None,
            id: None,
            expires: None,
            expires_in_s: None,
            models: None,
            allowed_ips: None,
            labels: None,
            limits: None,
            budget: None,
            environment: None,
            priority: None,
            overrides: None,
            debug: None,
            guardrails: None,
            mcp: None,
        }
    }
}

/// A tenant that is created with its first key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct NewTenant {
    /// The tenant's fields as in a file, such as `display_name` and `limits`.
    #[serde(default)]
    #[schema(value_type = Object)]
    pub fields: Map<String, Value>,
    /// A budget for all its keys, which has the tenant's name.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "from_object")]
    pub budget: Option<KeyBudget>,
}

/// Refuses an array, from which serde would also read a struct.
fn from_object<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let fields = Option::<Map<String, Value>>::deserialize(deserializer)?;
    let parsed = fields.map(|fields| serde_json::from_value::<T>(Value::Object(fields)));
    parsed.transpose().map_err(serde::de::Error::custom)
}

fn amount_schema() -> Object {
    let types: SchemaType = [Type::String, Type::Number].into_iter().collect();
    ObjectBuilder::new().schema_type(types).description(Some("The maximum per window, in the unit.")).build()
}

/// The limits of a new key; an absent one is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct KeyLimits {
    pub requests_per_s: Option<u32>,
    pub requests_per_min: Option<u32>,
    pub tokens_per_min: Option<u64>,
    pub tokens_per_day: Option<u64>,
    pub concurrency: Option<u32>,
    pub streams: Option<u32>,
    /// The edges whose requests count together; by default, those of a region.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<wire::limits::LimitScope>,
}

/// The budget of a new key or tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct KeyBudget {
    /// The maximum per window, in the unit.
    #[schema(schema_with = amount_schema)]
    pub limit: Value,
    /// `usd`, the default, `tokens`, `input_tokens`, `output_tokens` or `requests`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// As in files, such as `day`, `total` or `rolling 24h`; `month` by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// The IANA time zone in which days, weeks and months start; UTC by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

/// Request body of `POST /v1/keys/{name}/rotate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct RotateKeyRequest {
    /// An idempotency ID. A repeat of the key's latest rotation returns the key without its secret.
    #[schema(min_length = 1, max_length = 128)]
    pub id: Option<String>,
    /// The seconds for which the replaced secret stays valid: 3,600 by default, and at most 30 days.
    #[schema(maximum = 2592000)]
    pub overlap_s: Option<u64>,
    /// A new expiry. Excludes `expires_in_s`; without either, the key keeps its expiry.
    pub expires: Option<WallMs>,
    /// A new lifetime in seconds, from now.
    pub expires_in_s: Option<u64>,
}

/// A key with its new secret. It has no `Debug`, because it holds the secret.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[expect(missing_debug_implementations, reason = "the secret must reach no log")]
pub struct IssuedKey {
    /// The key's name.
    pub name: Name,
    /// The secret, which central does not store. It is null if an earlier request with this ID issued it.
    pub secret: Option<String>,
    /// The key, as it is listed.
    pub key: ApiKeyRow,
}

/// Whether a key is accepted, by central's clock.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    ToSchema,
    strum::VariantArray,
    strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum KeyState {
    Active,
    Expired,
    Revoked,
    Paused,
}

impl KeyState {
    /// All states.
    pub const ALL: [Self; 4] = base::variants();

    /// The name in requests and responses.
    pub const fn as_str(self) -> &'static str {
        self.into_str()
    }
}

/// An API key, without its secret and its hash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ApiKeyRow {
    pub name: Name,
    /// A name for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub display_name: Option<String>,
    pub tenant: TenantName,
    pub app: Name,
    /// `files` or `api`.
    #[schema(value_type = String)]
    pub owner: wire::catalog::Owner,
    pub state: KeyState,
    /// The last four characters of a generated secret.
    pub hint: Option<String>,
    /// The time of the mint.
    pub created: Option<WallMs>,
    pub created_by: Option<String>,
    /// The time of the mint or of the latest rotation.
    pub secret_issued: Option<WallMs>,
    pub expires: Option<WallMs>,
    /// The end of a rotation's overlap, while the replaced secret is valid.
    pub previous_secret_until: Option<WallMs>,
    /// The end of the last billed call, at most a minute too early.
    pub last_used: Option<WallMs>,
    pub labels: BTreeMap<String, String>,
    /// The names that the key may request; null for all.
    pub models: Option<Vec<ModelName>>,
    pub limits: wire::catalog::Limits,
    /// The budget that was minted with the key, as in files.
    #[schema(value_type = Option<Object>)]
    pub budget: Option<Value>,
}

/// Response of `GET /v1/keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeyPage {
    /// Keys in the order of their names.
    pub items: Vec<ApiKeyRow>,
    /// The `cursor` of the next page; null on the last one.
    pub next: Option<String>,
}
