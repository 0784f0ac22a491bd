//! Caches token counts, since prompts share prefixes and a conversation resends its history with each call.

use std::collections::BTreeMap;
use std::mem;

use base::Tokens;

use crate::tokenizer::TokenizerId;

/// A cryptographic digest of a text, so that collisions cannot be forged.
pub type ContentDigest = [u8; 32];

/// A bounded cache of token counts, keyed by tokenizer version and text digest. It has two generations: when the newer
/// one is full it replaces the older one, and a hit moves its entry to the newer one. Entries in use therefore stay
/// cached.
#[derive(Debug)]
pub struct TokenCountCache {
    generation_capacity: usize,
    newer: BTreeMap<(TokenizerId, ContentDigest), Tokens>,
    older: BTreeMap<(TokenizerId, ContentDigest), Tokens>,
}

impl TokenCountCache {
    /// Creates a cache for at most `capacity` counts of about 80 bytes each.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        Self { generation_capacity: capacity / 2, newer: BTreeMap::new(), older: BTreeMap::new() }
    }

    /// Returns the cached count of the text with this digest.
    pub fn get(&mut self, tokenizer: TokenizerId, digest: &ContentDigest) -> Option<Tokens> {
        let key = (tokenizer, *digest);
        if let Some(known) = self.newer.get(&key) {
            return Some(*known);
        }
        let known = self.older.remove(&key)?;
        self.insert(tokenizer, key.1, known);
        Some(known)
    }

    /// Caches a count.
    pub fn insert(&mut self, tokenizer: TokenizerId, digest: ContentDigest, count: Tokens) {
        if self.newer.len() >= self.generation_capacity {
            self.older = mem::take(&mut self.newer);
        }
        if self.generation_capacity > 0 {
            self.newer.insert((tokenizer, digest), count);
        }
    }

    /// Returns the number of cached counts.
    #[must_use]
    pub fn len(&self) -> usize {
        self.newer.len() + self.older.len()
    }

    /// Whether the cache is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn what_is_asked_for_stays_and_what_is_not_goes() {
        let mut counts = TokenCountCache::with_capacity(4);
        for n in 0..100 {
            counts.insert(TokenizerId::O200kBase, digest(n), Tokens(n.into()));
            assert_eq!(counts.get(TokenizerId::O200kBase, &digest(0)), Some(Tokens(0)), "{n}");
        }
        assert_eq!(counts.get(TokenizerId::O200kBase, &digest(50)), None);
        assert_eq!(
            counts.get(TokenizerId::Cl100kBase, &digest(0)),
            None,
            "another tokenizer counts otherwise"
        );
        assert_eq!(TokenCountCache::with_capacity(0).get(TokenizerId::O200kBase, &digest(0)), None);
    }

    proptest! {
        /// The cache never exceeds its capacity and returns only inserted values.
        #[test]
        fn memory_is_bounded_and_true(capacity in 0usize..20, texts in proptest::collection::vec(0u8..40, 0..200)) {
            let mut counts = TokenCountCache::with_capacity(capacity);
            for text in texts {
                let told = Tokens(u64::from(text) * 3);
                match counts.get(TokenizerId::O200kBase, &digest(text)) {
                    Some(known) => prop_assert_eq!(known, told),
                    None => counts.insert(TokenizerId::O200kBase, digest(text), told),
                }
                prop_assert!(counts.len() <= capacity);
            }
        }
    }

    const fn digest(n: u8) -> ContentDigest {
        [n; 32]
    }
}
