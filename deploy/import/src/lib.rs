//! Readers of other products' files: LiteLLM's configuration and price catalogues.

pub mod litellm;
pub mod prices;
mod yaml_text;
