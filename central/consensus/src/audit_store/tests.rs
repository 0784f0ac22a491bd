//! Tests the audit store on a real disk.

use super::*;

fn entries(range: Range<u64>, text: &str) -> Vec<AuditEntry> {
    range.map(|seq| AuditEntry::parse(&format!(r#"{{"seq":{seq},"note":"{text}"}}"#)).unwrap()).collect()
}

async fn all(store: &AuditStore, size: u64) -> Vec<AuditEntry> {
    let mut found = Vec::new();
    for number in store.kept_chunks(size) {
        found.extend(store.read(number, size).await.unwrap());
    }
    found
}

async fn reopen(host: &Host, store: AuditStore, data: &Path) -> AuditStore {
    store.flush().await.unwrap();
    AuditStore::open(host, data).await.unwrap()
}

#[tokio::test]
async fn a_gap_outlasts_a_restart_and_is_filled_without_replacing_anything() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let store = AuditStore::open(&host, dir.path()).await.unwrap();
    store.insert(entries(0..300, "a"));
    store.insert(entries(600..610, "a"));
    let store = reopen(&host, store, dir.path()).await;
    assert_eq!((store.gaps(610), store.missing(612)), (vec![(1, 212), (2, 88)], 302));

    store.fill(entries(0..300, "other"));
    store.fill(entries(300..600, "a"));
    let store = reopen(&host, store, dir.path()).await;
    assert_eq!((store.missing(610), all(&store, 610).await), (0, entries(0..610, "a")));
    let names = host.disk().list(&dir.path().join(DIR)).await.unwrap();
    assert_eq!(names, ["0000000000.jsonl", "0000000001.jsonl", "0000000002.partial"]);
}

#[tokio::test]
async fn expired_records_keep_their_hashes_and_a_replayed_log_does_not_bring_them_back() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let written = entries(0..300, "a");
    let store = AuditStore::open(&host, dir.path()).await.unwrap();
    store.insert(written.clone());
    store.expire(260).await.unwrap();
    store.insert(written.clone());
    let found = all(&reopen(&host, store, dir.path()).await, 300).await;
    assert!(found.iter().map(AuditEntry::hash).eq(written.iter().map(AuditEntry::hash)));
    assert!(found.iter().all(|entry| entry.is_expired() == (entry.seq < 260)));
}

#[tokio::test]
async fn records_that_the_raft_log_contradicts_are_set_aside() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let store = AuditStore::open(&host, dir.path()).await.unwrap();
    store.insert(entries(0..2, "old"));
    let store = reopen(&host, store, dir.path()).await;
    store.insert(entries(0..2, "new"));
    assert_eq!(all(&reopen(&host, store, dir.path()).await, 2).await, entries(0..2, "new"));
    let names = host.disk().list(&dir.path().join(DIR)).await.unwrap();
    let aside = host.disk().read(&dir.path().join(DIR).join(&names[1])).await.unwrap();
    assert_eq!(decode(0, &aside).into_values().collect::<Vec<_>>(), entries(0..2, "old"));
}

#[tokio::test]
async fn the_size_is_known_after_a_restart_and_decides_which_files_fit() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let text = "a".repeat(178);
    let store = AuditStore::open(&host, dir.path()).await.unwrap();
    // Each line takes 201 bytes.
    store.insert(entries(1_024..1_546, &text));
    let store = reopen(&host, store, dir.path()).await;
    store.measure().await.unwrap();
    assert_eq!(store.stored_bytes(), 522 * 201);
    let fitting = [522 * 201, 522 * 201 - 1, 266 * 201 - 1, 1].map(|limit| store.first_fitting(limit, 1_030));
    assert_eq!(fitting, [1_030, 1_280, 1_536, 1_536]);

    store.expire(1_280).await.unwrap();
    assert_eq!((store.stored_bytes(), store.first_fitting(266 * 201, 1_280)), (256 * 87 + 266 * 201, 1_280));
}

/// The root of a log whose oldest hashes may be pruned.
fn root(entries: &[AuditEntry]) -> [u8; 32] {
    let mut tree = entries[0].pruned_tree().cloned().unwrap_or_default();
    for entry in entries {
        tree.push(entry.hash());
    }
    tree.root()
}

#[tokio::test]
async fn pruning_deletes_old_hashes_and_keeps_the_root_also_for_a_member_that_fetches_the_rest() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let written = entries(0..1_100, "a");
    let mut store = AuditStore::open(&host, dir.path()).await.unwrap();
    store.insert(written.clone());
    for before in [300, 800] {
        store.expire(1_050).await.unwrap();
        store.prune(before).await.unwrap();
        store = reopen(&host, store, dir.path()).await;
        assert_eq!((store.missing(1_100), root(&all(&store, 1_100).await)), (0, root(&written)));
    }
    store.read(2, 1_100).await.unwrap_err();
    // A replayed log brings nothing back for good.
    store.insert(written.clone());
    store.flush().await.unwrap();
    store.prune(800).await.unwrap();
    let names = host.disk().list(&dir.path().join(DIR)).await.unwrap();
    assert_eq!(names, ["0000000003.first", "0000000004.partial"]);

    let other = tempfile::tempdir().unwrap();
    let member = AuditStore::open(&host, other.path()).await.unwrap();
    member.insert(entries(700..1_100, "a"));
    member.flush().await.unwrap();
    member.prune(800).await.unwrap_err();
    member.fill(store.read(store.first_chunk(), 1_100).await.unwrap());
    member.flush().await.unwrap();
    assert_eq!((member.missing(1_100), root(&all(&member, 1_100).await)), (0, root(&written)));
}
