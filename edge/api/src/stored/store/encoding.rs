//! The bytes of an entry: a line of JSON, whose first member is a checksum of all that follows it. Earlier releases
//! ignore that member, and write none.
//!
//! In a bucket, the line of an unfinished batch is followed by the tails of its two result files, after the length of the
//! first, so that one write commits both progress and results.

use std::io;

use bytes::Bytes;
use edge_stages::store::storage::Object;

use super::{StoredEntry, StoredObject};

const CHECKED_START: &str = r#"{"crc32c":"#;

pub(super) fn encode(entry: &StoredEntry, has_tails: bool) -> io::Result<Bytes> {
    let mut body = serde_json::to_vec(entry)?;
    body.push(b'\n');
    if has_tails && let Some([successes, failures]) = entry.running().map(|batch| &batch.progress.results) {
        body.extend((successes.tail.len() as u64).to_be_bytes());
        body.extend_from_slice(&successes.tail);
        body.extend_from_slice(&failures.tail);
    }
    let rest = body.get(1..).unwrap_or_default();
    Ok([start(rest).as_bytes(), rest].concat().into())
}

/// `None` if the object is damaged.
pub(super) fn decode(Object { mut body, etag }: Object) -> Option<StoredEntry> {
    let (first, rest) = body.split_at(memchr::memchr(b',', &body)? + 1);
    if first.starts_with(CHECKED_START.as_bytes()) && first != start(rest).as_bytes() {
        return None;
    }
    let line_bytes = memchr::memchr(b'\n', &body).map_or(body.len(), |at| at + 1);
    let mut entry: StoredEntry = serde_json::from_slice(&body.split_to(line_bytes)).ok()?;
    if let StoredObject::Batch(batch) = &mut entry.object
        && !body.is_empty()
    {
        let (length, tails) = body.split_first_chunk()?;
        let (first, second) = tails.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)?;
        let [successes, failures] = &mut batch.progress.results;
        successes.tail = body.slice_ref(first);
        failures.tail = body.slice_ref(second);
    }
    Some(StoredEntry { etag: Some(etag), ..entry })
}

fn start(rest: &[u8]) -> String {
    format!("{CHECKED_START}{},", crc32c::crc32c(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER: &str = r#"{"id":"file-1","owner":{"tenant":"acme","app":"app"},"created_at":1,"kept_until":2,"thing":{"file":{"filename":"a","purpose":"batch","bytes":3}}}"#;

    #[test]
    fn no_changed_bit_changes_an_entry_and_earlier_releases_read_it() {
        let read = |body: Bytes| decode(Object { body, etag: String::new() });
        let entry = read(EARLIER.into()).unwrap();
        let encoded = encode(&entry, false).unwrap();
        assert_eq!(read(encoded.clone()).unwrap().to_json(), entry.to_json());
        assert_eq!(serde_json::from_slice::<StoredEntry>(&encoded).unwrap().to_json(), entry.to_json());
        for bit in 0..encoded.len() * 8 {
            let mut damaged = encoded.to_vec();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(
                read(damaged.into()).is_none_or(|one| encode(&one, false).unwrap() == encoded),
                "bit {bit}"
            );
        }
    }
}
