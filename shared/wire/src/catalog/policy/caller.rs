//! The routing settings of a tenant, app or key.

use serde::{Deserialize, Serialize};

/// The routing settings of a tenant, app or key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerPolicy {}
