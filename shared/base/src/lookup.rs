//! Hash tables for lookups on a request's path. They iterate in the order of insertion, so the hash's seed affects no
//! result, and simulations stay reproducible.

use foldhash::fast::RandomState;

/// A hash map that iterates in the order of insertion.
pub type LookupMap<K, V> = indexmap::IndexMap<K, V, RandomState>;

/// A hash set that iterates in the order of insertion.
pub type LookupSet<T> = indexmap::IndexSet<T, RandomState>;
