//! The routing settings of a route.

use serde::{Deserialize, Serialize};

/// The routing settings of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutePolicy {
    /// Conditions under which a call is routed differently.
    pub rules: super::rule::RouteRules,
    /// Copies of the calls that name this route.
    pub shadow: Option<super::shadow::ShadowTraffic>,
    /// The order of the targets, if it is neither listed nor weighted.
    pub selection: super::strategy::Selection,
    /// The tenants that may use it.
    pub audience: super::audience::Audience,
    /// Set if identical requests are served from the cache.
    pub cache: Option<super::cache::RouteCache>,
    /// The guardrails of the calls that name this route.
    pub guardrails: Vec<base::Name>,
    /// The system prompts that it adds, in order.
    pub prompts: Vec<crate::catalog::PromptRef>,
}
