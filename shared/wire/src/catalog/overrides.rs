//! Where an upstream's requests differ from those of its dialect.

use std::collections::{BTreeMap, BTreeSet};

use base::Since;
use serde::{Deserialize, Serialize};

use super::{Operation, UnpricedPolicy};

/// Paths, headers, and members of the body's outermost object. Paths go behind the upstream's root, and may name `{{model}}`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestOverrides {
    /// Of conversations.
    pub chat_path: Option<String>,
    /// Of conversations that are streamed; `None`: as `chat_path`.
    pub stream_path: Option<String>,
    /// Of embeddings.
    pub embeddings_path: Option<String>,
    /// Of other operations, by their names.
    pub paths: BTreeMap<String, String>,
    /// Sent with each request, by their names in lower case.
    pub headers: BTreeMap<String, String>,
    /// The one member in which it takes the output cap, for which OpenAI's API has two.
    pub cap_field: Option<String>,
    /// Members of conversations that have another name there.
    pub rename: BTreeMap<String, String>,
    /// Members of conversations that are not sent.
    pub remove: BTreeSet<String>,
    /// Members that each conversation is sent with, as JSON.
    pub set: BTreeMap<String, String>,
    /// The policy for a caller's fields that have no price.
    #[serde(default)]
    pub unpriced: Since<2, UnpricedPolicy>,
}

impl RequestOverrides {
    /// The path that they give an operation.
    #[must_use]
    pub fn path(&self, operation: Operation, stream: bool) -> Option<&String> {
        match operation {
            Operation::Chat => self.stream_path.as_ref().filter(|_path| stream).or(self.chat_path.as_ref()),
            Operation::Embeddings => self.embeddings_path.as_ref(),
            other => self.paths.get(other.as_str()),
        }
    }

    /// Whether they say anything of the body.
    #[must_use]
    pub fn changes_body(&self) -> bool {
        self.cap_field.is_some() || !self.rename.is_empty() || !self.remove.is_empty() || !self.set.is_empty()
    }

    /// These, and those of `below` where these say nothing.
    #[must_use]
    pub fn merged_over(&self, below: &Self) -> Self {
        let (above, below) = (self.clone(), below.clone());
        let streams_below = below.stream_path.filter(|_path| above.chat_path.is_none());
        Self {
            unpriced: Since(above.unpriced.merged_over(&below.unpriced)),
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
