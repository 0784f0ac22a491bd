//! The model list of `GET /v1beta/models`.

use bytes::Bytes;
use serde_json::{Value, json};

/// One model in the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GeminiModelEntry<'a> {
    /// The name, without the `models/` prefix.
    pub name: &'a str,
    /// Whether the model supports chat.
    pub chats: bool,
    /// Whether the model supports embeddings.
    pub embeds: bool,
    /// The input token limit, if known.
    pub input: Option<u64>,
    /// The output token limit, if known.
    pub output: Option<u64>,
}

/// Writes the full model list as a single page.
#[must_use]
pub fn models_list(models: &[GeminiModelEntry<'_>]) -> Bytes {
    let models: Vec<_> = models.iter().map(entry).collect();
    json!({"models": models}).to_string().into()
}

/// Writes a single model.
#[must_use]
pub fn model(model: &GeminiModelEntry<'_>) -> Bytes {
    entry(model).to_string().into()
}

fn entry(model: &GeminiModelEntry<'_>) -> Value {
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
        fields.extend(model.input.map(|limit| ("inputTokenLimit".to_owned(), limit.into())));
        fields.extend(model.output.map(|limit| ("outputTokenLimit".to_owned(), limit.into())));
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_says_what_can_be_asked_of_it() {
        let listed =
            GeminiModelEntry { name: "a/b", chats: false, embeds: true, input: Some(512), output: None };
        let expected = json!({"name": "models/a/b", "baseModelId": "a/b", "displayName": "a/b",
            "supportedGenerationMethods": ["embedContent", "batchEmbedContents"], "inputTokenLimit": 512});
        assert_eq!(serde_json::from_slice::<Value>(&model(&listed)).unwrap(), expected);
        let list: Value = serde_json::from_slice(&models_list(&[listed])).unwrap();
        assert_eq!(list, json!({"models": [expected]}));
    }
}
