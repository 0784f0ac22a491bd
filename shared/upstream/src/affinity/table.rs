//! Session and prefix affinity: where a key was last served, and how many of its tokens are probably cached there.
//!
//! The table is direct-mapped and of fixed size. A colliding key evicts the old entry, which costs one cache miss.

use std::time::Duration;

use base::{Mono, Tokens};

/// How long a model server is assumed to cache a prefix.
const PREFIX_TTL: Duration = Duration::from_secs(600);

/// Maps a key to the target `T` that last served it. A key is a hash of the tenant and the session or prefix.
#[derive(Clone, Debug)]
pub struct AffinityTable<T>(Vec<Option<AffinityEntry<T>>>);

/// The target that last served a key and the tokens probably cached there, valid until `until`.
#[derive(Clone, Copy, Debug)]
struct AffinityEntry<T> {
    key: u64,
    target: T,
    tokens: Tokens,
    until: Mono,
}

impl<T: Copy> AffinityTable<T> {
    /// Creates a table of `size` entries of 40 bytes each. A size of 0 disables affinity.
    #[must_use]
    pub fn new(size: usize) -> Self {
        Self(vec![None; size])
    }

    /// Returns the target that last served `key`, and the length of that input.
    #[must_use]
    pub fn get(&self, key: u64, now: Mono) -> Option<(T, Tokens)> {
        let entry = self.0.get(self.index(key)?)?.as_ref()?;
        (entry.key == key && now < entry.until).then_some((entry.target, entry.tokens))
    }

    /// Records that `target` served an input of `tokens` for `key`.
    pub fn insert(&mut self, key: u64, target: T, tokens: Tokens, now: Mono) {
        if let Some(entry) = self.index(key).and_then(|index| self.0.get_mut(index)) {
            *entry = Some(AffinityEntry { key, target, tokens, until: now + PREFIX_TTL });
        }
    }

    fn index(&self, key: u64) -> Option<usize> {
        usize::try_from(key.checked_rem(self.0.len() as u64)?).ok()
    }
}
