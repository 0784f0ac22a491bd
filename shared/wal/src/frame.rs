//! The on-disk record format: a 32-byte header, the payload, and zero padding to a multiple of 8 bytes.
//!
//! Header, little-endian: magic `PR`, kind u8, zero, payload length u32, CRC32C of the rest of the header and the
//! payload u32, CRC32C of the previous record u32, sequence number u64, synced offset u64. The previous checksum chains
//! the records, so that a stale record is never mistaken for a new one. The synced offset is how much of the segment
//! was durable before this record was written: a crash cannot cause damage below it.

pub(crate) const HEADER_LEN: usize = 32;
pub(crate) const ALIGN: usize = 8;

/// Internal marker: everything before it is synced. The next record overwrites it.
pub(crate) const KIND_SYNCED: u8 = 0xf0;
/// Internal marker: records below a sequence number, and segments below an id, are purged.
pub(crate) const KIND_PURGED: u8 = 0xf1;

const MAGIC: [u8; 2] = *b"PR";

/// A record as read from disk.
#[derive(Debug)]
pub(crate) struct RecordFrame<'a> {
    pub(crate) kind: u8,
    pub(crate) crc: u32,
    pub(crate) prev: u32,
    pub(crate) seq: u64,
    pub(crate) synced: u64,
    pub(crate) payload: &'a [u8],
}

/// The header fields that the writer supplies.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordHeader {
    pub(crate) kind: u8,
    pub(crate) prev: u32,
    pub(crate) seq: u64,
    pub(crate) synced: u64,
}

/// The on-disk size of a record with a payload of this length.
pub(crate) const fn size(payload: usize) -> usize {
    (HEADER_LEN + payload).next_multiple_of(ALIGN)
}

/// Appends a frame to `out` and returns its checksum.
pub(crate) fn put(out: &mut Vec<u8>, head: RecordHeader, payload: &[u8]) -> u32 {
    let len = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    let front = front(head.kind, len);
    let back = back(head.prev, head.seq, head.synced);
    let crc = checksum(front, back, payload);
    let end = out.len() + size(payload.len());
    out.extend_from_slice(&front);
    out.extend_from_slice(&crc.to_le_bytes());
    out.extend_from_slice(&back);
    out.extend_from_slice(payload);
    out.resize(end, 0);
    crc
}

/// Reads the frame at `at`. Returns `None` if there is no complete, intact frame.
pub(crate) fn read(segment: &[u8], at: usize) -> Option<RecordFrame<'_>> {
    let rest = segment.get(at..)?;
    let (front, rest) = rest.split_first_chunk::<8>()?;
    let (crc, rest) = rest.split_first_chunk::<4>()?;
    let (back, rest) = rest.split_first_chunk::<20>()?;
    let [m0, m1, kind, zero, l0, l1, l2, l3] = *front;
    if [m0, m1] != MAGIC || zero != 0 {
        return None;
    }
    let len = u32::from_le_bytes([l0, l1, l2, l3]);
    let payload = rest.get(..usize::try_from(len).ok()?)?;
    let crc = u32::from_le_bytes(*crc);
    if checksum(*front, *back, payload) != crc {
        return None;
    }
    let (prev, rest) = back.split_first_chunk::<4>()?;
    let (seq, synced) = rest.split_first_chunk::<8>()?;
    let synced = synced.first_chunk::<8>()?;
    Some(RecordFrame {
        kind,
        crc,
        prev: u32::from_le_bytes(*prev),
        seq: u64::from_le_bytes(*seq),
        synced: u64::from_le_bytes(*synced),
        payload,
    })
}

fn front(kind: u8, len: u32) -> [u8; 8] {
    let [m0, m1] = MAGIC;
    let [l0, l1, l2, l3] = len.to_le_bytes();
    [m0, m1, kind, 0, l0, l1, l2, l3]
}

fn back(prev: u32, seq: u64, synced: u64) -> [u8; 20] {
    let mut bytes = [0; 20];
    bytes[..4].copy_from_slice(&prev.to_le_bytes());
    bytes[4..12].copy_from_slice(&seq.to_le_bytes());
    bytes[12..].copy_from_slice(&synced.to_le_bytes());
    bytes
}

fn checksum(front: [u8; 8], back: [u8; 20], payload: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c_append(crc32c::crc32c(&front), &back), payload)
}
