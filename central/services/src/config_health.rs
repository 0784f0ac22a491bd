//! The problems despite which a node serves its last configuration. They are in the node's memory only.

use std::sync::Arc;

use runtime::Lock;
use serde::{Deserialize, Serialize};

/// Maximum length of a problem's description, in characters.
const MAX_CHARS: usize = 2_000;

/// A node's current problems. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ConfigHealth(Arc<Lock<ConfigProblems>>);

/// The description of each problem that a node has.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ConfigProblems {
    /// The reason why the files of `portolan serve` are not applied.
    pub files: Option<String>,
    /// The credentials that cannot be read from Vault, each with the reason.
    pub vault: Option<String>,
    /// The integrations that this node cannot use, each with the reason.
    pub integrations: Option<String>,
}

impl ConfigHealth {
    /// Records why the files of `portolan serve` are not applied, or with `None` that they are.
    pub fn set_files(&self, why: Option<&str>) {
        self.0.lock().files = why.map(shortened);
    }

    pub(crate) fn set_vault(&self, why: Option<&str>) {
        self.0.lock().vault = why.map(shortened);
    }

    pub fn set_integrations(&self, problems: &[String]) {
        self.0.lock().integrations = (!problems.is_empty()).then(|| shortened(&problems.join("\n")));
    }

    pub fn problems(&self) -> ConfigProblems {
        self.0.lock().clone()
    }
}

/// Cuts `text` to the length of a description.
pub fn shortened(text: &str) -> String {
    text.chars().take(MAX_CHARS).chain(text.chars().nth(MAX_CHARS).map(|_more| '…')).collect()
}
