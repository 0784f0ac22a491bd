//! An ordered map whose clones share memory (copy-on-write).
//!
//! It is a B-tree of three levels behind reference counts: a list of sections, each a list of chunks, each a list of
//! entries. A clone copies one pointer; a write copies the three lists on its path. [`SharedMap::diff`] skips shared
//! sections and chunks, so comparing two versions costs in proportion to what changed. The serialized form is that of a
//! `BTreeMap`.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Index;
use std::sync::Arc;

use serde::de::{MapAccess, Visitor};
use serde::ser::SerializeMap as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// With 100,000 entries, a write copies about 170 pointers and 24 entries. Tests reach every level with few entries.
const MAX_CHUNK_LEN: usize = if cfg!(test) { 4 } else { 32 };
const MAX_SECTION_LEN: usize = if cfg!(test) { 4 } else { 128 };

/// Sorted by key, and never empty.
type Chunk<K, V> = Arc<Vec<(K, V)>>;

/// Sorted by key, and never empty.
type Section<K, V> = Arc<Vec<Chunk<K, V>>>;

/// An ordered map that is cheap to clone and to compare with its clones.
pub struct SharedMap<K, V> {
    sections: Arc<Vec<Section<K, V>>>,
    len: usize,
}

/// The position of an entry: its section, its chunk in that section, and its index in that chunk.
type Position = (usize, usize, usize);

impl<K, V> SharedMap<K, V> {
    /// An empty map.
    #[must_use]
    pub fn new() -> Self {
        Self { sections: Arc::default(), len: 0 }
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
        Iter { sections: &self.sections, chunk: 0, at: 0 }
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
        let (section, chunk, at) = self.find(key).ok()?;
        self.sections.get(section)?.get(chunk)?.get(at).map(|(_key, value)| value)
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
        let (Ok((section, chunk, at)) | Err((section, chunk, at))) = self.find(first);
        let mut entries = Iter { sections: self.sections.get(section..).unwrap_or_default(), chunk, at };
        entries.leave_finished_chunk();
        entries
    }

    /// The position of `key`, or else the position at which it would be inserted.
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let starts_by = |chunk: &Chunk<K, V>| chunk.first().is_some_and(|(first, _)| first.borrow() <= key);
        let section =
            self.sections.partition_point(|chunks| chunks.first().is_some_and(starts_by)).saturating_sub(1);
        let chunks = self.sections.get(section).ok_or((0, 0, 0))?;
        let chunk = chunks.partition_point(starts_by).saturating_sub(1);
        let entries = chunks.get(chunk).ok_or((section, 0, 0))?;
        let found = entries.binary_search_by(|(other, _value)| other.borrow().cmp(key));
        found.map(|at| (section, chunk, at)).map_err(|at| (section, chunk, at))
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// Sets the value of `key`, and returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (section, chunk, at) = match self.find(&key) {
            Ok(position) => return self.value_mut(position).map(|old| std::mem::replace(old, value)),
            Err(position) => position,
        };
        self.len += 1;
        let sections = Arc::make_mut(&mut self.sections);
        let Some(chunks) = sections.get_mut(section).map(Arc::make_mut) else {
            sections.push(Arc::new(vec![Arc::new(vec![(key, value)])]));
            return None;
        };
        Arc::make_mut(chunks.get_mut(chunk)?).insert(at, (key, value));
        split_if_full(chunks, chunk, MAX_CHUNK_LEN);
        split_if_full(sections, section, MAX_SECTION_LEN);
        None
    }

    /// Removes `key`, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (section, chunk, at) = self.find(key).ok()?;
        let sections = Arc::make_mut(&mut self.sections);
        let chunks = Arc::make_mut(sections.get_mut(section)?);
        let entries = Arc::make_mut(chunks.get_mut(chunk)?);
        let (_key, value) = entries.remove(at);
        self.len -= 1;
        if entries.is_empty() {
            chunks.remove(chunk);
        } else if entries.len() < entries.capacity() / 4 {
            entries.shrink_to_fit();
        }
        if chunks.is_empty() {
            sections.remove(section);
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
        let sections = Arc::make_mut(&mut self.sections).iter_mut();
        let chunks = sections.flat_map(|section| Arc::make_mut(section).iter_mut());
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

    fn value_mut(&mut self, (section, chunk, at): Position) -> Option<&mut V> {
        let chunks = Arc::make_mut(Arc::make_mut(&mut self.sections).get_mut(section)?);
        Arc::make_mut(chunks.get_mut(chunk)?).get_mut(at).map(|(_key, value)| value)
    }
}

/// Splits the list at `index` into halves if it has reached `limit`.
fn split_if_full<T: Clone>(lists: &mut Vec<Arc<Vec<T>>>, index: usize, limit: usize) {
    if let Some(lower) = lists.get_mut(index).filter(|list| list.len() >= limit).map(Arc::make_mut) {
        let upper = lower.split_off(limit / 2);
        lower.shrink_to_fit();
        lists.insert(index + 1, Arc::new(upper));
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
    sections: &'a [Section<K, V>],
    /// Index of the next entry's chunk in the first section.
    chunk: usize,
    /// Index of the next entry in that chunk.
    at: usize,
}

impl<'a, K, V> Iter<'a, K, V> {
    fn current_chunk(&self) -> Option<&'a Chunk<K, V>> {
        self.sections.first()?.get(self.chunk)
    }

    fn peek(&self) -> Option<&'a K> {
        self.current_chunk()?.get(self.at).map(|(key, _value)| key)
    }

    fn leave_finished_chunk(&mut self) {
        if self.current_chunk().is_some_and(|entries| self.at >= entries.len()) {
            self.leave_chunk();
        }
    }

    fn leave_chunk(&mut self) {
        (self.chunk, self.at) = (self.chunk + 1, 0);
        if self.current_chunk().is_none() {
            self.leave_section();
        }
    }

    fn leave_section(&mut self) {
        *self = Self { sections: self.sections.get(1..).unwrap_or_default(), chunk: 0, at: 0 };
    }

    /// Advances both iterators past the sections and chunks that they share at their current positions.
    fn skip_shared(&mut self, other: &mut Self) {
        fn is_shared<T>(ours: Option<&Arc<T>>, theirs: Option<&Arc<T>>) -> bool {
            ours.zip(theirs).is_some_and(|(ours, theirs)| Arc::ptr_eq(ours, theirs))
        }
        while (self.at, other.at) == (0, 0) {
            if self.chunk == other.chunk && is_shared(self.sections.first(), other.sections.first()) {
                self.leave_section();
                other.leave_section();
            } else if is_shared(self.current_chunk(), other.current_chunk()) {
                self.leave_chunk();
                other.leave_chunk();
            } else {
                return;
            }
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.current_chunk()?.get(self.at)?;
        self.at += 1;
        self.leave_finished_chunk();
        Some((key, value))
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { sections: self.sections, chunk: self.chunk, at: self.at }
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
        Self { sections: Arc::clone(&self.sections), len: self.len }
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
