//! Tests lost gaps, the salvage of a damaged file, and a store's size.

use super::*;

const LIMITS: ExportLimits = ExportLimits { receipts: 1_000, bytes: usize::MAX };

/// Appends entries of 20 receipts that arrive a second after their requests.
fn append(store: &mut UsageStore, span: RevisionRange) {
    let entry = |revision: u64| {
        let at = WallMs::from_millis(batch(revision).taken.as_millis() - 1_000);
        let receipts = (0..20).map(|n| (word("edge"), Receipt { at, ..receipt(n) })).collect();
        EntryReceipts { receipts: Arc::new(receipts), ..batch(revision) }
    };
    store.append(span, &(span.after.0 + 1..=span.upto.0).map(entry).collect::<Vec<_>>()).unwrap();
}

fn prune_before(store: &mut UsageStore, entry: u64) {
    let policy =
        PrunePolicy { receipts_from: batch(entry).taken, hours_from: WallMs::default(), unexported: None };
    while store.prune(&policy).unwrap() {}
}

#[test]
fn a_lost_gap_affects_only_its_period_and_stops_neither_exports_nor_pruning() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    append(&mut store, span(0, 4));
    append(&mut store, span(8, 12));
    let at = |entry| Some(batch(entry).taken);
    let affected = |store: &UsageStore| {
        [(None, at(3)), (at(5), at(6)), (at(10), None)].map(|period| store.gaps().unwrap()[0].affects(period))
    };
    let exported = |store: &UsageStore, after| {
        store.view().export_batch(last_position(Revision(after)), None, LIMITS).unwrap().receipts.len()
    };
    assert_eq!((affected(&store), exported(&store, 0), exported(&store, 8)), ([true, true, false], 80, 80));

    store.mark_lost(span(4, 8), batch(99).taken).unwrap();
    assert_eq!((affected(&store), exported(&store, 0)), ([false, true, false], 160));
    prune_before(&mut store, 11);
    assert_eq!((store.pruned(), sum(&all_totals(&store)).calls), (Revision(10), 160));

    let mut other = UsageStore::open(&StoreLocation::Memory).unwrap();
    other.import(&store.view().export(span(0, 12), None).unwrap()).unwrap();
    assert_eq!(other.gaps(), store.gaps(), "sums carry their gaps");
}

#[test]
fn a_damaged_file_gives_all_but_its_damaged_entries() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("usage.db");
    let mut store = UsageStore::open(&StoreLocation::File(path.clone())).unwrap();
    append(&mut store, span(0, 100));
    drop(store);
    let mut bytes = std::fs::read(&path).unwrap();
    let taken = batch(50).taken.as_millis().to_be_bytes();
    // Type 13 is a leaf of a table, and times take six bytes.
    let is_leaf =
        |page: &&mut [u8]| page[0] == 13 && page.windows(6).filter(|six| **six == taken[2..]).count() > 5;
    bytes.chunks_mut(4_096).find(is_leaf).unwrap().fill(0xff);
    std::fs::write(&path, bytes).unwrap();

    let damaged = UsageReader::open(&path).unwrap();
    assert!(matches!(damaged.export(span(0, 100), None), Err(UsageStoreError::Damaged(_))));
    let mut new = UsageStore::open(&StoreLocation::Memory).unwrap();
    while let Some(page) = damaged.salvage(span(new.head().0, 100), None).unwrap() {
        new.import(&page).unwrap();
    }
    let [gap] = *new.missing() else { panic!("{:?}", new.missing()) };
    assert!(gap.contains(Revision(50)) && gap.entries() <= 6, "{gap:?}");
    assert_eq!(sum(&all_totals(&new)).calls, 20 * (100 - gap.entries()));
}

#[test]
fn pruning_frees_space_for_new_receipts() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    append(&mut store, span(0, 100));
    let before = store.size().unwrap();
    prune_before(&mut store, 100);
    let after = store.size().unwrap();
    assert!(after.used < before.used && after.reusable > 0 && !after.is_upgraded, "{before:?} {after:?}");
    assert_eq!((before.oldest, after.oldest), (Some(batch(1).taken), before.newest));
}
