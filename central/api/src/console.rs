//! Admin API types for the console's sign-in, a key holder's own page, and the playground.
//!
//! | Route | Request | Response |
//! |---|---|---|
//! | `GET /v1/console/sign-in` | | [`ConsoleSignIn`]; needs no credentials |
//! | `POST /v1/console/links` | [`ConsoleLinkRequest`] | [`ConsoleLink`] |
//! | `POST /v1/console/session` | [`ConsoleSessionRequest`] | [`ConsoleSession`] and the cookie; needs no credentials |
//! | `DELETE /v1/console/session` | | [`SignedOut`] |
//! | `GET /v1/console/oidc/start?issuer=NAME&next=/spend` | | A redirect to the issuer |
//! | `GET /v1/console/oidc/callback` | | A redirect to the console's `#NEXT`, or to `#error=TEXT` |
//! | `GET /v1/me/key?days=30` | | [`OwnKey`]; only for a session whose `method` in `GET /v1/me` is `key` |
//! | `POST /v1/playground` | [`PlaygroundRequest`] | The edge's response |
//!
//! With the cookie, every request other than `GET` and `HEAD` needs a matching `Origin` and `x-portolan-console: 1`.

use std::collections::BTreeMap;
use std::fmt;

use base::{ModelName, Name, WallMs};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use utoipa::ToSchema;

use super::{ApiKeyRow, BudgetAccount, UsageGroup};

/// Response to `GET /v1/console/sign-in`: the ways to sign in, besides a one-time link and an admin token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleSignIn {
    /// The issuers that `GET /v1/console/oidc/start` accepts.
    pub issuers: Vec<Name>,
    /// Whether the holder of an API key may sign in with it.
    pub keys: bool,
    /// Whether the request has the cookie of a valid session.
    pub signed_in: bool,
    /// The base URL at which clients reach the gateway, if it is configured and the caller is signed in.
    pub gateway_url: Option<String>,
}

/// Body of `POST /v1/console/links`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleLinkRequest {
    /// The seconds for which the link works: 60 by default, and at most a day.
    #[schema(minimum = 1, maximum = 86400)]
    pub expires_in_s: Option<u64>,
}

/// A link that signs one browser in as the caller who asked for it.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct ConsoleLink {
    /// `URL/#code=CODE`; null if the node that responded has no console.
    pub url: Option<String>,
    /// The secret. It works once, at the console of any central node.
    pub code: String,
    /// The time at which an unused link ends.
    pub expires: WallMs,
}

/// Body of `POST /v1/console/session`, with exactly one field.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConsoleSessionRequest {
    /// The code of a one-time link.
    pub code: Option<String>,
    /// The secret of an API key, for a read-only view of that key.
    pub key: Option<String>,
    /// The secret of an admin token, or of an API key. The session has the token's roles, and ends with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// A new session, whose secret is only in the cookie.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ConsoleSession {
    /// The caller, as `GET /v1/me` names it.
    pub name: String,
    /// The time at which the session ends.
    pub expires: WallMs,
}

/// Response to `DELETE /v1/console/session`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SignedOut {
    /// Whether a session was ended; false if the request had none.
    pub ended: bool,
}

/// Response to `GET /v1/me/key`.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct OwnKey {
    /// The key, without its labels and its creator.
    pub key: ApiKeyRow,
    /// The budgets of the key, its app and its tenant, without `holders`.
    pub budgets: Vec<BudgetAccount>,
    /// The start of the first day in `days` and `models`.
    pub since: WallMs,
    /// The key's usage by `day`, in UTC. A day without requests has no row.
    pub days: Vec<UsageGroup>,
    /// The key's usage by `model`.
    pub models: Vec<UsageGroup>,
    /// Whether this node may lack some receipts.
    pub partial: bool,
    /// The names that the key may request.
    pub allowed_models: Vec<ModelName>,
}

/// Body of `POST /v1/playground`.
///
/// The response has the edge's status, headers and body, and is streamed. It has the header `x-portolan-playground-edge`,
/// which an error of the admin API itself lacks. The edge's 401 arrives as 403.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct PlaygroundRequest {
    /// The key whose limits and budgets apply. The caller must be an admin of its tenant.
    pub key: Name,
    /// The edge at which the request enters; by default the nearest one within the tenant's residency.
    #[serde(default)]
    pub edge: Option<Name>,
    /// The path and query of a `POST` to a model, such as `/v1/chat/completions`, `/v1/responses` or `/v1/messages`.
    pub path: String,
    /// At most 32 further headers, such as `anthropic-version`. Credentials are refused.
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    /// The request's JSON body.
    #[schema(value_type = Object)]
    pub body: Value,
}

impl fmt::Debug for ConsoleLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsoleLink").field("expires", &self.expires).finish_non_exhaustive()
    }
}

impl fmt::Debug for ConsoleSessionRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConsoleSessionRequest").finish_non_exhaustive()
    }
}
