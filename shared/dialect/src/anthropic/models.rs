//! The model list of `GET /v1/models` in Anthropic's format.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::ListedModel;

/// Placeholder, since a model's creation time is unknown.
const CREATED: &str = "1970-01-01T00:00:00Z";

/// Writes the full model list as a single page.
pub fn models_list(models: &[ListedModel<'_>]) -> Bytes {
    let data: Vec<_> = models.iter().map(entry).collect();
    let [first, last] = [models.first(), models.last()].map(|model| model.map(|model| model.name));
    json!({"data": data, "has_more": false, "first_id": first, "last_id": last}).to_string().into()
}

/// Writes a single model.
pub fn model(model: &ListedModel<'_>) -> Bytes {
    entry(model).to_string().into()
}

fn entry(model: &ListedModel<'_>) -> Value {
    json!({
        "type": "model",
        "id": model.name,
        "display_name": model.name,
        "created_at": CREATED,
        "max_input_tokens": model.context,
        "max_tokens": model.output,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_one_page_and_an_empty_one_has_no_ends() {
        let models = ["a", "b/c"].map(|name| ListedModel { name, ..ListedModel::default() });
        let page: Value = serde_json::from_slice(&models_list(&models)).unwrap();
        assert_eq!(
            (&page["first_id"], &page["last_id"], &page["has_more"]),
            (&"a".into(), &"b/c".into(), &false.into())
        );
        assert_eq!(page["data"][1].to_string().as_bytes(), model(&models[1]));
        let empty: Value = serde_json::from_slice(&models_list(&[])).unwrap();
        assert_eq!(empty, json!({"data": [], "has_more": false, "first_id": null, "last_id": null}));
    }
}
