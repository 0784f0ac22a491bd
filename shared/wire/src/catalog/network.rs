//! How a provider is reached.

use serde::{Deserialize, Serialize};

/// How a provider is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderNetwork {}
