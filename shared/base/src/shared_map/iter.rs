//! Iteration over a [`SharedMap`](super::SharedMap), without allocation.

use std::borrow::Borrow;

use super::node::{Node, search};

/// Each further level takes at least eight times as many insertions, so no tree gets this deep.
const MAX_DEPTH: usize = 24;

/// The entries of a [`SharedMap`](super::SharedMap) in key order.
#[derive(Debug)]
pub struct Iter<'a, K, V> {
    root: &'a Node<K, V>,
    /// The index of the child that leads to the current leaf, for each branch from the root on.
    path: [u8; MAX_DEPTH],
    /// The remaining entries of that leaf.
    entries: &'a [(K, V)],
}

impl<'a, K, V> Iter<'a, K, V> {
    pub(super) fn new(root: &'a Node<K, V>) -> Self {
        Self { root, path: [0; MAX_DEPTH], entries: first_leaf(root) }
    }

    pub(super) fn starting_at<Q: Ord + ?Sized>(root: &'a Node<K, V>, first: &Q) -> Self
    where
        K: Borrow<Q>,
    {
        let mut path = [0; MAX_DEPTH];
        let mut node = root;
        for step in &mut path {
            let Node::Branch(branch) = node else { break };
            *step = u8::try_from(branch.child_index(first)).unwrap_or(u8::MAX);
            let Some(child) = branch.children.get(usize::from(*step)) else { break };
            node = child;
        }
        let entries = first_leaf(node);
        let (Ok(at) | Err(at)) = search(entries, first);
        Self { root, path, entries: entries.split_at(at).1 }
    }
}

fn first_leaf<K, V>(node: &Node<K, V>) -> &[(K, V)] {
    match node {
        Node::Leaf(entries) => entries,
        Node::Branch(branch) => branch.children.first().map_or(&[], |child| first_leaf(child)),
    }
}

/// Moves `path` to the next leaf below `node`, and returns its entries. After the last leaf, `path` stays as it is.
fn next_leaf<'a, K, V>(node: &'a Node<K, V>, path: &mut [u8]) -> Option<&'a [(K, V)]> {
    let Node::Branch(branch) = node else { return None };
    let (step, below) = path.split_first_mut()?;
    next_leaf(branch.children.get(usize::from(*step))?, below).or_else(|| {
        let sibling = branch.children.get(usize::from(*step) + 1)?;
        *step += 1;
        below.fill(0);
        Some(first_leaf(sibling))
    })
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        if self.entries.is_empty() {
            self.entries = next_leaf(self.root, &mut self.path)?;
        }
        self.entries.split_off_first().map(|(key, value)| (key, value))
    }
}

impl<K, V> Clone for Iter<'_, K, V> {
    fn clone(&self) -> Self {
        Self { root: self.root, path: self.path, entries: self.entries }
    }
}
