//! Tests of the protocol, and a comparison of both stores. Those that are ignored need a server, whose URL is in
//! `CLICKHOUSE_URL`; `.ci/full clickhouse-sql` starts servers and runs them.

mod migrations;
mod random;

use std::ops::Range;

use base::{Era, Incarnation, WallMs};
use central_consensus::receipt_feed::WriterCommand;
use central_core::Command;
use central_core::usage_store::{
    PublishedStep, StagedBatch, StorePhase, StoreProgress, UsageStoreCommand, key_totals,
};
use fastrand::Rng;
use usage_store::{Dimension, ExportLimits, PrunePolicy, UsageQuery};
use wire::ledger::{Receipt, ReceiptBatch, ReceiptKind};

use super::publisher::Publisher;
use super::totals::TotalCache;
use super::*;
use crate::usage::tests::{SingleNode, edge, receipt, register};
use crate::usage::{Freshness, StoreConfig};

const EVERYTHING: ExportLimits = ExportLimits { receipts: 100_000, bytes: usize::MAX };

/// A node with one edge, whose publishing the test drives.
struct TestNode {
    consensus: Consensus,
    usage: UsageService,
    store: Arc<ClickHouseStore>,
    incarnation: Incarnation,
    _resources: (SingleNode, [AbortOnDrop<()>; 2]),
}

impl TestNode {
    async fn start(url: &str, table: Option<&str>) -> Self {
        Box::pin(Self::start_with(url, table, schema::SCHEMA)).await
    }

    async fn start_with(url: &str, table: Option<&str>, schema: Schema) -> Self {
        let one = SingleNode::new();
        let (consensus, usage, writing) = one.start().await;
        let config = ClickHouseConfig {
            url: url.parse().unwrap(),
            database: "default".to_owned(),
            table: table.map_or_else(|| format!("test_{}", one.host.random_u64()), str::to_owned),
            user: Some("default".to_owned()),
            password: None,
            authorities: None,
            keep_longer: Duration::ZERO,
            exports: false,
            store: StoreConfig { is_enabled: true, ..StoreConfig::default() },
        };
        let mut usage = usage.with_clickhouse(Some((config, None)));
        Arc::get_mut(usage.clickhouse.as_mut().unwrap()).unwrap().schema = schema;
        let store = Arc::clone(usage.clickhouse().unwrap());
        let incarnation = register(&consensus, &edge()).await;
        consensus.propose(Command::RaiseLevel { to: 3 }).await.unwrap();
        let inserting =
            one.host.spawn("inbox", Arc::clone(&store).run_inbox(consensus.clone())).abort_on_drop();
        Self { consensus, usage, store, incarnation, _resources: (one, [writing, inserting]) }
    }

    fn progress(&self) -> StoreProgress {
        self.consensus.read(|state| state.usage_store().progress)
    }

    fn batch(&self, positions: Range<u64>) -> ReceiptBatch {
        ReceiptBatch {
            incarnation: self.incarnation,
            first: positions.start,
            receipts: positions.map(receipt).collect(),
        }
    }

    async fn propose(&self, command: impl Into<Command>) {
        Box::pin(self.consensus.propose(command.into())).await.unwrap();
    }

    async fn log(&self, batch: ReceiptBatch) {
        self.propose(Command::Receipts { edge: edge(), batch }).await;
    }

    async fn stage(&self, positions: Range<u64>) -> Command {
        self.store.stage(&self.consensus, &edge(), self.batch(positions)).await.unwrap()
    }

    /// Acts as a new leader until everything is published.
    async fn publish(&self) -> Result<(), UsageError> {
        let mut publisher = Publisher::new(&self.store, &self.usage, &self.consensus);
        while self.progress().phase != StorePhase::ClickHouse
            || self.progress().published < self.progress().head
        {
            Box::pin(publisher.step()).await?;
        }
        Ok(())
    }

    fn prune_all_receipts(&self) -> PrunePolicy {
        let receipts_from = self.store.host.wall().plus(Duration::from_secs(48 * 3_600));
        PrunePolicy { receipts_from, hours_from: WallMs::default(), unexported: None }
    }
}

#[expect(clippy::disallowed_methods, reason = "the test script passes the server and the seed")]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

pub(in crate::usage) fn server() -> String {
    variable("CLICKHOUSE_URL").expect("set CLICKHOUSE_URL, or run `.ci/full clickhouse-sql`")
}

#[tokio::test]
async fn totals_count_once_and_receipts_take_the_log_while_the_server_fails() {
    let host = Host::real();
    let handler =
        test_kit::Handler::immediate(|_request| http::Response::new(test_kit::body::full("<html>")));
    let other = test_kit::TestServer::on(
        &host,
        test_kit::listen(&host).await,
        test_kit::HttpOptions::default(),
        handler,
    );
    let url = format!("http://{}", other.address());
    let node = TestNode::start(&url, None).await;
    let plain = TestNode::start(&url, None).await;
    assert!(node.publish().await.unwrap_err().to_string().contains("HTTP interface"));
    node.propose(UsageStoreCommand::Begin { history: 0 }).await;
    let after = node.progress().head;
    node.propose(UsageStoreCommand::Published(PublishedStep {
        upto: after,
        is_caught_up: true,
        ..PublishedStep::default()
    }))
    .await;
    node.propose(UsageStoreCommand::Cancel).await;
    assert_eq!(node.progress().phase, StorePhase::ClickHouse);
    // A repetition, an overlap and a batch after a gap are ignored.
    for positions in [0..200, 0..200, 150..250, 210..300, 200..300] {
        let staged = StagedBatch::of(Era(0), &edge(), &node.batch(positions)).unwrap();
        assert_eq!(staged.charges.len(), 1);
        node.propose(UsageStoreCommand::Staged(staged)).await;
    }
    let unstaged = node.stage(290..400).await;
    assert!(matches!(unstaged, Command::Receipts { .. }) && node.store.status().failing.is_some());
    node.propose(unstaged).await;
    assert_eq!((node.progress().staged_count, node.progress().logged_head), (300, node.progress().head));

    // The first step ends within a batch, and a deposed leader's step overlaps it.
    let cut = node.consensus.read(|state| state.usage_store().staged[0].place + 69);
    let head = node.progress().head;
    for (after, upto, positions, left) in
        [(after, cut, 0..70, 230), (after, head, 0..300, 230), (cut, head, 70..300, 0)]
    {
        let totals = key_totals(node.batch(positions).receipts.iter());
        node.propose(UsageStoreCommand::Published(PublishedStep {
            after,
            upto,
            totals,
            ..PublishedStep::default()
        }))
        .await;
        let next = node
            .consensus
            .read(|state| state.usage_store().staged.front().map_or(300, |range| range.spool.first));
        assert_eq!((node.progress().staged_count, next), (left, 300 - left));
    }
    for command in [
        UsageStoreCommand::Request { owner: 1 },
        UsageStoreCommand::Begin { history: 0 },
        UsageStoreCommand::Cancel,
    ] {
        plain.propose(command).await;
    }
    plain.log(plain.batch(0..400)).await;
    let calls_and_cost = |of: &TestNode| {
        let add =
            |sum: (u64, u64), total: &central_core::UsageTotal| (sum.0 + total.calls, sum.1 + total.cost.0);
        of.consensus.read(|state| state.usage().totals().map(|(_key, total)| total).fold((0, 0), add))
    };
    assert_eq!(calls_and_cost(&node), calls_and_cost(&plain));
    assert_eq!(plain.progress(), StoreProgress::default());
    let crashed = vec![Receipt { kind: ReceiptKind::Crash, ..receipt(1) }];
    assert_eq!(
        StagedBatch::of(Era(0), &edge(), &ReceiptBatch { receipts: crashed, ..node.batch(0..0) }),
        None
    );
}

#[tokio::test]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_staged_and_logged_receipts_are_published_in_order_once_and_their_totals_outlive_them()
{
    let node = TestNode::start(&server(), None).await;
    node.log(node.batch(0..10)).await;
    node.publish().await.unwrap();
    // The node that inserts this batch stalls, and proposes it after the edge has sent other batches elsewhere.
    let late = node.stage(10..50).await;
    node.propose(node.stage(5..30).await).await;
    node.log(node.batch(20..40)).await;
    node.propose(late).await;
    node.propose(node.stage(40..70).await).await;
    let _never_proposed = node.stage(70..90).await;
    assert_eq!(node.progress().staged_count, 50);
    node.publish().await.unwrap();

    let usage = node.usage.queries(&node.consensus, Freshness::Complete);
    let exported = usage.export_batch(0, None, EVERYTHING).await.unwrap().receipts;
    assert_eq!(
        exported.iter().map(|one| one.receipt.clone()).collect::<Vec<_>>(),
        node.batch(0..70).receipts
    );
    node.store.prune(&node.consensus, &node.prune_all_receipts()).await.unwrap();
    let rest = usage.export_batch(0, None, EVERYTHING).await.unwrap();
    assert_eq!((rest.receipts.len(), rest.pruned_upto), (0, exported[69].place));
    assert_eq!(usage.receipts_of(receipt(3).request, 9).await.unwrap(), []);
    let total = usage.totals(UsageQuery::default()).await.unwrap().groups[0].total;
    assert_eq!((total.calls, total.cost), (70, 69 * 70 / 2));

    let other_mesh = TestNode::start(&server(), Some(&node.store.config.table)).await;
    assert!(other_mesh.publish().await.unwrap_err().to_string().contains("another mesh"));
}

#[tokio::test]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_a_backlog_of_two_steps_is_published_once_with_receipts_that_follow_those_read_ahead() {
    let node = TestNode::start(&server(), None).await;
    node.publish().await.unwrap();
    for positions in [0..16_384, 16_384..32_768, 32_768..32_800] {
        node.propose(node.stage(positions).await).await;
    }
    let mut publisher = Publisher::new(&node.store, &node.usage, &node.consensus);
    Box::pin(publisher.step()).await.unwrap();
    let first_step = node.progress();
    assert_eq!(first_step.staged_count, 32);
    node.log(node.batch(32_800..32_810)).await;
    node.propose(node.stage(32_810..32_820).await).await;
    Box::pin(publisher.step()).await.unwrap();

    let usage = node.usage.queries(&node.consensus, Freshness::Complete);
    let exported = usage.export_batch(first_step.published, None, EVERYTHING).await.unwrap().receipts;
    assert_eq!(
        exported.into_iter().map(|one| one.receipt).collect::<Vec<_>>(),
        node.batch(32_768..32_820).receipts
    );
    let total = usage.totals(UsageQuery::default()).await.unwrap().groups[0].total;
    assert_eq!((total.calls, total.cost), (32_820, 32_819 * 32_820 / 2));
}

#[tokio::test]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_a_receipt_that_is_delivered_again_after_a_restore_counts_once() {
    let node = TestNode::start(&server(), None).await;
    node.log(node.batch(0..10)).await;
    node.publish().await.unwrap();
    let era = Era((receipt(15).at.as_millis() / 1_000 + 1).try_into().unwrap());
    let eras = vec![base::Stamp { era, revision: base::Revision(0) }];
    let scope = ReadScope { eras, progress: node.progress() };
    let taken = node.store.host.wall();
    let tables = node.store.open(scope.progress.owner).await.unwrap();
    for _leader in 0..2 {
        let again = (5..15).map(|place| usage_store::PositionedReceipt {
            place,
            taken,
            edge: edge(),
            receipt: receipt(place),
        });
        tables.publish(scope.clone(), again.collect(), TotalCache::default()).await.unwrap();
    }
    let usage = node.usage.queries(&node.consensus, Freshness::Complete);
    let total = usage.totals(UsageQuery::default()).await.unwrap().groups[0].total;
    assert_eq!((total.calls, total.cost), (15, 14 * 15 / 2));
}

#[tokio::test]
#[ignore = "needs a ClickHouse server"]
async fn at_clickhouse_random_queries_have_the_answers_of_sqlite() {
    let number = |name, default: u64| variable(name).map_or(default, |text| text.parse().unwrap());
    let mut rng = Rng::with_seed(number("PROPTEST_RNG_SEED", 1));
    let node = TestNode::start(&server(), None).await;
    for round in 0..12 {
        let receipts = (0..150).map(|_| random::receipt(&mut rng)).collect();
        node.log(ReceiptBatch { receipts, first: round * 150, ..node.batch(0..0) }).await;
        node.usage.flush(None).await.unwrap();
        let policy = node.prune_all_receipts();
        while round == 2
            && node.usage.send_command(|done| WriterCommand::Prune { policy, done }).await.unwrap()
        {}
        if round > 6 {
            node.publish().await.unwrap();
        }
    }
    // A deposed leader publishes some of them again, in other batches.
    let all = node.usage.query_now(|view| view.export_batch(0, None, EVERYTHING)).await.unwrap().receipts;
    let tables = node.store.open(node.progress().owner).await.unwrap();
    for again in [&all[100..700], &all[650..]] {
        tables
            .publish(node.consensus.read(ReadScope::of), again.to_vec(), TotalCache::default())
            .await
            .unwrap();
    }
    for _case in 0..number("PROPTEST_CASES", 100) {
        Box::pin(compare_reports(&node, &mut rng, all[0].taken)).await;
        let sample = &all[rng.usize(..all.len())];
        Box::pin(compare_receipts(&node, &mut rng, sample)).await;
    }
}

/// Asserts that a method has the same result in both stores.
macro_rules! assert_same {
    ($node:expr, $query:expr, |$view:ident, $asked:ident| $embedded:expr, $clickhouse:expr) => {{
        let $asked = $query.clone();
        let expected = $node.usage.query_now(move |$view| $embedded).await;
        let ($view, $asked) = ($node.usage.queries(&$node.consensus, Freshness::Complete), $query.clone());
        assert_eq!($clickhouse.await, expected, "{:?}", $query);
    }};
}

/// `oldest` is the proposal time of the oldest retained receipt.
async fn compare_reports(node: &TestNode, rng: &mut Rng, oldest: WallMs) {
    let totals = random::totals(rng);
    let asked = totals.clone();
    let expected = node.usage.query_now(move |view| view.totals(&asked)).await;
    // Only the embedded store knows the hours of pruned receipts. For ClickHouse, any before the oldest may be pruned.
    let kept_from = totals.plan(&[].into(), Some(oldest)).kept_from;
    let expected = expected.map(|embedded| usage_store::Totals {
        kept_from: embedded.kept_from.map(|_earlier| oldest).or(kept_from),
        ..embedded
    });
    let queries = node.usage.queries(&node.consensus, Freshness::Complete);
    assert_eq!(queries.totals(totals.clone()).await, expected, "{totals:?}");
    let of = [Dimension::Tenant, Dimension::Key, Dimension::Tag][rng.usize(..3)];
    let filter = usage_store::UsageFilter { users: [].into(), ..random::filter(rng) };
    assert_same!(node, filter, |view, asked| view.values(of, &asked), view.values(of, asked));
}

async fn compare_receipts(node: &TestNode, rng: &mut Rng, sample: &usage_store::PositionedReceipt) {
    let search = random::search(rng, &sample.receipt);
    assert_same!(node, search, |view, asked| view.search(&asked), view.search(asked));
    let request = sample.receipt.request;
    let after = if rng.u8(..8) == 0 { 0 } else { sample.place };
    assert_same!(node, sample, |view, _asked| view.receipts_of(request, 5), view.receipts_of(request, 5));
    let limits = ExportLimits { receipts: rng.usize(1..200), bytes: rng.usize(..400_000) };
    assert_same!(
        node,
        sample,
        |view, _asked| view.export_batch(after, None, limits),
        view.export_batch(after, None, limits)
    );
    assert_same!(node, sample, |view, _asked| view.count_after(after, 900), view.count_after(after, 900));

    let cursor = usage_store::ListingCursor { at: sample.receipt.at, place: sample.place.cast_signed() };
    let query = usage_store::ReceiptQuery {
        filter: random::filter(rng),
        after: rng.bool().then_some(cursor),
        limit: 20,
    };
    let page = node.usage.queries(&node.consensus, Freshness::Complete).list(query.clone()).await.unwrap();
    let longer = usage_store::ReceiptQuery { limit: 21, ..query.clone() };
    let listing =
        node.usage.query_now(move |view| Ok((view.list(&query)?, view.list(&longer)?.receipts.len())));
    let (expected, count) = listing.await.unwrap();
    assert_eq!(page.places, expected.places);
    // The embedded store may give a cursor to an empty last page.
    assert_eq!((page.receipts, page.next), (expected.receipts, expected.next.filter(|_next| count > 20)));
}
