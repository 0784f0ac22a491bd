//! The cost of audit records for a change of 100,000 tenants, which has the most records possible: the same command at
//! format level 1, which has no audit log, and at level 2.

#![expect(clippy::unwrap_used, reason = "a benchmark that fails to set up should panic")]

use base::{Epoch, Priority, Revision, WallMs};
use central_core::{CatalogChange, Command, CommandEntry, LogMs, ReplicatedState};
use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use wire::catalog::{CatalogObject, Change, Limits, Tenant};
use wire::idempotency::IdempotencyFallback;

const OBJECTS: u64 = 100_000;

fn entry(command: Command) -> CommandEntry {
    CommandEntry { at: WallMs::from_millis(1), clock: LogMs(1), command }
}

fn tenant(number: u64) -> Change {
    Change::Put(CatalogObject::Tenant(Tenant {
        name: format!("tenant-{number}").parse().unwrap(),
        limits: Limits::default(),
        max_stale_s: 3_600,
        idempotency_fallback: IdempotencyFallback::Refuse,
        weight: 1,
        priority: Priority::Interactive,
        steering: std::sync::Arc::default(),
        storage: Default::default(),
        policy: Default::default(),
    }))
}

fn apply(criterion: &mut Criterion) {
    let changes = (0..OBJECTS).map(tenant).collect();
    let by = "ops".to_owned();
    let note = String::new();
    let change = CatalogChange { base: Epoch(0), changes, credentials: Vec::new(), by, note };
    let change = entry(Command::ChangeCatalog(change));
    let mut group = criterion.benchmark_group("audit");
    group.throughput(Throughput::Elements(OBJECTS)).sample_size(10);
    for (level, records) in [(1, 0), (2, OBJECTS)] {
        let mut empty = ReplicatedState::default();
        empty.apply(Revision(1), &entry(Command::RaiseLevel { to: level }));
        group.bench_function(format!("level {level}"), |bencher| {
            let run = |mut state: ReplicatedState| {
                let outcome = state.apply(Revision(2), &change);
                assert_eq!((state.epoch(), outcome.records.len() as u64), (Epoch(1), records));
                (state, outcome)
            };
            bencher.iter_batched(|| empty.clone(), run, BatchSize::PerIteration);
        });
    }
    group.finish();
}

criterion_group!(benches, apply);
criterion_main!(benches);
