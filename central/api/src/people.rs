//! Admin API types for personal keys and their holders.

use std::collections::BTreeMap;

use base::{ModelName, Name, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{ApiKeyRow, BudgetAccount, KeyBudget, ReceiptRow, UsageGroup};

/// Body of `POST /v1/tenants/{tenant}/personal-keys`. An omitted field keeps its value, but `everyone`, `groups` and
/// `claims` are replaced together.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PersonalKeysRequest {
    /// The issuer at which people sign in; at first, the only one with `sign_in`.
    pub issuer: Option<Name>,
    /// Admits every user of the issuer.
    pub everyone: Option<bool>,
    /// Admits the users of these groups.
    pub groups: Option<Vec<String>>,
    /// Admits the users who have one of the values in each of these claims.
    pub claims: Option<BTreeMap<String, Vec<String>>>,
    /// The names and patterns that the keys may request; empty for all.
    pub models: Option<Vec<ModelName>>,
    /// Seconds after a person's last sign-in at which the keys lapse; at first, 30 days.
    pub lifetime_s: Option<u64>,
    /// Refuses all personal keys of the tenant.
    pub paused: Option<bool>,
    /// The budget of each person; required at first.
    pub budget: Option<KeyBudget>,
}

/// Body of `POST /v1/tenants/{tenant}/people`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PersonRequest {
    /// A subject, an email address or a readable name. Someone without a key is removed by email address, or as `subject:ID`.
    pub person: String,
    /// The person's own limit in the budget's unit, such as `250`; or `default`.
    pub budget: Option<String>,
    /// `true` revokes the person's keys, ends the sessions and refuses further keys; `false` allows new keys again.
    pub removed: Option<bool>,
}

/// Response to `GET /v1/tenants/{tenant}/people`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PeoplePage {
    pub items: Vec<PersonRow>,
    /// The cursor of the next page.
    pub next: Option<String>,
}

/// A holder of personal keys.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PersonRow {
    /// The readable name, or else the subject.
    pub name: String,
    pub subject: String,
    /// The hash under which receipts name the person.
    pub user_hash: String,
    /// Whether the tenant or the issuer no longer admits the person.
    pub removed: bool,
    /// Whether the person's last sign-in showed none of the groups and claims that may have keys.
    #[serde(default)]
    pub left: bool,
    /// The number of keys that work now.
    pub active_keys: usize,
    /// The time at which the keys lapse without a sign-in.
    pub lapses: Option<WallMs>,
    pub last_used: Option<WallMs>,
    /// The person's accounts.
    pub budgets: Vec<BudgetAccount>,
}

/// Response to `GET /v1/me/tenants/{tenant}/keys`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct OwnKeys {
    pub tenant: TenantName,
    pub keys: Vec<ApiKeyRow>,
    /// The person's accounts, which all these keys share.
    pub budgets: Vec<BudgetAccount>,
    /// The start of `days` and `models`.
    pub since: WallMs,
    /// The person's usage by day.
    pub days: Vec<UsageGroup>,
    /// The person's usage by model.
    pub models: Vec<UsageGroup>,
    /// The person's latest requests, newest first.
    pub receipts: Vec<ReceiptRow>,
    /// Whether this node lacks receipts.
    pub partial: bool,
    /// The names that the keys may request.
    pub allowed_models: Vec<ModelName>,
}

/// Response to `POST /v1/me/tenants/{tenant}/keys`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[expect(missing_debug_implementations, reason = "the secret must reach no log")]
pub struct PersonalKey {
    pub issued: super::IssuedKey,
    /// The names that the key may request.
    pub allowed_models: Vec<ModelName>,
    /// The address for clients, if `console.gateway_url` sets one.
    pub gateway_url: Option<String>,
}
