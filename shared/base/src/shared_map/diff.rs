//! The comparison of two versions of a [`SharedMap`], which skips the nodes that they share.

use std::cmp::Ordering;
use std::sync::Arc;

use super::SharedMap;
use super::node::Node;

/// A key whose value differs between two maps.
#[derive(Debug, PartialEq, Eq)]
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
        let mut old = Cursor::new(&self.root);
        let mut new = Cursor::new(&new.root);
        std::iter::from_fn(move || {
            loop {
                old.skip_shared(&mut new);
                let order = match (old.entries.first(), new.entries.first()) {
                    (None, None) => return None,
                    (Some(_old), None) => Ordering::Less,
                    (None, Some(_new)) => Ordering::Greater,
                    (Some(old), Some(new)) => old.0.cmp(&new.0),
                };
                let before = if order.is_le() { old.entries.split_off_first() } else { None };
                let after = if order.is_ge() { new.entries.split_off_first() } else { None };
                let (key, _value) = before.or(after)?;
                let old = before.map(|entry| &entry.1);
                let new = after.map(|entry| &entry.1);
                if old != new {
                    return Some(Difference { key, old, new });
                }
            }
        })
    }
}

/// The part of a tree that is still to be compared: `entries`, then `siblings`, then `above` from its end.
struct Cursor<'a, K, V> {
    entries: &'a [(K, V)],
    siblings: &'a [Arc<Node<K, V>>],
    above: Vec<&'a [Arc<Node<K, V>>]>,
}

impl<'a, K, V> Cursor<'a, K, V> {
    fn new(root: &'a Arc<Node<K, V>>) -> Self {
        Self { entries: &[], siblings: std::slice::from_ref(root), above: Vec::new() }
    }

    /// The next node, if no entry comes before it.
    fn next_node(&mut self) -> Option<&'a Arc<Node<K, V>>> {
        if !self.entries.is_empty() {
            return None;
        }
        if self.siblings.is_empty() {
            self.siblings = self.above.pop()?;
        }
        self.siblings.first()
    }

    /// Replaces the next node by its entries or children.
    fn descend(&mut self) {
        match self.siblings.split_off_first().map(Arc::as_ref) {
            Some(Node::Leaf(entries)) => self.entries = entries,
            Some(Node::Branch(branch)) => {
                let later = std::mem::replace(&mut self.siblings, &branch.children);
                if !later.is_empty() {
                    self.above.push(later);
                }
            }
            None => {}
        }
    }

    /// Advances both cursors past all that they share, until each is at an entry or at its end. Cursors that entered a
    /// shared subtree at different times meet again at its first leaf.
    fn skip_shared(&mut self, other: &mut Self) {
        loop {
            if std::ptr::eq(self.entries, other.entries) {
                (self.entries, other.entries) = (&[], &[]);
            }
            match (self.next_node(), other.next_node()) {
                (None, None) => return,
                (Some(_ours), None) => self.descend(),
                (None, Some(_theirs)) => other.descend(),
                (Some(ours), Some(theirs)) if Arc::ptr_eq(ours, theirs) => {
                    self.siblings.split_off_first();
                    other.siblings.split_off_first();
                }
                (Some(_ours), Some(_theirs)) => {
                    self.descend();
                    other.descend();
                }
            }
        }
    }
}
