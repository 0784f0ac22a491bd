//! Where a session or a prefix was served last, and how many of its tokens are likely cached there.
//!
//! A table of fixed size in which a key has one place: a newcomer pushes out what was there, which costs one cache miss.

use std::time::Duration;

use base::{Mono, Tokens};

/// How long a model server is taken to keep a prefix.
const PREFIX_TTL: Duration = Duration::from_secs(600);

/// Places of type `T` by key. A key is a hash of the tenant and of the session or prefix.
#[derive(Clone, Debug)]
pub struct AffinityTable<T>(Vec<Option<AffinityEntry<T>>>);

#[derive(Clone, Copy, Debug)]
struct AffinityEntry<T> {
    key: u64,
    target: T,
    tokens: Tokens,
    until: Mono,
}

impl<T: Copy> AffinityTable<T> {
    /// A table of `size` entries, 40 bytes each; 0 turns affinity off.
    #[must_use]
    pub fn new(size: usize) -> Self {
        Self(vec![None; size])
    }

    /// Where `key` was served, and how long its input was.
    #[must_use]
    pub fn get(&self, key: u64, now: Mono) -> Option<(T, Tokens)> {
        let entry = self.0.get(self.index(key)?)?.as_ref()?;
        (entry.key == key && now < entry.until).then_some((entry.target, entry.tokens))
    }

    /// An input of `tokens` was served at `place`.
    pub fn insert(&mut self, key: u64, target: T, tokens: Tokens, now: Mono) {
        if let Some(entry) = self.index(key).and_then(|index| self.0.get_mut(index)) {
            *entry = Some(AffinityEntry { key, target, tokens, until: now + PREFIX_TTL });
        }
    }

    fn index(&self, key: u64) -> Option<usize> {
        usize::try_from(key.checked_rem(self.0.len() as u64)?).ok()
    }
}
