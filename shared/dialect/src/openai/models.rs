//! The model list of `GET /v1/models` in OpenAI's format.

mod codex;

use bytes::Bytes;
use serde_json::{Value, json};

use crate::ListedModel;

/// OpenAI lists no limits, so clients read the names that compatible servers and gateways use.
const CONTEXT_FIELDS: [&str; 3] = ["context_window", "context_length", "max_model_len"];
/// The same for the output limit.
const OUTPUT_FIELDS: [&str; 2] = ["max_completion_tokens", "max_output_tokens"];

/// Writes the full model list, and `for_codex` also the list that Codex reads.
pub fn models_list(models: &[ListedModel<'_>], for_codex: bool) -> Bytes {
    let data: Vec<_> = models.iter().map(entry).collect();
    let mut list = json!({"object": "list", "data": data});
    if let Some(fields) = list.as_object_mut().filter(|_fields| for_codex) {
        fields.insert("models".to_owned(), models.iter().filter_map(codex::entry).collect());
    }
    list.to_string().into()
}

/// Writes a single model.
pub fn model(model: &ListedModel<'_>) -> Bytes {
    entry(model).to_string().into()
}

fn entry(model: &ListedModel<'_>) -> Value {
    let mut entry = json!({"id": model.name, "object": "model", "created": 0, "owned_by": model.owner});
    let context = CONTEXT_FIELDS.map(|name| (name, model.context));
    let limits = context.into_iter().chain(OUTPUT_FIELDS.map(|name| (name, model.output)));
    if let Some(fields) = entry.as_object_mut() {
        fields.extend(limits.filter_map(|(name, limit)| Some((name.to_owned(), limit?.into()))));
        fields.extend(model.details.iter().map(|(name, value)| ((*name).to_owned(), (*value).into())));
    }
    entry
}
