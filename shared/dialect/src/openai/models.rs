//! The model list of `GET /v1/models` in OpenAI's format.

use bytes::Bytes;
use serde::Serialize;

/// One model of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedModel<'a> {
    /// The name that clients request.
    pub id: &'a str,
    /// The value of `owned_by`.
    pub owner: &'a str,
    /// The time when the model was configured, in Unix seconds.
    pub created: u64,
}

#[derive(Serialize)]
struct ModelEntryBody<'a> {
    id: &'a str,
    object: &'static str,
    created: u64,
    owned_by: &'a str,
}

#[derive(Serialize)]
struct ModelListBody<'a> {
    object: &'static str,
    data: Vec<ModelEntryBody<'a>>,
}

/// Writes the response body.
#[must_use]
pub fn models_list(models: &[ListedModel<'_>]) -> Bytes {
    let data = models
        .iter()
        .map(|model| ModelEntryBody {
            id: model.id,
            object: "model",
            created: model.created,
            owned_by: model.owner,
        })
        .collect();
    // Serializing strings and numbers cannot fail.
    Bytes::from(serde_json::to_vec(&ModelListBody { object: "list", data }).unwrap_or_default())
}
