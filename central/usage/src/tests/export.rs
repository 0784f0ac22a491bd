//! Tests export batches.

use super::*;

const SMALL: ExportLimits = ExportLimits { receipts: 7, bytes: 1 << 20 };

/// Reads all export batches from the beginning.
fn parcels(store: &UsageStore, bounds: ExportLimits) -> Vec<ExportBatch> {
    let mut found = Vec::new();
    let mut after = 0;
    loop {
        let parcel = store.view().export_batch(after, None, bounds).unwrap();
        if parcel.receipts.is_empty() {
            return found;
        }
        after = parcel.upto;
        found.push(parcel);
    }
}

fn receipts(parcels: &[ExportBatch]) -> Vec<Receipt> {
    parcels.iter().flat_map(|parcel| parcel.receipts.iter().map(|placed| placed.receipt.clone())).collect()
}

#[test]
fn every_store_cuts_the_same_parcels_and_together_they_are_all_receipts_once() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    let mut other = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 90), &batches(span(0, 90))).unwrap();
    other.append(span(40, 90), &batches(span(40, 90))).unwrap();
    assert_eq!(
        other.view().export_batch(0, None, SMALL).unwrap().receipts,
        [],
        "what lies behind a gap waits"
    );
    let cut = parcels(&store, SMALL);
    assert_eq!(other.view().export_batch(0, Some(cut[0].upto), SMALL), Err(UsageStoreError::Missing(0)));
    other.append(span(0, 40), &batches(span(0, 40))).unwrap();
    assert_eq!(parcels(&other, SMALL), cut);
    for parcel in &cut {
        let again = other.view().export_batch(
            parcel.after,
            Some(parcel.upto),
            ExportLimits { receipts: 1, bytes: 1 },
        );
        assert_eq!(again.as_ref(), Ok(parcel), "a parcel that was cut stays what it is");
        assert!(parcel.receipts.len() <= SMALL.receipts);
    }
    let all: Vec<Receipt> = batches(span(0, 90))
        .iter()
        .flat_map(|batch| batch.receipts.to_vec())
        .map(|(_edge, one)| one)
        .collect();
    assert_eq!(receipts(&cut), all);
    let light = parcels(&store, ExportLimits { receipts: 100, bytes: 3_000 });
    assert_eq!(receipts(&light), all);
    assert!(light.len() > all.len() / 3);
    assert_eq!(
        store.view().count_after(cut[0].upto, 1_000).unwrap(),
        all.len() as u64 - cut[0].receipts.len() as u64
    );
    assert_eq!(store.view().count_after(0, 5).unwrap(), 5);
}

#[test]
fn what_nobody_took_is_kept_longer_but_not_for_ever() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 90), &batches(span(0, 90))).unwrap();
    let taken = batch(30).taken;
    let from = batch(60).taken;
    let after =
        parcels(&store, SMALL).iter().map(|parcel| parcel.upto).find(|upto| entry(*upto).0 >= 20).unwrap();
    let hours_from = WallMs::from_millis(0);
    let prune = |store: &mut UsageStore, receipts_from, unexported| {
        while store.prune(&PrunePolicy { receipts_from, hours_from, unexported }).unwrap() {}
        store.pruned().0
    };
    let unexported = Some(UnexportedReceipts { after, from: taken });
    let pruned = prune(&mut store, from, unexported);
    // Exported receipts may be pruned. Entries 30 to 59 are not exported, so they and all later ones are retained.
    assert!((20..=30).contains(&pruned), "{pruned}");
    let rest = store.view().export_batch(after, None, SMALL).unwrap();
    assert_eq!(rest.pruned_upto > after, pruned > entry(after).0);
    assert_eq!(entry(rest.pruned_upto).0, pruned);
    assert_eq!(
        prune(&mut store, from, Some(UnexportedReceipts { after, from })),
        prune(&mut store, from, None)
    );
    assert!(store.pruned().0 >= 58);

    // Everything pruned was exported, so nothing appears lost, although entries without receipts follow.
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    let sparse: Vec<EntryReceipts> =
        batches(span(0, 90)).into_iter().filter(|one| one.revision.0 <= 50 || one.revision.0 > 70).collect();
    store.append(span(0, 90), &sparse).unwrap();
    let taken = entry_end(50);
    prune(&mut store, batch(90).taken, Some(UnexportedReceipts { after: taken, from: batch(60).taken }));
    assert_eq!(store.view().export_batch(taken, None, SMALL).unwrap().pruned_upto, taken);
}

/// The last position of an entry.
fn entry_end(of: u64) -> u64 {
    ((of + 1) << 20) - 1
}

#[test]
fn unexported_receipts_stay_readable_past_the_retention_of_hours() {
    let mut store = UsageStore::open(&StoreLocation::Memory).unwrap();
    store.append(span(0, 90), &batches(span(0, 90))).unwrap();
    let all = receipts(&parcels(&store, SMALL));
    let far = WallMs::from_millis(START + 1_000 * HOUR_MS);
    let unexported = Some(UnexportedReceipts { after: 0, from: WallMs::from_millis(0) });
    while store.prune(&PrunePolicy { receipts_from: far, hours_from: far, unexported }).unwrap() {}
    let kept = receipts(&parcels(&store, SMALL));
    assert_eq!(kept.len(), all.len());
    assert_eq!(kept, all);

    while store.prune(&PrunePolicy { receipts_from: far, hours_from: far, unexported: None }).unwrap() {}
    assert_eq!(all_totals(&store), []);
}
