//! Deviations of an upstream's requests from its dialect.

use std::collections::{BTreeMap, BTreeSet};

use base::Since;
use serde::{Deserialize, Serialize};

use super::{Operation, UnpricedPolicy};

/// Overrides of paths, headers and top-level body fields. Paths are appended to the upstream's base URL and may use
/// `{{model}}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestOverrides {
    pub chat_path: Option<String>,
    /// Path of streaming chat requests; defaults to `chat_path`.
    pub stream_path: Option<String>,
    pub embeddings_path: Option<String>,
    /// Paths of other operations, by operation name.
    pub paths: BTreeMap<String, String>,
    /// Headers sent with each request, by lower-case name.
    pub headers: BTreeMap<String, String>,
    /// The field that carries the output cap, for which OpenAI's API has two.
    pub cap_field: Option<String>,
    /// Fields of chat requests to rename.
    pub rename: BTreeMap<String, String>,
    /// Fields of chat requests to remove.
    pub remove: BTreeSet<String>,
    /// Fields to set in every chat request, with their values as JSON.
    pub set: BTreeMap<String, String>,
    /// The policy for a caller's fields that have no price.
    #[serde(default, with = "Since::<2>")]
    pub unpriced: UnpricedPolicy,
}

impl RequestOverrides {
    /// The overridden path of an operation, if any.
    pub fn path(&self, operation: Operation, stream: bool) -> Option<&String> {
        match operation {
            Operation::Chat => self.stream_path.as_ref().filter(|_path| stream).or(self.chat_path.as_ref()),
            Operation::Embeddings => self.embeddings_path.as_ref(),
            other => self.paths.get(other.as_str()),
        }
    }

    /// Whether any override affects the body.
    pub fn changes_body(&self) -> bool {
        self.cap_field.is_some() || !self.rename.is_empty() || !self.remove.is_empty() || !self.set.is_empty()
    }

    /// Merges with `below`; these overrides take precedence.
    pub fn merged_over(&self, below: &Self) -> Self {
        let above = self.clone();
        let below = below.clone();
        let streams_below = below.stream_path.filter(|_path| above.chat_path.is_none());
        Self {
            unpriced: above.unpriced.merged_over(&below.unpriced),
            stream_path: above.stream_path.or(streams_below),
            chat_path: above.chat_path.or(below.chat_path),
            embeddings_path: above.embeddings_path.or(below.embeddings_path),
            paths: below.paths.into_iter().chain(above.paths).collect(),
            cap_field: above.cap_field.or(below.cap_field),
            headers: below.headers.into_iter().chain(above.headers).collect(),
            rename: below.rename.into_iter().chain(above.rename).collect(),
            remove: below.remove.into_iter().chain(above.remove).collect(),
            set: below.set.into_iter().chain(above.set).collect(),
        }
    }
}
