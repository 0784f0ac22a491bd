//! The sources of credentials: the callers who created them, and the facts that decide whether those callers still may.
//!
//! A credential names its source as [`Principal`] displays it, such as `ann` or `token:ci`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::{KeyHash, ModelName, Name, SharedMap, UserHash, WallMs};
use serde::{Deserialize, Serialize};

use super::Principal;

/// Maximum number of operators' names that central remembers.
pub const MAX_OPERATORS: usize = 16_384;
/// Maximum number of users whose last sign-in central remembers.
pub const MAX_USERS: usize = 65_536;
/// Maximum number of remembered groups of one user.
pub const MAX_GROUPS: usize = 256;

/// The replicated facts about sources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sources {
    /// The known names of operators' certificates, each with the callers who had central issue one.
    pub operators: SharedMap<Name, BTreeSet<String>>,
    /// The machines with an operator's certificate and a central node that is a member or is joining.
    pub machines: BTreeSet<Name>,
    /// Each user as of the last sign-in.
    pub users: SharedMap<UserHash, Principal>,
    /// When the issuer stated each of `users`. An older token that is still valid changes nothing.
    pub stated: SharedMap<UserHash, WallMs>,
    pub first_operator: FirstOperator,
    /// The time of the upgrade that ended implied bindings. Central cannot list the certificates that were issued offline
    /// before it, so each gets its binding at its first use.
    pub implied_until: Option<WallMs>,
    /// The time from which a source may have ended without a command, such as the expiry of an admin token.
    pub next_check: Option<WallMs>,
}

/// The admin of a mesh that began without a machine and without a role binding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FirstOperator {
    #[default]
    None,
    /// The next certificate that is used.
    Awaited,
    /// This certificate, until a binding names it.
    Named(Name),
}

/// A change of [`Sources`]. Applying one twice changes nothing more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceCommand {
    /// The first use of an operator's certificate that was issued at this time.
    Admit(Name, WallMs),
    /// A caller has central issue a certificate of this name.
    Issue(Name, String),
    /// An issuer stated a user's groups and claims at this time.
    SignIn(Principal, WallMs),
    /// Gives these credentials of the source `from` to `to`.
    Transfer { from: String, to: Principal, credentials: Vec<Credential> },
    /// [`Sources::next_check`] has passed.
    Check,
}

/// A credential that can change its owner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Credential {
    Certificate(Name),
    AdminToken(Name, KeyHash),
    JoinToken(KeyHash),
    ReplicaToken(ModelName, Name),
}

/// The credentials that each source created.
pub type CredentialsBySource = BTreeMap<String, Vec<Credential>>;

impl Sources {
    /// Whether the issuer has said something about `user` after `stated`.
    pub fn has_later_sign_in(&self, user: &Principal, stated: WallMs) -> bool {
        user.end_user().and_then(|hash| self.stated.get(&hash)).is_some_and(|known| *known > stated)
    }
}

impl Credential {
    /// The name under which its holder is the source of others.
    pub fn holder(&self) -> Option<String> {
        match self {
            Self::Certificate(name) => Some(name.to_string()),
            Self::AdminToken(name, _hash) => Some(format!("token:{name}")),
            Self::JoinToken(_) | Self::ReplicaToken(..) => None,
        }
    }
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Certificate(name) => write!(f, "certificate/{name}"),
            Self::AdminToken(name, _hash) => write!(f, "admin-token/{name}"),
            Self::JoinToken(hash) => write!(f, "join-token/{}", crate::identities::token_id(hash)),
            Self::ReplicaToken(model, name) => write!(f, "replica-token/{model}/{name}"),
        }
    }
}
