//! The search against a plain filter of the same receipts.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::*;

/// Terms, and the receipts for which they hold.
type Case = (Vec<SearchTerm>, fn(&Name, &Receipt) -> bool);

fn cases() -> [Case; 8] {
    use SearchCondition::{
        CachedInput, Edge, Equal, FailedWith, Prefix, Request, Retried, SlowerThanMs, User,
    };
    let any = |any_of| SearchTerm { is_negated: false, any_of };
    let none = |any_of| SearchTerm { is_negated: true, any_of };
    [
        (vec![none(vec![])], |_, _| true),
        (vec![any(vec![])], |_, _| false),
        (vec![any(vec![FailedWith(base::Code::ALL[0].as_str())])], |_, one| one.outcome == Outcome::Failed),
        (vec![none(vec![Equal(Dimension::Tenant, word("acme")), Retried])], |_, one| {
            one.tenant.as_str() != "acme" && one.attempts < 2
        }),
        (
            vec![any(vec![Prefix(Dimension::ServedBy, word("u"))]), any(vec![Edge(word("edge-1"))])],
            |edge, one| one.served_by.is_some() && edge.as_str() == "edge-1",
        ),
        (vec![any(vec![User(UserHash(1 << 63))]), any(vec![CachedInput])], |_, one| {
            one.user == Some(UserHash(1 << 63)) && one.usage.cached_input.0 > 0
        }),
        (vec![any(vec![SlowerThanMs(START + 20 * HOUR_MS)])], |_, one| {
            one.at.as_millis() > START + 20 * HOUR_MS
        }),
        (vec![any(vec![Request(receipt(62).request)])], |_, one| one.request == receipt(62).request),
    ]
}

fn filled() -> (UsageStore, Vec<(Name, Receipt)>) {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    let all = batches(span(0, 150));
    store.append(span(0, 150), &all).unwrap();
    let mut receipts: Vec<_> = all.iter().flat_map(|batch| batch.receipts.iter().cloned()).collect();
    receipts.sort_by_key(|(_edge, one)| Reverse((one.at, one.request)));
    (store, receipts)
}

fn search_for(terms: Vec<SearchTerm>, bucket_ms: u64) -> ReceiptSearch {
    let [from, to] = [START + HOUR_MS * 3 / 2, START + HOUR_MS * 91 / 2].map(WallMs::from_millis);
    ReceiptSearch { terms, from, to, limit: 40, bucket_ms, ..ReceiptSearch::default() }
}

fn all_pages(store: &UsageStore, mut search: ReceiptSearch, max_rows: usize) -> Vec<RequestId> {
    let mut requests = Vec::new();
    loop {
        let page = store.view().search_within(&search, max_rows).unwrap();
        requests.extend(page.receipts.iter().map(|(_edge, one)| one.request));
        let last = page.receipts.last().map(|(_edge, one)| (one.at, one.request));
        search.before = page.searched_to.or(last);
        if search.before.is_none() {
            return requests;
        }
    }
}

#[test]
fn pages_and_counts_have_every_match_once_however_early_a_scan_stops() {
    let (store, receipts) = filled();
    for (terms, holds) in cases() {
        for (bucket_ms, max_rows) in [(900_000, 1), (6 * HOUR_MS, 100_000)] {
            let search = search_for(terms.clone(), bucket_ms);
            let mut expected = Vec::new();
            let mut counts = BTreeMap::<WallMs, MatchCounts>::new();
            for (edge, one) in &receipts {
                if holds(edge, one) && (search.from..=search.to).contains(&one.at) {
                    expected.push(one.request);
                    let start = WallMs::from_millis(one.at.as_millis() / bucket_ms * bucket_ms);
                    let count = counts.entry(start).or_default();
                    count.complete += u64::from(one.outcome == Outcome::Complete);
                    count.failed += u64::from(one.outcome != Outcome::Complete);
                }
            }
            let found = store.view().search(&search).unwrap();
            assert_eq!((found.counts, found.counted_from), (counts, None), "{search:?}");
            assert_eq!(all_pages(&store, search, max_rows), expected, "{terms:?} within {max_rows} rows");
        }
    }
}

#[test]
fn a_search_without_counts_has_the_same_page() {
    let (store, _receipts) = filled();
    let search = search_for(Vec::new(), 1_000);
    let expected = ReceiptMatches { counts: BTreeMap::new(), ..store.view().search(&search).unwrap() };
    assert_eq!(store.view().search(&ReceiptSearch { skips_counts: true, ..search }).unwrap(), expected);
}

#[test]
fn finding_that_nothing_is_pruned_does_not_read_every_receipt() {
    let (store, receipts) = filled();
    let mut select = store.view().0.prepare(query::KEPT_FROM).unwrap();
    assert_eq!(select.query_row((), |row| row.get::<_, Option<i64>>(0)).unwrap(), None);
    let steps = usize::try_from(select.get_status(rusqlite::StatementStatus::VmStep)).unwrap();
    assert!(steps < receipts.len(), "{steps} steps for {} receipts", receipts.len());
}

#[test]
fn counts_that_stop_early_say_so() {
    let found = filled().0.view().search_within(&search_for(Vec::new(), 1_000), 100).unwrap();
    assert!(found.counted_from.is_some() && !found.counts.is_empty(), "{found:?}");
}

#[test]
fn a_tenant_finds_neither_another_tenant_nor_an_earlier_one_of_its_name() {
    let (store, _receipts) = filled();
    let of = |generation| {
        let tenants = Some([base::TenantId { name: word("acme"), generation }].into());
        store.view().search(&ReceiptSearch { tenants, ..search_for(Vec::new(), HOUR_MS) }).unwrap()
    };
    let own = of(0).receipts;
    assert!(!own.is_empty() && own.iter().all(|(_edge, one)| one.tenant.as_str() == "acme"));
    assert_eq!(of(1), ReceiptMatches::default());
}
