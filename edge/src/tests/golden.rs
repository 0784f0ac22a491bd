//! Journal and spool records that releases wrote decode, and encode to the same bytes.

use edge_link::budget::spool::SpoolEntry;
use serde::Serialize;
use serde::de::DeserializeOwned;
use test_kit::golden::from_hex;
use wire::codec;

#[test]
fn released_journal_records_keep_their_bytes() {
    check::<edge_core::wallet::JournalRecord>(include_str!("../../../tests/compat/level-1/journal.hex"));
    check::<edge_core::wallet::JournalRecord>(include_str!("../../../tests/compat/level-2/journal.hex"));
    check::<edge_core::wallet::JournalRecord>(include_str!("../../../tests/compat/level-3/journal.hex"));
    check::<edge_core::wallet::JournalRecord>(include_str!("../../../tests/compat/level-4/journal.hex"));
}

#[test]
fn released_spool_records_keep_their_bytes() {
    check::<SpoolEntry>(include_str!("../../../tests/compat/level-1/spool.hex"));
    check::<SpoolEntry>(include_str!("../../../tests/compat/level-2/spool.hex"));
    // From level 3 on, the spool writes at the level in force, also where a lower one would do.
    check_spool(3, include_str!("../../../tests/compat/level-3/spool.hex"));
    check_spool(4, include_str!("../../../tests/compat/level-4/spool.hex"));
}

fn check_spool(level: u16, lines: &str) {
    for bytes in records(lines) {
        let mut encoded = Vec::new();
        codec::append(&mut encoded, &codec::decode::<SpoolEntry>(&bytes).unwrap(), level..=level).unwrap();
        assert_eq!(encoded, bytes);
    }
}

fn check<T: Serialize + DeserializeOwned>(lines: &str) {
    assert!(codec::can_carry_level::<T>());
    for bytes in records(lines) {
        assert_eq!(codec::encode(&codec::decode::<T>(&bytes).unwrap()).unwrap(), bytes);
    }
}

fn records(lines: &str) -> impl Iterator<Item = Vec<u8>> {
    assert!(!lines.is_empty());
    lines.lines().map(|line| from_hex(line.strip_prefix("1 ").unwrap()))
}
