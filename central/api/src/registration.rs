//! Types of the routes for registration tokens, and of registered replicas in the status.

use std::collections::BTreeMap;

use base::{ModelName, Name, RegionName, WallMs};
use serde::{Deserialize, Serialize};
use wire::catalog::Model;

/// Request body of `POST /v1/replica-tokens`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplicaTokenRequest {
    /// The only model that the token is valid for.
    pub model: ModelName,
    /// Unique within the model; random by default.
    #[serde(default)]
    pub name: Option<Name>,
    /// The regions in which it is valid; all if empty.
    #[serde(default)]
    pub regions: Vec<RegionName>,
    /// The address ranges that a server's URL may name.
    #[serde(default)]
    pub networks: Vec<String>,
    /// The DNS domains that a server's URL may name.
    #[serde(default)]
    pub domains: Vec<String>,
}

/// Request body of `POST /v1/replica-tokens/revoke`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RevokeReplicaTokenRequest {
    pub model: ModelName,
    pub name: Name,
}

/// A new registration token. It has no `Debug`, because it holds the secret.
#[derive(Clone, Serialize, Deserialize, utoipa::ToSchema)]
#[expect(missing_debug_implementations, reason = "the secret must reach no log")]
pub struct CreatedReplicaToken {
    /// The model that it is valid for.
    pub model: ModelName,
    /// The name under which it is listed and revoked.
    pub name: Name,
    /// The secret, which central does not store.
    pub token: String,
}

/// A registration token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ReplicaTokenRow {
    pub model: ModelName,
    pub name: Name,
    pub regions: Vec<RegionName>,
    pub networks: Vec<String>,
    pub domains: Vec<String>,
    /// The number of replicas that are registered with it.
    pub replicas: usize,
    pub issued: WallMs,
    /// The operator who issued it.
    pub by: String,
}

/// A model server that registered itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RegisteredReplicaRow {
    pub model: ModelName,
    pub name: Name,
    pub region: RegionName,
    pub url: String,
    pub version: String,
    pub weight: u32,
    pub standby: bool,
    pub tags: BTreeMap<String, String>,
    pub resources: BTreeMap<String, String>,
    /// The name of the token that it registered with.
    pub token: Name,
    pub since: WallMs,
}

impl RegisteredReplicaRow {
    /// The rows of a model's registered replicas.
    pub fn of(model: &Model) -> impl Iterator<Item = Self> {
        model.replicas.iter().filter_map(|replica| {
            let record = replica.policy.registration.as_ref()?;
            Some(Self {
                model: model.name.clone(),
                name: replica.name.clone(),
                region: replica.region.clone(),
                url: replica.url.clone(),
                version: record.version.clone(),
                weight: replica.policy.weight,
                standby: replica.policy.standby,
                tags: replica.policy.tags.clone(),
                resources: record.resources.clone(),
                token: record.token.clone(),
                since: record.since,
            })
        })
    }
}
