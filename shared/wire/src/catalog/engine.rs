//! The inference engines whose additions to OpenAI's API the gateway knows.

use super::traits::ModelTraits;
use super::{Dialect, Model};

/// The paths of the operation `extension`. None generates text or changes the server. New ones go at the end, because
/// request fingerprints include the index.
const EXTENSION_PATHS: [&str; 10] = [
    "/tokenize",
    "/detokenize",
    "/v1/tokenize",
    "/v1/detokenize",
    "/score",
    "/v1/score",
    "/classify",
    "/v1/classify",
    "/pooling",
    "/v2/embed",
];

/// A model server that takes `cache_salt` and `priority`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    Vllm,
    Sglang,
}

impl Engine {
    /// The APIs that newer versions have besides chat completions, with their paths.
    pub const APIS: [(Dialect, &'static str); 2] =
        [(Dialect::Responses, "/v1/responses"), (Dialect::Anthropic, "/v1/messages")];

    /// The engine with this name, as a `service` or as the `owned_by` in its list of models.
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "vllm" | "vllm-frontend-rs" => Some(Self::Vllm),
            "sglang" => Some(Self::Sglang),
            _other => None,
        }
    }
}

/// A path of the operation `extension`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExtensionPath(u8);

impl ExtensionPath {
    pub fn find(path: &str) -> Option<Self> {
        EXTENSION_PATHS.iter().position(|known| *known == path)?.try_into().ok().map(Self)
    }

    pub fn as_str(self) -> &'static str {
        EXTENSION_PATHS.get(usize::from(self.0)).copied().unwrap_or_default()
    }

    pub const fn index(self) -> u8 {
        self.0
    }

    /// Whether the server answers with its tokenizer alone, without running the model.
    pub fn is_tokenizer(self) -> bool {
        self.as_str().ends_with("tokenize")
    }
}

impl ModelTraits {
    /// The engine that the configuration names.
    pub fn engine(&self) -> Option<Engine> {
        Engine::named(self.service.as_deref()?)
    }
}

impl Model {
    /// Whether the model is called in `dialect` once its replicas are seen to have that API. Settings that are written
    /// for chat completions rule that out.
    pub fn detects_api(&self, dialect: Dialect) -> bool {
        self.profile.traits.engine().is_some()
            && self.dialect == Dialect::Openai
            && self.provider.is_none()
            && Engine::APIS.iter().any(|(api, _path)| *api == dialect)
            && !self.profile.apis.0.contains_key(&dialect)
            && !self.request.changes_body()
            && self.request.chat_path.is_none()
            && self.policy.continuation.is_none()
            && self.policy.default_parameters.is_empty()
    }
}
