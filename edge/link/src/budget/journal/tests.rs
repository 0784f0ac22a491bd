//! The journal on a real disk, with as many accounts as an edge may have.

use base::{Amount, BudgetId, Incarnation, WindowId};
use edge_core::wallet::{AccountMark, Wallet};

use super::*;

const INCARNATION: Incarnation = Incarnation(1);
const ACCOUNTS: u64 = 100_000;

#[tokio::test]
async fn a_journal_of_100_000_accounts_is_rewritten_once_per_image_of_growth_and_loses_nothing() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let (mut journal, _empty) = Journal::open(&host, dir.path()).await.unwrap();
    let mut rewrites = 0;
    for round in 1..=3 {
        let image = image(ACCOUNTS, round);
        for records in image.chunks(image.len().div_ceil(4)) {
            let last = journal.write(records).await.unwrap();
            if journal.needs_rewrite() {
                journal.rewrite(last, &image).await.unwrap();
                rewrites += 1;
            }
        }
    }
    journal.close().await;

    assert_eq!(rewrites, 3);
    let files = host.disk().list(dir.path()).await.unwrap();
    assert!(files.len() <= 4, "old segments are removed: {files:?}");
    let (_journal, recovered) = Journal::open(&host, dir.path()).await.unwrap();
    assert!(Wallet::new(recovered).journal_snapshot() == image(ACCOUNTS, 3));
}

#[tokio::test]
async fn a_long_journal_that_was_never_rewritten_opens_and_is_rewritten() {
    let host = Host::real();
    let dir = tempfile::tempdir().unwrap();
    let (mut journal, _empty) = Journal::open(&host, dir.path()).await.unwrap();
    let mut round = 0;
    while !journal.needs_rewrite() {
        round += 1;
        for records in image(2_000, round).chunks(700) {
            journal.write(records).await.unwrap();
        }
    }
    journal.close().await;

    let (mut journal, recovered) = Journal::open(&host, dir.path()).await.unwrap();
    let last = journal.write(&[JournalRecord::Began(INCARNATION)]).await.unwrap();
    assert!(journal.needs_rewrite());
    journal.rewrite(last, &Wallet::new(recovered).journal_snapshot()).await.unwrap();
    journal.close().await;
    let (journal, recovered) = Journal::open(&host, dir.path()).await.unwrap();
    assert!(!journal.needs_rewrite());
    assert!(Wallet::new(recovered).journal_snapshot() == image(2_000, round));
}

/// End users' accounts of one budget, each with a ceiling that depends on `round`.
fn image(accounts: u64, round: u64) -> Vec<JournalRecord> {
    let mark = |user: u64| {
        JournalRecord::Mark(AccountMark {
            incarnation: INCARNATION,
            budget: BudgetId(1).of_user(1 << 63 | user),
            window: WindowId(1_800_000_000_000),
            granted: Amount(9_000_000_000),
            returned: Amount::ZERO,
            ceiling: Amount(round * 1_000_000 + user),
        })
    };
    std::iter::once(JournalRecord::Began(INCARNATION)).chain((0..accounts).map(mark)).collect()
}
