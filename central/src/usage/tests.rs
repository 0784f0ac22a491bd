//! Tests a node's usage store as fed by its log.

use base::{Amount, Incarnation, Name, NanoUsd, NodeId, Role, Tokens};
use central_core::{Command, CommandReply, Registration, StateEffect};
use mesh::{MeshEndpoint, NodeCredentials, NodeIdentity, pki};
use tempfile::TempDir;
use usage_store::{ReceiptTotal, RevisionRange, UsageQuery};
use wire::control::{Hello, NodeAddr};
use wire::ledger::{Receipt, ReceiptBatch};

use super::*;
use crate::consensus::ConsensusOptions;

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

async fn feed(feed: &ReceiptFeed, revision: u64, receipts: std::ops::Range<u64>) {
    let list = receipts.map(|n| (edge(), receipt(n))).collect();
    let effects = [StateEffect::Receipts(Arc::new(list))];
    feed.effects(Revision(revision), WallMs::from_millis(1), &effects).await;
}

async fn total(usage: &UsageService) -> ReceiptTotal {
    let question = UsageQuery { limit: 1, ..UsageQuery::default() };
    let totals = usage.query_now(move |view| view.totals(&question)).await.unwrap();
    totals.groups.first().map(|group| group.total).unwrap_or_default()
}

#[tokio::test]
async fn what_was_reached_is_there_after_a_restart_and_what_was_jumped_over_is_missing() {
    let (host, dir) = (Host::real(), tempfile::tempdir().unwrap());
    let (usage, into, writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    feed(&into, 3, 0..10).await;
    usage.flush(Some(Revision(5))).await.unwrap();
    assert_eq!((usage.status().head, total(&usage).await.calls), (Revision(5), 10));
    drop((writing, into, usage));

    let (usage, into, _writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    into.skip_to(Revision(2));
    feed(&into, 3, 0..10).await;
    feed(&into, 6, 10..13).await;
    into.skip_to(Revision(9));
    feed(&into, 11, 13..14).await;
    usage.flush(None).await.unwrap();
    let standing = usage.status();
    assert_eq!(standing.head, Revision(11));
    assert_eq!(standing.missing, [RevisionRange::new(Revision(6), Revision(9))]);
    assert_eq!(total(&usage).await.calls, 14);
}

#[tokio::test]
async fn applying_waits_for_a_store_that_works_and_passes_one_that_does_not() {
    let (host, dir) = (Host::real(), tempfile::tempdir().unwrap());
    let away = dir.path().join("away");
    let (usage, into, _writing) = UsageService::start(&host, &away, UsageRetention::default());
    let mut standing = usage.status.clone();
    standing.wait_for(|standing| standing.failing.is_some()).await.unwrap();
    feed(&into, 1, 0..MAX_QUEUED_RECEIPTS as u64).await;
    assert_eq!(usage.queued(), MAX_QUEUED_RECEIPTS);
    assert!(matches!(usage.flush(None).await, Err(UsageError::Failing(_))));
    feed(&into, 2, 0..5).await;
    into.flush(Revision(2)).await;

    host.disk().create_dir_all(&away).await.unwrap();
    standing.wait_for(|standing| standing.failing.is_none()).await.unwrap();
    feed(&into, 3, 0..7).await;
    usage.flush(None).await.unwrap();
    assert_eq!(usage.status().missing, [RevisionRange::new(Revision(0), Revision(2))]);
    assert_eq!((usage.queued(), total(&usage).await.calls), (0, 7));
}

#[tokio::test]
async fn a_damaged_store_is_set_aside() {
    let (host, dir) = (Host::real(), tempfile::tempdir().unwrap());
    let damaged = bytes::Bytes::from(vec![7; 8_192]);
    runtime::write_atomic(host.disk().as_ref(), &dir.path().join(FILE), damaged).await.unwrap();
    let (usage, into, _writing) = UsageService::start(&host, dir.path(), UsageRetention::default());
    into.skip_to(Revision(4));
    feed(&into, 5, 0..3).await;
    let mut standing = usage.status.clone();
    standing.wait_for(|standing| standing.head == Revision(5)).await.unwrap();
    assert_eq!(usage.status().missing, [RevisionRange::new(Revision(0), Revision(4))]);
    assert_eq!(total(&usage).await.calls, 3);
    assert!(host.disk().list(dir.path()).await.unwrap().contains(&"usage.db.damaged".to_owned()));
}

pub(crate) struct SingleNode {
    pub(super) host: Host,
    pub(super) dir: TempDir,
}

impl SingleNode {
    pub(crate) async fn new() -> Self {
        let (host, dir) = (Host::real(), tempfile::tempdir().unwrap());
        let day = Duration::from_secs(24 * 3_600);
        let authority = pki::create_authority(&host, &"test".parse().unwrap(), day).unwrap();
        let who: NodeIdentity = "portolan://test/central/eu/c1".parse().unwrap();
        let issued = pki::issue(&host, &authority, &who, day).unwrap();
        let files =
            [("node.pem", issued.certificate), ("node.key", issued.key), ("ca.pem", authority.certificate)];
        for (file, text) in files {
            let path = dir.path().join(file);
            runtime::write_atomic(host.disk().as_ref(), &path, text.into()).await.unwrap();
        }
        Self { host, dir }
    }

    /// Starts a single-node cluster that feeds a store.
    pub(crate) async fn start(&self) -> (Consensus, UsageService, AbortOnDrop<()>) {
        let data = self.dir.path().join("data");
        self.host.disk().create_dir_all(&data).await.unwrap();
        let credentials = NodeCredentials::load(&self.host, self.dir.path()).await.unwrap();
        let endpoint = MeshEndpoint::bind(&self.host, LOOPBACK, credentials).unwrap();
        let (usage, feed, writing) = UsageService::start(&self.host, &data, UsageRetention::default());
        let addr = NodeAddr {
            name: "c1".parse().unwrap(),
            role: Role::Central,
            region: "eu".parse().unwrap(),
            mesh: endpoint.local_addr().unwrap(),
        };
        let options = ConsensusOptions {
            id: NodeId(1),
            dir: data,
            round_trip: Duration::from_millis(10),
            initial_members: [(NodeId(1), addr)].into(),
            request_timeout: Duration::from_secs(10),
            feed,
        };
        let (consensus, mut events) =
            Box::pin(Consensus::start(&self.host, options, &endpoint, ReplicatedState::default()))
                .await
                .unwrap();
        drop(self.host.spawn("events", async move { while events.recv().await.is_some() {} }));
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
        progress: base::Since(None),
    };
    let who = Registration { edge: edge.clone(), region: "eu".parse().unwrap(), hello, issued: None.into() };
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
    let one = SingleNode::new().await;
    let (consensus, usage, _writing) = one.start().await;
    bill(consensus.clone(), edge(), 50, 10).await;
    let question = UsageQuery { limit: 1, ..UsageQuery::default() };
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
