//! The part of the request search that receipts answer: a page of matches, and their number in each interval.

mod scan;

use std::collections::{BTreeMap, BTreeSet};

use base::{Name, RequestId, TenantId, UserHash, WallMs};
use wire::ledger::Receipt;

use crate::Dimension;

/// A search among the receipts of the kinds `call` and `shadow` that ended from `from` to `to`, both included.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiptSearch {
    /// All of them must hold.
    pub terms: Vec<SearchTerm>,
    /// The tenants whose receipts the reader may see; `None` for all.
    pub tenants: Option<BTreeSet<TenantId>>,
    pub from: WallMs,
    pub to: WallMs,
    /// The page has only receipts whose end and request sort before this. The counts ignore it.
    pub before: Option<(WallMs, RequestId)>,
    /// The most receipts in the page.
    pub limit: usize,
    /// The length of the counted intervals, which start at its multiples; at least 1.
    pub bucket_ms: u64,
    /// Asks only for the page.
    pub skips_counts: bool,
}

/// Holds if one of its conditions does, or with `is_negated` if none does. There may be no conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchTerm {
    pub is_negated: bool,
    pub any_of: Vec<SearchCondition>,
}

/// A property of a receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchCondition {
    /// A dimension, other than time and the end user, has this value.
    Equal(Dimension, String),
    /// Its value starts with this text.
    Prefix(Dimension, String),
    /// The outcome is `failed`, with this error code.
    FailedWith(&'static str),
    Request(RequestId),
    User(UserHash),
    /// The name of the edge that wrote it.
    Edge(String),
    /// It has more than one attempt.
    Retried,
    /// It has cached input tokens.
    CachedInput,
    /// It ended more than so many milliseconds after its arrival, which is the first 48 bits of the request id.
    SlowerThanMs(u64),
}

/// The result of a [`ReceiptSearch`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReceiptMatches {
    /// Receipts and their edges, by descending end and request.
    pub receipts: Vec<(Name, Receipt)>,
    /// Set if the page is short because the store stopped scanning here. A search with it as `before` continues.
    pub searched_to: Option<(WallMs, RequestId)>,
    /// The matches of all pages, by the start of their interval. Empty intervals are left out.
    pub counts: BTreeMap<WallMs, MatchCounts>,
    /// Set if the store stopped counting: matches up to this time may be missing from `counts`.
    pub counted_from: Option<WallMs>,
    /// Set if receipts from before this time have been pruned.
    pub kept_from: Option<WallMs>,
}

/// The matches in one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MatchCounts {
    /// Those with the outcome `complete`.
    pub complete: u64,
    /// All others.
    pub failed: u64,
}
