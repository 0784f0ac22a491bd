//! Tests that reports equal the receipts of their period, and do not depend on what is packed, and that packing is bounded.

use std::collections::BTreeSet;

use proptest::prelude::*;
use wire::attributes::TextSet;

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
            if seed.is_multiple_of(9) && !receipt.tags().is_empty() {
                let merged = TextSet::from_lines(if receipt.tags().as_str() == "beta" {
                    "_more"
                } else {
                    "job:_more"
                });
                receipt.routing.all_tags = std::mem::replace(&mut receipt.routing.attributes.tags, merged);
            }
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

/// A query of the whole log, by the hour.
fn whole(by: Dimension) -> UsageQuery {
    UsageQuery { by: vec![by, Dimension::Hour], counts_failures: true, ..UsageQuery::default() }
}

/// The report of a store from which the packs are removed.
fn from_rows(store: &UsageStore, query: &UsageQuery) -> Totals {
    let connection = &store.view().0;
    // An empty temporary table hides the real one.
    connection.execute_batch("CREATE TEMP TABLE packs (hour, source, part, data)").unwrap();
    let totals = store.view().totals(query).unwrap();
    connection.execute_batch("DROP TABLE temp.packs").unwrap();
    totals
}

fn matches(filter: &UsageFilter, dims: &Dimensions) -> bool {
    filter.equal.iter().all(|(dimension, value)| dims.has(*dimension, value))
        && filter.models.as_ref().is_none_or(|models| models.contains(dims.text(Dimension::Model)))
        && filter.tenants.as_ref().is_none_or(|tenants| tenants.contains(&dims.tenant))
}

/// Computes a report directly from the entries that a store counts.
fn from_log(store: &UsageStore, log: &[EntryReceipts], query: &UsageQuery) -> Totals {
    let has = |entry| entry <= store.head() && !store.missing().iter().any(|gap| gap.contains(entry));
    let filter = &query.filter;
    let mut groups = Vec::new();
    for (_edge, receipt) in log.iter().filter(|batch| has(batch.revision)).flat_map(|batch| &*batch.receipts)
    {
        let dims = Dimensions::of(receipt).with_tags(receipt.tags().clone());
        let is_of_user =
            filter.users.is_empty() || receipt.user.is_some_and(|user| filter.users.contains(&user));
        let is_in_period =
            filter.since <= Some(receipt.at) && filter.until.is_none_or(|until| receipt.at < until);
        let value = |by: &Dimension| match by {
            Dimension::User => receipt.user.map(|user| user.to_string()).unwrap_or_default(),
            time if time.is_time() => format!("{:010}", query.period_number(*time, receipt.at.as_millis())),
            other => dims.text(*other).to_owned(),
        };
        let values: Vec<String> = query.by.iter().map(value).collect();
        let is_wanted = query.only.as_ref().is_none_or(|only| only.contains(&values[0]));
        if is_of_user && is_in_period && is_wanted && matches(filter, &dims) {
            let total = ReceiptTotal::of(receipt);
            groups.push(GroupTotal {
                values,
                total,
                failed: total.calls * u64::from(receipt.outcome == Outcome::Failed),
            });
        }
    }
    Totals::new(groups, None).unwrap()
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

/// Periods begin and end at whole hours, at the times of receipts, and between them.
fn query() -> impl Strategy<Value = UsageQuery> {
    let named = ["tag", "tag:job", "label:team"].map(word::<Dimension>);
    let all = || prop_oneof![3 => proptest::sample::select(Dimension::ALL), 1 => proptest::sample::select(named.to_vec())];
    let filter = (proptest::collection::vec(all(), 0..3), 0u64..60).prop_map(|(equal, seed)| {
        let like = receipt(seed);
        let value = |dimension| (dimension, Dimensions::of(&like).text(dimension).to_owned());
        UsageFilter {
            equal: equal
                .into_iter()
                .filter(|of| !of.is_time() && *of != Dimension::User)
                .map(value)
                .collect(),
            models: seed.is_multiple_of(7).then(|| [word("alpha"), word("beta")].into()),
            users: like.user.filter(|_user| seed.is_multiple_of(5)).into_iter().collect(),
            tenants: seed.is_multiple_of(3).then(|| BTreeSet::from([like.tenant_id()])),
            ..UsageFilter::default()
        }
    });
    let time = || {
        proptest::option::of(
            (0..6 * HOURS).prop_map(|sixth| WallMs::from_millis(START + sixth * HOUR_MS / 6)),
        )
    };
    (proptest::collection::vec(all(), 0..4), filter, time(), time(), any::<bool>()).prop_map(
        |(by, filter, since, until, is_narrowed)| {
            let first = by.first().filter(|first| is_narrowed && !first.is_time());
            let only = first.map(|first| [Dimensions::of(&receipt(4)).text(*first).to_owned()].into());
            let filter = UsageFilter { since, until, ..filter };
            UsageQuery { by, filter, only, counts_failures: true, ..UsageQuery::default() }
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
                let totals = store.view().totals(&query).unwrap();
                prop_assert_eq!(&totals, &from_rows(&store, &query));
                let first_hour = query.filter.since.unwrap_or_default().as_millis() / HOUR_MS;
                if first_hour >= kept_hour && totals.kept_from.is_none() {
                    prop_assert_eq!(totals, from_log(&store, &log, &query), "{:?}", query);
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
    for by in Dimension::ALL.iter().filter(|by| !matches!(by, Dimension::Minute | Dimension::Tag)) {
        let query = whole(*by);
        assert_eq!(store.view().totals(&query).unwrap(), from_log(&store, &log, &query));
    }
    assert_ne!(from_rows(&store, &all), store.view().totals(&all).unwrap());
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
            assert_eq!(store.view().totals(&query).unwrap(), from_log(&store, &log, &query), "{damage}");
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
        assert_eq!(sum(&store.view().totals(&whole(Dimension::User)).unwrap().groups).calls, count as u64);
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
    let [short, long] = [24, 240_000].map(|hours| {
        let until = Some(WallMs::from_millis(START + hours * HOUR_MS));
        let filter = UsageFilter { since: Some(taken(0)), until, ..filter.clone() };
        store.view().totals(&UsageQuery { filter, ..whole(Dimension::Kind) }).unwrap().groups
    });
    assert!(!short.is_empty());
    assert_eq!(short, long);
}
