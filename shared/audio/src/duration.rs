//! Reads the duration of a compressed recording without decoding it.

use crate::container::{self, integer};
use crate::mp3;

/// The duration in whole seconds, rounded up, of MPEG audio, AAC, FLAC, Ogg, WAV, MP4, Matroska or an MPEG program stream.
/// `None` for other formats, and for a file that is damaged or does not state it.
pub fn duration_s(file: &[u8]) -> Option<u64> {
    let untagged = file.get(nanomp3::id3v2_len(file)..)?;
    let seconds = match untagged {
        [b'f', b'L', b'a', b'C', blocks @ ..] => flac(blocks),
        [b'O', b'g', b'g', b'S', ..] => ogg(untagged),
        [b'R', b'I', b'F', b'F', ..] => wav(untagged),
        [0, 0, 1, 0xba, ..] => program_stream(untagged),
        _other => container::duration_s(untagged).or_else(|| mp3::frames_duration_s(file)),
    };
    seconds.filter(|seconds| *seconds > 0)
}

/// As [`duration_s`], from the `start` of a file of `size` bytes. The duration goes on growing as it does over the second
/// half of `start`, which is not at all if a header states it.
pub fn extrapolated_duration_s(start: &[u8], size: u64) -> Option<u64> {
    let seconds = duration_s(start)?;
    let unread = size.saturating_sub(start.len() as u64);
    if unread == 0 {
        return Some(seconds);
    }
    let (first_half, second_half) = start.split_at(start.len() / 2);
    let growth = seconds.saturating_sub(duration_s(first_half)?);
    Some(seconds.saturating_add(growth.saturating_mul(unread) / second_half.len() as u64))
}

/// Reads the stream information of RFC 9639, unless the frames have room for far more samples than it states.
fn flac(mut rest: &[u8]) -> Option<u64> {
    let info = integer(rest.get(14..22)?);
    let rate = Some(info >> 44).filter(|rate| *rate > 0)?;
    let bits_per_sample = (((info >> 41) & 7) + 1) * (((info >> 36) & 31) + 1);
    let seconds = (info & 0xf_ffff_ffff).div_ceil(rate);
    loop {
        let header = integer(rest.split_off(..4)?);
        rest.split_off(..usize::try_from(header & 0xff_ffff).ok()?)?;
        if header >> 31 == 1 {
            // Twice the size of uncompressed samples.
            return (rest.len() as u64 <= seconds * rate * bits_per_sample / 4).then_some(seconds);
        }
    }
}

/// One logical stream of an Ogg file.
#[derive(Default)]
struct OggStream {
    /// Samples per second; 0 if the codec is unknown.
    rate: u64,
    is_opus: bool,
    /// The samples of Opus that a decoder drops at the start.
    skipped: u64,
    /// The highest position that a page states, in samples.
    position: u64,
    /// The samples that the packets of Opus have, whatever the pages state.
    counted: u64,
}

impl OggStream {
    fn of(first_packet: &[u8]) -> Option<Self> {
        let (rate, skipped) = match first_packet.get(..5)? {
            b"OpusH" => (48_000, little_endian(first_packet.get(10..12)?)),
            b"\x01vorb" => (little_endian(first_packet.get(12..16)?), 0),
            b"\x7fFLAC" => (integer(first_packet.get(27..30)?) >> 4, 0),
            _unknown => return None,
        };
        Some(Self { rate, skipped, is_opus: first_packet.starts_with(b"Opus"), ..Self::default() })
    }

    fn milliseconds(&self) -> u64 {
        // The last packet is padded, to at most 120 ms.
        let samples = self.position.max(self.counted.saturating_sub(5_760)).saturating_sub(self.skipped);
        samples.saturating_mul(1_000).checked_div(self.rate).unwrap_or(0)
    }
}

/// Walks the pages of RFC 3533, and adds up the streams of a chained file. The last page may be cut short.
fn ogg(mut rest: &[u8]) -> Option<u64> {
    let mut earlier_ms = 0_u64;
    let mut stream = OggStream::default();
    while let Some([b'O', b'g', b'g', b'S', _version, flags, fields @ .., segments]) = rest.split_off(..27) {
        let Some(sizes) = rest.split_off(..usize::from(*segments)) else { break };
        if flags & 2 != 0 {
            earlier_ms = earlier_ms.saturating_add(stream.milliseconds());
            stream = OggStream::of(rest)?;
        }
        // A page on which no packet ends has the position -1.
        let position = i64::from_le_bytes(*fields.first_chunk()?);
        stream.position = stream.position.max(position.try_into().unwrap_or(0));
        let mut starts_packet = flags & 1 == 0;
        for size in sizes {
            let segment = rest.split_off(..usize::from(*size).min(rest.len()))?;
            if starts_packet && stream.is_opus && !segment.starts_with(b"Opus") {
                stream.counted += opus_samples(segment);
            }
            starts_packet = *size < u8::MAX;
        }
    }
    // Only a tag may follow the pages.
    (rest.len() <= 128).then(|| earlier_ms.saturating_add(stream.milliseconds()).div_ceil(1_000))
}

/// The samples of a packet at 48 kHz, by section 3.1 of RFC 6716.
fn opus_samples(packet: &[u8]) -> u64 {
    let Some((toc, rest)) = packet.split_first() else { return 0 };
    let per_frame = match toc >> 3 {
        silk @ 0..12 => 960 * u64::from(silk % 4) + if silk % 4 == 0 { 480 } else { 0 },
        hybrid @ 12..16 => 480 << (hybrid % 2),
        celt => 120 << (celt % 4),
    };
    let frames = match toc & 3 {
        0 => 1,
        1 | 2 => 2,
        _counted => rest.first().map_or(0, |count| count & 63),
    };
    per_frame * u64::from(frames)
}

/// The size of compressed WAV at the data rate that its first chunk states.
fn wav(file: &[u8]) -> Option<u64> {
    let format = file.get(8..)?.strip_prefix(b"WAVEfmt ")?;
    // No compressed sample takes more than a byte.
    let samples_per_s = little_endian(format.get(6..8)?) * little_endian(format.get(8..12)?);
    let bytes_per_s = little_endian(format.get(12..16)?).min(samples_per_s);
    (bytes_per_s > 0).then(|| (file.len() as u64).div_ceil(bytes_per_s))
}

/// The span of the clock references in the pack headers of ISO/IEC 11172-1 and 13818-1.
fn program_stream(mut rest: &[u8]) -> Option<u64> {
    let mut first = u64::MAX;
    let mut last = 0;
    while let Some([0, 0, 1, id]) = rest.split_off(..4) {
        let Some(head) = rest.first_chunk::<10>() else { break };
        let bits = integer(head.get(..5)?);
        let (reference, len) = match id {
            0xba if head[0] >> 6 == 1 => (Some(bits >> 2), 10 + usize::from(head[9] & 7)),
            0xba => (Some(bits), 8),
            0xb9 => (None, 0),
            _packet => (None, 2 + usize::try_from(bits >> 24).ok()?),
        };
        if let Some(bits) = reference {
            // A marker bit follows each of the three parts of this 90 kHz clock.
            let ticks = ((bits >> 33) & 7) << 30 | ((bits >> 17) & 0x7fff) << 15 | ((bits >> 1) & 0x7fff);
            first = first.min(ticks);
            last = last.max(ticks);
        }
        rest = rest.get(len..).unwrap_or_default();
    }
    (rest.len() < 10).then_some(last.checked_sub(first)?.div_ceil(90_000))
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rfold(0, |value, byte| (value << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests;
