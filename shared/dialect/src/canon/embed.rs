//! The canonical embeddings call and response.

/// An API-neutral embeddings request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EmbeddingsCall {
    /// The model's name.
    pub model: String,
    /// The inputs, each embedded separately, in order. Never empty.
    pub inputs: Vec<EmbedInput>,
    /// Vector length; `None` uses the model's default.
    pub dimensions: Option<u64>,
    /// Google's task type, such as `RETRIEVAL_QUERY`.
    pub task: Option<String>,
    /// The client's identifier for the end user.
    pub user: Option<String>,
}

/// One input to embed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EmbedInput {
    /// A text.
    Text {
        /// The text.
        text: String,
        /// The title of the source document.
        title: Option<String>,
    },
    /// Token ids in the model's vocabulary.
    Tokens(Vec<u32>),
}

/// An API-neutral embeddings response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct EmbeddingsResponse {
    /// The model name reported by the provider; empty if it gave none.
    pub model: String,
    /// One vector per input, in input order.
    pub vectors: Vec<Vec<f32>>,
    /// Total input tokens, if reported.
    pub input_tokens: Option<u64>,
}
