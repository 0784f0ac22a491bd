//! What one edge keeps for callers, asked for at another. The answer is a `Result<(), Failure>`, and the body in data frames.

use base::{KeyHash, RequestId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A caller's question. The edge that answers identifies the caller anew.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRequest {
    /// Who asks.
    pub api_key: KeyHash,
    /// For what.
    pub operation: StoredOperation,
}

/// What is asked for. Files and batches are named by their ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StoredOperation {
    /// A call's stream after so many events.
    Resume(RequestId, u64),
    /// All files.
    Files,
    /// What is known of a file.
    File(String),
    /// A file's bytes.
    Content(String),
    /// That a file be deleted.
    Delete(String),
    /// All batches.
    Batches,
    /// How a batch stands.
    Batch(String),
    /// That a batch be cancelled.
    Cancel(String),
    /// A new batch, as its caller's JSON describes it, and the headers that say on whose behalf its calls are.
    Submit(Bytes, Vec<(String, Vec<u8>)>),
}
