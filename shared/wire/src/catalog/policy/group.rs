//! The routing settings of a group.

use serde::{Deserialize, Serialize};

/// The routing settings of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPolicy {}
