//! The routing settings of a tenant.

use serde::{Deserialize, Serialize};

/// The routing settings of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantPolicy {
    /// The settings that its apps and keys inherit.
    pub caller: super::CallerPolicy,
}
