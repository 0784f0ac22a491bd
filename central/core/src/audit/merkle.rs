//! The Merkle tree hash of RFC 9162 §2.1.1 with SHA-256, computed as leaves are appended.

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

/// A SHA-256 hash.
pub type Digest = [u8; 32];

/// The part of a tree that suffices to append leaves and compute the root: at most 64 hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MerkleFrontier {
    size: u64,
    /// The roots of the perfect subtrees, largest first: one for each bit that is set in `size`.
    subtrees: Vec<Digest>,
}

impl MerkleFrontier {
    /// The tree of `size` leaves with these [`Self::subtrees`]; `None` if their number does not fit the size.
    pub(super) fn from_subtrees(size: u64, subtrees: Vec<Digest>) -> Option<Self> {
        (u32::try_from(subtrees.len()) == Ok(size.count_ones())).then_some(Self { size, subtrees })
    }

    /// The roots of the perfect subtrees, largest first.
    pub(super) fn subtrees(&self) -> &[Digest] {
        &self.subtrees
    }

    /// The number of leaves.
    pub const fn size(&self) -> u64 {
        self.size
    }

    /// Appends the leaf with this [`leaf_hash`].
    pub fn push(&mut self, leaf: Digest) {
        let merged = (0..self.size.trailing_ones()).filter_map(|_level| self.subtrees.pop());
        let subtree = merged.fold(leaf, |right, left| node_hash(&left, &right));
        self.subtrees.push(subtree);
        self.size = self.size.saturating_add(1);
    }

    /// The hash of the whole tree.
    pub fn root(&self) -> Digest {
        let root = self.subtrees.iter().rev().copied().reduce(|right, left| node_hash(&left, &right));
        root.unwrap_or_else(|| sha256(&[]))
    }
}

/// The hash of a leaf with this content.
pub fn leaf_hash(content: &[u8]) -> Digest {
    sha256(&[[0].as_slice(), content])
}

fn node_hash(left: &Digest, right: &Digest) -> Digest {
    sha256(&[[1].as_slice(), left.as_slice(), right.as_slice()])
}

fn sha256(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    context.finish().as_ref().try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use data_encoding::HEXLOWER;

    use super::*;

    /// The reference leaves of Certificate Transparency, each with the root of the tree that ends with it.
    const VECTORS: [(&str, &str); 8] = [
        ("", "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d"),
        ("00", "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125"),
        ("10", "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77"),
        ("2021", "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7"),
        ("3031", "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4"),
        ("40414243", "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef"),
        ("5051525354555657", "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c"),
        (
            "606162636465666768696a6b6c6d6e6f",
            "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
        ),
    ];

    #[test]
    fn the_roots_are_those_of_the_reference_vectors() {
        let mut tree = MerkleFrontier::default();
        let empty = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(HEXLOWER.encode(&tree.root()), empty);
        for (leaf, root) in VECTORS {
            tree.push(leaf_hash(&HEXLOWER.decode(leaf.as_bytes()).unwrap()));
            assert_eq!(HEXLOWER.encode(&tree.root()), root);
        }
        assert_eq!((tree.size(), tree.subtrees.len()), (8, 1));
    }
}
