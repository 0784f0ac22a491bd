//! The routing settings of a tenant.

use serde::{Deserialize, Serialize};

/// The routing settings of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantPolicy {
    /// The settings that its apps and keys inherit.
    pub caller: super::CallerPolicy,
    /// Whether the tenant consents to copies of its calls as shadow traffic.
    pub allows_shadow: bool,
    /// Replacements, by the name of a model, group or route.
    pub substitutes: std::collections::BTreeMap<base::ModelName, super::substitutes::Substitutes>,
    /// The models that each scenario may use.
    pub scenarios: super::substitutes::ScenarioModels,
    /// The names and patterns that it may request; empty for all that are offered to it.
    pub models: Vec<base::ModelName>,
    /// Present if its keys may authenticate by client certificate.
    pub certificates: Option<super::certificates::CertificateTrust>,
    /// The quota of its apps, keys, budgets and role bindings; `None` for the default.
    pub max_objects: Option<u32>,
    /// The system prompts that are added to its requests, in order.
    pub prompts: Vec<crate::catalog::PromptRef>,
    /// Set if edges log its redacted prompts and completions.
    pub content_log: Option<std::sync::Arc<super::content_log::ContentLog>>,
    /// A part of its cache keys, which a purge raises. Central maintains it; files do not contain it.
    pub cache_generation: u64,
    /// The tools that providers may run for it. If `None`, its residency and MCP lists decide.
    pub provider_tools: base::Since<3, Option<Vec<super::provider_tools::ProviderTool>>>,
}
