//! A bounded cache with two generations, which approximates LRU without an order of uses.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::mem;

/// A map whose newer generation replaces the older one when it is full.
#[derive(Debug)]
pub struct GenerationCache<K, V> {
    newer: BTreeMap<K, V>,
    older: BTreeMap<K, V>,
    generation_len: usize,
}

impl<K: Ord, V> GenerationCache<K, V> {
    /// A cache of at most `capacity` entries, which always keeps the most recently used half of that number.
    pub const fn with_capacity(capacity: usize) -> Self {
        Self { newer: BTreeMap::new(), older: BTreeMap::new(), generation_len: capacity / 2 }
    }

    /// The value of `key`. It moves to the newer generation, so entries in use stay cached.
    pub fn get<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
        V: Clone,
    {
        self.newer.get(key).cloned().or_else(|| self.get_mut(key).cloned())
    }

    /// Like [`Self::get`], for a value to change.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        if !self.newer.contains_key(key) {
            let (owned, value) = self.older.remove_entry(key)?;
            self.insert(owned, value);
        }
        self.newer.get_mut(key)
    }

    /// The value of `key`, which stays in its generation.
    pub fn peek(&self, key: &K) -> Option<&V> {
        self.newer.get(key).or_else(|| self.older.get(key))
    }

    /// Sets the value of `key`.
    pub fn insert(&mut self, key: K, value: V) {
        if self.newer.len() >= self.generation_len {
            self.older = mem::take(&mut self.newer);
        }
        if self.generation_len > 0 {
            self.newer.insert(key, value);
        }
    }

    /// Removes `key`, and returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let older = self.older.remove(key);
        self.newer.remove(key).or(older)
    }

    /// The current value of each key.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        let older = self.older.iter().filter(|(key, _value)| !self.newer.contains_key(key));
        self.newer.values().chain(older.map(|(_key, value)| value))
    }

    /// The number of entries in both generations.
    pub fn len(&self) -> usize {
        self.newer.len() + self.older.len()
    }

    /// Whether there is no entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_get_keeps_an_entry_and_a_peek_does_not() {
        let mut cache = GenerationCache::with_capacity(6);
        for key in 0..100 {
            cache.insert(key, key);
            assert_eq!(cache.get(&0), Some(0));
            assert_eq!(cache.peek(&1).is_some(), (1..5).contains(&key), "{key}");
            assert!(cache.len() <= 6);
        }
    }

    #[test]
    fn a_generation_hides_older_values() {
        let mut cache = GenerationCache::with_capacity(4);
        for (key, value) in [('a', 4), ('b', 6), ('a', 10), ('d', 0)] {
            cache.insert(key, value);
        }
        assert_eq!([cache.peek(&'a'), cache.peek(&'b')], [Some(&10), Some(&6)]);
        cache.insert('c', 1);
        assert_eq!([cache.peek(&'a'), cache.peek(&'b')], [Some(&10), None]);
    }

    #[test]
    fn a_replaced_value_no_longer_counts() {
        let mut cache = GenerationCache::with_capacity(6);
        cache.insert('a', 0);
        (0..100).for_each(|value| cache.insert('b', value));
        assert_eq!([cache.peek(&'a'), cache.peek(&'b')], [Some(&0), Some(&99)]);
    }

    #[test]
    fn a_cache_without_capacity_stays_empty() {
        let mut cache = GenerationCache::with_capacity(0);
        cache.insert(1, 1);
        assert!(cache.is_empty());
    }

    #[test]
    fn changes_and_removals_reach_both_generations() {
        let mut cache = GenerationCache::with_capacity(4);
        for (key, value) in [('a', 1), ('b', 2), ('a', 3)] {
            cache.insert(key, value);
        }
        assert_eq!([cache.remove(&'a'), cache.remove(&'a')], [Some(3), None]);
        *cache.get_mut(&'b').unwrap() += 10;
        assert_eq!(cache.peek(&'b'), Some(&12));
        assert_eq!(cache.len(), 1);
    }
}
