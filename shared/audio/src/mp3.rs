//! Measures and decodes MP3 (MPEG-1, 2 and 2.5, layer III) in two passes. The first reads only frame headers, so a
//! file is validated and priced at little cost. The second yields exactly the samples that the first has counted.

mod frames;
#[cfg(test)]
mod tests;

use std::fmt;

use nanomp3::{Decoder, MAX_SAMPLES_PER_FRAME, VbrTag};

use frames::{FrameHeader, FrameSplitter};

/// Samples by which every decoder delays its output. The LAME tag leaves them out.
const DECODER_DELAY: u64 = 529;

/// Bytes outside frames and tags that any file may have, such as a partial frame at each end of a recorded stream.
/// A further hundredth of the file's size is allowed.
const JUNK_BYTES: u64 = 3 * 1024;

/// The reason why a file is not usable MP3. Each message continues "The recording …".
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mp3Error {
    /// It has no samples.
    #[error("has neither a RIFF WAVE header nor MP3 audio")]
    NoAudio,
    /// Too much of it is neither frames nor tags.
    #[error("is damaged MP3: the data near byte {0} is neither audio nor a tag")]
    Damaged(u64),
    /// It ends before the length that its header declares.
    #[error("is truncated MP3: it has {found} frames, and its header claims {declared}")]
    Truncated {
        /// Audio frames in the file.
        found: u64,
        /// Audio frames according to the Xing header.
        declared: u64,
    },
    /// Its frames have different sample rates.
    #[error("is MP3 whose sample rate changes from {0} to {1} Hz")]
    RateChanged(u32, u32),
}

/// The format and length of an MP3 file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mp3Info {
    /// Sample rate in Hz.
    pub rate: u32,
    /// Channels of the first frame: 1 or 2.
    pub channels: u16,
    /// Samples per channel, without the encoder's delay and padding.
    pub samples: u64,
    /// Samples per channel that precede those, including the frame that holds a Xing header.
    leading: u64,
    /// The bytes of the file that are in frames, and not in tags or damaged.
    pub frame_bytes: u64,
}

/// Whether a file that starts with `head` is meant to be MP3.
pub fn is_mp3(head: &[u8]) -> bool {
    FrameHeader::of_mp3(head).is_some() || nanomp3::detect(head)
}

/// The seconds, rounded up, of the frames of MPEG audio or AAC. `None` if much of the file is neither frame nor tag.
pub(crate) fn frames_duration_s(file: &[u8]) -> Option<u64> {
    let len = file.len() as u64;
    let mut splitter = FrameSplitter::new(len, FrameHeader::of_any_codec);
    let mut nanoseconds = 0;
    for chunk in file.chunks(1 << 16) {
        splitter.push(chunk);
        while let Some((header, _frame)) = splitter.pop() {
            nanoseconds += header.samples as u64 * 1_000_000_000 / u64::from(header.rate);
        }
        splitter.junk().is_none_or(|(_at, bytes)| bytes <= JUNK_BYTES + len / 100).then_some(())?;
    }
    Some(nanoseconds.div_ceil(1_000_000_000))
}

/// The first pass, which counts samples.
#[derive(Debug)]
pub struct Mp3Scanner {
    splitter: FrameSplitter,
    max_junk: u64,
    first: Option<(FrameHeader, Option<VbrTag>)>,
    frames: u64,
    frame_bytes: u64,
}

impl Mp3Scanner {
    /// Starts on a file of `len` bytes.
    pub fn new(len: u64) -> Self {
        Self {
            splitter: FrameSplitter::new(len, FrameHeader::of_mp3),
            max_junk: JUNK_BYTES + len / 100,
            first: None,
            frames: 0,
            frame_bytes: 0,
        }
    }

    /// Reads the next bytes of the file.
    ///
    /// # Errors
    /// [`Mp3Error`] as soon as the file is known to be unusable.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), Mp3Error> {
        self.splitter.push(bytes);
        while let Some((header, frame)) = self.splitter.pop() {
            let (first, _tag) = *self.first.get_or_insert_with(|| (header, VbrTag::parse(frame)));
            if header.rate != first.rate {
                return Err(Mp3Error::RateChanged(first.rate, header.rate));
            }
            self.frames += 1;
            self.frame_bytes += frame.len() as u64;
        }
        match self.splitter.junk() {
            Some((_at, bytes)) if bytes > self.max_junk && self.frames == 0 => Err(Mp3Error::NoAudio),
            Some((at, bytes)) if bytes > self.max_junk => Err(Mp3Error::Damaged(at)),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the result for the whole file.
    ///
    /// # Errors
    /// [`Mp3Error`] if it has no audio or is truncated.
    pub fn finish(self) -> Result<Mp3Info, Mp3Error> {
        let (header, tag) = self.first.ok_or(Mp3Error::NoAudio)?;
        let per_frame = header.samples as u64;
        let tag_frames = u64::from(tag.is_some());
        let found = self.frames - tag_frames;
        // Some encoders count the frame that holds the tag.
        if let Some(declared) = tag.and_then(|tag| tag.frames).map(u64::from).filter(|all| *all > self.frames)
        {
            return Err(Mp3Error::Truncated { found, declared });
        }
        let (delay, padding) =
            tag.and_then(|tag| tag.encoder_delay_padding).map_or((0, 0), |(delay, padding)| {
                (u64::from(delay) + DECODER_DELAY, u64::from(padding).saturating_sub(DECODER_DELAY))
            });
        let samples = (found * per_frame).checked_sub(delay + padding).filter(|samples| *samples > 0);
        Ok(Mp3Info {
            rate: header.rate,
            channels: header.channels,
            samples: samples.ok_or(Mp3Error::NoAudio)?,
            leading: tag_frames * per_frame + delay,
            frame_bytes: self.frame_bytes,
        })
    }
}

/// The second pass, which decodes. A frame that cannot be decoded becomes silence, so that later times stay right.
pub struct Mp3Decoder {
    splitter: FrameSplitter,
    decoder: Box<Decoder>,
    /// The samples that remain to be skipped and to be returned.
    remaining: Mp3Info,
}

impl Mp3Decoder {
    /// Starts on the file of `len` bytes that `info` describes.
    pub fn new(info: Mp3Info, len: u64) -> Self {
        Self {
            splitter: FrameSplitter::new(len, FrameHeader::of_mp3),
            decoder: Box::default(),
            remaining: info,
        }
    }

    /// Adds the next bytes of the file.
    pub fn push(&mut self, bytes: &[u8]) {
        self.splitter.push(bytes);
    }

    /// Decodes one frame to interleaved samples between -1 and 1; `None` if more bytes are needed.
    pub fn pop(&mut self) -> Option<Vec<f32>> {
        let (header, frame) = self.splitter.pop()?;
        let mut decoded = vec![0.0_f32; MAX_SAMPLES_PER_FRAME];
        // The decoder indexes beyond its buffer for mixed blocks at 8 kHz.
        if header.rate == 8_000 && frames::has_mixed_blocks(header, frame) {
            *self.decoder = Decoder::new();
        } else if self.decoder.decode(frame, &mut decoded).1.is_err() {
            decoded.fill(0.0);
        }
        let Mp3Info { channels, samples: remaining, leading, .. } = &mut self.remaining;
        let mut samples = Vec::with_capacity(MAX_SAMPLES_PER_FRAME);
        for moment in decoded.chunks_exact(header.channels.into()).take(header.samples) {
            if *leading > 0 {
                *leading -= 1;
            } else if *remaining > 0 {
                *remaining -= 1;
                match (moment, *channels) {
                    ([mono], 2) => samples.extend([*mono; 2]),
                    ([left, right], 1) => samples.push(f32::midpoint(*left, *right)),
                    (same, _) => samples.extend(same),
                }
            }
        }
        Some(samples)
    }
}

impl fmt::Debug for Mp3Decoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mp3Decoder").field("remaining", &self.remaining).finish_non_exhaustive()
    }
}
