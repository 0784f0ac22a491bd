//! Measures spend reports over a million receipts of 100,000 keys and 100,000 end users, spread evenly over 30 days.
//! Nearly every receipt has an hourly total of its own, which is the slowest case.

#![expect(clippy::unwrap_used, reason = "a benchmark panics if its setup fails")]

use std::sync::Arc;

use base::{NanoUsd, RequestId, Revision, Tokens, UserHash, WallMs};
use criterion::{Criterion, criterion_group, criterion_main};
use usage_store::{
    Dimension, EntryReceipts, HOUR_MS, RevisionRange, StoreLocation, UsageFilter, UsageQuery, UsageReader,
    UsageStore,
};
use wire::catalog::Operation;
use wire::ledger::{Outcome, Receipt, ReceiptKind, Usage};

const RECEIPTS: u64 = 1_000_000;
const PER_ENTRY: u64 = 10_000;
const KEYS: u64 = 100_000;
const USERS: u64 = 100_000;
const FIRST_HOUR: u64 = 480_000;
const HOURS: u64 = 30 * 24;

fn receipt(n: u64) -> Receipt {
    let key = (n.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 20) % KEYS;
    let user = (n.wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 20) % USERS;
    Receipt {
        request: RequestId(n.into()),
        kind: ReceiptKind::Call,
        at: WallMs::from_millis(FIRST_HOUR * HOUR_MS + n * HOURS * HOUR_MS / RECEIPTS),
        tenant: format!("tenant-{}", key % 100).parse().unwrap(),
        app: "app".parse().unwrap(),
        key: format!("key-{key}").parse().unwrap(),
        scenario: None,
        user: Some(UserHash(user.wrapping_mul(0x94d0_49bb_1331_11eb) | 1 << 63)),
        model: Some(format!("model-{}", key % 7).parse().unwrap()),
        operation: Some(Operation::Chat),
        region: "eu".parse().unwrap(),
        served_by: None,
        provider: None,
        provider_key: None,
        attempts: 1,
        usage: Usage::of_text(Tokens(n % 20_000), Tokens(n % 1_500)),
        estimated: false,
        tenant_generation: 0,
        requested_model: None,
        routing: Default::default(),
        price_from: None,
        cost: NanoUsd(n % 9_000 * 1_000),
        outcome: Outcome::Complete,
        code: None,
        charges: Vec::new(),
    }
}

fn spend(criterion: &mut Criterion) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("usage.db");
    let mut store = UsageStore::open(&StoreLocation::File(path.clone())).unwrap();
    for entry in 0..RECEIPTS / PER_ENTRY {
        let numbers = entry * PER_ENTRY..(entry + 1) * PER_ENTRY;
        let taken = receipt(numbers.end).at;
        let receipts = Arc::new(numbers.map(|n| ("edge".parse().unwrap(), receipt(n))).collect());
        let batch = EntryReceipts { revision: Revision(entry + 1), taken, receipts };
        store.append(RevisionRange::new(Revision(entry), batch.revision), &[batch]).unwrap();
    }
    let all = UsageFilter::default();
    let tenant =
        UsageFilter { tenants: Some(["tenant-7".parse().unwrap()].into()), ..UsageFilter::default() };
    let mut group = criterion.benchmark_group("spend");
    group.sample_size(10);
    for (name, by, days, filter) in [
        ("7 days by model", Dimension::Model, 7, &all),
        ("30 days by model", Dimension::Model, 30, &all),
        ("30 days by key", Dimension::Key, 30, &all),
        ("30 days by user", Dimension::User, 30, &all),
        ("30 days of one tenant by key", Dimension::Key, 30, &tenant),
    ] {
        let since = Some(WallMs::from_millis((FIRST_HOUR + HOURS - days * 24) * HOUR_MS));
        let until = Some(WallMs::from_millis((FIRST_HOUR + HOURS) * HOUR_MS));
        let filter = UsageFilter { since, until, ..filter.clone() };
        let query = UsageQuery { by: vec![by], filter, ..UsageQuery::default() };
        // A node opens a connection for each query.
        group.bench_function(name, |bencher| {
            bencher.iter(|| UsageReader::open(&path).unwrap().totals(&query).unwrap());
        });
    }
    group.finish();
}

criterion_group!(benches, spend);
criterion_main!(benches);
