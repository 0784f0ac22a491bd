//! The routing settings of a model.

use serde::{Deserialize, Serialize};

/// The routing settings of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelPolicy {
    /// Set if a stream whose upstream fails is continued at another one.
    pub continuation: Option<super::prefill::StreamContinuation>,
    /// Copies of the calls that this model serves.
    pub shadow: Option<super::shadow::ShadowTraffic>,
    /// The bounds of the queue for its replicas and provider.
    pub queue: super::replica::QueueSettings,
    /// Present if servers may register themselves as its replicas.
    pub registration: Option<super::registration::RegistrationPolicy>,
    /// When the model is verified, and whether it must pass before it takes traffic.
    pub verification: super::verification::VerificationPolicy,
    /// Set if the model is a low-rank adapter that runs on another model's servers.
    pub lora: Option<super::lora::LoraAdapter>,
    /// The rollouts in which this model is the baseline. Central maintains them; files do not contain them.
    pub rollouts: Vec<std::sync::Arc<crate::catalog::rollout::CanaryRollout>>,
    /// The status and its dates.
    pub lifecycle: super::lifecycle::Lifecycle,
    /// Priority, retries, quality and other registry data.
    pub registry: super::registry::RegistryEntry,
    /// Tensor mapping and batching.
    pub inference: super::inference::InferencePolicy,
    /// The tenants that may use it.
    pub audience: super::audience::Audience,
    /// The settings of an MCP server; `None` for the defaults.
    pub mcp: Option<std::sync::Arc<super::mcp::McpServer>>,
    /// Parameters of the requests that lack them, with their values as JSON.
    #[serde(default, with = "base::Since::<3>")]
    pub default_parameters: std::collections::BTreeMap<String, String>,
    /// Set if the model is a passthrough route.
    #[serde(default, with = "base::Since::<3>")]
    pub passthrough: Option<std::sync::Arc<super::passthrough::PassthroughRoute>>,
}

impl ModelPolicy {
    /// Whether the model is neither an MCP server nor a passthrough route.
    pub const fn is_inference(&self) -> bool {
        self.mcp.is_none() && self.passthrough.is_none()
    }
}
