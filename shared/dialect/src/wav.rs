//! Validates the sizes in WAV files (RIFF; format tags by RFC 2361) and converts their sample format.
//!
//! Samples are rescaled, and channels are mixed down to mono or copied from mono. Only an uploaded [`Recording`]
//! is also decoded and resampled.

mod recording;
mod samples;

use std::fmt;
use std::ops::Range;

use audio::g711::Companding;
use base::base64;
use bytes::{Buf as _, BufMut as _, Bytes};
use memchr::{memchr, memmem};
use wire::catalog::schema::{SampleFormat, WavSpec};

pub use audio::extrapolated_duration_s;
pub use audio::mp3::Mp3Scanner;
pub use recording::{Recording, Transcoder, Transcoding};

/// The samples must start within this many bytes of the start of the file.
pub const MAX_HEADER_BYTES: usize = 256 * 1024;

/// Sizes from this value up mean unknown. Programs that write to a pipe use them.
const UNKNOWN_SIZE: u32 = 0x7fff_0000;

const PCM: u16 = 1;
const FLOAT: u16 = 3;
const A_LAW: u16 = 6;
const MU_LAW: u16 = 7;
const EXTENSIBLE: u16 = 0xfffe;
/// The start of a JSON string whose base64 content begins with `RIFF`.
const BASE64_RIFF_PREFIX: &[u8] = b"\"UklGR";
/// Limit on the converted samples in one body, since widening multiplies their size.
const MAX_CONVERTED_BYTES: u64 = 24 << 20;

/// Audio is rejected. Displays the problem and a command that fixes it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct BadAudioError {
    problem: String,
    wanted: Option<WavSpec>,
}

/// A conversion of a WAV file to the format that a model accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WavConversion {
    from: PcmFormat,
    to: PcmFormat,
    /// Byte range of the samples in the source file.
    pub data: Range<u64>,
}

/// The sample format, sample rate in hertz and channel count of uncompressed audio.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PcmFormat {
    sample: SampleFormat,
    rate: u32,
    channels: u16,
    /// Set for telephone audio, whose samples have 8 bits.
    companding: Option<Companding>,
}

/// Checks a file of `len` bytes from its first [`MAX_HEADER_BYTES`]. Returns `None` if it can be sent unchanged, which
/// includes any non-WAV file when no format is `wanted`. An unfinished header is always replaced.
///
/// # Errors
/// [`BadAudioError`] if the file is damaged or cannot be converted to the wanted format.
pub fn plan_conversion(
    head: &[u8],
    len: u64,
    wanted: Option<WavSpec>,
) -> Result<Option<WavConversion>, BadAudioError> {
    let bad = |problem: String| BadAudioError { problem, wanted };
    let found = if is_wav(head) { read(head, len).map_err(bad)? } else { None };
    let unfinished = found.as_ref().filter(|(_format, data)| is_unfinished(head, data));
    let own = unfinished.map(|(format, _data)| WavSpec {
        sample: if format.companding.is_some() { SampleFormat::S16 } else { format.sample },
        rate: None,
        channels: None,
    });
    let Some(spec) = wanted.or(own) else { return Ok(None) };
    let (from, data) =
        found.ok_or_else(|| bad("is not uncompressed WAV, which the model takes".to_owned()))?;
    let to = from.converted(spec).map_err(bad)?;
    if to.rate != from.rate {
        return Err(bad(format!("has {} samples a second, and the model takes {}", from.rate, to.rate)));
    }
    let conversion = WavConversion { from, to, data };
    if conversion.data_len() >= UNKNOWN_SIZE.into() {
        return Err(bad("would exceed 2 GiB in the model's format, and must be split".to_owned()));
    }
    Ok((from != to || own.is_some()).then_some(conversion))
}

/// Returns how many of the file's bytes may be audio: all of them, minus the header of a valid WAV file.
pub fn max_audio_bytes(head: &[u8], len: u64) -> u64 {
    let found = is_wav(head).then(|| read(head, len).ok().flatten()).flatten();
    found.map_or(len, |(_format, data)| len.saturating_sub(data.start))
}

impl WavConversion {
    /// Returns the size of one source frame (one sample per channel).
    pub fn frame_bytes(&self) -> usize {
        self.from.frame_bytes().into()
    }

    /// Returns the size of the converted samples in bytes.
    pub fn data_len(&self) -> u64 {
        ((self.data.end - self.data.start) / u64::from(self.from.frame_bytes()))
            .saturating_mul(self.to.frame_bytes().into())
    }

    /// Builds the header of the converted file.
    pub fn header(&self) -> Vec<u8> {
        self.to.header(self.data_len())
    }

    /// Converts complete [frames](Self::frame_bytes).
    pub fn convert(&self, frames: &[u8]) -> Vec<u8> {
        let Self { from, to, .. } = *self;
        let mut out = Vec::with_capacity(frames.len() / self.frame_bytes() * usize::from(to.frame_bytes()));
        for frame in frames.chunks_exact(self.frame_bytes()) {
            let levels = from.levels(frame);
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

impl PcmFormat {
    const fn frame_bytes(self) -> u16 {
        samples::width(self.sample).saturating_mul(self.channels)
    }

    /// The format that audio of this one has at a model that takes `wanted`.
    fn converted(self, wanted: WavSpec) -> Result<Self, String> {
        let rate = wanted.rate.unwrap_or(self.rate);
        let channels = wanted.channels.unwrap_or(self.channels);
        if channels != self.channels && channels.min(self.channels) != 1 {
            return Err(format!("has {} channels, and the model takes {channels}", self.channels));
        }
        Ok(Self { sample: wanted.sample, rate, channels, companding: None })
    }

    /// Reads samples as levels between -1 and 1.
    fn levels(self, data: &[u8]) -> impl Iterator<Item = f64> {
        data.chunks_exact(samples::width(self.sample).into()).map(move |one| {
            match self.companding.zip(one.first()) {
                Some((law, sample)) => f64::from(law.expand(*sample)) / 32_768.0,
                None => samples::read(self.sample, one),
            }
        })
    }

    /// Builds the header of a file with `data_len` bytes of samples.
    fn header(self, data_len: u64) -> Vec<u8> {
        let len = u32::try_from(data_len).unwrap_or(UNKNOWN_SIZE);
        let mut out = b"RIFF".to_vec();
        out.put_u32_le(len + 36);
        out.put_slice(b"WAVEfmt \x10\0\0\0");
        out.put_u16_le(if matches!(self.sample, SampleFormat::F32 | SampleFormat::F64) {
            FLOAT
        } else {
            PCM
        });
        out.put_u16_le(self.channels);
        out.put_u32_le(self.rate);
        out.put_u32_le(self.rate.saturating_mul(self.frame_bytes().into()));
        out.put_u16_le(self.frame_bytes());
        out.put_u16_le(samples::width(self.sample) * 8);
        out.put_slice(b"data");
        out.put_u32_le(len);
        out
    }

    /// Parses a `fmt ` chunk; `None` for compressed audio.
    fn read(chunk: &[u8]) -> Result<Option<Self>, String> {
        let mut fields = chunk.get(..16).ok_or("has a `fmt ` chunk that is too short")?;
        let tag = fields.get_u16_le();
        let channels = fields.get_u16_le();
        let rate = fields.get_u32_le();
        let _per_s = fields.get_u32_le();
        let frame = fields.get_u16_le();
        let bits = fields.get_u16_le();
        let tag = chunk
            .get(24..26)
            .filter(|_subformat| tag == EXTENSIBLE)
            .map_or(tag, |mut subformat| subformat.get_u16_le());
        if !(1..=64).contains(&channels) || rate == 0 {
            return Err(format!("claims {channels} channels at {rate} samples a second"));
        }
        let sample = match (tag, bits.div_ceil(8)) {
            (PCM | A_LAW | MU_LAW, 1) => SampleFormat::U8,
            (PCM, 2) => SampleFormat::S16,
            (PCM, 3) => SampleFormat::S24,
            (PCM, 4) => SampleFormat::S32,
            (FLOAT, 4) => SampleFormat::F32,
            (FLOAT, 8) => SampleFormat::F64,
            (PCM | FLOAT, _) => return Err(format!("claims samples of {bits} bits")),
            _compressed => return Ok(None),
        };
        let companding = match tag {
            A_LAW => Some(Companding::ALaw),
            MU_LAW => Some(Companding::MuLaw),
            _linear => None,
        };
        let format = Self { sample, rate, channels, companding };
        if frame != format.frame_bytes() {
            return Err(format!("claims blocks of {frame} bytes for {channels} channels of {bits} bits"));
        }
        Ok(Some(format))
    }
}

impl fmt::Display for BadAudioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let WavSpec { sample, rate, channels } =
            self.wanted.unwrap_or(WavSpec { sample: SampleFormat::S16, rate: None, channels: None });
        write!(f, "The recording {}. Re-encode it: ffmpeg -i INPUT", self.problem)?;
        rate.map_or(Ok(()), |rate| write!(f, " -ar {rate}"))?;
        channels.map_or(Ok(()), |channels| write!(f, " -ac {channels}"))?;
        write!(f, " -c:a {} output.wav", samples::codec(sample))
    }
}

fn is_wav(head: &[u8]) -> bool {
    head.starts_with(b"RIFF") && head.get(8..12) == Some(b"WAVE")
}

/// Whether the header claims no samples although `data` follows it. Programs that cannot seek back to write the sizes
/// leave it so, and many decoders would read no audio.
fn is_unfinished(head: &[u8], data: &Range<u64>) -> bool {
    let header = usize::try_from(data.start).ok().and_then(|start| head.get(..start));
    header.is_some_and(|header| header.ends_with(&[0; 4]))
}

/// Returns the format and byte range of uncompressed samples.
fn read(head: &[u8], len: u64) -> Result<Option<(PcmFormat, Range<u64>)>, String> {
    let end_of =
        |start: usize, size: u32| if size >= UNKNOWN_SIZE { len } else { start as u64 + u64::from(size) };
    let riff_size = chunk(head, 0).map_or(0, |(_riff, size)| size);
    let end = end_of(8, riff_size);
    // Some writers count a last byte of padding that they do not write.
    if end > len.saturating_add(1) {
        return Err(format!("has {len} bytes, and its RIFF header claims {end}"));
    }
    let mut at = 12;
    let mut format = None;
    while let Some((name, size)) = chunk(head, at) {
        let start = at + 8;
        if name == b"data" {
            let has_no_sizes = size == 0 && (riff_size >= UNKNOWN_SIZE || end <= start as u64);
            let (data_end, end) = if has_no_sizes { (len, len) } else { (end_of(start, size), end) };
            let data = start as u64..data_end;
            if start as u64 == len && data.is_empty() {
                return Err("has no samples".to_owned());
            }
            if data.is_empty() || data.end > end.min(len) {
                return Err(format!(
                    "has room for {} bytes of samples, and its `data` chunk claims {size}",
                    end.min(len).saturating_sub(data.start)
                ));
            }
            let format: Option<PcmFormat> = format.ok_or("has no `fmt ` chunk before its samples")?;
            return Ok(format.map(|format| (format, data)));
        }
        let after = start.saturating_add(size as usize);
        if name == b"fmt "
            && format.replace(PcmFormat::read(head.get(start..after).unwrap_or_default())?).is_some()
        {
            return Err("has two `fmt ` chunks".to_owned());
        }
        at = after.saturating_add(after % 2);
    }
    Err(format!("has no `data` chunk within its first {} KiB", MAX_HEADER_BYTES / 1024))
}

fn chunk(head: &[u8], at: usize) -> Option<(&[u8; 4], u32)> {
    let (name, rest) = head.get(at..)?.split_first_chunk()?;
    Some((name, u32::from_le_bytes(*rest.first_chunk()?)))
}

/// Tags that programs append without a chunk header: ID3 version 1 and 2, and APE.
const BARE_TAGS: [&[u8]; 3] = [b"TAG", b"ID3", b"APETAGEX"];

/// The bytes of a file of `len` bytes that follow its samples and their padding; empty unless it is valid uncompressed WAV.
/// If the `data` size is too small, the remaining samples are there, and a server would drop them without notice.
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

/// Checks each WAV file in `json` and converts it to the `wanted` format. All other bytes are preserved.
///
/// Every API carries audio as a base64 JSON string, so it is found without knowing the API.
///
/// # Errors
/// [`BadAudioError`] for a bad file, or if a format is wanted and fewer than `recordings` files are WAV.
pub fn convert_inline_audio(
    json: &Bytes,
    recordings: usize,
    wanted: Option<WavSpec>,
) -> Result<Bytes, BadAudioError> {
    let mut out = Vec::new();
    let mut copied = 0;
    let mut found = 0;
    let mut remaining = MAX_CONVERTED_BYTES;
    for start in memmem::find_iter(json, BASE64_RIFF_PREFIX) {
        let Some((end, file)) = decode_wav_string(json, start) else { continue };
        found += 1;
        let trailer = usize::try_from(trailer_range(&file, file.len() as u64).start).ok();
        let trailer = trailer.and_then(|start| file.get(start..)).unwrap_or_default();
        check_trailer(trailer, trailer.len() as u64, wanted)?;
        let Some(conversion) = plan_conversion(&file, file.len() as u64, wanted)? else { continue };
        remaining = remaining.checked_sub(conversion.data_len()).ok_or_else(|| BadAudioError {
            problem: "is too long to be converted within a conversation".to_owned(),
            wanted,
        })?;
        let [from, to] =
            [conversion.data.start, conversion.data.end].map(|at| usize::try_from(at).unwrap_or_default());
        let converted =
            [conversion.header(), conversion.convert(file.get(from..to).unwrap_or_default())].concat();
        out.extend_from_slice(json.get(copied..=start).unwrap_or_default());
        out.extend_from_slice(base64::encode(converted).as_bytes());
        copied = end;
    }
    if found < recordings {
        plan_conversion(&[], 0, wanted)?;
    }
    Ok(if copied == 0 {
        json.clone()
    } else {
        [&out, json.get(copied..).unwrap_or_default()].concat().into()
    })
}

/// Decodes the WAV file in the string that opens at `start`. Returns the offset of the closing quote, and the file.
fn decode_wav_string(json: &[u8], start: usize) -> Option<(usize, Vec<u8>)> {
    let end = start + 1 + memchr(b'"', json.get(start + 1..)?)?;
    let text: String = serde_json::from_slice(json.get(start..=end)?).ok()?;
    Some((end, base64::decode(text.replace(['\r', '\n'], "")).ok().filter(|file| is_wav(file))?))
}
