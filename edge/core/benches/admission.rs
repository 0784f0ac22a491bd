//! Benchmarks the admission of a call: five limiters (node, tenant, application, key and model) with every kind of
//! limit, then a hold and its settlement under five budgets. Criterion reports the mean. The 99th percentile is printed
//! first, for one thread and for two threads that share limiters and wallet as an edge's calls do: holds use the fast
//! path and settlements take the wallet's lock. Both threads use the same five budgets, which is the worst case.

#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    clippy::panic,
    reason = "a benchmark panics if its setup fails, prints its results and measures real time"
)]

use std::collections::BTreeMap;
use std::hint::black_box;
use std::sync::{Arc, Barrier, Mutex};
use std::time::Instant;

use base::{Amount, BudgetId, Era, Mono, Name, Unit, WallMs};
use central_core::LogMs;
use central_core::ledger::{Ledger, RegisterOutcome};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use edge_core::limits::{Cost, Limiter, LimiterPermit};
use edge_core::wallet::{FastPath, FastPathResult, RecoveredJournal, Wallet, WalletHold};
use hdrhistogram::Histogram;
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Limits, Window};
use wire::control::Welcome;

const BUDGETS: u128 = 5;
const NOW: Mono = Mono::from_nanos(1_000_000);
/// A call's hold and actual cost under each budget.
const HELD: Amount = Amount(40_000);
const COST: Amount = Amount(1);
/// Timed calls per thread.
const CALLS: u32 = 200_000;

/// A wallet with enough credit for the whole benchmark.
fn funded() -> Wallet {
    let edge: Name = "edge-eu".parse().unwrap();
    let mut ledger = Ledger::default();
    let mut budgets = BTreeMap::new();
    for id in 1..=BUDGETS {
        let budget = Budget {
            id: BudgetId(id),
            name: format!("budget-{id}").parse().unwrap(),
            scope: BudgetScope::Key("key".parse().unwrap()),
            unit: Unit::NanoUsd,
            window: Window::Total,
            zone: BudgetTimeZone::default(),
            limit: Amount(1 << 60),
            mode: BudgetMode::Strict,
            thresholds: Vec::new(),
            horizon_ms: 60_000,
            credit: Default::default(),
            user_limits: Default::default(),
        };
        ledger.set_budget(&budget);
        budgets.insert(budget.name.clone(), budget);
    }
    let RegisterOutcome::Welcome { incarnation, .. } = ledger.register(&edge, 1, None, None) else {
        return Wallet::new(RecoveredJournal::default());
    };
    let mut wallet = Wallet::new(RecoveredJournal::default());
    wallet.install(&budgets);
    wallet.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation });
    flush(&mut wallet);
    drop(wallet.request_hold(&asks(Amount(1 << 50)), NOW));
    while let Some(report) = wallet.report(NOW) {
        let at = (WallMs::from_millis(1_000), LogMs(1));
        let answers = ledger.report(at, &[(edge.clone(), report)]);
        answers.iter().for_each(|(_edge, grants)| wallet.apply_grants(grants, NOW));
        flush(&mut wallet);
        let decided = wallet.take_decided();
        if !decided.is_empty() {
            decided.into_iter().for_each(|(_id, held)| drop(wallet.settle(held.unwrap(), &[])));
            break;
        }
    }
    flush(&mut wallet);
    wallet
}

fn flush(wallet: &mut Wallet) {
    while wallet.has_records() {
        wallet.take_records().iter().for_each(|record| wallet.written(record));
    }
}

fn asks(amount: Amount) -> Vec<(BudgetId, Amount)> {
    (1..=BUDGETS).map(|id| (BudgetId(id), amount)).collect()
}

/// The limiters of one call, each with its own lock, as in an edge.
type Limiters = [Mutex<Limiter>; 5];

/// Limiters with every kind of limit, set so high that the benchmark never reaches them.
fn limiters() -> Limiters {
    let calls = Some(1 << 30);
    let tokens = Some(1 << 50);
    let limits = Limits {
        requests_per_s: calls,
        concurrency: calls,
        streams: calls,
        requests_per_min: calls,
        tokens_per_min: tokens,
        tokens_per_day: tokens,
        scope: None,
    };
    std::array::from_fn(|_gate| Mutex::new(Limiter::new(limits)))
}

/// Acquires all limiters or none, and reads their rate status.
fn acquire_all(limiters: &Limiters) -> [LimiterPermit; 5] {
    let ask = Cost { is_new_call: true, stream: true, tokens: 1_000 };
    let mut limiters = limiters.each_ref().map(|gate| gate.lock().unwrap());
    assert!(limiters.iter().all(|gate| gate.check(NOW, &ask).is_ok()), "no gate is full");
    let entered = limiters.each_mut().map(|gate| gate.acquire(NOW, ask));
    limiters.iter().flat_map(|gate| gate.rate_statuses(NOW)).for_each(|standing| {
        black_box(standing);
    });
    entered
}

fn leave(limiters: &Limiters, entered: &[LimiterPermit; 5]) {
    limiters.iter().zip(entered).for_each(|(gate, entered)| gate.lock().unwrap().release(entered, 900));
}

/// Takes a hold the way an edge does.
fn hold(fast: &FastPath, wallet: &Mutex<Wallet>, amounts: &[(BudgetId, Amount)]) -> WalletHold {
    match fast.take(amounts, NOW) {
        FastPathResult::All(held) => held,
        FastPathResult::Low(held) => {
            if let Ok(mut wallet) = wallet.try_lock() {
                wallet.raise_ceilings(&held);
            }
            held
        }
        FastPathResult::Short(partial) => panic!("a call left the fast path: {partial:?}"),
    }
}

fn settle(wallet: &Mutex<Wallet>, held: WalletHold, cost: &[(BudgetId, Amount)]) {
    let mut wallet = wallet.lock().unwrap();
    black_box(wallet.settle(held, cost));
    flush(&mut wallet);
}

fn admission(criterion: &mut Criterion) {
    for threads in [1, 2] {
        print_percentiles(threads);
    }
    let wallet = Mutex::new(funded());
    let gates = limiters();
    let fast = wallet.lock().unwrap().fast_path();
    let asked = asks(HELD);
    let cost = asks(COST);
    let mut group = criterion.benchmark_group("five budgets");
    group.throughput(Throughput::Elements(1));
    group.bench_function("hold and settle", |bencher| {
        bencher.iter(|| {
            let held = hold(&fast, &wallet, black_box(&asked));
            settle(&wallet, held, &cost);
        });
    });
    group.bench_function("five gates, hold, settle and leave", |bencher| {
        bencher.iter(|| {
            let entered = acquire_all(&gates);
            let held = hold(&fast, &wallet, black_box(&asked));
            settle(&wallet, held, &cost);
            leave(&gates, &entered);
        });
    });
    group.finish();
}

/// Prints percentiles of admission time, including locks, for threads that share limiters and a wallet: in total and
/// for the hold alone.
fn print_percentiles(threads: usize) {
    let shared = Arc::new((limiters(), Mutex::new(funded())));
    let start = Arc::new(Barrier::new(threads));
    let timing: Vec<_> = (0..threads)
        .map(|_thread| {
            let shared = Arc::clone(&shared);
            let start = Arc::clone(&start);
            std::thread::spawn(move || {
                let (limiters, wallet) = &*shared;
                let fast = wallet.lock().unwrap().fast_path();
                let asked = asks(HELD);
                let cost = asks(COST);
                let mut times = [(); 2].map(|()| Histogram::<u64>::new(3).unwrap());
                start.wait();
                for _call in 0..CALLS {
                    let before = Instant::now();
                    let entered = acquire_all(limiters);
                    let passed = Instant::now();
                    let held = hold(&fast, wallet, black_box(&asked));
                    let ended = Instant::now();
                    for (times, began) in times.iter_mut().zip([before, passed]) {
                        times.record(u64::try_from((ended - began).as_nanos()).unwrap()).unwrap();
                    }
                    settle(wallet, held, &cost);
                    leave(limiters, &entered);
                }
                times
            })
        })
        .collect();
    let mut all = [(); 2].map(|()| Histogram::<u64>::new(3).unwrap());
    for times in timing {
        all.iter_mut().zip(times.join().unwrap()).for_each(|(all, times)| all.add(times).unwrap());
    }
    for (what, times) in ["five gates and five holds", "five holds alone"].into_iter().zip(all) {
        let [half, most, rare] = [0.5, 0.99, 0.999].map(|share| times.value_at_quantile(share));
        println!("{what}, {threads} threads: p50 {half} ns, p99 {most} ns, p99.9 {rare} ns");
    }
}

criterion_group!(benches, admission);
criterion_main!(benches);
