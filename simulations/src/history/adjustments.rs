//! Records changes to objects in use: a key that is restricted and unrestricted, and a provider that changes address
//! and credential.

use base::Mono;

use super::WriteOutcome;

/// The desired settings of a key or provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectSettings {
    /// The key.
    Key {
        /// The one model it may ask for; absent: all.
        only: Option<String>,
        /// Whether each edge lets it make one call a second only.
        limited: bool,
    },
    /// The provider.
    Provider {
        /// The model server that its address leads to.
        server: String,
        /// Its credential.
        credential: &'static str,
    },
}

/// One change to a key or provider. Changes to an object are made sequentially.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Adjustment {
    /// What it is to be like.
    pub terms: ObjectSettings,
    /// When.
    pub started: Mono,
    /// When it was over.
    pub ended: Option<Mono>,
    /// What came of it.
    pub outcome: WriteOutcome,
}

impl ObjectSettings {
    /// Whether both are of one object.
    pub const fn is_of_same(&self, other: &Self) -> bool {
        matches!(
            (self, other),
            (Self::Key { .. }, Self::Key { .. }) | (Self::Provider { .. }, Self::Provider { .. })
        )
    }
}
