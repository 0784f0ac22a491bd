//! An uploaded recording, WAV or MP3, and its conversion to a model's format in chunks.

use std::ops::Range;

use audio::Resampler;
use audio::mp3::{Mp3Decoder, Mp3Error, Mp3Info};
use wire::catalog::policy::inference::InferencePolicy;
use wire::catalog::schema::{SampleFormat, WavSpec};

use super::{BadAudioError, PcmFormat, UNKNOWN_SIZE, check_trailer, is_unfinished, is_wav, read, samples};

/// The sample rates in Hz that are resampled. The work and the memory per sample grow with the ratio of the rates.
const RESAMPLED_RATES: std::ops::RangeInclusive<u32> = 4_000..=384_000;

/// Frames (one sample per channel) of a WAV file that are converted at once.
const FRAMES_PER_STEP: usize = 1_024;

/// [`Transcoder::pull`] returns once it has this many bytes.
const OUTPUT_BYTES: usize = 128 * 1024;

/// A file's audio format and length, or the reason why it cannot be converted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recording(Result<AudioSource, String>);

/// Valid audio within a file.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AudioSource {
    format: PcmFormat,
    /// Set unless the file is WAV.
    mp3: Option<Mp3Info>,
    /// Byte range of the audio in the file.
    data: Range<u64>,
    /// Samples per channel.
    frames: u64,
    /// Whether the file is WAV that a server can read as it is.
    is_finished_wav: bool,
}

/// The conversion of a recording to one format. Its result has a known length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transcoding {
    source: AudioSource,
    to: PcmFormat,
}

/// A [`Transcoding`] in progress. It holds one chunk of input and one of output.
#[derive(Debug)]
pub struct Transcoder {
    from: PcmFormat,
    to: PcmFormat,
    decoder: Option<Mp3Decoder>,
    /// WAV samples that have not been converted.
    input: bytes::BytesMut,
    /// Bytes of the source that have not been pushed.
    unread: u64,
    /// One for each channel that remains after mixing; empty if the rate stays.
    resamplers: Vec<Resampler>,
}

impl Recording {
    /// Whether a file that starts with `head` must be measured as MP3.
    pub fn is_mp3(head: &[u8]) -> bool {
        !is_wav(head) && audio::mp3::is_mp3(head)
    }

    /// Describes a file of `len` bytes from its first bytes, and from the first bytes and the size of its
    /// [trailer](super::trailer_range).
    pub fn from_wav(head: &[u8], len: u64, (trailer, trailer_len): (&[u8], u64)) -> Self {
        let measure = || {
            let found = if is_wav(head) { read(head, len)? } else { None };
            let (format, data) = found.ok_or("is neither uncompressed WAV nor MP3")?;
            let any = WavSpec { sample: format.sample, rate: None, channels: None };
            check_trailer(trailer, trailer_len, Some(any)).map_err(|bad| bad.problem)?;
            let frames = (data.end - data.start) / u64::from(format.frame_bytes());
            if frames == 0 {
                return Err("has no complete sample".to_owned());
            }
            let data = data.start..data.start + frames * u64::from(format.frame_bytes());
            let is_finished_wav = !is_unfinished(head, &data);
            Ok(AudioSource { format, mp3: None, data, frames, is_finished_wav })
        };
        Self(measure())
    }

    /// Describes a file of `len` bytes from the result of its scan.
    pub fn from_mp3(scanned: Result<Mp3Info, Mp3Error>, len: u64) -> Self {
        Self(scanned.map_err(|bad| bad.to_string()).map(|info| AudioSource {
            format: PcmFormat {
                sample: SampleFormat::F32,
                rate: info.rate,
                channels: info.channels,
                companding: None,
            },
            mp3: Some(info),
            data: 0..len,
            frames: info.samples,
            is_finished_wav: false,
        }))
    }

    /// The duration, rounded up; 0 if the file cannot be converted.
    pub fn duration_ms(&self) -> u64 {
        self.0
            .as_ref()
            .map_or(0, |source| source.frames.saturating_mul(1_000).div_ceil(source.format.rate.into()))
    }

    /// A bound on the duration of valid MP3 at a decoder that keeps the padding, or finds frames inside tags.
    pub fn max_mp3_ms(&self) -> Option<u64> {
        let source = self.0.as_ref().ok()?;
        // At the lowest rate, 8 kbit/s, a byte lasts a millisecond.
        let in_tags_ms = source.data.end.saturating_sub(source.mp3?.frame_bytes);
        Some(self.duration_ms() + 1_000 + in_tags_ms)
    }

    /// Plans the conversion to `wanted`. Without `max_ms`, only audio that is decoded or resampled has a maximum
    /// duration.
    ///
    /// # Errors
    /// [`BadAudioError`] if the file is damaged or too long, or cannot be converted.
    pub fn plan(&self, wanted: WavSpec, max_ms: Option<u32>) -> Result<Transcoding, BadAudioError> {
        let bad = |problem: String| BadAudioError { problem, wanted: Some(wanted) };
        let source = self.0.clone().map_err(bad)?;
        let from = source.format;
        let plan = Transcoding { to: from.converted(wanted).map_err(bad)?, source };
        if plan.to.rate != from.rate && !RESAMPLED_RATES.contains(&from.rate) {
            return Err(bad(format!(
                "has {} samples a second, and the model takes {}",
                from.rate, plan.to.rate
            )));
        }
        let max_ms = max_ms.or_else(|| plan.is_expensive().then_some(InferencePolicy::DEFAULT_MAX_AUDIO_MS));
        if let Some(max_ms) = max_ms.filter(|max_ms| self.duration_ms() > u64::from(*max_ms)) {
            let has = self.duration_ms().div_ceil(1_000);
            let max = max_ms / 1_000;
            return Err(bad(format!("lasts {has} s, and must be split into parts of at most {max} s")));
        }
        if plan.data_len() >= UNKNOWN_SIZE.into() {
            return Err(bad("would exceed 2 GiB in the model's format, and must be split".to_owned()));
        }
        Ok(plan)
    }
}

impl Transcoding {
    /// Whether the file is WAV of the wanted format already.
    pub fn is_unchanged(&self) -> bool {
        self.source.is_finished_wav && self.source.format == self.to
    }

    /// Whether the audio is decoded or resampled, which is too slow for an async thread.
    pub const fn is_expensive(&self) -> bool {
        self.source.mp3.is_some() || self.source.format.rate != self.to.rate
    }

    /// The bytes of the file that the [`Transcoder`] needs.
    pub fn source_range(&self) -> Range<u64> {
        self.source.data.clone()
    }

    /// The result's sample rate in Hz.
    pub const fn rate(&self) -> u32 {
        self.to.rate
    }

    /// The result's samples per channel.
    pub fn frames(&self) -> u64 {
        Resampler::output_len(self.source.frames, self.source.format.rate, self.to.rate)
    }

    /// The size of the result's samples in bytes.
    pub fn data_len(&self) -> u64 {
        self.frames().saturating_mul(self.to.frame_bytes().into())
    }

    /// The header that makes the result a WAV file.
    pub fn header(&self) -> Vec<u8> {
        self.to.header(self.data_len())
    }

    /// Starts the conversion.
    pub fn start(&self) -> Transcoder {
        let from = self.source.format;
        let to = self.to;
        let unread = self.source.data.end - self.source.data.start;
        let resamplers = if from.rate == to.rate {
            Vec::new()
        } else {
            vec![Resampler::new(from.rate, to.rate); from.channels.min(to.channels).into()]
        };
        let decoder = self.source.mp3.map(|info| Mp3Decoder::new(info, unread));
        Transcoder { from, to, decoder, input: bytes::BytesMut::new(), unread, resamplers }
    }
}

impl Transcoder {
    /// Adds the next bytes of the [source range](Transcoding::source_range).
    pub fn push(&mut self, bytes: &[u8]) {
        self.unread = self.unread.saturating_sub(bytes.len() as u64);
        match &mut self.decoder {
            Some(decoder) => decoder.push(bytes),
            None => self.input.extend_from_slice(bytes),
        }
    }

    /// Returns the next converted samples. They are empty if more input is needed or all have been returned.
    pub fn pull(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        while out.len() < OUTPUT_BYTES {
            let Some(levels) = self.next_levels() else {
                if self.unread == 0 {
                    let rest: Vec<_> =
                        self.resamplers.drain(..).map(|mut channel| channel.finish()).collect();
                    self.write(interleave(&rest), &mut out);
                }
                break;
            };
            let levels = self.mix_down(levels);
            if self.resamplers.is_empty() {
                self.write(levels.into_iter(), &mut out);
            } else {
                let resampled = self.resample(&levels);
                self.write(interleave(&resampled), &mut out);
            }
        }
        out
    }

    /// The next interleaved samples of the source, between -1 and 1.
    fn next_levels(&mut self) -> Option<Vec<f64>> {
        if let Some(decoder) = &mut self.decoder {
            return Some(decoder.pop()?.into_iter().map(f64::from).collect());
        }
        let frame_bytes = usize::from(self.from.frame_bytes());
        let frames = (self.input.len() / frame_bytes).min(FRAMES_PER_STEP);
        (frames > 0).then(|| self.from.levels(&self.input.split_to(frames * frame_bytes)).collect())
    }

    fn mix_down(&self, levels: Vec<f64>) -> Vec<f64> {
        let channels = self.from.channels;
        if channels <= self.to.channels {
            return levels;
        }
        levels
            .chunks_exact(channels.into())
            .map(|frame| frame.iter().sum::<f64>() / f64::from(channels))
            .collect()
    }

    #[expect(clippy::cast_possible_truncation, reason = "24 bits are more precise than the filter")]
    fn resample(&mut self, levels: &[f64]) -> Vec<Vec<f32>> {
        let channels = self.resamplers.len();
        let own = |channel| levels.iter().skip(channel).step_by(channels).map(|level| *level as f32);
        self.resamplers
            .iter_mut()
            .enumerate()
            .map(|(channel, resampler)| resampler.push(own(channel)))
            .collect()
    }

    /// Writes samples, and copies those of a mono source to every channel.
    fn write(&self, levels: impl Iterator<Item = f64>, out: &mut Vec<u8>) {
        let copies = if self.from.channels == 1 { self.to.channels } else { 1 };
        for level in levels {
            (0..copies).for_each(|_channel| samples::write(self.to.sample, level, out));
        }
    }
}

fn interleave(channels: &[Vec<f32>]) -> impl Iterator<Item = f64> {
    let frames = channels.first().map_or(0, Vec::len);
    (0..frames).flat_map(move |at| {
        channels.iter().filter_map(move |channel| channel.get(at).copied().map(f64::from))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MONO_16K: WavSpec = WavSpec { sample: SampleFormat::S16, rate: Some(16_000), channels: Some(1) };

    fn wav(sample: SampleFormat, rate: u32, channels: u16, data: &[u8]) -> Vec<u8> {
        let format = PcmFormat { sample, rate, channels, companding: None };
        [&format.header(data.len() as u64), data].concat()
    }

    fn recording(file: &[u8]) -> Recording {
        Recording::from_wav(file, file.len() as u64, (&[], 0))
    }

    fn convert(file: &[u8], wanted: WavSpec) -> Vec<i16> {
        let plan = recording(file).plan(wanted, None).unwrap();
        let mut transcoder = plan.start();
        let mut out = Vec::new();
        for chunk in file[44..].chunks(1_001) {
            transcoder.push(chunk);
            out.extend(
                std::iter::from_fn(|| Some(transcoder.pull()).filter(|out| !out.is_empty())).flatten(),
            );
        }
        assert_eq!(out.len() as u64, plan.data_len());
        out.as_chunks().0.iter().map(|sample| i16::from_le_bytes(*sample)).collect()
    }

    #[test]
    fn stereo_is_resampled_and_mixed_down_or_kept_apart() {
        let frame = [1_000_i16.to_le_bytes(), 3_000_i16.to_le_bytes()].concat();
        let file = wav(SampleFormat::S16, 44_100, 2, &frame.repeat(4_411));
        assert_eq!(recording(&file).duration_ms(), 101);
        let mono = convert(&file, MONO_16K);
        assert_eq!((mono.len(), &mono[800..802]), (1_601, &[2_000; 2][..]));
        let stereo = convert(&file, WavSpec { channels: None, ..MONO_16K });
        assert_eq!((stereo.len(), &stereo[800..802]), (3_202, &[1_000, 3_000][..]));
    }

    #[test]
    fn a_header_whose_sizes_were_never_written_is_replaced() {
        let whole = wav(SampleFormat::S16, 16_000, 1, &[1, 0, 2, 0]);
        let with_sizes =
            |riff: u32| [&whole[..4], &riff.to_le_bytes(), &whole[8..40], &[0; 4], &whole[44..]].concat();
        for file in [0, 36, u32::MAX].map(with_sizes) {
            let plan = recording(&file).plan(MONO_16K, None).unwrap();
            assert!(!plan.is_unchanged());
            assert_eq!((plan.header(), convert(&file, MONO_16K)), (whole[..44].to_vec(), vec![1, 2]));
            for wanted in [None, Some(MONO_16K)] {
                let conversion = crate::wav::plan_conversion(&file, 48, wanted).unwrap().unwrap();
                assert_eq!([conversion.header(), conversion.convert(&file[44..])].concat(), whole);
            }
        }
        let problem = |file: &[u8]| recording(file).plan(MONO_16K, None).unwrap_err().problem;
        assert_eq!(
            problem(&with_sizes(40)),
            "has room for 4 bytes of samples, and its `data` chunk claims 0"
        );
        assert_eq!(problem(&with_sizes(36)[..44]), "has no samples");
    }

    #[test]
    fn telephone_audio_is_expanded() {
        let mut file = wav(SampleFormat::U8, 8_000, 1, &[0x00, 0xff]);
        let stereo = WavSpec { rate: None, channels: Some(2), ..MONO_16K };
        file[20] = 7;
        assert_eq!(convert(&file, stereo), [-32_124, -32_124, 0, 0]);
        file[20] = 6;
        assert_eq!(convert(&file, stereo), [-5_504, -5_504, 848, 848]);
    }

    #[test]
    fn a_recording_that_is_too_long_or_of_an_absurd_rate_is_refused() {
        let problem = |file: &[u8], max_ms| recording(file).plan(MONO_16K, max_ms).unwrap_err().problem;
        let long = wav(SampleFormat::U8, 8_000, 1, &[128; 16_001]);
        assert_eq!(problem(&long, Some(2_000)), "lasts 3 s, and must be split into parts of at most 2 s");
        let slow = wav(SampleFormat::U8, 1, 1, &[128; 100]);
        assert_eq!(problem(&slow, None), "has 1 samples a second, and the model takes 16000");
        assert_eq!(problem(b"OggS\0\x02", None), "is neither uncompressed WAV nor MP3");
        let mp3 = Recording::from_mp3(Err(Mp3Error::NoAudio), 9);
        assert_eq!(
            mp3.plan(MONO_16K, None).unwrap_err().problem,
            "has neither a RIFF WAVE header nor MP3 audio"
        );
    }
}
