//! Low-rank (`LoRA`) adapters, which edges load into the servers of a base model.

use base::ModelName;
use serde::{Deserialize, Serialize};

/// The base model and the weights of an adapter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoraAdapter {
    /// The model whose replicas serve the adapter.
    pub base: ModelName,
    /// The location of the weights, as the model servers read it.
    pub path: String,
}
