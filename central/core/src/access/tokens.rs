//! Admin API tokens: bearer credentials for automation, of which the state keeps only the hashes.
//!
//! They are no objects of the configuration, so neither `apply` nor a rollback touches them.

use std::time::Duration;

use base::{KeyHash, SharedMap, WallMs};
use serde::{Deserialize, Serialize};

use super::{Principal, TokenIdentity};

/// Maximum number of tokens in the mesh.
const MAX_TOKENS: usize = 4_096;
/// Maximum number of valid tokens of one creator, so that no one of them fills the table.
const MAX_PER_CREATOR: usize = 128;
/// Time for which a token stays listed after it expired or was revoked.
const RETENTION: Duration = Duration::from_secs(30 * 86_400);

/// One token, without its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminToken {
    pub identity: TokenIdentity,
    pub created: WallMs,
    pub expires: WallMs,
    pub revoked: Option<WallMs>,
    pub last_used: Option<WallMs>,
}

impl AdminToken {
    /// Whether it is neither expired nor revoked.
    pub fn is_valid(&self, now: WallMs) -> bool {
        self.revoked.is_none() && now < self.expires
    }

    fn is_listed(&self, now: WallMs) -> bool {
        now < self.revoked.unwrap_or(self.expires).plus(RETENTION)
    }
}

/// A change of [`AdminTokens`]. Each names its token by the hash of the secret, so a repetition changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminTokenCommand {
    /// Adds a token. It replaces one of the same name that is no longer valid.
    Create(KeyHash, Box<AdminToken>),
    /// Ends a token for good.
    Revoke(KeyHash),
    /// A node accepted the token.
    Used(KeyHash),
}

/// The reason why a token cannot be created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AdminTokenRejection {
    #[error("the name is not available; choose another, or revoke the token that has it")]
    NameTaken,
    #[error("one caller may have {MAX_PER_CREATOR} valid tokens; revoke one first")]
    CreatorFull,
    #[error("the mesh may have {MAX_TOKENS} valid tokens; revoke one first")]
    MeshFull,
}

/// The mesh's tokens, by the SHA-256 of their secrets. Their names are unique.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminTokens(SharedMap<KeyHash, AdminToken>);

impl AdminTokens {
    /// The token whose secret has this hash, valid or not.
    pub fn get(&self, hash: &KeyHash) -> Option<&AdminToken> {
        self.0.get(hash)
    }

    /// The tokens that are valid, or were within the last 30 days.
    pub fn listed(&self, now: WallMs) -> impl Iterator<Item = (&KeyHash, &AdminToken)> {
        self.0.iter().filter(move |(_hash, token)| token.is_listed(now))
    }

    pub(crate) fn apply(
        &mut self,
        now: WallMs,
        command: &AdminTokenCommand,
    ) -> Result<(), AdminTokenRejection> {
        match command {
            AdminTokenCommand::Create(hash, token) => return self.create(now, *hash, token),
            AdminTokenCommand::Revoke(hash) => {
                if let Some(token) = self.0.get_mut(hash) {
                    token.revoked = token.revoked.or(Some(now));
                }
            }
            AdminTokenCommand::Used(hash) => {
                if let Some(token) = self.0.get_mut(hash) {
                    token.last_used = token.last_used.max(Some(now));
                }
            }
        }
        Ok(())
    }

    /// Gives each token the creator that `replacement` returns for it.
    pub(crate) fn replace_creators(
        &mut self,
        replacement: impl Fn(&KeyHash, &TokenIdentity) -> Option<Principal>,
    ) {
        for (hash, known) in self.0.clone().iter() {
            if let Some(creator) =
                replacement(hash, &known.identity).filter(|new| *new != known.identity.creator)
                && let Some(token) = self.0.get_mut(hash)
            {
                token.identity.creator = creator;
            }
        }
    }

    /// Revokes every valid token.
    pub(crate) fn revoke_all(&mut self, now: WallMs) {
        let valid: Vec<KeyHash> =
            self.0.iter().filter(|(_hash, token)| token.is_valid(now)).map(|(hash, _token)| *hash).collect();
        for hash in &valid {
            if let Some(token) = self.0.get_mut(hash) {
                token.revoked = Some(now);
            }
        }
    }

    fn create(&mut self, now: WallMs, hash: KeyHash, new: &AdminToken) -> Result<(), AdminTokenRejection> {
        if self.0.contains_key(&hash) {
            return Ok(());
        }
        let name = &new.identity.name;
        let creator = &new.identity.creator;
        let valid = || self.0.values().filter(|token| token.is_valid(now));
        if valid().any(|token| token.identity.name == *name) {
            return Err(AdminTokenRejection::NameTaken);
        }
        if valid().filter(|token| token.identity.creator.is_same_caller(creator)).count() >= MAX_PER_CREATOR {
            return Err(AdminTokenRejection::CreatorFull);
        }
        if valid().count() >= MAX_TOKENS {
            return Err(AdminTokenRejection::MeshFull);
        }
        let is_full = self.0.len() >= MAX_TOKENS;
        let is_obsolete = |token: &AdminToken| {
            !token.is_valid(now) && (is_full || token.identity.name == *name || !token.is_listed(now))
        };
        let obsolete: Vec<KeyHash> =
            self.0.iter().filter(|(_hash, token)| is_obsolete(token)).map(|(hash, _token)| *hash).collect();
        for hash in &obsolete {
            self.0.remove(hash);
        }
        self.0.insert(hash, new.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> WallMs {
        WallMs::from_millis(ms)
    }

    /// Creates a token that expires at 1,000 ms.
    fn create(secret: u8, name: &str, creator: &str) -> AdminTokenCommand {
        let creator = Principal::Certificate(creator.parse().unwrap());
        let identity = TokenIdentity { name: name.parse().unwrap(), grant: None, creator };
        let token =
            AdminToken { identity, created: at(0), expires: at(1_000), revoked: None, last_used: None };
        AdminTokenCommand::Create(KeyHash([secret; 32]), Box::new(token))
    }

    #[test]
    fn a_name_is_free_again_once_its_token_has_ended_and_a_repetition_revives_nothing() {
        let mut tokens = AdminTokens::default();
        let first = KeyHash([1; 32]);
        tokens.apply(at(1), &create(1, "ci", "ann")).unwrap();
        assert_eq!(tokens.apply(at(2), &create(2, "ci", "bob")), Err(AdminTokenRejection::NameTaken));
        assert_eq!([999, 1_000].map(|ms| tokens.get(&first).unwrap().is_valid(at(ms))), [true, false]);

        tokens.apply(at(3), &AdminTokenCommand::Used(first)).unwrap();
        for command in [AdminTokenCommand::Revoke(first), create(1, "ci", "ann")] {
            tokens.apply(at(4), &command).unwrap();
        }
        tokens.apply(at(5), &AdminTokenCommand::Revoke(first)).unwrap();
        let token = tokens.get(&first).unwrap();
        assert_eq!(
            (token.last_used, token.revoked, token.is_valid(at(5))),
            (Some(at(3)), Some(at(4)), false)
        );
        assert_eq!([3, 4].map(|ms| tokens.listed(at(ms).plus(RETENTION)).count()), [1, 0]);

        tokens.apply(at(6), &create(2, "ci", "bob")).unwrap();
        assert_eq!(tokens.listed(at(6)).map(|(hash, _token)| *hash).collect::<Vec<_>>(), [KeyHash([2; 32])]);
    }

    #[test]
    fn one_creator_cannot_fill_the_table() {
        let mut tokens = AdminTokens::default();
        for number in 0..128 {
            tokens.apply(at(1), &create(number, &format!("t{number}"), "ann")).unwrap();
        }
        assert_eq!(tokens.apply(at(1), &create(200, "more", "ann")), Err(AdminTokenRejection::CreatorFull));
        assert_eq!(tokens.apply(at(1), &create(200, "more", "bob")), Ok(()));
        assert_eq!(tokens.apply(at(1_000), &create(201, "later", "ann")), Ok(()), "the others have expired");
    }
}
