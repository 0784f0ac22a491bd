//! The snapshot format, on disk and between nodes: a header, then sections, each with its own checksum.
//!
//! Little-endian: magic `PSNP`, format u16, number of sections u16; then per section its id u16, zero u16, CRC32C of
//! the payload u32, length u64, payload. A section with an unknown id is skipped unless the id's top bit is set.

mod file;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use central_core::ReplicatedState;
use wire::codec;

use crate::types::SnapshotMeta;

pub(crate) use file::SnapshotFile;

const MAGIC: [u8; 4] = *b"PSNP";
const FORMAT: u16 = 1;
const HEADER_LEN: usize = 8;
const SECTION_HEADER_LEN: usize = 16;
const MUST_UNDERSTAND: u16 = 0x8000;
const META: u16 = 0x8001;
const STATE: u16 = 0x8002;
/// A snapshot up to this size, in bytes, is written whenever openraft requests one.
const SMALL_SNAPSHOT_BYTES: usize = 4 * 1024 * 1024;
/// A larger snapshot is replaced once the log since then reaches its size divided by this. This also bounds the log in
/// memory.
const LOG_FRACTION: usize = 4;
/// Bytes per entry in addition to its payload.
const ENTRY_OVERHEAD: usize = 256;

/// A snapshot cannot be encoded or decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SnapshotFormatError {
    #[error("the snapshot is truncated")]
    Truncated,
    #[error("not a snapshot of format {FORMAT}")]
    Format,
    #[error("section {0:#06x} of the snapshot is damaged")]
    Damaged(u16),
    #[error("section {0:#06x} of the snapshot is unknown; a newer build wrote it")]
    Unknown(u16),
    #[error("section {0:#06x} of the snapshot is missing")]
    Missing(u16),
    #[error(transparent)]
    Codec(#[from] codec::CodecError),
}

/// Encodes a snapshot.
pub(crate) fn encode(meta: &SnapshotMeta, state: &ReplicatedState) -> Result<Bytes, SnapshotFormatError> {
    let sections = [(META, codec::encode(meta)?), (STATE, codec::encode_state(state)?)];
    let length: usize = sections.iter().map(|(_, payload)| SECTION_HEADER_LEN + payload.len()).sum();
    let mut out = BytesMut::with_capacity(HEADER_LEN + length);
    out.put_slice(&MAGIC);
    out.put_u16_le(FORMAT);
    out.put_u16_le(u16::try_from(sections.len()).unwrap_or(u16::MAX));
    for (id, payload) in sections {
        out.put_u16_le(id);
        out.put_u16_le(0);
        out.put_u32_le(crc32c::crc32c(&payload));
        out.put_u64_le(payload.len() as u64);
        out.put_slice(&payload);
    }
    Ok(out.freeze())
}

/// Decodes a snapshot's metadata.
pub(crate) fn meta(bytes: &Bytes) -> Result<SnapshotMeta, SnapshotFormatError> {
    Ok(codec::decode(&section(bytes.clone(), META)?)?)
}

/// Verifies the checksums of a whole snapshot and decodes its metadata.
pub(crate) fn checked_meta(bytes: &Bytes) -> Result<SnapshotMeta, SnapshotFormatError> {
    drop(section(bytes.clone(), STATE)?);
    meta(bytes)
}

/// Decodes a snapshot.
pub(crate) fn decode(bytes: &Bytes) -> Result<(SnapshotMeta, ReplicatedState), SnapshotFormatError> {
    Ok((meta(bytes)?, codec::decode_state(&section(bytes.clone(), STATE)?)?))
}

/// Returns the payload of section `wanted`, verifying every section.
fn section(mut bytes: Bytes, wanted: u16) -> Result<Bytes, SnapshotFormatError> {
    if bytes.len() < HEADER_LEN {
        return Err(SnapshotFormatError::Truncated);
    }
    if bytes.split_to(MAGIC.len()) != MAGIC.as_slice() || bytes.get_u16_le() != FORMAT {
        return Err(SnapshotFormatError::Format);
    }
    let mut found = None;
    for _ in 0..bytes.get_u16_le() {
        if bytes.len() < SECTION_HEADER_LEN {
            return Err(SnapshotFormatError::Truncated);
        }
        let id = bytes.get_u16_le();
        let _zero = bytes.get_u16_le();
        let crc = bytes.get_u32_le();
        let length = usize::try_from(bytes.get_u64_le()).unwrap_or(usize::MAX);
        if bytes.len() < length {
            return Err(SnapshotFormatError::Truncated);
        }
        let payload = bytes.split_to(length);
        if crc32c::crc32c(&payload) != crc {
            return Err(SnapshotFormatError::Damaged(id));
        }
        match id {
            this if this == wanted => found = Some(payload),
            META | STATE => {}
            unknown if unknown & MUST_UNDERSTAND != 0 => return Err(SnapshotFormatError::Unknown(unknown)),
            _skipped => {}
        }
    }
    found.ok_or(SnapshotFormatError::Missing(wanted))
}

/// The size of the last snapshot and of the log applied since, in bytes. openraft requests a snapshot after a fixed number
/// of entries, which under load would rewrite tens of megabytes every few seconds, on the disk that the log syncs to.
#[derive(Debug, Default)]
pub(crate) struct SnapshotPacing {
    snapshot: usize,
    log: usize,
}

impl SnapshotPacing {
    /// Counts an entry with a payload of `bytes`.
    pub(crate) const fn applied(&mut self, bytes: usize) {
        self.log = self.log.saturating_add(bytes).saturating_add(ENTRY_OVERHEAD);
    }

    /// Records that a snapshot of `bytes` was written or read.
    pub(crate) const fn saved(&mut self, bytes: usize) {
        *self = Self { snapshot: bytes, log: 0 };
    }

    /// Whether another snapshot is worth its cost.
    pub(crate) const fn is_due(&self) -> bool {
        self.snapshot <= SMALL_SNAPSHOT_BYTES || self.log >= self.snapshot / LOG_FRACTION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_reads_back_and_any_damage_shows() {
        let meta = SnapshotMeta::default();
        let state = ReplicatedState::default();
        let whole = encode(&meta, &state).unwrap();
        assert_eq!(decode(&whole).unwrap(), (meta, state));
        for at in 0..whole.len() {
            let mut damaged = whole.to_vec();
            damaged[at] ^= 1;
            let read = decode(&Bytes::from(damaged));
            assert!(read.is_err() || is_reserved(&whole, at), "byte {at}");
        }
        assert_eq!(decode(&whole.slice(..whole.len() - 1)), Err(SnapshotFormatError::Truncated));
    }

    #[test]
    fn a_mutated_snapshot_or_state_is_refused_or_reads_back() {
        let meta = SnapshotMeta::default();
        let state = ReplicatedState::default();
        fuzzing::check(&[encode(&meta, &state).unwrap()], |bytes| {
            let Ok(read) = decode(&Bytes::copy_from_slice(bytes)) else { return };
            assert_eq!((&read.0, &read.1), (&meta, &state));
        });
        // A sender can compute the checksum of any payload.
        fuzzing::check(&[codec::encode_state(&state).unwrap()], |bytes| {
            let Ok(read) = codec::decode::<ReplicatedState>(bytes) else { return };
            assert!(decode(&encode(&meta, &read).unwrap()).is_ok());
        });
    }

    /// The two zero bytes after each section's id are reserved.
    fn is_reserved(whole: &Bytes, at: usize) -> bool {
        let first = HEADER_LEN;
        let second = first + SECTION_HEADER_LEN + codec::encode(&SnapshotMeta::default()).unwrap().len();
        whole.len() > second && [first, second].iter().any(|start| (start + 2..start + 4).contains(&at))
    }

    #[test]
    fn a_large_snapshot_waits_for_a_log_in_proportion_and_a_small_one_does_not() {
        let mut pacing = SnapshotPacing::default();
        pacing.saved(SMALL_SNAPSHOT_BYTES);
        assert!(pacing.is_due());
        pacing.saved(8 * SMALL_SNAPSHOT_BYTES);
        pacing.applied(SMALL_SNAPSHOT_BYTES);
        assert!(!pacing.is_due());
        pacing.applied(SMALL_SNAPSHOT_BYTES);
        assert!(pacing.is_due());
        pacing.saved(8 * SMALL_SNAPSHOT_BYTES);
        assert!(!pacing.is_due());
    }
}
