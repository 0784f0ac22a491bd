//! The journal on a real disk, with as many accounts as an edge may have.

use base::{Amount, BudgetId, Incarnation, WindowId};
use edge_core::wallet::{Mark, Wallet};

use super::*;

const LIFE: Incarnation = Incarnation(1);
const ACCOUNTS: u64 = 100_000;

#[tokio::test]
async fn a_journal_of_100_000_accounts_is_rewritten_once_per_image_of_growth_and_loses_nothing() {
    let (host, dir) = (Host::real(), tempfile::tempdir().unwrap());
    let (mut journal, _empty) = Journal::open(&host, dir.path()).await.unwrap();
    let mut rewrites = 0;
    for round in 1..=3 {
        let image = image(ACCOUNTS, round);
        for records in image.chunks(image.len().div_ceil(4)) {
            let last = journal.write(records).await.unwrap();
            if journal.is_long() {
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
    assert!(Wallet::new(recovered).image() == image(ACCOUNTS, 3));
}

#[tokio::test]
async fn a_long_journal_that_was_never_rewritten_opens_and_is_rewritten() {
    let (host, dir) = (Host::real(), tempfile::tempdir().unwrap());
    let (mut journal, _empty) = Journal::open(&host, dir.path()).await.unwrap();
    let mut round = 0;
    while !journal.is_long() {
        round += 1;
        for records in image(2_000, round).chunks(700) {
            journal.write(records).await.unwrap();
        }
    }
    journal.close().await;

    let (mut journal, recovered) = Journal::open(&host, dir.path()).await.unwrap();
    let last = journal.write(&[Record::Began(LIFE)]).await.unwrap();
    assert!(journal.is_long());
    journal.rewrite(last, &Wallet::new(recovered).image()).await.unwrap();
    journal.close().await;
    let (journal, recovered) = Journal::open(&host, dir.path()).await.unwrap();
    assert!(!journal.is_long());
    assert!(Wallet::new(recovered).image() == image(2_000, round));
}

/// End users' accounts of one budget, each with a ceiling that depends on `round`.
fn image(accounts: u64, round: u64) -> Vec<Record> {
    let mark = |user: u64| {
        Record::Mark(Mark {
            incarnation: LIFE,
            budget: BudgetId(1).of_user(1 << 63 | user),
            window: WindowId(1_800_000_000_000),
            granted: Amount(9_000_000_000),
            returned: Amount::ZERO,
            ceiling: Amount(round * 1_000_000 + user),
        })
    };
    std::iter::once(Record::Began(LIFE)).chain((0..accounts).map(mark)).collect()
}
