//! Observations of embeddings requests, at their clients and at the model servers.

use base::Mono;

/// An embeddings request as its client saw it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EmbeddingsCall {
    /// The number in its texts and in its trace id.
    pub id: u64,
    /// The number of its texts.
    pub texts: u64,
    /// Whether it has a text that the server refuses.
    pub is_invalid: bool,
    /// When the client had the response or left.
    pub ended: Option<Mono>,
    /// The status and the body, unless the client left or lost its connection.
    pub response: Option<(u16, String)>,
}

/// An embeddings request that a model server answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedEmbeddings {
    /// The calls whose texts it had, in order.
    pub calls: Vec<u64>,
    /// The usage that the server reported.
    pub tokens: u64,
}
