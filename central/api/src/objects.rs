//! Admin API types for single objects of the configuration. An object has the form of an item in a configuration file.

use base::Epoch;
use central_core::plan::ChangePlan;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One page of the objects of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ObjectsResponse {
    /// The current epoch.
    pub epoch: Epoch,
    /// In the order of their names, without secrets.
    #[schema(value_type = Vec<Object>)]
    pub items: Vec<Value>,
    /// The `cursor` for the next page; `None` on the last page.
    pub next: Option<String>,
}

/// The result of creating, changing or deleting one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ObjectChangeResponse {
    /// The current epoch after the request. A change of the API's keys and their budgets creates none.
    pub epoch: Epoch,
    /// False for a dry run, and if the object already was as requested.
    pub changed: bool,
    /// The plan in human-readable form.
    pub text: String,
    /// The changed fields, with warnings.
    pub plan: ChangePlan,
    /// The resulting object, with its defaults and without secrets; `None` after a deletion.
    #[schema(value_type = Option<Object>)]
    pub object: Option<Value>,
}
