//! Google's Gemini API (`generateContent` and related methods), as served by Google's own service and by Vertex.
//!
//! The model and the streaming mode are in the URL, so readers take them as arguments and writers omit them. Used when
//! client and upstream APIs differ and one of them is this API. Google's JSON uses `camelCase` field names but also
//! accepts `snake_case`; both are read, and `camelCase` is written.

mod chunk;
mod count;
mod embed;
mod error;
mod finish;
mod logprobs;
mod media;
mod models;
mod names;
mod output_text;
mod parts;
mod profile;
mod read;
mod reader;
mod response;
mod schema;
mod support;
pub(crate) mod usage;
mod write;
mod writer;

pub use count::{read_count, read_token_count, write_token_count};
pub use embed::{
    EmbedMethod, read_embeddings, read_embeddings_call, write_embeddings, write_embeddings_call,
    write_vertex_embeddings_call,
};
pub use error::{error_body, retry_after, upstream_error};
pub use models::{model, models_list};
pub use output_text::for_each_output_text;
pub use profile::{GeminiModelProfile, ModelFamily, SchemaForm};
pub use read::read_call;
pub use reader::GeminiStreamReader;
pub use response::{GeminiResponseDefaults, read_response, write_response};
pub use support::{feature_support, field_path};
pub(crate) use write::thinking_field;
pub use write::write_call;
pub use writer::{GeminiStreamWriter, ResponseFraming};

#[cfg(test)]
mod tests;
