//! Guardrails: checks of the texts of requests and responses, by built-in rules or by an external guard.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{ModelName, Name, RegionName, Since};
use serde::{Deserialize, Serialize};

use super::Catalog;

/// A named check that routes, tenants, apps and keys refer to. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Guardrail {
    pub name: Name,
    /// Whether it checks requests.
    pub request: bool,
    /// Whether it checks responses.
    pub response: bool,
    pub mode: GuardrailMode,
    pub kind: GuardrailKind,
    #[serde(with = "Since::<3>")]
    pub options: GuardrailOptions,
}

/// How a guardrail treats conversations and attachments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardrailOptions {
    /// Whether a request's masked values become placeholders, which are restored in its response.
    pub reversible: bool,
    /// Whether content that the guardrail cannot read, such as a PDF, is refused.
    pub blocks_unread: bool,
    /// Whether a blocked tool result or earlier message is replaced by a notice.
    pub replaces_blocked_history: bool,
    /// Whether an external guard is asked again about texts that it has checked.
    pub rechecks_history: bool,
}

/// Whether a guardrail's results take effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuardrailMode {
    /// Blocks and masks.
    #[default]
    Enforce,
    /// Only counts.
    Observe,
}

/// The implementation of a guardrail.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardrailKind {
    /// Rules that the edge evaluates; never empty.
    Rules(Arc<Vec<GuardrailRule>>),
    /// A service or a moderation model.
    External(Arc<ExternalGuard>),
}

/// A detector and the action on its matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuardrailRule {
    /// Unique within the guardrail.
    pub name: Name,
    pub detector: RuleDetector,
    pub action: GuardAction,
    /// The text that replaces a masked value; `None` for the detector's default.
    pub replacement: Option<String>,
}

/// The source of a rule's matches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleDetector {
    /// A well-known kind of value.
    Builtin(BuiltinDetector),
    /// Whole words and phrases.
    Words(Vec<String>),
    /// A regular expression of bounded length.
    Pattern(String),
}

/// A well-known kind of sensitive value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BuiltinDetector {
    Email,
    Phone,
    Card,
    Iban,
    Secret,
}

/// The action on a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GuardAction {
    Block,
    Mask,
    Observe,
}

/// A guard that runs outside the edge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalGuard {
    pub api: GuardApi,
    /// Equivalent instances of the guard; empty for [`GuardApi::Moderation`].
    pub endpoints: Vec<GuardEndpoint>,
    pub timeout_ms: u32,
    pub on_error: OnGuardError,
    pub stream: GuardStreaming,
    /// Maximum concurrent calls from one edge.
    pub concurrency: u32,
}

/// An external guard's API, with its options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardApi {
    /// LiteLLM's generic guardrail API.
    Litellm {
        /// The text of a JSON object; empty for none.
        parameters: String,
    },
    /// Presidio's analyzer.
    Presidio {
        language: String,
        /// Empty for all entity types.
        entities: Vec<String>,
        threshold_per_mille: Option<u16>,
        action: GuardAction,
    },
    /// A moderation model, group or route of the mesh.
    Moderation {
        model: ModelName,
        /// The lowest score that blocks, by category. For other categories, the model's own flags count.
        thresholds_per_mille: BTreeMap<String, u16>,
    },
}

/// The address of an external guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardEndpoint {
    /// A base URL that needs no credential. Without a region it gets no texts that have a residency restriction.
    Url { url: String, region: Option<RegionName> },
    /// The base URL, region, proxy and credentials of a provider. Only edges in its `direct` regions can call it.
    Provider(Name),
}

impl GuardEndpoint {
    /// The region in which the guard processes texts, if it is known.
    pub fn region<'a>(&'a self, catalog: &'a Catalog) -> Option<&'a RegionName> {
        match self {
            Self::Url { region, .. } => region.as_ref(),
            Self::Provider(name) => catalog.providers.get(name)?.region.as_ref(),
        }
    }
}

/// The handling of a text that an external guard failed to check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OnGuardError {
    /// Fail closed.
    #[default]
    Block,
    /// Fail open.
    Allow,
}

/// How an external guard checks a streamed response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum GuardStreaming {
    /// The response is buffered, and checked once.
    #[default]
    Whole,
    /// The response is checked in overlapping windows.
    Window {
        /// The characters of a window.
        chars: u32,
        /// The characters that consecutive windows share; fewer than `chars`.
        overlap: u32,
    },
}

impl Guardrail {
    /// The external guard, if the guardrail has no rules.
    #[must_use]
    pub fn external(&self) -> Option<&ExternalGuard> {
        match &self.kind {
            GuardrailKind::Rules(_) => None,
            GuardrailKind::External(guard) => Some(guard),
        }
    }

    /// The model, group or route that a `moderation` guard calls.
    pub fn moderation_model(&self) -> Option<&ModelName> {
        match &self.external()?.api {
            GuardApi::Moderation { model, .. } => Some(model),
            GuardApi::Litellm { .. } | GuardApi::Presidio { .. } => None,
        }
    }

    /// The rules; empty for an external guard.
    pub fn rules(&self) -> &[GuardrailRule] {
        match &self.kind {
            GuardrailKind::Rules(rules) => rules,
            GuardrailKind::External(_) => &[],
        }
    }
}
