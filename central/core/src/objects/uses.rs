//! The filter of routes, tenants, apps and keys by a guardrail, prompt, MCP server, cache or content log of their own.

use std::str::FromStr;

use base::Name;
use wire::catalog::policy::CallerPolicy;
use wire::catalog::{Catalog, ObjectId, PromptRef};

use crate::access::{Reach, mcp_servers_of};

/// A setting that an object has itself, not by inheritance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UsesFilter {
    /// The object's `guardrails` has this name.
    Guardrail(Name),
    /// The object's `prompts` has any version of this prompt.
    Prompt(Name),
    /// The object's `mcp` has a pattern for this server, or for every server.
    Mcp(Name),
    /// The object is a route with a cache.
    Cache,
    /// The object is a tenant with a content log.
    ContentLog,
}

impl FromStr for UsesFilter {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (text, text.split_once(':').map(|(kind, name)| (kind, name.parse()))) {
            ("cache", _) => Ok(Self::Cache),
            ("content_log", _) => Ok(Self::ContentLog),
            (_, Some(("guardrail", Ok(name)))) => Ok(Self::Guardrail(name)),
            (_, Some(("prompt", Ok(name)))) => Ok(Self::Prompt(name)),
            (_, Some(("mcp", Ok(name)))) => Ok(Self::Mcp(name)),
            _other => Err("must be guardrail:NAME, prompt:NAME, mcp:SERVER, cache or content_log"),
        }
    }
}

impl UsesFilter {
    /// A tenant's members do not see these settings of a route, so no route matches for them.
    pub(super) fn matches(&self, catalog: &Catalog, reach: &Reach, id: &ObjectId) -> bool {
        match id {
            ObjectId::Route(name) if *reach == Reach::Mesh => catalog.routes.get(name).is_some_and(|route| {
                (*self == Self::Cache && route.policy.cache.is_some())
                    || self.is_guardrail_of(&route.policy.guardrails)
                    || self.is_prompt_of(&route.policy.prompts)
            }),
            ObjectId::Tenant(name) => catalog.tenants.get(name).is_some_and(|tenant| {
                (*self == Self::ContentLog && tenant.policy.content_log.is_some())
                    || self.is_prompt_of(&tenant.policy.prompts)
                    || self.matches_caller(&tenant.policy.caller)
            }),
            ObjectId::App(tenant, name) => {
                let app = catalog.apps.get(&(tenant.clone(), name.clone()));
                app.and_then(|app| app.policy.as_deref()).is_some_and(|policy| self.matches_caller(policy))
            }
            ObjectId::Key(name) => {
                let key = catalog.keys.get(name);
                key.and_then(|key| key.policy.as_deref()).is_some_and(|policy| self.matches_caller(policy))
            }
            _other => false,
        }
    }

    fn matches_caller(&self, policy: &CallerPolicy) -> bool {
        let Self::Mcp(server) = self else { return self.is_guardrail_of(&policy.guardrails) };
        policy
            .mcp
            .as_deref()
            .into_iter()
            .flat_map(mcp_servers_of)
            .any(|name| name == "*" || name == server.as_str())
    }

    fn is_guardrail_of(&self, names: &[Name]) -> bool {
        matches!(self, Self::Guardrail(name) if names.contains(name))
    }

    fn is_prompt_of(&self, prompts: &[PromptRef]) -> bool {
        matches!(self, Self::Prompt(name) if prompts.iter().any(|prompt| prompt.name == *name))
    }
}
