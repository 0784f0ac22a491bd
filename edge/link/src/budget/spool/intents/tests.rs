//! Crashes on a real disk: a process is dropped with its spool's pending entries unwritten, and another one opens the
//! directory.

use base::{Amount, BudgetId, NanoUsd, PriceVersion, Rates, Unit, Usage, WindowId};
use runtime::OpenMode;
use tempfile::TempDir;
use test_kit::fixtures::receipt;
use wire::ledger::{Receipt, ReceiptKind};

use super::*;
use crate::budget::spool::SpoolLog;

const INCARNATION: Incarnation = Incarnation(1);
const TENANT: BudgetId = BudgetId(1);
const PROVIDER: BudgetId = BudgetId(2);
/// 1,000 input tokens at 1 and 64,000 output tokens at 10 nano-dollars.
const HOLD: Amount = Amount(641_000);

#[tokio::test]
async fn receipts_survive_whether_or_not_they_were_synced_and_none_is_doubled() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::attached(&dir).await;
    for request in 1..=5 {
        assert!(process.intents.begin(intent(request, 0)));
        process.spool.push(Some(INCARNATION), Arc::new(receipt(request)));
        if request == 2 {
            process.sync().await;
        }
    }
    // The next process dies too before it has synced anything.
    let mut next = process.crash(&dir).await.crash(&dir).await;
    let found: Vec<_> = next.receipts().await.iter().map(|one| (one.request.0, one.kind)).collect();
    assert_eq!(found, [1, 2, 3, 4, 5].map(|request| (request, ReceiptKind::Call)));
    assert!(next.intents.is_recovered(INCARNATION));
}

#[tokio::test]
async fn a_request_in_flight_is_charged_its_input_and_the_output_of_its_time() {
    let dir = tempfile::tempdir().unwrap();
    let process = Process::attached(&dir).await;
    let intents = &process.intents;
    intents.begin(intent(1, 1_000));
    intents.begin(intent(2, 1_000));
    intents.progress(RequestId(2), Tokens(60), at(2_500));
    intents.begin(AttemptIntent { output_cap: Some(Tokens(16)), ..intent(3, 1_000) });
    intents.begin(AttemptIntent { waiting: true, ..intent(4, 1_000) });
    intents.begin(intent(5, 1_000));
    intents.attempt_ended(RequestId(5));
    intents.begin(AttemptIntent { streams: true, ..intent(6, 1_000) });
    intents.begin(intent(7, 1_000));
    intents.progress(RequestId(7), Tokens(5), at(1_100));
    intents.begin(AttemptIntent { per_second: Tokens(2_000), ..intent(8, 1_000) });
    intents.tick(at(3_000));

    let receipts = process.crash(&dir).await.crash(&dir).await.receipts().await;
    let found: Vec<_> = receipts.iter().map(|one| (one.request.0, one.usage.output.0, one.cost.0)).collect();
    assert_eq!(
        found,
        [(1, 200, 3_000), (2, 110, 2_100), (3, 16, 1_160), (6, 0, 1_000), (7, 105, 2_050), (8, 600, 7_000)]
    );
    assert!(receipts.iter().all(|one| charges(one) == [(TENANT, one.cost.0)]));
}

#[tokio::test]
async fn a_continued_stream_is_charged_its_prompt_once_and_the_output_of_all_segments() {
    let dir = tempfile::tempdir().unwrap();
    let process = Process::attached(&dir).await;
    for request in [1, 2] {
        process.intents.begin(AttemptIntent { streams: true, ..intent(request, 0) });
        let mut later =
            AttemptIntent { streams: true, output_cap: Some(Tokens(20)), ..intent(request, 1_000) };
        later.receipt.usage.output = Tokens(30);
        process.intents.begin(later);
    }
    process.intents.progress(RequestId(2), Tokens(5), at(1_100));
    process.intents.tick(at(3_000));

    let receipts = process.crash(&dir).await.receipts().await;
    let found: Vec<_> =
        receipts.iter().map(|one| (one.usage.input.0, one.usage.output.0, one.cost.0)).collect();
    assert_eq!(found, [(1_000, 30, 1_300), (1_000, 50, 1_500)]);
}

#[tokio::test]
async fn a_providers_budget_pays_its_whole_hold_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::attached(&dir).await;
    for request in [1, 2] {
        let mut relayed = intent(request, 0);
        relayed.budgets.push(HeldBudget { budget: PROVIDER, of_provider: true, ..relayed.budgets[0] });
        process.intents.begin(relayed);
    }
    let paid =
        wire::ledger::Charge { budget: PROVIDER, window: WindowId(1), amount: HOLD, overrun: Amount(0) };
    let overhead = Receipt { kind: ReceiptKind::Overhead, charges: vec![paid], ..receipt(2) };
    process.spool.push(Some(INCARNATION), Arc::new(overhead));

    let receipts = process.crash(&dir).await.receipts().await;
    let found: Vec<_> =
        receipts.iter().map(|one| (one.request.0, one.tenant.as_str(), charges(one))).collect();
    let expected = [
        (2, "acme", vec![(PROVIDER, HOLD.0)]),
        (1, "acme", vec![(TENANT, 1_000), (PROVIDER, 1_000)]),
        (1, "_mesh", vec![(PROVIDER, HOLD.0 - 1_000)]),
        (2, "acme", vec![(TENANT, 1_000)]),
    ];
    assert_eq!(found, expected);
}

#[tokio::test]
async fn receipts_from_before_the_first_incarnation_are_kept_once_wherever_the_sync_stopped() {
    for synced in 0..=4 {
        let dir = tempfile::tempdir().unwrap();
        let mut process = Process::start(&dir, None).await;
        process.spool.push(None, Arc::new(receipt(1)));
        process.spool.push(None, Arc::new(receipt(2)));
        process.spool.assign(INCARNATION);
        process.spool.push(Some(INCARNATION), Arc::new(receipt(3)));
        let entries = process.spool.take_pending(synced);
        if !entries.is_empty() {
            process.log.write(&entries).await.unwrap();
        }
        let mut next = process.crash(&dir).await;
        let requests: Vec<_> = next.receipts().await.iter().map(|one| one.request.0).collect();
        assert_eq!((requests, next.spool.unacknowledged()), (vec![1, 2, 3], 3), "{synced} synced");
    }
}

#[tokio::test]
async fn the_log_stays_small_and_keeps_a_long_request_over_many_checkpoints() {
    let dir = tempfile::tempdir().unwrap();
    let process = Process::attached(&dir).await;
    process.intents.begin(intent(0, 0));
    for request in 1..30_000 {
        process.intents.begin(intent(request, 0));
        process.intents.attempt_ended(RequestId(request));
    }
    let disk = Arc::clone(Host::real().disk());
    assert_eq!(disk.read(&dir.path().join("intents/0.log")).await.unwrap().len(), 1024 * 1024);
    let receipts = process.crash(&dir).await.receipts().await;
    assert_eq!(receipts.iter().map(|one| one.request.0).collect::<Vec<_>>(), [0]);
}

#[tokio::test]
async fn a_log_of_another_boot_is_not_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let process = Process::attached(&dir).await;
    process.intents.begin(intent(1, 0));
    process.intents.with(|log| {
        log.table.boot_id = "another".to_owned();
        log.checkpoint();
    });
    let mut next = process.crash(&dir).await;
    assert_eq!((next.receipts().await, next.intents.is_recovered(INCARNATION)), (Vec::new(), false));
}

#[tokio::test]
async fn a_log_that_missed_a_receipt_is_not_trusted_and_takes_no_strict_request() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::attached(&dir).await;
    process.intents.begin(intent(1, 0));
    process.intents.close();
    assert!(!process.intents.begin(intent(2, 0)));
    assert!(process.intents.begin(AttemptIntent { budgets: Vec::new(), ..intent(3, 0) }));
    process.spool.push(Some(INCARNATION), Arc::new(receipt(1)));
    process.sync().await;
    let mut next = process.crash(&dir).await;
    assert_eq!((next.receipts().await, next.intents.is_recovered(INCARNATION)), (vec![receipt(1)], false));
}

#[tokio::test]
async fn a_checkpoint_that_the_crash_cut_short_leaves_the_previous_file_in_force() {
    let dir = tempfile::tempdir().unwrap();
    let process = Process::attached(&dir).await;
    process.intents.begin(intent(1, 0));
    process.intents.with(IntentLogInner::checkpoint);
    let torn = Host::real().disk().open(&dir.path().join("intents/0.log"), OpenMode::Write).await.unwrap();
    torn.write_now(40, &[0; 200]).unwrap();
    let mut next = process.crash(&dir).await;
    assert_eq!((next.receipts().await.len(), next.intents.is_recovered(INCARNATION)), (1, true));
}

#[tokio::test]
async fn a_prepared_receipt_outlasts_crashes_until_it_is_spooled_or_void() {
    let dir = tempfile::tempdir().unwrap();
    let mut process = Process::attached(&dir).await;
    for request in 1..=3 {
        process.intents.begin(AttemptIntent { waiting: true, ..intent(request, 0) });
        process.intents.prepare(PreparedReceipt { key: "payer".to_owned(), receipt: receipt(request) });
    }
    process.spool.push(Some(INCARNATION), Arc::new(receipt(1)));
    let next = process.crash(&dir).await.crash(&dir).await;
    let prepared = |process: &Process| -> Vec<_> {
        process.intents.prepared().iter().map(|one| one.receipt.request.0).collect()
    };
    assert_eq!(prepared(&next), [2, 3]);
    next.intents.attempt_ended(RequestId(3));
    assert_eq!(prepared(&next.crash(&dir).await), [2]);
}

struct Process {
    log: SpoolLog,
    spool: ReceiptSpool,
    intents: IntentLog,
}

impl Process {
    async fn start(dir: &TempDir, last: Option<Incarnation>) -> Self {
        let host = Host::real();
        let (log, mut spool) = SpoolLog::open(&host, &dir.path().join("spool")).await.unwrap();
        let intents = IntentLog::open(&host, &dir.path().join("intents"), &mut spool, last).await;
        Self { log, spool, intents }
    }

    async fn attached(dir: &TempDir) -> Self {
        let mut process = Self::start(dir, None).await;
        process.spool.assign(INCARNATION);
        process
    }

    async fn crash(self, dir: &TempDir) -> Self {
        self.log.close().await;
        Self::start(dir, Some(INCARNATION)).await
    }

    async fn sync(&mut self) {
        let entries = self.spool.take_pending(usize::MAX);
        if !entries.is_empty() {
            let floor = self.log.write(&entries).await.unwrap();
            self.spool.written(entries.len(), floor);
        }
    }

    async fn receipts(&mut self) -> Vec<Receipt> {
        self.sync().await;
        self.spool.batch(INCARNATION, 0, 100).map(|batch| batch.receipts).unwrap_or_default()
    }
}

fn intent(request: u128, begun_ms: u64) -> AttemptIntent {
    let rates = Rates { input: NanoUsd(1_000_000), output: NanoUsd(10_000_000), ..Rates::default() };
    let usage = Usage::of_text(Tokens(1_000), Tokens(0));
    AttemptIntent {
        incarnation: Some(INCARNATION),
        receipt: Receipt { kind: ReceiptKind::Crash, usage, ..receipt(request) },
        begun_ms,
        waiting: false,
        streams: false,
        per_second: Tokens(100),
        price: Some(PriceVersion { rates, ..PriceVersion::default() }),
        output_cap: Some(Tokens(64_000)),
        budgets: vec![HeldBudget {
            budget: TENANT,
            window: WindowId(1),
            held: HOLD,
            unit: Unit::NanoUsd,
            pays_response: true,
            of_provider: false,
        }],
        progress: None,
    }
}

fn charges(receipt: &Receipt) -> Vec<(BudgetId, u64)> {
    receipt.charges.iter().map(|charge| (charge.budget, charge.amount.0)).collect()
}

fn at(ms: u64) -> Mono {
    Mono::ZERO + Duration::from_millis(ms)
}
