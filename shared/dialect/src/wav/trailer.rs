//! Checks what follows the samples of a WAV file. If the `data` size is too small, the remaining samples are there, and
//! a server would drop them without notice.

use std::ops::Range;

use wire::catalog::schema::WavSpec;

use super::{BadAudioError, chunk, is_wav, read};

/// Tags that programs append without a chunk header: ID3 version 1 and 2, and APE.
const BARE_TAGS: [&[u8]; 3] = [b"TAG", b"ID3", b"APETAGEX"];

/// The bytes of a file of `len` bytes that follow its samples and their padding; empty unless it is valid uncompressed
/// WAV.
pub fn trailer_range(head: &[u8], len: u64) -> Range<u64> {
    let data = is_wav(head).then(|| read(head, len).ok().flatten()).flatten();
    data.map_or(len, |(_format, data)| data.end.next_multiple_of(2).min(len))..len
}

/// Checks that a trailer of `len` bytes consists of chunks, as far as its `prefix` shows.
///
/// # Errors
/// [`BadAudioError`] if it does not and the model wants a format.
pub fn check_trailer(prefix: &[u8], len: u64, wanted: Option<WavSpec>) -> Result<(), BadAudioError> {
    let mut at = 0;
    // One byte may remain where a writer's padding differs.
    while wanted.is_some() && (at as u64).saturating_add(1) < len {
        let rest = prefix.get(at..).unwrap_or_default();
        let is_unseen = rest.len() < 8 && (prefix.len() as u64) < len;
        if is_unseen || BARE_TAGS.iter().any(|tag| rest.starts_with(tag)) {
            break;
        }
        let named =
            chunk(rest, 0).filter(|(name, _size)| name.iter().all(|byte| (b' '..=b'~').contains(byte)));
        let end = named.map(|(_name, size)| at.saturating_add(8).saturating_add(size as usize));
        let Some(end) = end.filter(|end| *end as u64 <= len) else {
            let problem = format!("has {} bytes after the end that its `data` chunk claims", len - at as u64);
            return Err(BadAudioError { problem, wanted });
        };
        at = end.saturating_add(end % 2);
    }
    Ok(())
}
