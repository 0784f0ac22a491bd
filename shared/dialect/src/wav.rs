//! WAV files (RIFF; format tags by RFC 2361): whether their sizes are true, and their samples in another format.
//!
//! Samples are rescaled, and channels mixed to one or copied from one. The rate is never changed: that takes a filter, and is
//! left to the command that the error gives.

mod inline;
mod samples;

use std::fmt;
use std::ops::Range;

use bytes::{Buf as _, BufMut as _};
use wire::catalog::schema::{Sample, Wav};

pub use inline::conform_inline;

/// The first bytes of a file, within which its samples must begin.
pub const HEAD: usize = 256 * 1024;

/// Programs that write to a pipe cannot know a size, and write one from here on.
const UNKNOWN: u32 = 0x7fff_0000;

const PCM: u16 = 1;
const FLOAT: u16 = 3;
const EXTENSIBLE: u16 = 0xfffe;

/// A recording that is not sent on. It shows as what is wrong and the command that mends it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct BadAudio {
    what: String,
    wanted: Option<Wav>,
}

/// How a recording becomes what a model takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conversion {
    from: Format,
    to: Format,
    /// Where its samples are, in bytes.
    pub data: Range<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Format {
    sample: Sample,
    rate: u32,
    channels: u16,
}

/// Checks a file of `len` bytes by its first [`HEAD`]. `None`: it goes on as it is, as does any that is no WAV where nothing is
/// `wanted`.
///
/// # Errors
/// [`BadAudio`] when it is damaged, or cannot be made what is wanted.
pub fn conform(head: &[u8], len: u64, wanted: Option<Wav>) -> Result<Option<Conversion>, BadAudio> {
    let bad = |what: String| BadAudio { what, wanted };
    let found = if is_wav(head) { read(head, len).map_err(bad)? } else { None };
    let Some(Wav { sample, rate, channels }) = wanted else { return Ok(None) };
    let (from, data) =
        found.ok_or_else(|| bad("is not uncompressed WAV, which the model takes".to_owned()))?;
    let to = Format { sample, rate: rate.unwrap_or(from.rate), channels: channels.unwrap_or(from.channels) };
    if to.rate != from.rate {
        return Err(bad(format!("has {} samples a second, and the model takes {}", from.rate, to.rate)));
    }
    if to.channels != from.channels && to.channels.min(from.channels) != 1 {
        return Err(bad(format!("has {} channels, and the model takes {}", from.channels, to.channels)));
    }
    let conversion = Conversion { from, to, data };
    if conversion.data_len() >= UNKNOWN.into() {
        return Err(bad("would exceed 2 GiB in the model's format, and must be split".to_owned()));
    }
    Ok((from != to).then_some(conversion))
}

/// How many bytes of such a file may be sound: all but those before the samples of an undamaged WAV.
#[must_use]
pub fn sound_len(head: &[u8], len: u64) -> u64 {
    let found = is_wav(head).then(|| read(head, len).ok().flatten()).flatten();
    found.map_or(len, |(_format, data)| len.saturating_sub(data.start))
}

impl Conversion {
    /// Bytes of one sample of all channels, before the conversion.
    #[must_use]
    pub fn frame(&self) -> usize {
        self.from.frame().into()
    }

    /// Bytes of all samples after it.
    #[must_use]
    pub fn data_len(&self) -> u64 {
        ((self.data.end - self.data.start) / u64::from(self.from.frame()))
            .saturating_mul(self.to.frame().into())
    }

    /// What stands before them.
    #[must_use]
    pub fn header(&self) -> Vec<u8> {
        let (to, len) = (self.to, u32::try_from(self.data_len()).unwrap_or(UNKNOWN));
        let mut out = b"RIFF".to_vec();
        out.put_u32_le(len + 36);
        out.put_slice(b"WAVEfmt \x10\0\0\0");
        out.put_u16_le(if matches!(to.sample, Sample::F32 | Sample::F64) { FLOAT } else { PCM });
        out.put_u16_le(to.channels);
        out.put_u32_le(to.rate);
        out.put_u32_le(to.rate.saturating_mul(to.frame().into()));
        out.put_u16_le(to.frame());
        out.put_u16_le(samples::width(to.sample) * 8);
        out.put_slice(b"data");
        out.put_u32_le(len);
        out
    }

    /// Converts whole [frames](Self::frame).
    #[must_use]
    pub fn convert(&self, frames: &[u8]) -> Vec<u8> {
        let Self { from, to, .. } = *self;
        let mut out = Vec::with_capacity(frames.len() / self.frame() * usize::from(to.frame()));
        for frame in frames.chunks_exact(self.frame()) {
            let levels = frame
                .chunks_exact(samples::width(from.sample).into())
                .map(|one| samples::read(from.sample, one));
            if from.channels == to.channels {
                levels.for_each(|level| samples::write(to.sample, level, &mut out));
            } else {
                let mixed = levels.sum::<f64>() / f64::from(from.channels);
                (0..to.channels).for_each(|_channel| samples::write(to.sample, mixed, &mut out));
            }
        }
        out
    }
}

impl Format {
    const fn frame(self) -> u16 {
        samples::width(self.sample).saturating_mul(self.channels)
    }

    /// Reads a `fmt ` chunk; `None` for compressed sound.
    fn read(chunk: &[u8]) -> Result<Option<Self>, String> {
        let mut fields = chunk.get(..16).ok_or("has a `fmt ` chunk that is too short")?;
        let (tag, channels, rate) = (fields.get_u16_le(), fields.get_u16_le(), fields.get_u32_le());
        let (_per_s, frame, bits) = (fields.get_u32_le(), fields.get_u16_le(), fields.get_u16_le());
        let tag = chunk
            .get(24..26)
            .filter(|_subformat| tag == EXTENSIBLE)
            .map_or(tag, |mut subformat| subformat.get_u16_le());
        if !(1..=64).contains(&channels) || rate == 0 {
            return Err(format!("claims {channels} channels at {rate} samples a second"));
        }
        let sample = match (tag, bits.div_ceil(8)) {
            (PCM, 1) => Sample::U8,
            (PCM, 2) => Sample::S16,
            (PCM, 3) => Sample::S24,
            (PCM, 4) => Sample::S32,
            (FLOAT, 4) => Sample::F32,
            (FLOAT, 8) => Sample::F64,
            (PCM | FLOAT, _) => return Err(format!("claims samples of {bits} bits")),
            _compressed => return Ok(None),
        };
        let format = Self { sample, rate, channels };
        if frame != format.frame() {
            return Err(format!("claims blocks of {frame} bytes for {channels} channels of {bits} bits"));
        }
        Ok(Some(format))
    }
}

impl fmt::Display for BadAudio {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Wav { sample, rate, channels } =
            self.wanted.unwrap_or(Wav { sample: Sample::S16, rate: None, channels: None });
        write!(f, "The recording {}. Encode it anew: ffmpeg -i INPUT", self.what)?;
        rate.map_or(Ok(()), |rate| write!(f, " -ar {rate}"))?;
        channels.map_or(Ok(()), |channels| write!(f, " -ac {channels}"))?;
        write!(f, " -c:a {} output.wav", samples::codec(sample))
    }
}

fn is_wav(head: &[u8]) -> bool {
    head.starts_with(b"RIFF") && head.get(8..12) == Some(b"WAVE")
}

/// The format and the place of uncompressed samples.
fn read(head: &[u8], len: u64) -> Result<Option<(Format, Range<u64>)>, String> {
    let end_of = |start: usize, size: u32| if size >= UNKNOWN { len } else { start as u64 + u64::from(size) };
    let end = chunk(head, 0).map_or(0, |(_riff, size)| end_of(8, size));
    // Some writers count a last byte of padding that they do not write.
    if end > len.saturating_add(1) {
        return Err(format!("has {len} bytes, and its RIFF header claims {end}"));
    }
    let (mut at, mut format) = (12, None);
    while let Some((name, size)) = chunk(head, at) {
        let start = at + 8;
        if name == b"data" {
            let data = start as u64..end_of(start, size);
            if data.is_empty() || data.end > end.min(len) {
                return Err(format!(
                    "has room for {} bytes of samples, and its `data` chunk claims {size}",
                    end.min(len).saturating_sub(data.start)
                ));
            }
            let format: Option<Format> = format.ok_or("has no `fmt ` chunk before its samples")?;
            return Ok(format.map(|format| (format, data)));
        }
        let after = start.saturating_add(size as usize);
        if name == b"fmt "
            && format.replace(Format::read(head.get(start..after).unwrap_or_default())?).is_some()
        {
            return Err("has two `fmt ` chunks".to_owned());
        }
        at = after.saturating_add(after % 2);
    }
    Err(format!("has no `data` chunk within its first {} KiB", HEAD / 1024))
}

fn chunk(head: &[u8], at: usize) -> Option<(&[u8; 4], u32)> {
    let (name, rest) = head.get(at..)?.split_first_chunk()?;
    Some((name, u32::from_le_bytes(*rest.first_chunk()?)))
}
