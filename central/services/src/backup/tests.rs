//! Tests the file format and the restore on a real disk.

#![expect(clippy::disallowed_methods, reason = "these tests prepare and inspect real files")]

use std::fs;
use std::sync::Arc;

use base::{NanoUsd, NodeId, RequestId, Role};
use central_core::ReplicatedState;
use runtime::Host;
use usage_store::{BackfillPage, EntryReceipts, RevisionRange, StoreLocation, UsageQuery, UsageStore};
use wire::codec;
use wire::control::NodeAddr;
use wire::ledger::{Receipt, ReceiptKind};

use super::format::{APPLIED, END, MANIFEST, RecordWriter, STATE, USAGE};
use super::*;

#[tokio::test]
async fn every_truncation_and_altered_byte_is_refused() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let whole = file(1, &[page(0, 9)]);
    let summary = check(&host, dir.path(), &whole).await.unwrap().summary;
    assert_eq!((summary.receipts, summary.missing_entries, summary.bytes), (1, 0, whole.len() as u64));
    for at in 0..whole.len() {
        let cut = check(&host, dir.path(), &whole[..at]).await;
        assert!(matches!(cut, Err(BackupError::Truncated(_))), "cut at {at}: {cut:?}");
        let mut altered = whole.clone();
        altered[at] ^= 0x10;
        assert!(check(&host, dir.path(), &altered).await.is_err(), "byte {at}");
    }
    let longer = check(&host, dir.path(), &[whole.as_slice(), b"\n"].concat()).await;
    assert!(matches!(longer, Err(BackupError::Damaged { .. })), "{longer:?}");
    assert!(matches!(check(&host, dir.path(), b"\x1f\x8b\x08").await, Err(BackupError::NotABackup)));
}

#[tokio::test]
async fn newer_formats_are_named_and_gaps_are_counted() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let mut format = file(1, &[]);
    format[16] = 2;
    for (bytes, what) in [(format, "backup format 2"), (file(99, &[]), "format level 99")] {
        let error = check(&host, dir.path(), &bytes).await.unwrap_err();
        assert!(matches!(&error, BackupError::Newer(found) if found == what), "{error:?}");
    }
    let summary = check(&host, dir.path(), &file(1, &[page(0, 3), page(5, 8)])).await.unwrap().summary;
    assert_eq!((summary.receipts, summary.missing_entries), (2, 3));
}

#[tokio::test]
async fn a_restore_keeps_the_former_data_and_never_touches_a_running_node() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let bytes = file(1, &[page(0, 4), page(4, 9)]);
    let target = target(&data);
    let run = async || {
        let backup = check(&host, dir.path(), &bytes).await.unwrap();
        Box::pin(restore(&host, backup, &target, &mut |_done, _size| {})).await
    };

    let first = run().await.unwrap();
    assert_eq!((first.replaced, first.level, first.member), (None, 2, NodeId(4)));
    assert!(has_data(&host, &data).await && !is_interrupted(&host, &data).await);
    let store = UsageStore::open(&StoreLocation::File(data.join("usage.db"))).unwrap();
    assert_eq!((store.head(), store.missing()), (Revision(10), &[][..]));
    assert_eq!(store.view().count_after(0, 9).unwrap(), 2);
    drop(store);
    assert_eq!(fs::read_to_string(data.join(APPLIED_FILE)).unwrap(), r#"["key k"]"#);

    let snapshot = fs::read(data.join("state.snapshot")).unwrap();
    let running = host.disk().lock(&data.join("log/lock")).await.unwrap();
    assert!(matches!(run().await, Err(BackupError::InUse(_))));
    drop(running);
    let aside = run().await.unwrap().replaced.unwrap();
    assert_eq!(fs::read(aside.join("state.snapshot")).unwrap(), snapshot);
    assert!(has_data(&host, &aside).await);
}

/// The frozen file is of a mesh that release 0.1.0 filled from `catalog.yaml`, and holds only formats of level 1.
#[tokio::test]
async fn the_frozen_backup_restores_with_its_keys_credentials_ledger_and_usage() {
    const SPENT: u64 = 3_855_000;
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let frozen = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat/level-1");
    let backup =
        Box::pin(verify(&host, &frozen.join("portolan.backup"), &mut |_done, _size| {})).await.unwrap();
    assert_eq!((backup.summary.manifest.level, &backup.summary.seal_keys[..]), (1, &[1][..]));
    backup.check_seal_keys(&host, &frozen.join("backup-seal.keys")).await.unwrap();
    let catalog = backup.state.catalog();
    assert_eq!(["acme", "leaked"].map(|key| catalog.keys[key].revoked), [false, true]);
    let account = backup.state.ledger().current_row(catalog.budgets["acme"].id).unwrap();
    assert_eq!((account.spent.0, account.balanced), (SPENT, true));

    let report = Box::pin(restore(&host, backup, &target(dir.path()), &mut |_done, _size| {})).await.unwrap();
    assert_eq!((report.epoch, report.level, report.era > Era(0)), (Epoch(4), 2, true));
    let store = UsageStore::open(&StoreLocation::File(dir.path().join("usage.db"))).unwrap();
    let totals = store.view().totals(&UsageQuery::default()).unwrap();
    assert_eq!((totals.groups[0].total.calls, totals.groups[0].total.cost), (9, SPENT));
}

fn target(data: &Path) -> RestoreTarget {
    let name = "c".parse().unwrap();
    let region = "eu".parse().unwrap();
    let mesh = ([127, 0, 0, 1], 7).into();
    let node = NodeAddr { name, role: Role::Central, region, mesh };
    RestoreTarget::new(data.to_owned(), NodeId(4), node)
}

async fn check(host: &Host, dir: &Path, bytes: &[u8]) -> Result<VerifiedBackup, BackupError> {
    let path = dir.join("backup");
    fs::write(&path, bytes).unwrap();
    Box::pin(verify(host, &path, &mut |_done, _size| {})).await
}

/// A backup of an empty state at log index 9.
fn file(level: u16, pages: &[BackfillPage]) -> Vec<u8> {
    let manifest = BackupManifest {
        mesh: "mesh".parse().unwrap(),
        node: "c".parse().unwrap(),
        build: "test".to_owned(),
        created: WallMs::from_millis(5),
        level,
        era: Era(0),
        revision: Revision(9),
        epoch: Epoch(0),
        confirmed: true,
        operator: None,
    };
    let (mut writer, header) = RecordWriter::new();
    let mut pieces = vec![header];
    pieces.extend(writer.record(MANIFEST, serde_json::to_vec(&manifest).unwrap()));
    pieces.extend(writer.record(STATE, codec::encode_state(&ReplicatedState::default()).unwrap()));
    pieces.extend(writer.record(APPLIED, br#"["key k"]"#.to_vec()));
    for page in pages {
        pieces.extend(writer.record(USAGE, codec::encode_state(page).unwrap()));
    }
    pieces.extend(writer.record(END, Vec::new()));
    pieces.concat()
}

/// A page whose last entry has one receipt.
fn page(after: u64, upto: u64) -> BackfillPage {
    let taken = WallMs::from_millis(upto);
    let blank = Receipt::blank(ReceiptKind::Call, RequestId(upto.into()), taken, "eu".parse().unwrap());
    let receipts = Arc::new(vec![("edge".parse().unwrap(), Receipt { cost: NanoUsd(7), ..blank })]);
    let batches = vec![EntryReceipts { revision: Revision(upto), taken, receipts }];
    BackfillPage::Receipts { span: RevisionRange::new(Revision(after), Revision(upto)), batches }
}
