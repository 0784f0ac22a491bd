//! The routing settings of a provider.

use serde::{Deserialize, Serialize};

/// The routing settings of a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderPolicy {}
