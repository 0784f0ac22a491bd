//! Tests that spend reports do not depend on what is packed, and that packing is bounded.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::packs::{Packer, Source, packed_hours};

const FIRST_HOUR: u64 = START / HOUR_MS;
const ENTRIES: u64 = 36;
const ENTRIES_PER_HOUR: u64 = 3;
const HOURS: u64 = ENTRIES / ENTRIES_PER_HOUR;

fn taken(entry: u64) -> WallMs {
    WallMs::from_millis(START + entry * HOUR_MS / ENTRIES_PER_HOUR)
}

/// A log with the receipts of these seeds. It has late and early receipts, equal times, all kinds and huge costs.
fn log(seeds: &[Vec<u32>]) -> Vec<EntryReceipts> {
    let entry = |(entry, seeds): (u64, &Vec<u32>)| {
        let vary = |seed: &u32| {
            let mut receipt = receipt(u64::from(seed % 60));
            let seed = u64::from(seed / 60);
            let late = if seed.is_multiple_of(4) { seed / 4 % 16 } else { 2 };
            receipt.at = taken((entry + 2).saturating_sub(late));
            let kinds = [ReceiptKind::Crash, ReceiptKind::Overhead, ReceiptKind::Shadow];
            receipt.kind = kinds.get((seed % 7) as usize).copied().unwrap_or(ReceiptKind::Call);
            receipt.cost =
                [NanoUsd(u64::MAX), NanoUsd(0)].get((seed % 61) as usize).copied().unwrap_or(receipt.cost);
            (word("edge"), receipt)
        };
        let receipts = Arc::new(seeds.iter().map(vary).collect());
        EntryReceipts { revision: Revision(entry), taken: taken(entry), receipts }
    };
    (1..).zip(seeds).map(entry).collect()
}

fn fixed_log() -> Vec<EntryReceipts> {
    log(&(0..36).map(|entry| (0..6).map(|n| (entry * 6 + n) * 7_919).collect()).collect::<Vec<_>>())
}

fn open(packer: Packer) -> UsageStore {
    UsageStore { packer, ..UsageStore::open(&StoreLocation::Memory).unwrap() }
}

fn append(store: &mut UsageStore, log: &[EntryReceipts], after: u64, upto: u64) {
    store.append(span(after, upto), log).unwrap();
}

fn keep(receipts_from: u64, hours_from: u64) -> PrunePolicy {
    PrunePolicy { receipts_from: taken(receipts_from), hours_from: taken(hours_from), unexported: None }
}

/// A store with all of `log`, and with every hour packed that is due.
fn packed(log: &[EntryReceipts]) -> UsageStore {
    let mut store = open(Packer { part_rows: 5, step_rows: 100 });
    (0..ENTRIES).for_each(|entry| append(&mut store, log, entry, entry + 1));
    while store.prune(&keep(0, 0)).unwrap() {}
    store
}

fn packed_offsets(store: &UsageStore, source: Source) -> Vec<u64> {
    let hours = packed_hours(&store.view().0, source, &(0..i64::MAX)).unwrap();
    hours.into_iter().map(|hour| hour.unsigned_abs() - FIRST_HOUR).collect()
}

/// A query whose two periods cover the whole log.
fn whole(by: Dimension) -> SpendQuery {
    let hours = FIRST_HOUR + HOURS / 2 + 1..FIRST_HOUR + HOURS + 2;
    SpendQuery {
        by,
        hours,
        step: Dimension::Hour,
        zone: None,
        filter: UsageFilter::default(),
        ranks: 0..99,
        charted: 3,
    }
}

/// The report of a store from which the packs are removed.
fn from_rows(store: &UsageStore, query: &SpendQuery) -> SpendPage {
    let connection = &store.view().0;
    // An empty temporary table hides the real one.
    connection.execute_batch("CREATE TEMP TABLE packs (hour, source, part, data)").unwrap();
    let page = store.view().spend(query).unwrap();
    connection.execute_batch("DROP TABLE temp.packs").unwrap();
    page
}

/// Computes a report with hourly steps directly from the entries that a store counts.
fn from_log(store: &UsageStore, log: &[EntryReceipts], query: &SpendQuery) -> SpendPage {
    let of_receipts = query.by == Dimension::User || !query.filter.users.is_empty();
    let counted = span(if of_receipts { store.pruned().0 } else { 0 }, store.head().0);
    let has = |entry| counted.contains(entry) && !store.missing().iter().any(|gap| gap.contains(entry));
    let length = query.hours.end - query.hours.start;
    let start = |hour| (WallMs::from_millis(hour * HOUR_MS), PeriodTotals::default());
    let mut page = SpendPage { steps: query.hours.clone().map(start).collect(), ..SpendPage::default() };
    let mut groups: BTreeMap<String, SpendGroup> = BTreeMap::new();
    for (_edge, receipt) in log.iter().filter(|batch| has(batch.revision)).flat_map(|batch| &*batch.receipts)
    {
        let dims = Dimensions::of(receipt);
        let hour = receipt.at.as_millis() / HOUR_MS;
        let is_of_user = query.filter.users.is_empty()
            || receipt.user.is_some_and(|user| query.filter.users.contains(&user));
        let is_in_range = (query.hours.start - length..query.hours.end).contains(&hour);
        if !(is_of_user && is_in_range && query.filter.matches(&dims)) {
            continue;
        }
        let user = receipt.user.filter(|_user| query.by == Dimension::User);
        let value = user.map_or_else(|| dims.text(query.by).to_owned(), |user| user.to_string());
        let group =
            groups.entry(value.clone()).or_insert_with(|| SpendGroup { value, ..SpendGroup::default() });
        group.costs.resize(page.steps.len(), 0);
        let step = usize::try_from((hour + length - query.hours.start) % length).unwrap();
        let total = ReceiptTotal::of(receipt);
        let is_current = query.hours.contains(&hour);
        for totals in [&mut page.totals, &mut page.steps[step].1, &mut group.totals] {
            if is_current { &mut totals.current } else { &mut totals.previous }.add(&total);
        }
        if is_current {
            group.costs[step] = group.costs[step].saturating_add(total.cost);
        }
    }
    let mut groups: Vec<SpendGroup> = groups.into_values().collect();
    groups.sort_by_key(|SpendGroup { totals, .. }| {
        Reverse((totals.current.cost, totals.current.calls, totals.previous.cost))
    });
    page.group_count = groups.len();
    page.groups = groups.into_iter().take(query.ranks.end).skip(query.ranks.start).collect();
    page.groups.iter_mut().skip(query.charted).for_each(|group| group.costs.clear());
    page
}

/// Removes `kept_from`, and limits the series as totals are: it saturates later, depending on how rows are summed.
fn comparable(mut page: SpendPage) -> SpendPage {
    let costs = page.groups.iter_mut().flat_map(|group| &mut group.costs);
    costs.for_each(|cost| *cost = i64::MAX.unsigned_abs().min(*cost));
    SpendPage { kept_from: None, ..page }
}

#[derive(Clone, Debug)]
enum Change {
    /// Appends `count` entries, after skipping `skip`.
    Append { skip: u64, count: u64 },
    /// Imports a page for the first gap from a peer that has pruned its receipts from before this entry.
    Import { pruned_before: u64 },
    /// One step of pruning, with retentions counted in entries.
    Prune { receipts: u64, hours: u64 },
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        6 => (1u64..4).prop_map(|count| Change::Append { skip: 0, count }),
        1 => (1u64..4, 1u64..4).prop_map(|(skip, count)| Change::Append { skip, count }),
        2 => prop_oneof![Just(0), 0..ENTRIES].prop_map(|pruned_before| Change::Import { pruned_before }),
        2 => (3u64..30, 3u64..60).prop_map(|(receipts, hours)| Change::Prune { receipts, hours }),
    ]
}

fn query() -> impl Strategy<Value = SpendQuery> {
    let dimensions: Vec<Dimension> = Dimension::ALL.iter().copied().filter(|by| !by.is_time()).collect();
    let dimension = || proptest::sample::select(dimensions.clone());
    let filter = (proptest::collection::vec(dimension(), 0..3), 0u64..60).prop_map(|(equal, seed)| {
        let like = receipt(seed);
        let value = |dimension| (dimension, Dimensions::of(&like).text(dimension).to_owned());
        UsageFilter {
            equal: equal.into_iter().map(value).collect(),
            users: like.user.filter(|_user| seed.is_multiple_of(5)).into_iter().collect(),
            tenants: seed.is_multiple_of(3).then(|| BTreeSet::from([like.tenant_id()])),
            ..UsageFilter::default()
        }
    });
    (dimension(), filter, 0..HOURS, 1..HOURS, 0usize..2, 0usize..6).prop_map(
        |(by, filter, start, length, first, count)| {
            let hours = FIRST_HOUR + start..FIRST_HOUR + start + length;
            SpendQuery { hours, filter, ranks: first..first + count, ..whole(by) }
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn reports_equal_those_from_rows_and_from_the_log_whatever_is_packed(
        seeds in proptest::collection::vec(proptest::collection::vec(any::<u32>(), 0..7), 36),
        changes in proptest::collection::vec((change(), query()), 10..30),
        part_rows in 1u16..12,
        step_rows in 1usize..400,
    ) {
        let log = log(&seeds);
        let mut store = open(Packer { part_rows, step_rows });
        // Totals before this hour may be pruned, which `from_log` does not model.
        let mut kept_hour = 0;
        for (change, query) in changes {
            let head = store.head().0;
            match change {
                Change::Append { skip, count } => {
                    append(&mut store, &log, (head + skip).min(ENTRIES), (head + skip + count).min(ENTRIES));
                }
                Change::Import { pruned_before } => {
                    let Some(gap) = store.missing().first().copied() else { continue };
                    let mut peer = open(Packer::default());
                    append(&mut peer, &log, 0, ENTRIES);
                    while peer.prune(&keep(pruned_before, 0)).unwrap() {}
                    store.import(&peer.view().export(gap, None).unwrap()).unwrap();
                }
                Change::Prune { receipts, hours } => {
                    let policy = keep(head.saturating_sub(receipts), head.saturating_sub(hours));
                    store.prune(&policy).unwrap();
                    let hour = policy.hours_from.min(policy.receipts_from).as_millis() / HOUR_MS;
                    kept_hour = kept_hour.max(if hour > FIRST_HOUR { hour } else { 0 });
                }
            }
            for query in [query, whole(Dimension::Key), whole(Dimension::User)] {
                let page = store.view().spend(&query).unwrap();
                prop_assert_eq!(&page, &from_rows(&store, &query));
                if 2 * query.hours.start - query.hours.end >= kept_hour {
                    prop_assert_eq!(comparable(page), comparable(from_log(&store, &log, &query)));
                }
            }
        }
    }
}

#[test]
fn packed_hours_are_reported_without_their_rows() {
    let log = fixed_log();
    let all = whole(Dimension::Key);
    let store = packed(&log);
    let offsets = packed_offsets(&store, Source::Totals);
    assert!(offsets.len() >= 9 && !offsets.contains(&HOURS), "{offsets:?}");
    assert_eq!(packed_offsets(&store, Source::Receipts), offsets);
    let delete = "DELETE FROM hours WHERE hour IN (SELECT hour FROM packs);
                  DELETE FROM receipts WHERE at / 3600000 IN (SELECT hour FROM packs);";
    store.view().0.execute_batch(delete).unwrap();
    for by in Dimension::ALL.iter().filter(|by| !by.is_time()) {
        let query = whole(*by);
        assert_eq!(
            comparable(store.view().spend(&query).unwrap()),
            comparable(from_log(&store, &log, &query))
        );
    }
    assert_ne!(from_rows(&store, &all), store.view().spend(&all).unwrap());
}

#[test]
fn a_damaged_pack_is_replaced_by_its_rows() {
    let log = fixed_log();
    for damage in
        ["x''", "zeroblob(length(data))", "substr(data, 1, 40)", "unhex(hex(data) || '00')", "'text'", "7"]
    {
        let store = packed(&log);
        let update = format!("UPDATE packs SET data = {damage} WHERE hour % 3 > 0 AND part = hour % 2");
        assert!(store.view().0.execute(&update, ()).unwrap() > 4);
        for query in [whole(Dimension::Key), whole(Dimension::User)] {
            let page = store.view().spend(&query).unwrap();
            assert_eq!(comparable(page), comparable(from_log(&store, &log, &query)), "{damage}");
        }
    }
}

#[test]
fn a_late_receipt_unpacks_its_hour_until_that_is_quiet_again() {
    let mut store = packed(&fixed_log());
    for (entry, delay_ms, at, is_packed) in [(1, 0, 3, false), (2, 59_999, 36, false), (3, 60_000, 36, true)]
    {
        let receipts = Arc::new(vec![(word("edge"), Receipt { at: taken(at), ..receipt(1) })]);
        let taken = WallMs::from_millis(taken(ENTRIES + 1).as_millis() + delay_ms);
        let batch = EntryReceipts { revision: Revision(ENTRIES + entry), taken, receipts };
        store.packer = Packer::default();
        append(&mut store, &[batch], ENTRIES + entry - 1, ENTRIES + entry);
        for source in [Source::Totals, Source::Receipts] {
            assert_eq!(packed_offsets(&store, source).contains(&1), is_packed, "{entry}");
        }
    }
}

#[test]
fn a_large_hour_is_packed_in_steps_and_an_oversized_one_is_not_packed() {
    for (count, steps, offsets) in [(21, 12, vec![0]), (1_100, 514, vec![])] {
        let mut store = open(Packer { part_rows: 2, step_rows: 1 });
        let receipts = Arc::new(vec![(word("edge"), Receipt { at: taken(0), ..receipt(1) }); count]);
        append(&mut store, &[EntryReceipts { revision: Revision(1), taken: taken(0), receipts }], 0, 1);
        let mut taken_steps = 1;
        while store.packer.step(&store.view().0, i64::MAX, 0).unwrap() {
            taken_steps += 1;
        }
        assert_eq!((taken_steps, packed_offsets(&store, Source::Receipts)), (steps, offsets));
        let query = SpendQuery { hours: FIRST_HOUR..FIRST_HOUR + 1, ..whole(Dimension::User) };
        assert_eq!(store.view().spend(&query).unwrap().totals.current.calls, count as u64);
    }
}

#[test]
fn a_selective_filter_over_a_long_period_gives_the_same_report() {
    let log = fixed_log();
    let like = Dimensions::of(&receipt(1));
    let store = packed(&log);
    let equal =
        [Dimension::Key, Dimension::Tenant, Dimension::Model].map(|by| (by, like.text(by).to_owned()));
    let filter = UsageFilter { equal: equal.into(), ..UsageFilter::default() };
    // The short period uses the index, and the long one the packs.
    let [short, long] = [24, 24_000].map(|length| {
        let hours = FIRST_HOUR..FIRST_HOUR + length;
        let step = Dimension::Month;
        let query = SpendQuery { hours, step, filter: filter.clone(), charted: 0, ..whole(Dimension::Kind) };
        store.view().spend(&query).unwrap().groups
    });
    assert!(!short.is_empty());
    assert_eq!(short, long);
}
