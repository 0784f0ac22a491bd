//! The free endpoints at which providers count the input of a chat request, with the files that it only names.

use base::Tokens;
use bytes::Bytes;
use json::RawObject;
use wire::catalog::{Dialect, Model};

/// `InputTokenCountParams` in OpenAI's SDK.
const OPENAI_FIELDS: &[&str] = &[
    "conversation",
    "input",
    "instructions",
    "model",
    "parallel_tool_calls",
    "previous_response_id",
    "reasoning",
    "text",
    "tool_choice",
    "tools",
    "truncation",
];

/// `MessageCountTokensParams` in Anthropic's SDK.
const ANTHROPIC_FIELDS: &[&str] = &[
    "context_management",
    "mcp_servers",
    "messages",
    "model",
    "output_config",
    "output_format",
    "system",
    "thinking",
    "tool_choice",
    "tools",
];

/// `CountTokensRequest` of Vertex AI, in both spellings.
const VERTEX_FIELDS: &[&str] = &[
    "contents",
    "generationConfig",
    "generation_config",
    "systemInstruction",
    "system_instruction",
    "tools",
];

/// The fields that add input, and that none of those three endpoints accepts.
const UNCOUNTED_FIELDS: [&str; 5] = ["cachedContent", "cached_content", "container", "prompt", "thread"];

/// A provider's endpoint for counting tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountEndpoint {
    /// `/responses/input_tokens`.
    Openai,
    /// `/messages/count_tokens`.
    Anthropic,
    /// `:countTokens`, which takes the whole request as one field.
    Gemini,
    /// `:countTokens`, which takes the counted fields.
    Vertex,
}

impl CountEndpoint {
    /// The endpoint of the provider that serves `model`. Other services that imitate an API may only estimate.
    pub fn of(model: &Model) -> Option<Self> {
        model.provider.as_ref().filter(|_provider| model.replicas.is_empty())?;
        match (model.dialect, model.profile.traits.service.as_deref()) {
            (Dialect::Responses, Some("openai")) => Some(Self::Openai),
            (Dialect::Anthropic, None) => Some(Self::Anthropic),
            (Dialect::Gemini, None) => Some(Self::Gemini),
            (Dialect::Gemini, Some("vertex")) => Some(Self::Vertex),
            _other => None,
        }
    }

    /// The endpoint's path, with the placeholder and the query of the model's own `chat_path` if it has one. `None` if
    /// that path is not the API's, as for Claude at Vertex AI.
    pub fn path(self, chat_path: Option<&str>) -> Option<String> {
        let (default, of_chat, of_count) = match self {
            Self::Openai => ("/v1/responses", "/responses", "/responses/input_tokens"),
            Self::Anthropic => ("/v1/messages", "/messages", "/messages/count_tokens"),
            Self::Gemini | Self::Vertex => {
                ("/v1beta/models/{{model}}:generateContent", ":generateContent", ":countTokens")
            }
        };
        let chat = chat_path.unwrap_or(default);
        let (path, query) = chat.split_at(chat.find('?').unwrap_or(chat.len()));
        Some(format!("{}{of_count}{query}", path.strip_suffix(of_chat)?))
    }

    /// The request that counts `chat`, which is a request for `model`. `None` if a part of its input would be left out.
    pub fn write(self, chat: &[u8], model: &str) -> Option<Bytes> {
        let mut request = RawObject::parse(chat)?;
        let mut count = RawObject::default();
        let fields = match self {
            Self::Openai => OPENAI_FIELDS,
            Self::Anthropic => ANTHROPIC_FIELDS,
            Self::Vertex => VERTEX_FIELDS,
            Self::Gemini => {
                request.set("model", json::quoted(&format!("models/{model}")));
                count.set("generateContentRequest", request.write());
                return Some(count.write());
            }
        };
        if UNCOUNTED_FIELDS.iter().any(|name| request.get(name).is_some_and(|value| value != b"null")) {
            return None;
        }
        for (name, value) in request.iter().filter(|(name, _value)| fields.contains(name)) {
            count.set(name, value);
        }
        Some(count.write())
    }

    /// The count in a successful response. No request has zero tokens.
    pub fn read(self, response: &[u8]) -> Option<Tokens> {
        let count = match self {
            Self::Openai | Self::Anthropic => crate::anthropic::read_token_count(response),
            Self::Gemini | Self::Vertex => crate::gemini::read_token_count(response),
        };
        count.ok().filter(|count| *count > 0).map(Tokens)
    }
}

#[cfg(test)]
mod tests {
    use super::CountEndpoint::{Anthropic, Gemini, Openai, Vertex};

    #[test]
    fn the_path_follows_that_of_chat_requests() {
        for (endpoint, chat, count) in [
            (Openai, None, Some("/v1/responses/input_tokens")),
            (Anthropic, Some("/a/messages?v=1"), Some("/a/messages/count_tokens?v=1")),
            (Anthropic, Some("/models/{{model}}:rawPredict"), None),
            (Vertex, Some("/p/{{model}}:generateContent"), Some("/p/{{model}}:countTokens")),
        ] {
            assert_eq!(endpoint.path(chat).as_deref(), count);
        }
    }

    #[test]
    fn a_count_has_all_of_the_input_and_only_the_fields_that_its_endpoint_accepts() {
        let cached = r#"{"contents":[],"cachedContent":"c"}"#;
        let wrapped = r#"{"generateContentRequest":{"contents":[],"cachedContent":"c","model":"models/m"}}"#;
        for (endpoint, chat, count) in [
            (Openai, r#"{"model":"m","input":"a","stream":true}"#, Some(r#"{"input":"a","model":"m"}"#)),
            (Openai, r#"{"model":"m","prompt":{"id":"p"}}"#, None),
            (Anthropic, r#"{"max_tokens":9,"messages":[]}"#, Some(r#"{"messages":[]}"#)),
            (Gemini, cached, Some(wrapped)),
            (Vertex, cached, None),
        ] {
            assert_eq!(endpoint.write(chat.as_bytes(), "m").as_deref(), count.map(str::as_bytes), "{chat}");
        }
    }

    #[test]
    fn a_response_without_a_count_bounds_nothing() {
        assert_eq!(Gemini.read(br#"{"totalTokens":7}"#), Some(base::Tokens(7)));
        assert_eq!([Gemini, Openai].map(|endpoint| endpoint.read(b"{}")), [None; 2]);
    }
}
