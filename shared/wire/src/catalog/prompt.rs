//! Versioned system prompts that routes and tenants add to requests.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use base::Name;
use serde::{Deserialize, Serialize};

use super::Catalog;

/// A system prompt with its published versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prompt {
    pub name: Name,
    /// The version for references that name none.
    pub current: u32,
    /// The texts by version. A plan refuses to change one.
    pub versions: BTreeMap<u32, Arc<str>>,
}

/// A reference to a prompt, written `NAME` or `NAME@VERSION`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromptRef {
    /// The prompt's name.
    pub name: Name,
    /// `None` follows the prompt's current version.
    pub version: Option<u32>,
}

impl fmt::Display for PromptRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name)?;
        self.version.map_or(Ok(()), |version| write!(f, "@{version}"))
    }
}

impl Catalog {
    /// The version and text that a reference stands for.
    pub fn prompt_text(&self, reference: &PromptRef) -> Option<(u32, &Arc<str>)> {
        let prompt = self.prompts.get(&reference.name)?;
        let version = reference.version.unwrap_or(prompt.current);
        Some((version, prompt.versions.get(&version)?))
    }
}
