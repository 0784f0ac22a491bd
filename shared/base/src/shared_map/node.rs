//! The nodes of a [`SharedMap`](super::SharedMap): a B+ tree whose leaves all have the same depth. A node is split when it
//! is full and dropped when it is empty. Nodes are never merged.

use std::borrow::Borrow;
use std::sync::Arc;

/// A node is split when it has this many entries or children. With 100,000 entries, a write copies about 50 pointers and
/// 10 entries. Tests reach many levels with few entries.
pub(super) const MAX_NODE_LEN: usize = if cfg!(test) { 4 } else { 16 };

/// Only a root can be empty.
#[derive(Debug)]
pub(super) enum Node<K, V> {
    /// Entries in key order.
    Leaf(Vec<(K, V)>),
    Branch(Branch<K, V>),
}

#[derive(Debug)]
pub(super) struct Branch<K, V> {
    /// A lower bound for the keys of each child but the first. A copy of the branch shares them until a child is split.
    bounds: Arc<[K]>,
    pub(super) children: Vec<Arc<Node<K, V>>>,
}

/// The upper half of a node that was split, with its lower bound.
type Split<K, V> = (K, Node<K, V>);

impl<K, V> Branch<K, V> {
    /// The index of the child that has `key`, or would get it.
    pub(super) fn child_index<Q: Ord + ?Sized>(&self, key: &Q) -> usize
    where
        K: Borrow<Q>,
    {
        self.bounds.partition_point(|bound| bound.borrow() <= key)
    }
}

/// The index of `key`, or else the index at which it would be inserted.
pub(super) fn search<K: Borrow<Q>, Q: Ord + ?Sized, V>(entries: &[(K, V)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|(other, _value)| other.borrow().cmp(key))
}

impl<K, V> Node<K, V> {
    /// The number of entries or children.
    fn len(&self) -> usize {
        match self {
            Self::Leaf(entries) => entries.len(),
            Self::Branch(branch) => branch.children.len(),
        }
    }

    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::Leaf(entries) => entries.get(search(entries, key).ok()?).map(|(_key, value)| value),
            Self::Branch(branch) => branch.children.get(branch.child_index(key))?.get(key),
        }
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    pub(super) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::Leaf(entries) => {
                let at = search(entries, key).ok()?;
                entries.get_mut(at).map(|(_key, value)| value)
            }
            Self::Branch(branch) => {
                let at = branch.child_index(key);
                Arc::make_mut(branch.children.get_mut(at)?).get_mut(key)
            }
        }
    }

    /// Sets the value of `key`, and returns the previous one. The caller splits this node if it is then full.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self {
            Self::Leaf(entries) => match search(entries, &key) {
                Ok(at) => entries.get_mut(at).map(|(_key, old)| std::mem::replace(old, value)),
                Err(at) => {
                    // Leaves are short, and many maps have a single entry.
                    entries.reserve_exact(1);
                    entries.insert(at, (key, value));
                    None
                }
            },
            Self::Branch(branch) => {
                let at = branch.child_index(&key);
                let child = Arc::make_mut(branch.children.get_mut(at)?);
                let old = child.insert(key, value);
                if let Some((bound, upper)) = child.split_if_full() {
                    let (before, after) = branch.bounds.split_at(at);
                    branch.bounds =
                        before.iter().cloned().chain([bound]).chain(after.iter().cloned()).collect();
                    branch.children.insert(at + 1, Arc::new(upper));
                }
                old
            }
        }
    }

    fn split_if_full(&mut self) -> Option<Split<K, V>> {
        if self.len() < MAX_NODE_LEN {
            return None;
        }
        let half = MAX_NODE_LEN / 2;
        match self {
            Self::Leaf(entries) => {
                let bound = entries.get(half)?.0.clone();
                let upper = entries.split_off(half);
                entries.shrink_to_fit();
                Some((bound, Self::Leaf(upper)))
            }
            Self::Branch(branch) => {
                let (lower_bounds, rest) = branch.bounds.split_at(half - 1);
                let (bound, upper_bounds) = rest.split_first()?;
                let upper = Branch { bounds: upper_bounds.into(), children: branch.children.split_off(half) };
                let bound = bound.clone();
                branch.bounds = lower_bounds.into();
                Some((bound, Self::Branch(upper)))
            }
        }
    }

    /// Adds a level above a root that is full.
    pub(super) fn grow_root(&mut self) {
        if let Some((bound, upper)) = self.split_if_full() {
            let lower = std::mem::replace(self, Self::Leaf(Vec::new()));
            let children = vec![Arc::new(lower), Arc::new(upper)];
            *self = Self::Branch(Branch { bounds: Arc::new([bound]), children });
        }
    }

    /// Removes `key`, and returns its value. The caller drops this node if it is then empty.
    pub(super) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::Leaf(entries) => {
                let (_key, value) = entries.remove(search(entries, key).ok()?);
                if entries.len() <= entries.capacity() / 2 {
                    entries.shrink_to_fit();
                }
                Some(value)
            }
            Self::Branch(branch) => {
                let at = branch.child_index(key);
                let child = Arc::make_mut(branch.children.get_mut(at)?);
                let value = child.remove(key);
                if child.len() == 0 {
                    branch.children.remove(at);
                    let kept =
                        branch.bounds.iter().enumerate().filter(|(index, _)| *index != at.saturating_sub(1));
                    branch.bounds = kept.map(|(_index, bound)| bound.clone()).collect();
                }
                value
            }
        }
    }
}

impl<K: Clone, V: Clone> Clone for Node<K, V> {
    fn clone(&self) -> Self {
        match self {
            Self::Leaf(entries) => {
                // A leaf is copied in order to be written, usually by an insertion.
                let mut copy = Vec::with_capacity(entries.len() + 1);
                copy.extend_from_slice(entries);
                Self::Leaf(copy)
            }
            Self::Branch(Branch { bounds, children }) => {
                Self::Branch(Branch { bounds: Arc::clone(bounds), children: children.clone() })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_frees_its_spare_capacity_once_it_is_half_empty() {
        let mut leaf = Node::Leaf(Vec::from([0, 1, 2, 3, 4, 5, 6, 7].map(|key| (key, ()))));
        let capacities = [0, 1, 2, 3, 4, 5].map(|key| {
            leaf.remove(&key).unwrap();
            let Node::Leaf(entries) = &leaf else { panic!("it stays a leaf") };
            entries.capacity()
        });
        assert_eq!(capacities, [8, 8, 8, 4, 4, 2]);
    }
}
