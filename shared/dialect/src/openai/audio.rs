//! Bounds the duration of a call's audio: from the size of uncompressed WAV, or else from a minimum bit rate.
//!
//! A forged header cannot shorten the bound arbitrarily, because rates are capped at [`MAX_BYTES_PER_S`]. Audio that is
//! not inline has no known duration.

use base::base64;

/// The highest plausible data rate: eight channels of 32 bits at 192 kHz.
const MAX_BYTES_PER_S: u64 = 192_000 * 8 * 4;

/// Number of base64 characters searched for a header; a multiple of four.
const HEADER_BASE64_CHARS: usize = 4096;

/// Some providers bill whole seconds.
const BILLING_UNIT_MS: u64 = 1_000;

/// Format tags of integer and floating-point PCM, A-law and µ-law (RFC 2361).
const UNCOMPRESSED_FORMAT_TAGS: [u16; 4] = [1, 3, 6, 7];

/// Measurements of all audio in a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AudioInput {
    /// Number of audio parts.
    pub parts: usize,
    /// Total duration of the parts whose duration is known, each rounded up to a second.
    known_ms: u64,
    /// The number and total bytes of the parts whose duration is unknown.
    compressed: (u64, u64),
    /// Whether some audio is not inline, or is in an unknown form.
    has_unknown: bool,
    /// The duration that the call's only file states. It can be forged, so it never shortens a bound.
    stated_ms: Option<u64>,
}

impl AudioInput {
    /// Measures one audio file of size `bytes` from its first bytes, `head`.
    pub fn from_file(head: &[u8], bytes: u64) -> Self {
        let one = Self { parts: 1, ..Self::default() };
        match bytes_per_s(head) {
            Some(rate) => Self { known_ms: bytes.div_ceil(rate).saturating_mul(BILLING_UNIT_MS), ..one },
            None => Self { compressed: (1, bytes), ..one },
        }
    }

    /// Measures one audio file in base64. Any other text stands for audio of unknown duration.
    pub(crate) fn from_base64(data: &str) -> Self {
        if !is_base64(data) {
            return Self { parts: 1, has_unknown: true, ..Self::default() };
        }
        let bytes = u64::try_from(data.len()).unwrap_or(u64::MAX).saturating_mul(3).div_ceil(4);
        let head = data.get(..data.len().min(HEADER_BASE64_CHARS) / 4 * 4).unwrap_or_default();
        // Google's clients use the URL-safe alphabet.
        let head = head.replace('-', "+").replace('_', "/");
        Self::from_file(&base64::decode(head).unwrap_or_default(), bytes)
    }

    /// One recording whose duration has been measured.
    pub fn lasting(ms: u64) -> Self {
        Self { parts: 1, known_ms: ms.next_multiple_of(BILLING_UNIT_MS), ..Self::default() }
    }

    /// Adds the duration that the call's only file states.
    #[must_use]
    pub fn with_stated_seconds(self, seconds: Option<u64>) -> Self {
        Self { stated_ms: seconds.map(|seconds| seconds.saturating_mul(1_000)), ..self }
    }

    /// The audio as it is charged if its upstream reports no usage: by its stated duration, or else by its bound.
    pub fn likely(self) -> Self {
        self.stated_ms.map_or(self, |known_ms| Self { parts: 1, known_ms, ..Self::default() })
    }

    /// Returns an upper bound on the total duration, assuming at least `min_kbps` kbit/s for audio of unknown rate.
    /// `None` if there is no bound.
    pub fn max_duration_ms(&self, min_kbps: Option<u32>) -> Option<u64> {
        if self.has_unknown {
            return None;
        }
        let compressed_ms = match (self.compressed, min_kbps) {
            ((0, _bytes), _) => 0,
            ((parts, bytes), Some(min @ 1..)) => {
                let exact = bytes.saturating_mul(8).div_ceil(min.into());
                exact.saturating_add(parts.saturating_mul(BILLING_UNIT_MS))
            }
            (_some, Some(0) | None) => return None,
        };
        Some(self.known_ms.saturating_add(compressed_ms)).max(self.stated_ms)
    }

    pub(crate) const fn combine(self, other: Self) -> Self {
        let (parts, bytes) = self.compressed;
        let (more_parts, more_bytes) = other.compressed;
        Self {
            parts: self.parts.saturating_add(other.parts),
            known_ms: self.known_ms.saturating_add(other.known_ms),
            compressed: (parts.saturating_add(more_parts), bytes.saturating_add(more_bytes)),
            has_unknown: self.has_unknown || other.has_unknown,
            stated_ms: None,
        }
    }
}

fn is_base64(text: &str) -> bool {
    let known = |byte: u8| byte.is_ascii_alphanumeric() || b"+/-_=\r\n".contains(&byte);
    !text.is_empty() && text.bytes().all(known)
}

/// Returns the data rate of uncompressed WAV; `None` for other formats.
fn bytes_per_s(bytes: &[u8]) -> Option<u64> {
    let mut rest = bytes.strip_prefix(b"RIFF")?.get(4..)?.strip_prefix(b"WAVE")?;
    loop {
        let (name, after) = rest.split_first_chunk::<4>()?;
        let (size, body) = after.split_first_chunk::<4>()?;
        let size = usize::try_from(u32::from_le_bytes(*size)).ok()?;
        if name == b"fmt " {
            return rate(body.get(..size.min(body.len()))?);
        }
        // Chunks are padded to an even length.
        rest = body.get(size.checked_add(size % 2)?..)?;
    }
}

/// Returns the lowest rate that the format's fields imply, since decoders differ in which they use.
fn rate(format: &[u8]) -> Option<u64> {
    let short = |at: usize| Some(u16::from_le_bytes(*format.get(at..)?.first_chunk()?));
    let long = |at: usize| Some(u64::from(u32::from_le_bytes(*format.get(at..)?.first_chunk()?)));
    // The extensible format has its tag further on.
    let tag = short(0).filter(|tag| *tag != 0xfffe).or_else(|| short(24))?;
    if !UNCOMPRESSED_FORMAT_TAGS.contains(&tag) {
        return None;
    }
    let channels = short(2)?;
    let per_s = long(4)?;
    let declared = long(8)?;
    let block = short(12)?;
    let bits = short(14)?;
    let sample = u64::from(bits.div_ceil(8));
    let rates =
        [declared, per_s.saturating_mul(block.into()), per_s.saturating_mul(sample * u64::from(channels))];
    rates.into_iter().chain([MAX_BYTES_PER_S]).min().filter(|rate| *rate > 0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn measure_part(part: &str) -> AudioInput {
        let part = serde_json::from_str::<serde_json::Value>(part).unwrap_or_default();
        AudioInput::from_base64(part["input_audio"]["data"].as_str().unwrap_or_default())
    }

    #[test]
    fn uncompressed_wav_is_as_long_as_its_samples() {
        let second = wav(1, 1, 16_000, 16, 32_000);
        assert_eq!(
            measure_part(&part(&second)).max_duration_ms(None),
            Some(2_000),
            "a second and its header are billed as two"
        );
        let minute = wav(3, 2, 44_100, 32, 60 * 44_100 * 8);
        assert_eq!(measure_part(&part(&minute)).max_duration_ms(None), Some(61_000));
    }

    #[test]
    fn other_sound_is_bounded_by_its_bytes_alone() {
        let mp3 = [0xff, 0xfb, 0x90, 0x64].repeat(1_000);
        let adpcm = wav(2, 1, 8_000, 4, 4_000);
        for bytes in [mp3, adpcm] {
            let part = part(&bytes);
            let sounds = measure_part(&part);
            let held = (bytes.len() as u64).next_multiple_of(3);
            assert_eq!(sounds.max_duration_ms(None), None);
            assert_eq!(
                sounds.max_duration_ms(Some(8)),
                Some(held + 1_000),
                "a byte lasts a millisecond at 8 kbit/s"
            );
            let twice = sounds.combine(sounds);
            assert_eq!((twice.parts, twice.max_duration_ms(Some(8))), (2, Some(2 * held + 2_000)));
        }
        assert_eq!(AudioInput::default().max_duration_ms(None), Some(0));
    }

    #[test]
    fn what_is_elsewhere_has_no_length_and_what_makes_no_sense_that_of_its_bytes() {
        for data in [r#""id":"sound-1""#, r#""data":"https://x/y.wav""#, r#""data":"""#, r#""data":5"#] {
            let part = format!(r#"{{"type":"input_audio","input_audio":{{{data}}}}}"#);
            assert_eq!(
                (measure_part(&part).parts, measure_part(&part).max_duration_ms(Some(8))),
                (1, None),
                "{data}"
            );
        }
        let twisted = measure_part(&part(&wav(1, 0, 16_000, 16, 3_000)));
        assert_eq!(
            (twisted.max_duration_ms(None), twisted.max_duration_ms(Some(8))),
            (None, Some(3_057 + 1_000)),
            "no channel is no rate"
        );
    }

    proptest! {
        /// Whatever the header claims, the bound is never shorter than the bytes at the slowest rate that it names.
        #[test]
        fn sound_is_never_held_shorter_than_it_can_be(
            channels in 1u16..=8, rate in 1u32.., bits in proptest::sample::select(vec![8u16, 16, 24, 32]), samples in 0usize..20_000,
        ) {
            let bytes = wav(1, channels, rate, bits, samples);
            let per_s = u64::from(rate) * u64::from(channels) * u64::from(bits / 8);
            let lasts_ms = (samples as u64 * 1_000).div_ceil(per_s);
            let sounds = measure_part(&part(&bytes));
            prop_assert!(sounds.max_duration_ms(Some(1)).unwrap() >= lasts_ms);
            prop_assert!(sounds.max_duration_ms(Some(1)).unwrap() >= samples as u64 * 1_000 / MAX_BYTES_PER_S);
        }

        #[test]
        fn no_header_makes_it_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80), cut in 0usize..120) {
            let mut made = wav(1, 1, 8_000, 8, 10);
            made.splice(12.., bytes);
            let mut text = part(&made);
            assert_eq!(measure_part(&text).parts, 1);
            text.truncate(cut);
            assert_eq!(measure_part(&text).parts, 1);
        }
    }

    fn part(bytes: &[u8]) -> String {
        format!(
            r#"{{"type":"input_audio","input_audio":{{"data":"{}","format":"wav"}}}}"#,
            base64::encode(bytes)
        )
    }

    fn wav(format: u16, channels: u16, rate: u32, bits: u16, data: usize) -> Vec<u8> {
        let block = channels.wrapping_mul(bits / 8);
        let mut bytes = b"RIFF\0\0\0\0WAVELIST\x03\0\0\0abc\0fmt \x10\0\0\0".to_vec();
        bytes.extend([format, channels].map(u16::to_le_bytes).concat());
        bytes.extend([rate, rate.wrapping_mul(block.into())].map(u32::to_le_bytes).concat());
        bytes.extend([block, bits].map(u16::to_le_bytes).concat());
        bytes.extend(b"data\0\0\0\0");
        bytes.resize(bytes.len() + data, 0);
        bytes
    }
}
