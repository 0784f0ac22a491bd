//! The routing settings of a model.

use serde::{Deserialize, Serialize};

/// The routing settings of a model.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModelPolicy {}
