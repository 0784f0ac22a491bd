//! The expiry of an API key, and the records of its mint and its latest rotation.

use std::sync::Arc;

use base::{KeyHash, Stamp, WallMs};
use serde::{Deserialize, Serialize};

use super::Key;

/// The expiry and the origin of a key. Files set only `expires`, `paused`, `certificate` and `person`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLifecycle {
    /// Edges refuse the key from this time on, by their own clocks.
    pub expires: Option<WallMs>,
    /// The secret that the latest rotation replaced, if that rotation had an overlap.
    pub previous: Option<PreviousSecret>,
    /// Present if the key was minted.
    pub mint: Option<MintRecord>,
    /// Present if the current secret was set outside an epoch.
    pub issue: Option<SecretIssue>,
    /// The name in the client certificates that take the place of a secret.
    pub certificate: Option<String>,
    /// Whether edges refuse the key until it is resumed.
    #[serde(default, with = "base::Since::<3>")]
    pub paused: bool,
    /// Present if the key is personal.
    #[serde(default, with = "base::Since::<4>")]
    pub person: Option<Arc<super::Person>>,
    /// The secrets that earlier rotations replaced, and whose overlaps had not ended at the latest one.
    #[serde(default, with = "base::Since::<5>")]
    pub earlier: Vec<PreviousSecret>,
}

/// A replaced secret that stays valid for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviousSecret {
    /// SHA-256 of the secret.
    pub hash: KeyHash,
    /// Edges refuse the secret from this time on, by their own clocks.
    pub until: WallMs,
}

/// The request that created a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MintRecord {
    /// The cluster clock at the request.
    pub at: WallMs,
    /// The author of the request.
    pub by: String,
    /// Present if the request had an idempotency ID.
    pub request: Option<RequestDigest>,
}

/// The origin of a key's current secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretIssue {
    /// The log position, set when the change is applied. Recovery tells from it whether an edge ever had the secret.
    pub stamp: Stamp,
    /// The cluster clock at that position.
    pub at: WallMs,
    /// The last characters of a generated secret, which belong to its checksum.
    pub hint: Option<String>,
    /// Present if the secret came from a rotation with an idempotency ID.
    pub request: Option<RequestDigest>,
}

/// The first 128 bits of the SHA-256 of a tenant's name and an idempotency ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestDigest(pub [u8; 16]);

impl Key {
    /// The time from which edges refuse the key.
    pub fn expires(&self) -> Option<WallMs> {
        self.lifecycle.as_ref()?.expires
    }

    /// Whether edges refuse the key until it is resumed.
    pub fn is_paused(&self) -> bool {
        self.lifecycle.as_ref().is_some_and(|lifecycle| lifecycle.paused)
    }

    /// The replaced secret. Its overlap may be over.
    pub fn previous(&self) -> Option<PreviousSecret> {
        self.lifecycle.as_ref()?.previous
    }

    /// Every replaced secret, the latest first. Their overlaps may be over.
    pub fn replaced(&self) -> impl Iterator<Item = PreviousSecret> + use<> {
        let earlier = self.lifecycle.as_ref().map(|lifecycle| lifecycle.earlier.clone());
        self.previous().into_iter().chain(earlier.unwrap_or_default())
    }

    /// The request that minted the key.
    pub fn mint(&self) -> Option<&MintRecord> {
        self.lifecycle.as_ref()?.mint.as_ref()
    }

    /// The origin of the current secret, unless an epoch set it.
    pub fn issue(&self) -> Option<&SecretIssue> {
        self.lifecycle.as_ref()?.issue.as_ref()
    }

    /// The name in the key's client certificates; `None` if it has a secret.
    pub fn certificate(&self) -> Option<&str> {
        self.lifecycle.as_ref()?.certificate.as_deref()
    }

    /// The hashes of the current and of the replaced secrets.
    pub fn hashes(&self) -> impl Iterator<Item = KeyHash> + use<> {
        std::iter::once(self.hash).chain(self.replaced().map(|previous| previous.hash))
    }

    /// Whether the secret with this hash authenticates the key at `now`.
    pub fn accepts(&self, secret: &KeyHash, now: WallMs) -> bool {
        let is_previous = self.replaced().any(|previous| previous.hash == *secret && now < previous.until);
        let is_valid =
            !self.revoked && self.certificate().is_none() && self.valid_until().is_none_or(|end| now < end);
        is_valid && !self.is_paused() && (self.hash == *secret || is_previous)
    }

    /// Changes the lifecycle. An empty one is not stored, so that the key stays valid at format level 1.
    pub fn edit_lifecycle(&mut self, edit: impl FnOnce(&mut KeyLifecycle)) {
        let mut lifecycle = self.lifecycle.take().map(Arc::unwrap_or_clone).unwrap_or_default();
        edit(&mut lifecycle);
        self.lifecycle = (lifecycle != KeyLifecycle::default()).then(|| Arc::new(lifecycle));
    }
}
