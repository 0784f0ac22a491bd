//! An edge's recent requests, kept in memory for central's search.
//!
//! Each [`RecentClass`] has its own share of the memory and its own sampler, so that a flood of one class evicts no
//! record of another. A record is given only to a reader in a region that its request's residency allows.

mod filter;
mod query;
mod record;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Mono, RegionName, RequestId, TenantName, WallMs};
use runtime::Lock;
use wire::catalog::Residency;

use crate::failures::FailureClass;
use crate::sampling::AdaptiveSampler;
pub use filter::{Condition, FilterField, FilterTerm, RequestFilter};
pub use query::{FindQuery, FindReply, RecentQuery, SearchCursor, SearchQuery, SearchReply, TenantScope};
pub use record::{
    HistogramBucket, RequestMark, RequestRow, RequestTimeline, TimelineAttempt, TimelineHold, TimelineHop,
};

/// An allowance for an entry's row and bookkeeping, in bytes.
const ENTRY_BYTES: usize = 768;
/// A timeline above this size is kept without its routing decision.
const MAX_TIMELINE_BYTES: usize = 32 * 1024;
/// The target rate of failures and of refusals, as a multiple of that of successes.
const FAILURE_RATE_FACTOR: u32 = 10;

/// The limits of an edge's recent requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecentLimits {
    /// The memory for records; 0 turns them off.
    pub bytes: usize,
    /// Successes per second above which they are sampled.
    pub per_second: u32,
}

impl Default for RecentLimits {
    fn default() -> Self {
        Self { bytes: 32 << 20, per_second: 20 }
    }
}

/// The kind of a recorded request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecentClass {
    /// Succeeded at its first attempt, and was not slow.
    Success,
    /// Admitted, and then failed, was slow or needed several attempts.
    Trouble,
    /// Authenticated, and then refused.
    Refused,
    /// Rejected without a known caller.
    Anonymous,
}

impl RecentClass {
    /// The class's share of the memory in sixteenths, and its target rate as a multiple of that of successes.
    const fn limits(self) -> (usize, u32) {
        match self {
            Self::Success => (8, 1),
            Self::Trouble => (4, FAILURE_RATE_FACTOR),
            Self::Refused => (3, FAILURE_RATE_FACTOR),
            Self::Anonymous => (1, 1),
        }
    }
}

/// An edge's recent requests. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RecentRequests(Option<Arc<[ClassRing; 4]>>);

/// The part of the failure log that a search can skip, because memory has it.
#[derive(Debug, Default)]
pub struct MemoryCoverage {
    /// The time after which each class has lost no record.
    kept_from: Vec<(FailureClass, WallMs)>,
    /// The kept requests that are no later than one of those times.
    earlier: BTreeSet<RequestId>,
}

impl MemoryCoverage {
    pub(crate) fn kept_from(&self, class: FailureClass) -> WallMs {
        let found = self.kept_from.iter().find(|(of, _from)| *of == class);
        WallMs::from_millis(found.map_or(u64::MAX, |(_class, from)| from.as_millis()))
    }

    pub(crate) fn has(&self, request: RequestId) -> bool {
        self.earlier.contains(&request)
    }
}

/// The records of one class.
#[derive(Debug)]
struct ClassRing {
    class: RecentClass,
    max_bytes: usize,
    sampler: AdaptiveSampler,
    state: Lock<RingState>,
}

#[derive(Debug)]
struct RingState {
    /// Oldest first.
    entries: VecDeque<Arc<RecentEntry>>,
    bytes: usize,
    /// The end of the last evicted record, or else the start of the edge.
    kept_from: WallMs,
}

#[derive(Debug)]
struct RecentEntry {
    id: RequestId,
    row: RequestRow,
    /// A [`RequestTimeline`] as JSON, which is smaller than the value and has a known size.
    timeline: Box<str>,
    /// The timeline's routing decision as JSON; empty if there is none.
    decision: Box<str>,
    residency: Residency,
}

impl RecentEntry {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.timeline.len() + self.decision.len()
    }

    fn position(&self) -> SearchCursor {
        SearchCursor { ended: self.row.ended, request: self.id }
    }

    fn tenant(&self) -> Option<&TenantName> {
        self.row.tenant.as_ref()
    }
}

impl RecentRequests {
    /// An empty store of an edge that starts at `now`.
    pub fn new(limits: RecentLimits, now: WallMs) -> Self {
        let ring = |class: RecentClass| {
            let (share, factor) = class.limits();
            ClassRing {
                class,
                max_bytes: limits.bytes / 16 * share,
                sampler: AdaptiveSampler::new(limits.per_second.saturating_mul(factor)),
                state: Lock::new(RingState { entries: VecDeque::new(), bytes: 0, kept_from: now }),
            }
        };
        let classes =
            [RecentClass::Success, RecentClass::Trouble, RecentClass::Refused, RecentClass::Anonymous];
        Self((limits.bytes > 0).then(|| Arc::new(classes.map(ring))))
    }

    /// Whether records are kept.
    pub const fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Counts a request of `class`. Returns its weight if it is to be recorded.
    pub fn sample(&self, class: RecentClass, request: RequestId, now: Mono) -> Option<u32> {
        self.ring(class)?.sampler.sample(request.0, now)
    }

    /// Adds a record, and evicts the oldest of its class to make room. `decision` is the JSON of the timeline's routing
    /// decision, which is parsed only for a reader.
    pub fn record(
        &self,
        class: RecentClass,
        row: RequestRow,
        timeline: RequestTimeline,
        decision: Option<String>,
        residency: Residency,
    ) {
        let (Some(ring), Ok(id)) = (self.ring(class), row.request.parse::<RequestId>()) else { return };
        // A timeline has only strings, numbers and lists, so serialization cannot fail.
        let timeline: Box<str> = serde_json::to_string(&timeline).unwrap_or_default().into();
        let decision = decision
            .filter(|json| timeline.len() + json.len() <= MAX_TIMELINE_BYTES)
            .unwrap_or_default()
            .into();
        let entry = Arc::new(RecentEntry { id, row, timeline, decision, residency });
        let mut state = ring.state.lock();
        state.bytes += entry.bytes();
        state.entries.push_back(entry);
        while state.bytes > ring.max_bytes
            && let Some(oldest) = state.entries.pop_front()
        {
            state.bytes -= oldest.bytes();
            state.kept_from = state.kept_from.max(oldest.row.ended);
        }
    }

    /// Removes the records of the tenants that are deleted.
    pub fn erase(&self, is_deleted: &dyn Fn(&TenantName) -> bool) {
        for ring in self.0.iter().flat_map(|rings| rings.iter()) {
            let mut state = ring.state.lock();
            state.entries.retain(|entry| !entry.tenant().is_some_and(is_deleted));
            state.bytes = state.entries.iter().map(|entry| entry.bytes()).sum();
        }
    }

    /// Answers a search by a node in `reader`'s region. It reads every record, so it belongs on a compute thread.
    pub fn search(&self, query: &SearchQuery, reader: &RegionName) -> SearchReply {
        let mut reply = SearchReply { histogram: query.empty_histogram(), ..SearchReply::default() };
        let (entries, kept_from) = self.snapshot();
        reply.kept_from = kept_from.unwrap_or(query.to);
        let mut page = Vec::new();
        for entry in entries.iter().filter(|entry| query.matches(&entry.row)) {
            if !entry.residency.allows(reader) {
                reply.withheld += 1;
                continue;
            }
            reply.sampled |= entry.row.weight > 1;
            query.count(&mut reply.histogram, &entry.row);
            if query.before.is_none_or(|cursor| entry.position() < cursor) {
                page.push(entry);
            }
        }
        if page.len() > query.limit {
            page.select_nth_unstable_by_key(query.limit, |entry| Reverse(entry.position()));
            page.truncate(query.limit);
        }
        page.sort_unstable_by_key(|entry| Reverse(entry.position()));
        reply.rows = page.into_iter().map(|entry| entry.row.clone()).collect();
        reply
    }

    /// The part of the failure log that memory has. It reads every record, so it belongs on a compute thread.
    pub fn coverage(&self) -> MemoryCoverage {
        let mut kept_from: Vec<(FailureClass, WallMs)> = Vec::new();
        for (logged, class) in [
            (FailureClass::Admitted, RecentClass::Trouble),
            (FailureClass::Refused, RecentClass::Refused),
            (FailureClass::Anonymous, RecentClass::Anonymous),
        ] {
            kept_from.extend(self.ring(class).map(|ring| (logged, ring.state.lock().kept_from)));
        }
        let latest: Option<WallMs> = kept_from.iter().map(|(_class, from)| *from).max();
        let earlier = self.snapshot().0.into_iter().filter(|entry| Some(entry.row.ended) <= latest);
        MemoryCoverage { kept_from, earlier: earlier.map(|entry| entry.id).collect() }
    }

    /// Looks a request up for a node in `reader`'s region. It reads every record, so it belongs on a compute thread.
    pub fn find(&self, query: &FindQuery, reader: &RegionName) -> FindReply {
        let (entries, _kept_from) = self.snapshot();
        let found = entries.iter().find(|entry| entry.id == query.request);
        match found.filter(|entry| query.tenants.includes(entry.tenant())) {
            None => FindReply::default(),
            Some(entry) if !entry.residency.allows(reader) => FindReply::withheld(),
            Some(entry) => {
                let mut timeline: RequestTimeline = serde_json::from_str(&entry.timeline).unwrap_or_default();
                timeline.decision = serde_json::from_str(&entry.decision).ok();
                FindReply { recent: Some((entry.row.clone(), timeline)), ..FindReply::default() }
            }
        }
    }

    fn ring(&self, class: RecentClass) -> Option<&ClassRing> {
        self.0.as_ref()?.iter().find(|ring| ring.class == class)
    }

    /// All entries, and the time from which those of known callers are complete; `None` if the store is off.
    fn snapshot(&self) -> (Vec<Arc<RecentEntry>>, Option<WallMs>) {
        let mut entries = Vec::new();
        let mut kept_from = None;
        for ring in self.0.iter().flat_map(|rings| rings.iter()) {
            let state = ring.state.lock();
            entries.extend(state.entries.iter().cloned());
            if ring.class != RecentClass::Anonymous {
                kept_from = kept_from.max(Some(state.kept_from));
            }
        }
        (entries, kept_from)
    }
}
