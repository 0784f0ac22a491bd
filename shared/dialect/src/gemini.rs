//! Google's Gemini API, `generateContent` and its kin, as Google's own service and Vertex speak it.
//!
//! The model and whether to stream stand in the URL, so that readers take them as arguments and writers leave them out.
//! Only calls whose target speaks another API come here, and those of other APIs whose target speaks this one. Google's
//! JSON names its fields in `camelCase` and takes `snake_case`, too; both are read, and `camelCase` is written.

mod blob;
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

pub use count::{read_count, read_token_count, write_count, write_token_count};
pub use embed::{
    EmbedMethod, read_embeddings, read_embeddings_call, write_embeddings, write_embeddings_call,
};
pub use error::{error_body, retry_after, upstream_error};
pub use models::{GeminiModelEntry, model, models_list};
pub use output_text::for_each_output_text;
pub use profile::{GeminiModelProfile, ModelFamily, SchemaForm};
pub use read::read_call;
pub use reader::GeminiStreamReader;
pub use response::{GeminiResponseDefaults, read_response, write_response};
pub use support::{feature_support, field_path};
pub use write::write_call;
pub use writer::{GeminiStreamWriter, ResponseFraming};

#[cfg(test)]
mod tests;
