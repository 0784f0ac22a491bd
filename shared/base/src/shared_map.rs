//! An ordered map whose clones share memory (copy-on-write).
//!
//! Entries lie in sorted chunks behind reference counts. A clone copies one pointer; a write copies the list of chunks
//! and the one chunk that it touches. [`SharedMap::diff`] skips shared chunks, so comparing two versions costs in
//! proportion to what changed. The serialized form is that of a `BTreeMap`.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Index;
use std::sync::Arc;

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// With 100,000 entries, a write copies about 1,500 pointers and 100 entries.
const MAX_CHUNK_LEN: usize = 128;

/// Sorted by key, and never empty.
type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// An ordered map that is cheap to clone and to compare with its clones.
pub struct SharedMap<K, V> {
    chunks: Arc<Vec<Chunk<K, V>>>,
    len: usize,
}

/// The position of an entry: its chunk, and its index in that chunk.
type Position = (usize, usize);

impl<K, V> SharedMap<K, V> {
    /// An empty map.
    #[must_use]
    pub fn new() -> Self {
        Self { chunks: Arc::default(), len: 0 }
    }

    /// The number of entries.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no entries.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The entries in key order.
    #[must_use]
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter { chunks: &self.chunks, at: 0 }
    }

    /// The keys in order.
    pub fn keys(&self) -> impl Iterator<Item = &K> + Clone {
        self.iter().map(|(key, _value)| key)
    }

    /// The values in key order.
    pub fn values(&self) -> impl Iterator<Item = &V> + Clone {
        self.iter().map(|(_key, value)| value)
    }

    /// The value of `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.find(key).ok()?;
        self.chunks.get(chunk)?.get(at).map(|(_key, value)| value)
    }

    /// Whether `key` has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    /// The entries from `first` on, in key order.
    pub fn iter_from<'a, Q: Ord + ?Sized>(&'a self, first: &Q) -> Iter<'a, K, V>
    where
        K: Borrow<Q>,
    {
        let (Ok((chunk, at)) | Err((chunk, at))) = self.find(first);
        let mut entries = Iter { chunks: self.chunks.get(chunk..).unwrap_or_default(), at };
        entries.leave_finished_chunk();
        entries
    }

    /// The position of `key`, or else the position at which it would be inserted.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let starts_by = |chunk: &Chunk<K, V>| chunk.first().is_some_and(|(first, _)| first.borrow() <= key);
        let chunk = self.chunks.partition_point(starts_by).saturating_sub(1);
        let entries = self.chunks.get(chunk).ok_or((0, 0))?;
        let found = entries.binary_search_by(|(other, _value)| other.borrow().cmp(key));
        found.map(|at| (chunk, at)).map_err(|at| (chunk, at))
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (chunk, at) = match self.find(&key) {
            Ok(position) => return self.value_mut(position).map(|old| std::mem::replace(old, value)),
            Err(position) => position,
        };
        self.len += 1;
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(entries) = chunks.get_mut(chunk).map(Arc::make_mut) else {
            chunks.push(Arc::new(vec![(key, value)]));
            return None;
        };
        entries.insert(at, (key, value));
        if entries.len() >= MAX_CHUNK_LEN {
            let upper = entries.split_off(MAX_CHUNK_LEN / 2);
            entries.shrink_to_fit();
            chunks.insert(chunk + 1, Arc::new(upper));
        }
        None
    }

    /// Removes `key`, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (chunk, at) = self.find(key).ok()?;
        let chunks = Arc::make_mut(&mut self.chunks);
        let entries = Arc::make_mut(chunks.get_mut(chunk)?);
        let (_key, value) = entries.remove(at);
        self.len -= 1;
        if entries.is_empty() {
            chunks.remove(chunk);
        } else if entries.len() < entries.capacity() / 4 {
            entries.shrink_to_fit();
        }
        Some(value)
    }

    /// The value of `key`, for writing.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.value_mut(self.find(key).ok()?)
    }

    /// The entries in key order, for writing. Every chunk that is visited stops being shared.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        let chunks = Arc::make_mut(&mut self.chunks).iter_mut();
        chunks.flat_map(|chunk| Arc::make_mut(chunk).iter_mut()).map(|(key, value)| (&*key, value))
    }

    /// The values in key order, for writing. Every chunk that is visited stops being shared.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        self.iter_mut().map(|(_key, value)| value)
    }

    /// Removes every entry.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    fn value_mut(&mut self, (chunk, at): Position) -> Option<&mut V> {
        let entries = Arc::make_mut(Arc::make_mut(&mut self.chunks).get_mut(chunk)?);
        entries.get_mut(at).map(|(_key, value)| value)
    }
}

/// A key whose value differs between two maps.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct Difference<'a, K, V> {
    pub key: &'a K,
    /// The value in the first map.
    pub old: Option<&'a V>,
    /// The value in the second map.
    pub new: Option<&'a V>,
}

impl<K: Ord, V: PartialEq> SharedMap<K, V> {
    /// The keys whose values differ in `new`, in order.
    pub fn diff<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = Difference<'a, K, V>> {
        let (mut old, mut new) = (self.iter(), new.iter());
        std::iter::from_fn(move || {
            loop {
                old.skip_shared(&mut new);
                let order = match (old.peek(), new.peek()) {
                    (None, None) => return None,
                    (Some(_old), None) => Ordering::Less,
                    (None, Some(_new)) => Ordering::Greater,
                    (Some(old), Some(new)) => old.cmp(new),
                };
                let before = if order.is_le() { old.next() } else { None };
                let after = if order.is_ge() { new.next() } else { None };
                let (key, _value) = before.or(after)?;
                let (old, new) = (before.map(|entry| entry.1), after.map(|entry| entry.1));
                if old != new {
                    return Some(Difference { key, old, new });
                }
            }
        })
    }
}

/// The entries of a [`SharedMap`] in key order.
#[derive(Debug)]
pub struct Iter<'a, K, V> {
    chunks: &'a [Chunk<K, V>],
    /// Index of the next entry in the first chunk.
    at: usize,
}

impl<'a, K, V> Iter<'a, K, V> {
    fn peek(&self) -> Option<&'a K> {
        self.chunks.first()?.get(self.at).map(|(key, _value)| key)
    }

    fn leave_finished_chunk(&mut self) {
        if let [first, rest @ ..] = self.chunks
            && self.at >= first.len()
        {
            (self.chunks, self.at) = (rest, 0);
        }
    }

    /// Advances both iterators past the chunks that they share at their current positions.
    fn skip_shared(&mut self, other: &mut Self) {
        while let ([ours, our_rest @ ..], [theirs, their_rest @ ..]) = (self.chunks, other.chunks)
            && (self.at, other.at) == (0, 0)
            && Arc::ptr_eq(ours, theirs)
        {
            (self.chunks, other.chunks) = (our_rest, their_rest);
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.chunks.first()?.get(self.at)?;
        self.at += 1;
        self.leave_finished_chunk();
        Some((key, value))
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { chunks: self.chunks, at: self.at }
    }
}

impl<'a, K, V> IntoIterator for &'a SharedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<K, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        Self { chunks: Arc::clone(&self.chunks), len: self.len }
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.diff(other).next().is_none()
    }
}

impl<K: Ord, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl<K: Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SharedMap<K, V> {
    type Output = V;

    #[expect(clippy::expect_used, reason = "indexing panics on a missing key, as it does for every map")]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the key is in the map")
    }
}

impl<K: Ord + Clone, V: Clone> Extend<(K, V)> for SharedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord + Clone, V: Clone, const N: usize> From<[(K, V); N]> for SharedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K: Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.len))?;
        self.iter().try_for_each(|(key, value)| map.serialize_entry(key, value))?;
        map.end()
    }
}

impl<'de, K, V> Deserialize<'de> for SharedMap<K, V>
where
    K: Deserialize<'de> + Ord + Clone,
    V: Deserialize<'de> + Clone,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor(PhantomData))
    }
}

/// The serde visitor that deserializes a shared map.
struct MapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K, V> Visitor<'de> for MapVisitor<K, V>
where
    K: Deserialize<'de> + Ord + Clone,
    V: Deserialize<'de> + Clone,
{
    type Value = SharedMap<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| entries.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests;
