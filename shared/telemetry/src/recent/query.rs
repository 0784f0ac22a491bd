//! Central's queries about an edge's recent requests, and the edge's replies. They cross the mesh as JSON.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use base::{RequestId, TenantName, WallMs};
use serde::{Deserialize, Serialize};
use wire::ledger::Outcome;
use wire::refusal::RefusalRecord;

use super::{HistogramBucket, RequestFilter, RequestMark, RequestRow, RequestTimeline};
use crate::failures::FailureRecord;

/// The most intervals of a histogram.
const MAX_BUCKETS: u64 = 120;
/// The lengths that an interval may have, in seconds. A longer range gets multiples of the last.
const BUCKET_SECONDS: [u64; 12] = [1, 2, 5, 10, 30, 60, 120, 300, 900, 3_600, 21_600, 86_400];

/// A query of central.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecentQuery {
    /// Answered with a [`SearchReply`].
    Search(SearchQuery),
    /// Answered with a [`FindReply`].
    Find(FindQuery),
}

/// The tenants whose requests a reader may see; `None` for all, including requests without a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantScope(pub Option<BTreeSet<TenantName>>);

impl TenantScope {
    /// Whether a request of `tenant` may be seen.
    pub fn includes(&self, tenant: Option<&TenantName>) -> bool {
        self.0.as_ref().is_none_or(|tenants| tenant.is_some_and(|tenant| tenants.contains(tenant)))
    }
}

/// A search for the requests that ended from `from` to `to`, both included.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchQuery {
    pub filter: RequestFilter,
    pub tenants: TenantScope,
    pub from: WallMs,
    pub to: WallMs,
    /// The last row of the previous page.
    pub before: Option<SearchCursor>,
    /// The most rows in the reply.
    pub limit: usize,
}

/// A position in the order of results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SearchCursor {
    pub ended: WallMs,
    pub request: RequestId,
}

/// One edge's matches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchReply {
    /// Newest first.
    pub rows: Vec<RequestRow>,
    /// The matches of all pages, in the intervals of [`SearchQuery::empty_histogram`].
    pub histogram: Vec<HistogramBucket>,
    /// Whether a match has a weight above 1.
    pub sampled: bool,
    /// The time from which the edge has dropped no record from memory.
    pub kept_from: WallMs,
    /// The number of matches whose residency excludes the reader's region.
    pub withheld: u64,
    /// The time from which the failure log has dropped no file of refusals; `None` if no log was searched.
    pub logged_from: Option<WallMs>,
    /// Set if the page is short because the edge stopped reading its log here.
    pub searched_to: Option<SearchCursor>,
    /// Set if matches up to this time may be missing from the histogram.
    pub counted_from: Option<WallMs>,
}

/// A look-up of one request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindQuery {
    pub request: RequestId,
    pub tenants: TenantScope,
    /// Whether the failure log is read if the request is not among the recent ones.
    pub reads_failure_log: bool,
}

/// An edge's records of a request; the default if it has none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindReply {
    /// The request's record among the recent requests.
    pub recent: Option<(RequestRow, RequestTimeline)>,
    /// The request's record in the failure log.
    pub failure: Option<FailureRecord>,
    /// The state of the limits and budgets that refused it.
    pub refusal: Option<RefusalRecord>,
    /// Whether the edge has a record whose residency excludes the reader's region.
    pub is_withheld: bool,
}

impl FindReply {
    /// The reply about a record that the reader may not get.
    pub fn withheld() -> Self {
        Self { is_withheld: true, ..Self::default() }
    }
}

impl SearchQuery {
    /// The length of the histogram's intervals in milliseconds.
    pub fn bucket_ms(&self) -> u64 {
        // The first and the last interval may both be partial.
        let least = self.to.as_millis().saturating_sub(self.from.as_millis()).div_ceil(MAX_BUCKETS - 1);
        let mut lengths = BUCKET_SECONDS.into_iter().map(|seconds| seconds * 1_000);
        lengths.find(|ms| *ms >= least).unwrap_or_else(|| least.next_multiple_of(86_400_000))
    }

    /// The intervals that cover the range. Each starts at a multiple of its length, so that a live view does not jitter.
    pub fn empty_histogram(&self) -> Vec<HistogramBucket> {
        let length = self.bucket_ms();
        (self.from.as_millis() / length..=self.to.as_millis() / length)
            .map(|index| HistogramBucket {
                from: WallMs::from_millis(index * length),
                ..HistogramBucket::default()
            })
            .collect()
    }

    pub(crate) fn matches(&self, row: &RequestRow) -> bool {
        (self.from..=self.to).contains(&row.ended)
            && self.tenants.includes(row.tenant.as_ref())
            && self.filter.matches(row)
    }

    /// Adds a matching row to its interval.
    pub(crate) fn count(&self, histogram: &mut [HistogramBucket], row: &RequestRow) {
        let after = histogram.partition_point(|bucket| bucket.from <= row.ended.max(self.from));
        let Some(bucket) = after.checked_sub(1).and_then(|index| histogram.get_mut(index)) else { return };
        let count = match row.outcome {
            Outcome::Complete => &mut bucket.complete,
            _other if row.marks.contains(&RequestMark::Refused) => &mut bucket.refused,
            _other => &mut bucket.failed,
        };
        *count += u64::from(row.weight);
    }
}

impl fmt::Display for SearchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.ended.as_millis(), self.request)
    }
}

impl FromStr for SearchCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let parse = |(ended, request): (&str, &str)| {
            Some(Self { ended: WallMs::from_millis(ended.parse().ok()?), request: request.parse().ok()? })
        };
        text.split_once('.').and_then(parse).ok_or("must be the `next` of the last response")
    }
}
