//! The routing settings of a replica.

use serde::{Deserialize, Serialize};

/// The routing settings of a replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaPolicy {}
