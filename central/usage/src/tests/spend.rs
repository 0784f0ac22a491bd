//! Tests spend reports against the query for totals.

use std::collections::BTreeMap;
use std::ops::Range;

use super::*;

const FIRST_HOUR: u64 = START / HOUR_MS;

fn filled() -> UsageStore {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 300), &batches(span(0, 300))).unwrap();
    store
}

fn query(by: Dimension, filter: &UsageFilter) -> SpendQuery {
    let hours = FIRST_HOUR + 22..FIRST_HOUR + 42;
    SpendQuery {
        by,
        hours,
        step: Dimension::Hour,
        zone: None,
        filter: filter.clone(),
        ranks: 0..usize::MAX,
        charted: 2,
    }
}

fn totals(store: &UsageStore, query: &SpendQuery, hours: Range<u64>) -> BTreeMap<String, ReceiptTotal> {
    let at = |hour: u64| Some(WallMs::from_millis(hour * HOUR_MS));
    let filter = UsageFilter { since: at(hours.start), until: at(hours.end), ..query.filter.clone() };
    let page =
        store.view().totals(&UsageQuery { by: vec![query.by], filter, after: None, limit: usize::MAX });
    page.unwrap().groups.into_iter().map(|group| (group.values.concat(), group.total)).collect()
}

#[test]
fn both_periods_equal_the_totals_for_every_dimension_and_filter() {
    let store = filled();
    let equal = |pairs: &[(Dimension, &str)]| UsageFilter {
        equal: pairs.iter().map(|(dimension, value)| (*dimension, (*value).to_owned())).collect(),
        ..UsageFilter::default()
    };
    let filters = [
        UsageFilter::default(),
        equal(&[(Dimension::Provider, "")]),
        // Few enough combinations match for the lookup by index.
        equal(&[(Dimension::Key, "key-1"), (Dimension::Scenario, "support"), (Dimension::Tenant, "globex")]),
        UsageFilter { tenants: Some([word("acme")].into()), ..UsageFilter::default() },
        UsageFilter { users: [1, 2].map(|user| UserHash((1 << 63) | user)).into(), ..UsageFilter::default() },
    ];
    for filter in &filters {
        for by in Dimension::ALL.iter().filter(|by| !by.is_time()) {
            let query = query(*by, filter);
            let page = store.view().spend(&query).unwrap();
            let of = |period: fn(&PeriodTotals) -> ReceiptTotal| -> BTreeMap<String, ReceiptTotal> {
                let all = page.groups.iter().map(|group| (group.value.clone(), period(&group.totals)));
                all.filter(|(_value, total)| total.calls > 0).collect()
            };
            let current = of(|both| both.current);
            let previous = of(|both| both.previous);
            assert!(!current.is_empty(), "{by} {filter:?}");
            assert_eq!(current, totals(&store, &query, query.hours.clone()), "{by} {filter:?}");
            assert_eq!(previous, totals(&store, &query, FIRST_HOUR + 2..FIRST_HOUR + 22), "{by} {filter:?}");
            assert_eq!(page.totals.current.cost, current.values().map(|total| total.cost).sum::<u64>());
            assert!(page.groups.is_sorted_by_key(|group| u64::MAX - group.totals.current.cost));
            for (rank, group) in page.groups.iter().enumerate() {
                let expected = if rank < 2 { group.totals.current.cost } else { 0 };
                assert_eq!(group.costs.iter().sum::<u64>(), expected);
            }
        }
    }
}

#[test]
fn a_reader_without_tenants_sees_nothing() {
    let filter = UsageFilter { tenants: Some(std::collections::BTreeSet::new()), ..UsageFilter::default() };
    let page = filled().view().spend(&query(Dimension::Key, &filter)).unwrap();
    assert_eq!((page.group_count, page.totals, page.steps.len()), (0, PeriodTotals::default(), 20));
}

#[test]
fn pages_follow_the_ranking() {
    let store = filled();
    let all = query(Dimension::Model, &UsageFilter::default());
    let whole = store.view().spend(&all).unwrap();
    let page = store.view().spend(&SpendQuery { ranks: 1..2, ..all }).unwrap();
    assert_eq!((page.group_count, page.groups.as_slice()), (4, &whole.groups[1..2]));
}

#[test]
fn steps_begin_at_calendar_boundaries_and_are_limited() {
    let store = filled();
    let steps = |step, hours: u64| {
        let base = query(Dimension::Model, &UsageFilter::default());
        let page = store.view().spend(&SpendQuery { step, hours: FIRST_HOUR..FIRST_HOUR + hours, ..base });
        let offset = |(start, _totals): &(WallMs, PeriodTotals)| start.as_millis() / HOUR_MS - FIRST_HOUR;
        page.map(|page| page.steps.iter().map(offset).collect::<Vec<_>>())
    };
    // The first hour is 22:00 on Tuesday, 14 November.
    assert_eq!(steps(Dimension::Day, 30), Ok(vec![0, 2, 26]));
    assert_eq!(steps(Dimension::Week, 200), Ok(vec![0, 2 + 5 * 24]));
    assert_eq!(steps(Dimension::Month, 500), Ok(vec![0, 2 + 16 * 24]));
    assert_eq!(
        steps(Dimension::Hour, 1_001),
        Err(UsageStoreError::QueryTooLarge { what: "steps", most: 1_000 })
    );
}

#[test]
fn earlier_usage_is_grouped_and_filtered_by_a_regions_new_name() {
    let store = filled();
    let filter = UsageFilter {
        equal: vec![(Dimension::Region, "west".to_owned())],
        renamed_regions: [(word("eu"), word("west"))].into(),
        ..UsageFilter::default()
    };
    let all = store.view().spend(&query(Dimension::Region, &UsageFilter::default())).unwrap().totals;
    let query = query(Dimension::Region, &filter);
    let groups = store.view().spend(&query).unwrap().groups;
    assert_eq!((groups[0].value.as_str(), groups[0].totals), ("west", all));
    assert_eq!(totals(&store, &query, query.hours.clone())["west"], all.current);
}
