//! Tests a node's usage store as fed by its log.

use base::{Amount, Incarnation, Name, NanoUsd, Tokens};
use central_core::{Command, CommandReply, Registration, StateEffect};
use mesh::{MeshEndpoint, NodeCredentials};
use tempfile::TempDir;
use usage_store::{ReceiptTotal, RevisionRange, UsageQuery};
use wire::control::Hello;
use wire::ledger::{Receipt, ReceiptBatch};

use super::*;

pub(super) const LOOPBACK: std::net::SocketAddr =
    std::net::SocketAddr::V4(std::net::SocketAddrV4::new(std::net::Ipv4Addr::LOCALHOST, 0));

pub(super) fn edge() -> Name {
    "edge".parse().unwrap()
}

pub(crate) fn receipt(n: u64) -> Receipt {
    Receipt {
        at: WallMs::from_millis(1_700_000_000_000 + n),
        tenant: format!("tenant-{}", n % 20).parse().unwrap(),
        key: format!("key-{}", n % 60).parse().unwrap(),
        model: Some("model".parse().unwrap()),
        usage: wire::ledger::Usage { input: Tokens(5), ..wire::ledger::Usage::default() },
        cost: NanoUsd(n),
        charges: vec![wire::ledger::Charge {
            budget: base::BudgetId(1),
            window: base::WindowId(0),
            amount: Amount(n),
            overrun: Amount(0),
        }],
        ..test_kit::fixtures::receipt(u128::from(n) << 80 | 1)
    }
}

fn feed(feed: &ReceiptFeed, revision: u64, receipts: std::ops::Range<u64>) {
    let list = receipts.map(|n| (edge(), receipt(n))).collect();
    let effects = [StateEffect::Receipts(Arc::new(list))];
    feed.effects(Revision(revision), WallMs::from_millis(1), &effects);
}

async fn total(usage: &UsageService) -> ReceiptTotal {
    let question = UsageQuery::default();
    let totals = usage.query_now(move |view| view.totals(&question)).await.unwrap();
    totals.groups.first().map(|group| group.total).unwrap_or_default()
}

#[tokio::test]
async fn what_was_reached_is_there_after_a_restart_and_what_was_jumped_over_is_missing() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let (usage, into, writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    feed(&into, 3, 0..10);
    usage.flush(Some(Revision(5))).await.unwrap();
    assert_eq!((usage.status().head, total(&usage).await.calls), (Revision(5), 10));
    usage.close().await;
    drop((writing, into, usage));

    let (usage, into, _writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    into.skip_to(Revision(2));
    feed(&into, 3, 0..10);
    feed(&into, 6, 10..13);
    into.skip_to(Revision(9));
    feed(&into, 11, 13..14);
    usage.flush(None).await.unwrap();
    let standing = usage.status();
    assert_eq!(standing.head, Revision(11));
    assert_eq!(standing.missing, [RevisionRange::new(Revision(6), Revision(9))]);
    assert_eq!(total(&usage).await.calls, 14);
}

#[tokio::test]
async fn a_job_that_outlasts_its_node_does_not_open_the_store() {
    let dir = tempfile::tempdir().unwrap();
    let (usage, _into, writing) = UsageService::start(&Host::real(), dir.path(), UsageRetention::default());
    drop(writing);
    usage.close().await;
    assert!(usage.handle.with(|_store| Ok(())).is_err());
    assert!(!Host::real().disk().list(dir.path()).await.unwrap().contains(&FILE.to_owned()));
}

#[tokio::test]
async fn abandoned_queries_do_not_pile_up() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let (usage, into, _writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    feed(&into, 1, 0..3);
    usage.flush(None).await.unwrap();
    let mut releases = Vec::new();
    for _ in 0..5 * MAX_READERS {
        let (release, released) = std::sync::mpsc::channel::<()>();
        let query = usage.query_now(move |_view| Ok(released.recv()));
        assert!(futures_util::FutureExt::now_or_never(query).is_none());
        releases.push(release);
    }
    let running = releases.iter().filter(|release| release.send(()).is_ok()).count();
    assert_eq!(running, MAX_READERS);
    assert_eq!(total(&usage).await.calls, 3);
}

#[tokio::test]
async fn a_failing_store_admits_nothing_and_its_queue_survives_a_snapshot_and_a_restart() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    // A directory in its place keeps the store from opening.
    host.disk().create_dir_all(&dir.path().join(FILE)).await.unwrap();
    let (usage, into, writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    feed(&into, 1, 0..10);
    feed(&into, 4, 10..15);
    assert!(matches!(usage.flush(None).await, Err(UsageError::Failing(_))));
    assert!(!into.admits());
    into.persist(Revision(3)).await.unwrap();
    usage.close().await;
    drop((writing, into, usage));

    host.disk().rename(&dir.path().join(FILE), &dir.path().join("away")).await.unwrap();
    let (usage, into, _writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    into.skip_to(Revision(3));
    feed(&into, 4, 10..15);
    feed(&into, 6, 15..17);
    usage.flush(None).await.unwrap();
    assert_eq!((usage.status().missing, usage.queued(), total(&usage).await.calls), (Vec::new(), 0, 17));
    assert!(into.admits());
    assert!(!host.disk().list(dir.path()).await.unwrap().contains(&"usage.pending".to_owned()));
}

#[tokio::test]
async fn a_store_above_its_limit_deletes_its_oldest_receipts_and_keeps_their_totals() {
    let one = SingleNode::new();
    let limit = 700_000;
    let (consensus, _usage, _writing) = one.start().await;
    let retention = UsageRetention { max_bytes: Some(limit), ..UsageRetention::default() };
    let (usage, into, _writer) = UsageService::start(&one.host, one.dir.path(), retention);
    for entry in 1..=14 {
        let effects = [StateEffect::Receipts(Arc::new((0..500).map(|n| (edge(), receipt(n))).collect()))];
        into.effects(Revision(entry), WallMs::from_millis(entry), &effects);
    }
    usage.flush(None).await.unwrap();
    assert!(usage.status().size.used > limit, "{:?}", usage.status());
    let _pruning = one.host.spawn("prune", usage.clone().prune(consensus)).abort_on_drop();
    usage.status.clone().wait_for(|status| status.size.used <= limit).await.unwrap();
    assert_eq!(
        (total(&usage).await.calls, usage.status().size.newest),
        (7_000, Some(WallMs::from_millis(14)))
    );
}

#[tokio::test]
async fn a_lost_gap_fails_only_queries_of_its_period_until_it_is_accepted() {
    let one = SingleNode::new();
    let (consensus, _usage, _writing) = one.start().await;
    let (usage, into, _writer) = UsageService::start(&one.host, one.dir.path(), UsageRetention::default());
    into.skip_to(Revision(4));
    feed(&into, 5, 0..3);
    let always = (None, None);
    let later = (Some(one.host.wall()), None);
    let ask = |period| usage.query_period(&consensus, false, period, |_view| Ok(()));
    assert_eq!((ask(always).await, ask(later).await), (Err(UsageError::Incomplete(4)), Ok(())));
    let gap = usage.awaited()[0];
    usage.send_command(|done| WriterCommand::MarkLost { gap, done }).await.unwrap();
    assert_eq!((ask(always).await, ask(later).await), (Err(UsageError::Lost(4)), Ok(())));
    let accept = central_core::events::EventCommand::AcceptGaps(gap.upto);
    consensus.propose(Command::RaiseLevel { to: 3 }).await.unwrap();
    consensus.propose(Command::Events(Box::new(accept))).await.unwrap();
    assert_eq!((ask(always).await, usage.missing_in(always), usage.missing_in(later)), (Ok(()), 4, 0));
}

#[tokio::test]
async fn damage_that_a_reader_finds_rebuilds_the_only_store_from_the_old_file() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    let credentials = NodeCredentials::load(&one.host, one.dir.path()).await.unwrap();
    let links = PeerLinks::new(MeshEndpoint::bind(&one.host, LOOPBACK, credentials).unwrap());
    bill(consensus.clone(), edge(), 3, 10).await;
    usage.flush(None).await.unwrap();
    usage.query_now(|_view| Err::<(), _>(UsageStoreError::Damaged("an index".to_owned()))).await.unwrap_err();
    let mut status = usage.status.clone();
    status.wait_for(|status| !status.gaps.is_empty()).await.unwrap();
    let _tasks = usage.tasks(&consensus, &links);
    status.wait_for(|status| status.is_salvaged).await.unwrap();
    assert_eq!((usage.status().missing, total(&usage).await.calls), (Vec::new(), 30));
}

#[tokio::test]
async fn the_leader_restores_the_order_of_receipts_that_overtake_each_other() {
    let one = SingleNode::new();
    let (consensus, _usage, _writing) = one.start().await;
    let name = edge();
    let incarnation = register(&consensus, &edge()).await;
    let send = |first: u64, end: u64| {
        consensus.propose_receipts(
            &name,
            ReceiptBatch { incarnation, first, receipts: (first..end).map(receipt).collect() },
        )
    };
    futures_util::future::try_join(send(10, 4_000), send(0, 10)).await.unwrap();
    assert_eq!(consensus.read(|state| state.ledger().next_receipt(&name, incarnation)), Some(4_000));
}

#[tokio::test]
async fn a_damaged_store_is_set_aside() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let damaged = bytes::Bytes::from(vec![7; 8_192]);
    runtime::write_atomic(host.disk().as_ref(), &dir.path().join(FILE), damaged).await.unwrap();
    let (usage, into, _writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    into.skip_to(Revision(4));
    feed(&into, 5, 0..3);
    let mut standing = usage.status.clone();
    standing.wait_for(|standing| standing.head == Revision(5)).await.unwrap();
    assert_eq!(usage.status().missing, [RevisionRange::new(Revision(0), Revision(4))]);
    assert_eq!(total(&usage).await.calls, 3);
    assert!(host.disk().list(dir.path()).await.unwrap().contains(&"usage.db.damaged".to_owned()));
}

pub(crate) struct SingleNode {
    pub(crate) host: Host,
    pub(super) dir: TempDir,
}

impl SingleNode {
    pub(crate) fn new() -> Self {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        Self { host, dir }
    }

    /// Starts a single-node cluster that feeds a store.
    pub(crate) async fn start(&self) -> (Consensus, UsageService, AbortOnDrop<()>) {
        let data = self.dir.path().join("data");
        self.host.disk().create_dir_all(&data).await.unwrap();
        let (usage, feed, writing) = UsageService::start(&self.host, &data, UsageRetention::default());
        let consensus =
            central_consensus::testing::single_member(&self.host, self.dir.path(), feed).await.unwrap();
        (consensus, usage, writing)
    }
}

pub(super) async fn register(consensus: &Consensus, edge: &Name) -> Incarnation {
    let hello = Hello {
        level: 1,
        build: "test".to_owned(),
        boot: 1,
        mesh: LOOPBACK,
        resume: None,
        last: None,
        have: None,
        progress: None,
    };
    let who = Registration { edge: edge.clone(), region: "eu".parse().unwrap(), hello, issued: None };
    match consensus.propose(Command::Register(who)).await.unwrap() {
        CommandReply::Registered(incarnation) => incarnation,
        other => panic!("{other:?}"),
    }
}

/// Simulates an edge's session that sends batches of `batch_size` receipts sequentially.
pub(super) async fn bill(consensus: Consensus, edge: Name, batches: u64, batch_size: u64) {
    let incarnation = register(&consensus, &edge).await;
    for first in (0..batches).map(|batch| batch * batch_size) {
        let receipts = (first..first + batch_size).map(receipt).collect();
        let batch = ReceiptBatch { incarnation, first, receipts };
        consensus.propose(Command::Receipts { edge: edge.clone(), batch }).await.unwrap();
    }
}

#[tokio::test]
async fn an_answer_holds_what_was_acknowledged_and_equals_the_state() {
    let one = SingleNode::new();
    let (consensus, usage, _writing) = one.start().await;
    bill(consensus.clone(), edge(), 50, 10).await;
    let question = UsageQuery::default();
    let told = usage.query(&consensus, false, move |view| view.totals(&question)).await.unwrap();
    let state = consensus.read(|state| {
        let totals = state.usage().totals();
        totals.fold((0, 0), |sum, (_who, total)| (sum.0 + total.calls, sum.1 + total.cost.0))
    });
    let total = told.groups[0].total;
    assert_eq!((total.calls, total.cost), state);
    assert_eq!(total.calls, 500);
}

#[test]
fn receipts_are_held_for_the_slowest_configured_export() {
    let now = WallMs::default().plus(100 * DAY);
    let held = |unexported, unexported_to_kafka| {
        let retention = UsageRetention { unexported, unexported_to_kafka, ..UsageRetention::default() };
        retention.held_for_export(now, (9, 4)).map(|held| (held.after, now.since(held.from)))
    };
    assert_eq!(held(None, None), None);
    assert_eq!(held(Some(7 * DAY), None), Some((9, 42 * DAY)));
    assert_eq!(held(Some(7 * DAY), Some(DAY)), Some((4, 42 * DAY)));
}

#[test]
fn an_export_of_the_mesh_holds_receipts_unless_the_nodes_file_overrides_it() {
    let kafka = serde_json::json!({"brokers": [], "topic": "t", "tls": true, "keep_untaken_days": 3});
    let integration = serde_json::from_value(serde_json::json!({"name": "kafka", "kafka": kafka})).unwrap();
    let mut catalog = wire::catalog::Catalog::default();
    catalog.integrations.insert("kafka".parse().unwrap(), integration);
    let held = |unexported_to_kafka| UsageRetention { unexported_to_kafka, ..UsageRetention::default() };
    assert_eq!(held(None).with_integrations(&catalog), held(Some(3 * DAY)));
    assert_eq!(held(Some(DAY)).with_integrations(&catalog), held(Some(DAY)));
}
