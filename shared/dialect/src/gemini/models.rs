//! The model list of `GET /v1beta/models`.

use bytes::Bytes;
use serde_json::{Value, json};

use crate::ListedModel;

/// Writes the full model list as a single page.
pub fn models_list(models: &[ListedModel<'_>]) -> Bytes {
    let models: Vec<_> = models.iter().map(entry).collect();
    json!({"models": models}).to_string().into()
}

/// Writes a single model.
pub fn model(model: &ListedModel<'_>) -> Bytes {
    entry(model).to_string().into()
}

fn entry(model: &ListedModel<'_>) -> Value {
    let chats: &[&str] =
        if model.chats { &["generateContent", "streamGenerateContent", "countTokens"] } else { &[] };
    let embeds: &[&str] = if model.embeds { &["embedContent", "batchEmbedContents"] } else { &[] };
    let methods = [chats, embeds].concat();
    let mut entry = json!({
        "name": format!("models/{}", model.name),
        "baseModelId": model.name,
        "displayName": model.name,
        "supportedGenerationMethods": methods,
    });
    if let Some(fields) = entry.as_object_mut() {
        fields.extend(model.context.map(|limit| ("inputTokenLimit".to_owned(), limit.into())));
        fields.extend(model.output.map(|limit| ("outputTokenLimit".to_owned(), limit.into())));
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_says_what_can_be_asked_of_it() {
        let listed = ListedModel { name: "a/b", embeds: true, context: Some(512), ..ListedModel::default() };
        let expected = json!({"name": "models/a/b", "baseModelId": "a/b", "displayName": "a/b",
            "supportedGenerationMethods": ["embedContent", "batchEmbedContents"], "inputTokenLimit": 512});
        assert_eq!(serde_json::from_slice::<Value>(&model(&listed)).unwrap(), expected);
        let list: Value = serde_json::from_slice(&models_list(&[listed])).unwrap();
        assert_eq!(list, json!({"models": [expected]}));
    }
}
