//! The identity and the routing settings of a tenant.

use base::TenantId;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Tenant};

/// The routing settings of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantPolicy {
    /// The settings that its apps and keys inherit.
    pub caller: super::CallerPolicy,
    /// Whether the tenant consents to copies of its calls as shadow traffic.
    pub allows_shadow: bool,
    /// Replacements, by the name of a model, group or route.
    pub substitutes: std::collections::BTreeMap<base::ModelName, super::Substitutes>,
    /// The models that each scenario may use.
    pub scenarios: super::ScenarioModels,
    /// The names and patterns that it may request; empty for all that are offered to it.
    pub models: Vec<base::ModelName>,
    /// Present if its keys may authenticate by client certificate.
    pub certificates: Option<super::CertificateTrust>,
    /// The quota of its apps, keys, budgets and role bindings; `None` for the default.
    pub max_objects: Option<u32>,
    /// The system prompts that are added to its requests, in order.
    pub prompts: Vec<crate::catalog::PromptRef>,
    /// Set if edges log its redacted prompts and completions.
    pub content_log: Option<std::sync::Arc<super::ContentLog>>,
    /// A part of its cache keys, which a purge raises. Central maintains it; files do not contain it.
    pub cache_generation: u64,
    /// See [`TenantId::generation`]. Central assigns it; files do not contain it.
    #[serde(default, with = "base::Since::<3>")]
    pub generation: u64,
    /// The tools that providers may run for it. If `None`, its residency and MCP list decide.
    #[serde(default, with = "base::Since::<3>")]
    pub provider_tools: Option<Vec<super::ProviderTool>>,
    /// Whether nodes may keep its prompts, and results about them, in memory for later requests.
    #[serde(default, with = "base::Since::<3>")]
    pub retain_prompts: Option<bool>,
}

impl TenantPolicy {
    /// Whether edges may keep results about its prompts, such as token counts.
    pub fn retains_prompts(&self) -> bool {
        self.retain_prompts != Some(false)
    }
}

impl Tenant {
    /// Whether distant nodes may keep its requests for references. By default, a tenant that stores no responses refuses.
    pub fn retains_chunks(&self) -> bool {
        self.policy.retain_prompts.unwrap_or(!self.storage.discards_responses)
    }

    /// The id that owns everything stored for the tenant.
    pub fn id(&self) -> TenantId {
        TenantId { name: self.name.clone(), generation: self.policy.generation }
    }
}

impl Catalog {
    /// The tenant with this id, and not another of its name.
    pub fn tenant(&self, id: &TenantId) -> Option<&Tenant> {
        self.tenants.get(&id.name).filter(|tenant| tenant.policy.generation == id.generation)
    }

    /// Whether the tenant exists. The mesh, which pays for its own calls, always does.
    pub fn has_tenant(&self, id: &TenantId) -> bool {
        self.tenant(id).is_some() || id.name == base::TenantName::mesh()
    }

    /// Whether a cache could be shared between tenants.
    pub fn has_several_tenants(&self) -> bool {
        self.tenants.len() > 1
    }

    /// The tenants that `other` lacks. The cost is proportional to the tenants that differ.
    pub fn tenants_missing_in(&self, other: &Self) -> Vec<TenantId> {
        let changed = self.tenants.diff(&other.tenants).filter_map(|tenant| tenant.old);
        changed.map(Tenant::id).filter(|id| !other.has_tenant(id)).collect()
    }
}
