//! The description of a prompt that scheduling uses: hashes of its prefixes, and the conversation that it belongs to.
//!
//! The hashes are keyed per tenant and equal on all nodes. They do not resist collisions, so they may only decide where a
//! call goes, never whether content is checked, charged or sent.

mod builder;

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use crate::call::CallHead;

pub use builder::{ChainBuilder, Speaker};

/// The hash of a prompt's first `bytes` bytes of content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixHash {
    pub hash: u64,
    pub bytes: u32,
}

/// The hashes of a prompt, in the order in which the model reads it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PromptChain {
    /// Shortest first; the last is the whole prompt. Empty if the prompt is too short for a cache to matter.
    pub prefixes: Vec<PrefixHash>,
    /// A hash of the client's session id.
    pub session: Option<u64>,
    /// A hash of everything before the model's first turn, which all calls of a conversation share.
    pub opening: Option<u64>,
    /// Whether the prompt has a turn of the model.
    pub has_history: bool,
    /// A hash of the whole prompt, whatever its length.
    pub whole: u64,
    /// A hash of everything before the model's last turn: the `whole` of the conversation's previous call.
    pub previous: Option<u64>,
    /// Whether `session` is a `prompt_cache_key`, which all conversations of an application may share.
    pub is_cache_key: bool,
}

impl PromptChain {
    /// The limit on `prefixes`.
    pub const MAX_PREFIXES: usize = 64;

    /// The chain of a call of which only the session is known.
    pub fn of_session(session: Option<u64>) -> Self {
        Self { session, ..Self::default() }
    }

    /// Whether the call has no reason to prefer a target.
    pub const fn is_empty(&self) -> bool {
        self.prefixes.is_empty() && self.session.is_none()
    }

    /// Identifies the conversation over all its turns.
    pub fn conversation(&self) -> Option<u64> {
        self.session.or(self.opening)
    }

    /// The value of [`CallHead::session`].
    pub fn key(&self) -> Option<u64> {
        self.conversation().filter(|_| !self.is_empty())
    }
}

impl CallHead {
    /// The call's chain. Below level 3 only its conversation is forwarded, which then counts as a session.
    pub fn prompt_chain(&self) -> Cow<'_, PromptChain> {
        if self.prompt.is_empty() {
            Cow::Owned(PromptChain::of_session(self.session))
        } else {
            Cow::Borrowed(&self.prompt)
        }
    }
}

/// Tells the other edges of a region that a prompt was sent to a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixNote {
    pub target: u32,
    /// The prompt's keys in the prefix index.
    pub keys: Vec<u64>,
}

impl PrefixNote {
    /// Upper bound of the encoded size.
    pub const fn max_bytes(&self) -> usize {
        8 + 9 * self.keys.len()
    }
}

/// Extends a hash by a value, with the finalizer of `SplitMix64`. Nodes of all releases must agree on it.
#[inline]
pub const fn chain_hash(hash: u64, value: u64) -> u64 {
    let mixed = hash.wrapping_add(value.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15));
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// Extends a hash by a name or an id.
pub fn chain_name(hash: u64, name: &[u8]) -> u64 {
    let word = |bytes: &[u8]| bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
    name.chunks(8).map(word).fold(chain_hash(hash, name.len() as u64), chain_hash)
}
