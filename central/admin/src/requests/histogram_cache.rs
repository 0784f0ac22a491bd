//! Reuses the histograms of large searches. A page reads a few receipts, but its histogram counts the whole range, which
//! every live view and every further page would count again. A refresh therefore counts only the newest intervals.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base::WallMs;
use runtime::Lock;
use tokio::sync::OnceCell;
use usage_store::{MatchCounts, ReceiptMatches, ReceiptSearch};

use super::RECEIPTS_TIMEOUT;

/// The age from which one search counts again. The others use the old histogram until that ends or times out.
const REFRESH_AFTER: Duration = Duration::from_secs(10);
/// A refresh also counts this long before the previous search, for the receipts that were on their way.
const OVERLAP_MS: u64 = 10_000;
/// The interval of full counts, which find the receipts that an outage has delayed.
const RECOUNT_AFTER: Duration = Duration::from_secs(300);
/// A complete histogram with fewer receipts is not kept.
const MIN_RECEIPTS: u64 = 1_000;
/// The most histograms that are kept. The oldest is evicted.
const MAX_ENTRIES: usize = 256;

/// Recent histograms, oldest first.
#[derive(Debug, Default)]
pub struct HistogramCache(Lock<VecDeque<CachedHistogram>>);

#[derive(Debug)]
struct CachedHistogram {
    search: ReceiptSearch,
    searched_at: WallMs,
    is_refreshing: bool,
    /// Empty during the first count, which equal searches wait for.
    histogram: Arc<OnceCell<Histogram>>,
}

#[derive(Clone, Debug)]
struct Histogram {
    counts: BTreeMap<WallMs, MatchCounts>,
    /// The time before which the counts are partial.
    counted_from: Option<WallMs>,
    /// The time of the last full count.
    recounted_at: WallMs,
    /// The start of the first interval that a refresh counts again.
    settled_until: WallMs,
}

impl HistogramCache {
    /// Runs `search` at `store`, which always supplies the page. Ages in the search's range were resolved at `now`.
    pub(super) async fn search<E, F: Future<Output = Result<ReceiptMatches, E>>>(
        &self,
        search: ReceiptSearch,
        now: WallMs,
        mut store: impl FnMut(ReceiptSearch) -> F,
    ) -> Result<ReceiptMatches, E> {
        let (cell, previous) = self.get(&search, now);
        let mut is_new = false;
        let mut page = None;
        let count = async {
            let histogram = if let Some(previous) = previous {
                let newest =
                    ReceiptSearch { from: previous.settled_until, before: None, limit: 1, ..search.clone() };
                previous.extended(Histogram::of(&store(newest).await?, &search, now), &search)
            } else {
                let found = store(search.clone()).await?;
                Histogram::of(page.insert(found), &search, now)
            };
            is_new = true;
            Ok::<_, E>(histogram)
        };
        let histogram = cell.get_or_try_init(|| count).await?.clone();
        if is_new {
            let mut entries = self.0.lock();
            entries.retain(|entry| !entry.is_for(&search, now));
            if histogram.is_large() {
                insert(&mut entries, search.clone(), now, cell);
            }
        }
        let page = match page {
            Some(page) => page,
            None => store(ReceiptSearch { skips_counts: true, ..search }).await?,
        };
        Ok(ReceiptMatches { counts: histogram.counts, counted_from: histogram.counted_from, ..page })
    }

    /// The search's histogram. The caller that must refresh it gets an empty one, and the old one if it can be extended.
    fn get(&self, search: &ReceiptSearch, now: WallMs) -> (Arc<OnceCell<Histogram>>, Option<Histogram>) {
        let mut entries = self.0.lock();
        entries.retain(|entry| distance(entry.searched_at, now) < RECOUNT_AFTER);
        let is_outdated = |entry: &CachedHistogram| {
            entry.is_for(search, now) && distance(entry.searched_at, now) >= REFRESH_AFTER + RECEIPTS_TIMEOUT
        };
        let outdated = entries.iter().position(is_outdated).and_then(|index| entries.remove(index));
        let Some(entry) = entries.iter_mut().find(|entry| entry.is_for(search, now)) else {
            let histogram = Arc::default();
            insert(&mut entries, search.clone(), now, Arc::clone(&histogram));
            // A live view goes on where it was left. A past range can only have gained delayed receipts.
            let resumed = outdated.filter(|_old| search.to == now);
            return (histogram, resumed.and_then(|old| old.extendable(search, now)));
        };
        if distance(entry.searched_at, now) >= REFRESH_AFTER && !entry.is_refreshing {
            entry.is_refreshing = true;
            return (Arc::default(), entry.extendable(search, now));
        }
        (Arc::clone(&entry.histogram), None)
    }
}

impl Histogram {
    fn of(found: &ReceiptMatches, search: &ReceiptSearch, now: WallMs) -> Self {
        let settled = search.to.min(now).as_millis().saturating_sub(OVERLAP_MS);
        Self {
            counts: found.counts.clone(),
            counted_from: found.counted_from,
            recounted_at: now,
            settled_until: interval_start(settled, search),
        }
    }

    /// Replaces the unsettled intervals with `newest`, and drops those that have left the range.
    fn extended(mut self, newest: Self, search: &ReceiptSearch) -> Self {
        let kept = interval_start(search.from.as_millis(), search)..self.settled_until;
        self.counts.retain(|start, _counts| kept.contains(start));
        self.counts.extend(newest.counts);
        self.counted_from = newest.counted_from.max(self.counted_from).filter(|at| *at >= kept.start);
        self.settled_until = newest.settled_until;
        self
    }

    fn is_large(&self) -> bool {
        let counts = self.counts.values().flat_map(|counts| [counts.complete, counts.failed]);
        counts.fold(0, u64::saturating_add) >= MIN_RECEIPTS || self.counted_from.is_some()
    }
}

fn interval_start(ms: u64, search: &ReceiptSearch) -> WallMs {
    WallMs::from_millis(ms - ms % search.bucket_ms.max(1))
}

fn insert(
    entries: &mut VecDeque<CachedHistogram>,
    search: ReceiptSearch,
    searched_at: WallMs,
    histogram: Arc<OnceCell<Histogram>>,
) {
    if entries.len() == MAX_ENTRIES {
        entries.pop_front();
    }
    entries.push_back(CachedHistogram { search, searched_at, is_refreshing: false, histogram });
}

impl CachedHistogram {
    /// The histogram, if a count of the newest intervals can bring it up to date.
    fn extendable(&self, search: &ReceiptSearch, now: WallMs) -> Option<Histogram> {
        let old = self.histogram.get()?;
        let is_recent = distance(old.recounted_at, now) < RECOUNT_AFTER;
        (is_recent && (search.from..=search.to).contains(&old.settled_until)).then(|| old.clone())
    }

    /// Whether the searches differ only in their page. Each end of the range must have the same time or the same age.
    fn is_for(&self, search: &ReceiptSearch, now: WallMs) -> bool {
        let ReceiptSearch { terms, tenants, from, to, bucket_ms, before: _, limit: _, skips_counts: _ } =
            search;
        let age = |now: WallMs, end: WallMs| now.as_millis().wrapping_sub(end.as_millis());
        let is_same = |old: WallMs, new: WallMs| old == new || age(self.searched_at, old) == age(now, new);
        (terms, tenants, *bucket_ms) == (&self.search.terms, &self.search.tenants, self.search.bucket_ms)
            && is_same(self.search.from, *from)
            && is_same(self.search.to, *to)
    }
}

/// In either direction, so that entries also expire when the clock goes back.
fn distance(one: WallMs, other: WallMs) -> Duration {
    Duration::from_millis(one.as_millis().abs_diff(other.as_millis()))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};

    use base::RequestId;
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;
    use usage_store::SearchTerm;

    use super::*;

    fn at(second: u64) -> WallMs {
        WallMs::from_millis(1_700_000_000_000 + second * 1_000)
    }

    fn last_minute(second: u64) -> ReceiptSearch {
        ReceiptSearch { from: at(second - 60), to: at(second), bucket_ms: 5_000, ..ReceiptSearch::default() }
    }

    /// The histogram's total when the store has `stored` matches.
    fn total(cache: &HistogramCache, search: ReceiptSearch, second: u64, stored: u64) -> u64 {
        let searched_to = Some((at(second), RequestId(0)));
        let mut counted = false;
        let store = |search: ReceiptSearch| {
            counted |= !search.skips_counts;
            let counts =
                (!search.skips_counts).then_some((search.to, MatchCounts { complete: stored, failed: 0 }));
            let counts = counts.into_iter().collect();
            ready(Ok::<_, ()>(ReceiptMatches { searched_to, counts, ..ReceiptMatches::default() }))
        };
        let found = cache.search(search, at(second), store).now_or_never().unwrap().unwrap();
        assert_eq!(found.searched_to, searched_to, "the page is never cached");
        let total: u64 = found.counts.values().map(|counts| counts.complete).sum();
        assert_eq!(counted, total == stored, "the store counts only when its counts are used");
        total
    }

    #[test]
    fn a_live_view_counts_a_large_range_every_ten_seconds_and_a_small_one_every_time() {
        for (least, expected) in [(5_000, [100, 100, 110, 110, 200, 70]), (0, [100, 109, 110, 112, 200, 70])]
        {
            let cache = HistogramCache::default();
            let poll = |second| total(&cache, last_minute(second), second, least + second) - least;
            assert_eq!([100, 109, 110, 112, 200, 70].map(poll), expected);
        }
    }

    #[test]
    fn a_refresh_reads_only_the_newest_receipts_and_agrees_with_a_full_count() {
        let cache = HistogramCache::default();
        // A hundred requests end each second, and their receipts arrive three seconds later.
        let count = |search: &ReceiptSearch, now: u64| {
            let mut counts = BTreeMap::<WallMs, MatchCounts>::new();
            for ended in (0..now - 3).map(at).filter(|ended| *ended >= search.from) {
                counts.entry(interval_start(ended.as_millis(), search)).or_default().complete += 100;
            }
            counts
        };
        // The view is closed for half a minute.
        for second in (100..=200).step_by(10).chain((230..=420).step_by(10)) {
            let mut read_s = 0;
            let store = |search: ReceiptSearch| {
                read_s += if search.skips_counts { 0 } else { search.to.since(search.from).as_secs() };
                ready(Ok::<_, ()>(ReceiptMatches {
                    counts: count(&search, second),
                    ..ReceiptMatches::default()
                }))
            };
            let found = cache.search(last_minute(second), at(second), store).now_or_never().unwrap().unwrap();
            assert_eq!(found.counts, count(&last_minute(second), second));
            let expected_s = match second {
                100 | 400 => 60,
                230 => 40,
                _ => 20,
            };
            assert_eq!(read_s, expected_s, "at {second}");
        }
    }

    #[test]
    fn pages_share_a_histogram_but_other_readers_filters_and_ranges_do_not() {
        let cache = HistogramCache::default();
        let first = last_minute(100);
        total(&cache, first.clone(), 100, 5_000);
        let next_page = ReceiptSearch { before: Some((at(90), RequestId(7))), limit: 9, ..first.clone() };
        assert_eq!(total(&cache, next_page, 103, 1), 5_000);
        let acme = base::TenantId { name: "acme".parse().unwrap(), generation: 0 };
        let term = SearchTerm { is_negated: false, any_of: Vec::new() };
        for other in [
            ReceiptSearch { tenants: Some([acme].into()), ..first.clone() },
            ReceiptSearch { terms: vec![term], ..first.clone() },
            ReceiptSearch { from: at(41), ..first.clone() },
            ReceiptSearch { to: at(101), ..first.clone() },
            ReceiptSearch { bucket_ms: 1_000, ..first },
        ] {
            assert_eq!(total(&cache, other.clone(), 103, 1), 1, "{other:?}");
        }
    }

    #[tokio::test]
    async fn concurrent_searches_share_the_first_count_that_succeeds() {
        for failures in [0, 1] {
            let cache = HistogramCache::default();
            let counts_begun = &Cell::new(0);
            let store = |search: ReceiptSearch| async move {
                if search.skips_counts {
                    return Ok(ReceiptMatches::default());
                }
                let fails = counts_begun.replace(counts_begun.get() + 1) < failures;
                tokio::task::yield_now().await;
                let counts = [(search.to, MatchCounts { complete: 5_000, failed: 0 })].into();
                if fails { Err(()) } else { Ok(ReceiptMatches { counts, ..ReceiptMatches::default() }) }
            };
            let results = join_all((0..20).map(|_view| cache.search(last_minute(100), at(100), store))).await;
            let totals: Vec<u64> =
                results.iter().flatten().map(|found| found.counts[&at(100)].complete).collect();
            assert_eq!(totals, vec![5_000; 20 - failures]);
            assert_eq!(counts_begun.get(), 1 + failures);
        }
    }

    #[test]
    fn a_first_count_delays_no_other_search_and_is_taken_over_if_it_is_cancelled() {
        let cache = HistogramCache::default();
        let mut first =
            Box::pin(cache.search(last_minute(100), at(100), |_search| pending::<Result<_, ()>>()));
        assert_eq!((&mut first).now_or_never(), None);
        assert_eq!(total(&cache, ReceiptSearch { from: at(0), ..last_minute(100) }, 100, 7), 7);
        drop(first);
        assert_eq!(total(&cache, last_minute(101), 101, 5_000), 5_000);
    }

    #[test]
    fn one_search_refreshes_a_histogram_and_another_takes_over_if_it_is_cancelled() {
        let cache = HistogramCache::default();
        total(&cache, last_minute(100), 100, 5_000);
        let refresh = cache.search(last_minute(110), at(110), |_search| pending::<Result<_, ()>>());
        assert_eq!(refresh.now_or_never(), None);
        assert_eq!(total(&cache, last_minute(114), 114, 6_000), 5_000);
        assert_eq!(total(&cache, last_minute(115), 115, 6_000), 6_000);
    }
}
