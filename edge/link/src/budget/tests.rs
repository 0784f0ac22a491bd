//! Budgets on a real disk, with an in-process ledger as central.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::{Amount, BudgetId, Era, Incarnation, Name, RequestId, Unit};
use bytes::Bytes;
use central_core::ledger::{Ledger, RegisterOutcome};
use edge_core::wallet::JournalRecord;
use futures_util::FutureExt;
use runtime::{AbortOnDrop, BoxFuture, Disk, DiskFile, DiskLock, Host, HostParts, OpenMode, StopHandle};
use test_kit::counting_host::counting_host;
use test_kit::fixtures::receipt;
use wire::calendar::BudgetTimeZone;
use wire::catalog::{Budget, BudgetMode, BudgetScope, Window};
use wire::control::Welcome;
use wire::ledger::Outcome;

use super::{BillingIdentity, BudgetError, Budgets, StorageError};

const BUDGET: BudgetId = BudgetId(1);
/// A limit beside which the credit for a burst is negligible, so that the first call earns it.
const AMPLE: u64 = 100_000_000;

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_its_first_credit_and_leaves_one_receipt() {
    let world = World::new(100).await;
    let (hold, ()) = tokio::join!(world.hold(10), world.exchange());
    let receipt = hold.unwrap().settle(receipt(1), &[(BUDGET, Amount(7))]);
    assert_eq!(receipt.charges[0].amount, Amount(7));
    world.settled().await;
    world.exchange().await;
    assert_eq!(world.row(), (Amount(7), true));
}

#[tokio::test(start_paused = true)]
async fn receipts_of_a_steady_load_share_their_syncs() {
    let dir = tempfile::tempdir().unwrap();
    let (host, calls) = counting_host();
    let world = World::on(host, dir.path(), 1_000_000).await;
    let (first, ()) = tokio::join!(world.hold(1_000), world.exchange());
    drop(first.unwrap().settle(receipt(0), &[(BUDGET, Amount(1))]));
    world.settled().await;
    let before = calls.syncs.load(Ordering::Relaxed);
    for number in 1..=200 {
        drop(world.hold(1).await.unwrap().settle(receipt(number), &[(BUDGET, Amount(1))]));
        world.host.sleep(Duration::from_millis(1)).await;
    }
    world.host.sleep(Duration::from_millis(30)).await;
    world.settled().await;
    let syncs = calls.syncs.load(Ordering::Relaxed) - before;
    assert!(syncs <= 10, "{syncs} syncs for 200 receipts in 200 ms");
    assert_eq!(world.purse.batch(Incarnation(1), 0, 1_000).unwrap().receipts.len(), 201);
}

#[tokio::test(start_paused = true)]
async fn receipts_of_a_steady_load_share_their_deliveries() {
    let world = World::new(1_000_000).await;
    let (_first, ()) = tokio::join!(world.hold(1_000), world.exchange());
    let load = async {
        for number in 0..400 {
            drop(world.hold(1).await.unwrap().settle(receipt(number), &[(BUDGET, Amount(1))]));
            world.host.sleep(Duration::from_millis(1)).await;
        }
    };
    let deliveries = async {
        let mut next = 0;
        let mut batches = 0;
        while next < 400 {
            world.purse.wait_for_update().await;
            drop(world.purse.report());
            let sent = world.purse.batch(Incarnation(1), next, 1_000).map_or(0, |batch| batch.receipts.len());
            (next, batches) = (next + sent as u64, batches + u32::from(sent > 0));
        }
        batches
    };
    let ((), batches) = tokio::join!(load, deliveries);
    assert!(batches <= 16, "{batches} batches for 400 receipts in 400 ms");
}

#[tokio::test(start_paused = true)]
async fn holds_are_taken_and_thresholds_read_while_the_wallet_is_locked() {
    let world = World::new(AMPLE).await;
    let (first, ()) = tokio::join!(world.hold(10), world.exchange());
    let locked = world.purse.shared.state.lock();
    let holds = [(); 3].map(|()| world.hold(10).now_or_never());
    let used = world.purse.used(BUDGET);
    let held = locked.wallet.status(BUDGET).map(|stands| stands.held);
    drop(locked);
    assert!(first.is_ok() && holds.iter().all(|hold| matches!(hold, Some(Ok(_)))));
    assert_eq!((held, world.purse.open_calls()), (Some(Amount(40)), 4));
    assert_eq!(used, Some((0, Amount(AMPLE), Amount::ZERO)));
}

#[tokio::test(start_paused = true)]
async fn a_burst_raises_the_ceiling_before_it_reaches_it() {
    let world = World::new(AMPLE).await;
    let (_first, ()) = tokio::join!(world.hold(10), world.exchange());
    let before = ceiling(&world.purse);
    let _burst: Vec<_> =
        (2..before.0 / 10).map(|_call| world.hold(10).now_or_never().unwrap().unwrap()).collect();
    assert!(ceiling(&world.purse) > before);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_hold_is_released_with_an_empty_receipt() {
    let world = World::new(100).await;
    let (hold, ()) = tokio::join!(world.hold(10), world.exchange());
    drop(hold.unwrap());
    world.settled().await;
    let batch = world.purse.batch(Incarnation(1), 0, 10).unwrap();
    assert_eq!(batch.receipts[0].outcome, Outcome::Lost);
    assert_eq!(batch.receipts[0].charges.iter().map(|charge| charge.amount.0).sum::<u64>(), 0);
    assert_eq!(world.purse.open_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_caller_who_leaves_the_queue_leaves_nothing_held() {
    let world = World::new(100).await;
    {
        let hold = world.hold(10);
        tokio::pin!(hold);
        assert!(futures_util::poll!(&mut hold).is_pending());
        world.exchange().await;
        // Decided in the meantime, but never collected.
    }
    assert_eq!(world.purse.open_calls(), 0);
    assert!(world.purse.batch(Incarnation(1), 0, 10).is_none());
    world.host.sleep(Duration::from_secs(3)).await;
    world.exchange().await;
    let row = world.ledger.lock().check().remove(0);
    assert_eq!((row.outstanding, row.receipts), (Amount::ZERO, Amount::ZERO));
}

#[tokio::test(start_paused = true)]
async fn without_an_answer_from_central_a_call_is_refused_after_eight_seconds() {
    let world = World::new(100).await;
    let start = world.host.now();
    assert_eq!(world.hold(10).await.unwrap_err(), BudgetError::Unavailable { budget: BUDGET });
    let took = world.host.now().since(start);
    assert!((8_000..8_500).contains(&took.as_millis()), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_call_after_a_minute_of_rest_is_paid_from_standing_credit_without_central() {
    let world = World::new(10_000).await;
    let (first, ()) = tokio::join!(world.hold(100), world.exchange());
    let first = first.unwrap();
    assert!(first.waited());
    drop(first.settle(receipt(1), &[(BUDGET, Amount(1))]));
    world.host.sleep(Duration::from_secs(60)).await;
    world.exchange().await;
    assert_eq!(ceiling(&world.purse), Amount(1), "a crash charges nothing more");
    world.purse.detached();
    assert!(!world.hold(100).await.unwrap().waited());
}

#[tokio::test(start_paused = true)]
async fn one_tenant_cannot_fill_the_queue() {
    let world = World::new(100).await;
    let asks = [(BUDGET, Amount(1))];
    let queue = |tenant: &str| world.purse.request_hold(&tenant.parse().unwrap(), &asks);
    let queued: Vec<_> = (0..10_000).map(|_call| queue("acme").unwrap()).collect();
    assert_eq!(queue("acme").unwrap_err(), BudgetError::QueueFull { budget: BUDGET });
    assert!(queue("other").is_ok());
    drop(queued);
    assert!(queue("acme").is_ok());
    assert_eq!(world.purse.open_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_restart_without_central_spends_what_the_journal_proves_and_no_more() {
    let dir = tempfile::tempdir().unwrap();
    let world = World::at(dir.path(), 100).await;
    let (hold, ()) = tokio::join!(world.hold(10), world.exchange());
    let hold = hold.unwrap();
    world.settled().await;
    let dead = world.purse.clone();
    // The process ends with the call in flight, so its cost may be anything up to the ceiling.
    let (host, ledger) = world.die().await;
    let ceiling = ceiling(&dead);

    let (purse, keeper) = Budgets::open(&host, dir.path()).await.unwrap();
    let (stopper, stop) = StopHandle::new();
    let keeping = host.spawn("keeper", keeper.run(stop)).abort_on_drop();
    purse.install(&budgets(100));
    assert!(purse.adopt(Duration::ZERO));
    let granted = ledger.lock().check().remove(0).granted;
    let rest = u64::try_from(granted).unwrap() - ceiling.0;
    let again = World { host: host.clone(), purse: purse.clone(), ledger, stopper, _keeping: keeping };
    let _rest = if rest > 0 { Some(again.hold(rest).await.unwrap()) } else { None };
    assert!(again.hold(1).await.is_err());
    drop(hold);
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_stops_strict_calls_until_it_has_room_again() {
    let dir = tempfile::tempdir().unwrap();
    let (host, full) = small_host();
    let world = World::on(host, dir.path(), 100).await;
    let (hold, ()) = tokio::join!(world.hold(10), world.exchange());
    full.store(true, Ordering::Relaxed);
    // The hold's receipt needs the spool's first segment, for which the disk has no space.
    drop(hold.unwrap().settle(receipt(1), &[(BUDGET, Amount(7))]));
    world.settled().await;
    assert_eq!(world.hold(10).await.unwrap_err(), BudgetError::StorageFull);
    let unbudgeted = world.purse.hold(RequestId(2), payer(), &[]).await;
    drop(unbudgeted.unwrap().settle(receipt(2), &[]));

    full.store(false, Ordering::Relaxed);
    world.host.sleep(Duration::from_millis(300)).await;
    world.settled().await;
    let (hold, ()) = tokio::join!(world.hold(10), world.exchange());
    drop(hold.unwrap().settle(receipt(3), &[(BUDGET, Amount(1))]));
    world.settled().await;
    world.exchange().await;
    assert_eq!(world.row(), (Amount(8), true), "what was spooled in memory meanwhile is not lost");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_that_has_filled_the_disk_frees_it_once_central_has_it() {
    let dir = tempfile::tempdir().unwrap();
    let (host, full) = small_host();
    let world = World::on(host, dir.path(), 100).await;
    let spool = dir.path().join("spool");
    // Each of these receipts needs a segment of its own.
    let large = Arc::new(wire::ledger::Receipt { served_by: Some("x".repeat(8 << 20)), ..receipt(1) });
    for is_full in [false, false, true] {
        full.store(is_full, Ordering::Relaxed);
        world.purse.update(|state| state.spool.push(Some(Incarnation(1)), Arc::clone(&large)));
        world.settled().await;
    }
    assert_eq!(world.hold(10).await.unwrap_err(), BudgetError::StorageFull);
    let files = world.host.disk().list(&spool).await.unwrap().len();
    world.purse.applied(Incarnation(1), 2);
    world.host.sleep(Duration::from_millis(300)).await;
    world.settled().await;
    assert_eq!(world.host.disk().list(&spool).await.unwrap().len(), files - 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_ends_after_the_spool_has_failed_keeps_its_receipt() {
    let dir = tempfile::tempdir().unwrap();
    let World { host, purse, stopper, _keeping: writing, .. } = World::at(dir.path(), 100).await;
    let first = purse.hold(RequestId(1), payer(), &[]).await.unwrap();
    let draining = purse.hold(RequestId(2), payer(), &[]).await.unwrap();
    // The spool cannot create its first segment.
    host.disk().rename(&dir.path().join("spool"), &dir.path().join("moved")).await.unwrap();
    drop(first.settle(receipt(1), &[]));
    writing.await.unwrap().unwrap_err();
    drop(draining.settle(receipt(2), &[]));
    stopper.stop();

    let (next, _writer) = loop {
        match Budgets::open(&host, dir.path()).await {
            Err(StorageError::Wal(wal::WalError::Locked(_))) => {}
            opened => break opened.unwrap(),
        }
    };
    let receipts: u64 = next.shared.state.lock().spool.counts().map(|(_incarnation, count)| count).sum();
    assert_eq!(receipts, 2);
}

#[tokio::test(start_paused = true)]
async fn a_second_process_cannot_open_the_same_journal() {
    let dir = tempfile::tempdir().unwrap();
    let _world = World::at(dir.path(), 100).await;
    let second = Budgets::open(&Host::real(), dir.path()).await.unwrap_err();
    assert!(matches!(second, StorageError::Wal(wal::WalError::Locked(_))), "{second}");
}

struct World {
    host: Host,
    purse: Budgets,
    ledger: runtime::Lock<Ledger>,
    stopper: StopHandle,
    _keeping: AbortOnDrop<Result<(), StorageError>>,
}

impl World {
    async fn new(limit: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self::at(&dir.keep(), limit).await
    }

    async fn at(dir: &Path, limit: u64) -> Self {
        Self::on(Host::real(), dir, limit).await
    }

    async fn on(host: Host, dir: &Path, limit: u64) -> Self {
        let (purse, keeper) = Budgets::open(&host, dir).await.unwrap();
        let (stopper, stop) = StopHandle::new();
        let keeping = host.spawn("keeper", keeper.run(stop)).abort_on_drop();
        let mut ledger = Ledger::default();
        for budget in budgets(limit).values() {
            ledger.set_budget(budget);
        }
        let registered = ledger.register(&edge(), 1, None, None);
        let RegisterOutcome::Welcome { incarnation, .. } = registered else { panic!("{registered:?}") };
        purse.install(&budgets(limit));
        purse.welcome(&Welcome { level: wire::LEVEL, era: Era(0), incarnation });
        Self { host, purse, ledger: runtime::Lock::new(ledger), stopper, _keeping: keeping }
    }

    async fn hold(&self, amount: u64) -> Result<super::Hold, BudgetError> {
        self.purse.hold(RequestId(1), payer(), &[(BUDGET, Amount(amount))]).await
    }

    /// Several round trips with central.
    async fn exchange(&self) {
        for _round in 0..4 {
            self.host.sleep(Duration::from_millis(20)).await;
            self.settled().await;
            let Some(report) = self.purse.report() else { continue };
            let now = (self.host.wall(), central_core::LogMs::default());
            let grants = self.ledger.lock().report(now, &[(edge(), report)]);
            for (_edge, grants) in grants {
                self.purse.granted(&grants);
            }
            for (incarnation, from) in self.purse.unsent() {
                let Some(batch) = self.purse.batch(incarnation, from, 100) else { continue };
                let next = self.ledger.lock().receipts(&edge(), &batch).next;
                self.purse.applied(incarnation, next);
            }
        }
    }

    /// Waits for the disk.
    async fn settled(&self) {
        self.host.sleep(Duration::from_millis(10)).await;
        let path = tempfile::NamedTempFile::new().unwrap();
        self.host.disk().read(path.path()).await.unwrap();
        self.host.sleep(Duration::from_millis(10)).await;
    }

    fn row(&self) -> (Amount, bool) {
        let row = self.ledger.lock().check().remove(0);
        (row.receipts, row.balanced)
    }

    async fn die(self) -> (Host, runtime::Lock<Ledger>) {
        let Self { host, ledger, stopper, _keeping: keeping, .. } = self;
        stopper.stop();
        keeping.await.unwrap().unwrap();
        (host, ledger)
    }
}

/// The highest ceiling in the journal.
fn ceiling(budgets: &Budgets) -> Amount {
    let image = budgets.shared.state.lock().wallet.journal_snapshot();
    let ceilings = image.iter().filter_map(|record| match record {
        JournalRecord::Mark(mark) => Some(mark.ceiling),
        JournalRecord::Began(_)
        | JournalRecord::Over(_)
        | JournalRecord::Closed(_)
        | JournalRecord::Transfer(_)
        | JournalRecord::TransfersAcked(_) => None,
    });
    ceilings.max().unwrap_or_default()
}

fn payer() -> BillingIdentity {
    BillingIdentity {
        tenant: "acme".parse().unwrap(),
        app: "app".parse().unwrap(),
        key: "key".parse().unwrap(),
        scenario: None,
        user: None,
        region: "eu".parse().unwrap(),
    }
}

/// A host whose disk has room for no new file while the switch is set.
fn small_host() -> (Host, Arc<AtomicBool>) {
    let real = Host::real();
    let full = Arc::new(AtomicBool::new(false));
    let disk = Arc::new(SmallDisk { disk: Arc::clone(real.disk()), full: Arc::clone(&full) });
    (Host::from_parts(HostParts { disk, ..real.parts().clone() }), full)
}

#[derive(Debug)]
struct SmallDisk {
    disk: Arc<dyn Disk>,
    full: Arc<AtomicBool>,
}

impl Disk for SmallDisk {
    fn open<'a>(&'a self, path: &'a Path, how: OpenMode) -> BoxFuture<'a, io::Result<Box<dyn DiskFile>>> {
        if how == OpenMode::Create && self.full.load(Ordering::Relaxed) {
            return Box::pin(async { Err(io::ErrorKind::StorageFull.into()) });
        }
        self.disk.open(path, how)
    }

    fn read<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Bytes>> {
        self.disk.read(path)
    }

    fn list<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.disk.list(dir)
    }

    fn create_dir_all<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.disk.create_dir_all(dir)
    }

    fn rename<'a>(&'a self, from: &'a Path, to: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.disk.rename(from, to)
    }

    fn remove<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.disk.remove(path)
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        self.disk.sync_dir(dir)
    }

    fn lock<'a>(&'a self, path: &'a Path) -> BoxFuture<'a, io::Result<Box<dyn DiskLock>>> {
        self.disk.lock(path)
    }
}

fn edge() -> Name {
    "edge-1".parse().unwrap()
}

fn budgets(limit: u64) -> BTreeMap<Name, Budget> {
    let name: Name = "daily".parse().unwrap();
    let budget = Budget {
        id: BUDGET,
        name: name.clone(),
        scope: BudgetScope::Key("key".parse().unwrap()),
        unit: Unit::Requests,
        window: Window::Total,
        zone: BudgetTimeZone::default(),
        limit: Amount(limit),
        mode: BudgetMode::Strict,
        thresholds: Vec::new(),
        horizon_ms: 60_000,
        credit: Default::default(),
        user_limits: Default::default(),
    };
    [(name, budget)].into()
}
