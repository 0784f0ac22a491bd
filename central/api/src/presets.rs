//! Admin API types for the presets, their known models and the models of a server.

use std::collections::BTreeMap;
use std::fmt;

use central_core::model_facts::{KnownModel, Service};
use serde::{Deserialize, Serialize};

/// Response to `GET /v1/presets`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PresetsResponse {
    /// The fields of each preset, as in files.
    #[schema(value_type = Object)]
    pub presets: BTreeMap<String, serde_json::Value>,
    /// The hosted services of the model catalogue.
    #[serde(default)]
    pub services: Vec<Service>,
    /// The date of this node's model catalogue.
    #[serde(default)]
    pub catalogue_date: String,
}

/// Response to `GET /v1/presets/{name}/models`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct KnownModelsResponse {
    /// The date of this node's model catalogue.
    pub date: String,
    /// The sources of the facts.
    pub credit: String,
    pub models: Vec<KnownModel>,
}

/// Response of `GET /v1/catalogue-entries`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct CatalogueEntriesResponse {
    /// The entries of each provider's model whose price is not typed. A single model has at most one, named `*`.
    pub models: BTreeMap<String, Vec<KnownModel>>,
}

/// Body of `POST /v1/server-models`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerModelsRequest {
    /// The root of an OpenAI-compatible server, with or without `/v1`.
    pub url: String,
    /// The server's preset. With `anthropic`, the key is sent as that API expects.
    pub preset: Option<String>,
    /// The server's API key. It is not stored.
    pub credential: Option<String>,
}

impl fmt::Debug for ServerModelsRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerModelsRequest").finish_non_exhaustive()
    }
}

/// Response to `POST /v1/server-models`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ServerModelsResponse {
    /// The server's root, without `/v1`.
    pub url: String,
    /// The server's first 2,000 models.
    pub models: Vec<ServerModel>,
}

/// A model that a server lists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ServerModel {
    pub name: String,
    /// The context window, if the server states it.
    pub context: Option<u64>,
    /// The operation that its name suggests.
    pub operations: Vec<String>,
}
