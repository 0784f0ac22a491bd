//! Runs openraft's storage suite against the log and the state machine, and tests reopening the log repeatedly.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base::{NodeId, Revision, Role};
use bytes::Bytes;
use central_core::ReplicatedState;
use futures_util::FutureExt as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::{
    IOFlushed, RaftLogReader as _, RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _,
};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt as _;
use openraft::vote::RaftLeaderId as _;
use openraft::{AsyncRuntime as _, RaftTypeConfig, StorageError};
use proptest::prelude::*;
use runtime::Host;
use tempfile::TempDir;
use tokio::sync::{mpsc, watch};
use wire::control::NodeAddr;

use super::raft_runtime::HostRuntime;
use super::snapshot;
use super::state_machine::{ApplyOutputs, CentralStateMachine};
use super::store::{LogStore, LogStoreError};
use super::types::{LogEntry, LogId, MemberAddr, SnapshotMeta, StoredMembership, Types, Vote};
use crate::receipt_feed::ReceiptFeed;

impl Default for MemberAddr {
    fn default() -> Self {
        Self(NodeAddr {
            name: "nobody".parse().unwrap(),
            role: Role::Central,
            region: "nowhere".parse().unwrap(),
            mesh: "127.0.0.1:1".parse().unwrap(),
        })
    }
}

struct FreshStoreBuilder;

impl StoreBuilder<Types, LogStore, CentralStateMachine, TempDir> for FreshStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStore, CentralStateMachine), StorageError<Types>> {
        let dir = tempfile::tempdir().unwrap();
        // Unoptimized, the suite has the futures of all its cases in one stack frame.
        let store = Box::pin(open_log(&dir.path().join("log"), Revision(0))).await.unwrap();
        let machine = Box::pin(open_machine(dir.path())).await;
        Ok((dir, store, machine))
    }
}

async fn open_machine(dir: &Path) -> CentralStateMachine {
    let host = Host::real();
    let (events, mut read) = mpsc::channel(1_024);
    drop(host.spawn("events", async move { while read.recv().await.is_some() {} }));
    let (applied, _) = watch::channel(Revision(0));
    let outlets = ApplyOutputs { events, applied, feed: ReceiptFeed::default() };
    CentralStateMachine::open(host, dir, ReplicatedState::default(), outlets).await.unwrap()
}

/// A snapshot of the empty state that ends at the entry `index`.
fn snapshot_at(index: u64) -> (SnapshotMeta, Bytes) {
    let meta =
        SnapshotMeta { last_log_id: Some(log_id(1, index)), last_membership: StoredMembership::default() };
    let bytes = snapshot::encode(&meta, &ReplicatedState::default()).unwrap();
    (meta, bytes)
}

/// The last entry that a restarted node finds in its snapshot.
async fn saved_index(dir: &Path) -> Option<u64> {
    let (last, _membership) = open_machine(dir).await.applied_state().await.unwrap();
    last.map(|last| last.index)
}

#[tokio::test]
async fn a_snapshot_that_is_built_late_does_not_replace_the_leaders_newer_one() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open_machine(dir.path()).await;
    let mut builder = machine.get_snapshot_builder().await;
    let (meta, bytes) = snapshot_at(7);
    machine.install_snapshot(&meta, bytes).await.unwrap();
    builder.build_snapshot().await.unwrap();
    drop((machine, builder));
    assert_eq!(saved_index(dir.path()).await, Some(7));
}

#[tokio::test]
async fn the_leaders_snapshot_is_installed_while_another_is_built() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = open_machine(dir.path()).await;
    for index in 1..=20 {
        let mut builder = machine.get_snapshot_builder().await;
        let (meta, bytes) = snapshot_at(index);
        let (built, installed) =
            futures_util::future::join(builder.build_snapshot(), machine.install_snapshot(&meta, bytes))
                .await;
        built.unwrap();
        installed.unwrap();
        assert_eq!(machine.get_current_snapshot().await.unwrap().unwrap().meta, meta);
    }
}

#[test]
fn the_log_and_the_state_machine_keep_openrafts_contract() {
    HostRuntime::new(1)
        .block_on(async { Host::real().scope(Suite::test_all(FreshStoreBuilder)).await })
        .unwrap();
}

/// The expected contents of the log.
#[derive(Debug, Default)]
struct ExpectedLog {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<LogId>,
}

#[derive(Clone, Debug)]
enum LogOperation {
    Append(u64),
    /// Retains this many eighths of the log.
    Truncate(usize),
    /// Purges this many eighths of the log.
    Purge(usize),
    Vote,
    Reopen,
}

impl ExpectedLog {
    fn next(&self) -> u64 {
        self.entries.last().or(self.purged.as_ref()).map_or(0, |last| last.index + 1)
    }

    async fn step(&mut self, term: u64, step: &LogOperation, mut store: LogStore, dir: &Path) -> LogStore {
        match step {
            LogOperation::Append(count) => {
                let ids: Vec<_> =
                    (self.next()..self.next() + count).map(|index| log_id(term, index)).collect();
                let (done, appended) = Types::oneshot();
                let entries = ids.iter().copied().map(large_entry);
                store.append(entries, IOFlushed::signal(done)).await.unwrap();
                appended.await.unwrap().unwrap();
                self.entries.extend(ids);
            }
            LogOperation::Truncate(part) => {
                self.entries.truncate(self.entries.len() * part / 8);
                store.truncate_after(self.entries.last().copied().or(self.purged)).await.unwrap();
            }
            LogOperation::Purge(part) => {
                let given_up: Vec<_> = self.entries.drain(..self.entries.len() * part / 8).collect();
                if let Some(last) = given_up.last() {
                    store.purge(*last).await.unwrap();
                    self.purged = Some(*last);
                }
            }
            LogOperation::Vote => {
                self.vote = Some(Vote::new(term, 1));
                store.save_vote(&Vote::new(term, 1)).await.unwrap();
            }
            LogOperation::Reopen => {
                drop(store);
                store = reopen(dir).await;
            }
        }
        store
    }

    async fn check(&self, store: &mut LogStore) {
        let state = store.get_log_state().await.unwrap();
        assert_eq!(state.last_purged_log_id, self.purged);
        assert_eq!(state.last_log_id, self.entries.last().copied().or(self.purged));
        let found = store.try_get_log_entries(..).await.unwrap();
        let expected: Vec<_> = self.entries.iter().copied().map(large_entry).collect();
        assert_eq!(found, expected);
        let middle = &expected[expected.len() / 3..];
        if let Some(first) = middle.first() {
            let page = store.limited_get_log_entries(first.log_id.index, self.next()).await.unwrap();
            assert_eq!(page, middle[..middle.len().min(1024 * 1024 / ENTRY_BYTES)]);
        }
        assert_eq!(store.read_vote().await.unwrap(), self.vote);
    }
}

fn log_id(term: u64, index: u64) -> LogId {
    let leader = <Types as RaftTypeConfig>::LeaderId::new(term, 1);
    LogId::new(leader.to_committed(), index)
}

const ENTRY_BYTES: usize = 40_000;

/// An entry whose contents depend on its id.
fn large_entry(id: LogId) -> LogEntry {
    let contents = format!("{id}{}", " ".repeat(ENTRY_BYTES))[..ENTRY_BYTES].to_owned();
    let encoded = wire::codec::encode(&Bytes::from(contents)).unwrap();
    LogEntry::new_normal(id, wire::codec::decode(&encoded).unwrap())
}

/// A log of the entries 0 to 19, of which those up to `applied` are applied, and the path of its segment.
async fn filled_log(dir: &Path, applied: u64) -> (LogStore, PathBuf) {
    let store = open_log(dir, Revision(applied)).await.unwrap();
    let store = ExpectedLog::default().step(1, &LogOperation::Append(20), store, dir).await;
    (store, dir.join("0000000000000001.wal"))
}

#[tokio::test]
async fn only_old_entries_that_are_applied_leave_memory() {
    for (applied, first_cached) in [(4, 5), (19, 14)] {
        let dir = tempfile::tempdir().unwrap();
        let (mut store, segment) = filled_log(dir.path(), applied).await;
        Host::real().disk().remove(&segment).await.unwrap();
        let cached = store.try_get_log_entries(first_cached..).await.unwrap();
        assert_eq!(cached.len() as u64, 20 - first_cached);
        let error = store.try_get_log_entries(first_cached - 1..).await.unwrap_err();
        assert!(error.to_string().starts_with("the Raft log is not readable: cannot read"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_cannot_be_opened_is_retried_for_a_limited_time() {
    let dir = tempfile::tempdir().unwrap();
    let (mut store, segment) = filled_log(dir.path(), 19).await;
    let mut purger = store.clone();
    let aside = dir.path().join("aside");
    let host = Host::real();
    let pause = || host.sleep(Duration::from_secs(30));
    host.disk().rename(&segment, &aside).await.unwrap();
    std::os::unix::fs::symlink(&segment, &segment).unwrap();
    store.limited_get_log_entries(0, 20).await.unwrap_err();

    let purge = pause().then(|()| purger.purge(log_id(1, 13)).map(Result::unwrap));
    let (read, ()) = tokio::join!(store.limited_get_log_entries(0, 20), purge);
    assert_eq!(read.unwrap(), [], "the entry 14 does not follow the start");

    let (done, appended) = Types::oneshot();
    store.append([large_entry(log_id(1, 20))], IOFlushed::signal(done)).await.unwrap();
    appended.await.unwrap().unwrap();
    let repair = pause().then(|()| host.disk().rename(&aside, &segment).map(Result::unwrap));
    let (read, ()) = tokio::join!(store.limited_get_log_entries(14, 15), repair);
    assert_eq!(read.unwrap(), [large_entry(log_id(1, 14))]);
}

async fn open_log(dir: &Path, applied: Revision) -> Result<LogStore, LogStoreError> {
    LogStore::open(&Host::real(), dir, NodeId(1), None, watch::channel(applied).1).await
}

/// Opens the log once the previous instance has released it. All its entries may leave the cache.
async fn reopen(dir: &Path) -> LogStore {
    loop {
        match open_log(dir, Revision(u64::MAX)).await {
            Ok(store) => return store,
            Err(locked) if locked.to_string().contains("another process") => tokio::task::yield_now().await,
            Err(other) => panic!("{other}"),
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<LogOperation>> {
    let step = prop_oneof![
        4 => (1u64..20).prop_map(LogOperation::Append),
        2 => (0usize..9).prop_map(LogOperation::Truncate),
        2 => (0usize..9).prop_map(LogOperation::Purge),
        1 => Just(LogOperation::Vote),
        2 => Just(LogOperation::Reopen),
    ];
    prop::collection::vec(step, 1..20)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn a_log_opened_again_holds_what_it_held(steps in steps()) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        runtime.block_on(async {
            let dir = tempfile::tempdir().unwrap();
            let mut model = ExpectedLog::default();
            let mut store = reopen(dir.path()).await;
            for (term, step) in (1..).zip(&steps) {
                store = model.step(term, step, store, dir.path()).await;
                model.check(&mut store).await;
            }
            drop(store);
            model.check(&mut reopen(dir.path()).await).await;
        });
    }
}
