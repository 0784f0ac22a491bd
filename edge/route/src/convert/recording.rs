//! An uploaded file that may be audio. It is measured before admission, and decoded only while it is sent upstream, so
//! neither its samples nor a copy of them are ever stored.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use dialect::wav::{self, BadAudioError, Mp3Scanner, Recording, Transcoder, Transcoding};
use egress::{ChunkStream, Payload};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use runtime::{Host, JoinError};
use wire::catalog::Model;
use wire::catalog::schema::WavSpec;

use crate::context::NodeContext;
use crate::upload::temp_file::{CHUNK_BYTES, StoredBytes};

/// The largest file that is read whole for its duration. It is in memory meanwhile. OpenAI takes uploads of 25 MB.
const MAX_READ_BYTES: usize = 25 << 20;
/// The start of a larger file, from which its duration is extrapolated.
const SAMPLE_BYTES: usize = 8 << 20;

/// A file of a request.
#[derive(Debug)]
pub(super) struct UploadedFile {
    stored: StoredBytes,
    range: Range<u64>,
    /// The first bytes.
    pub(super) head: Bytes,
    /// The first bytes and the size of what follows the samples of a WAV file.
    pub(super) trailer: (Bytes, u64),
    pub(super) recording: Recording,
    /// Whether the file has been measured as MP3.
    pub(super) is_mp3: bool,
    /// Runs expensive conversions; `None` until the file is measured.
    host: Option<Host>,
}

impl UploadedFile {
    pub(super) async fn read(stored: StoredBytes, range: Range<u64>) -> io::Result<Self> {
        let head = stored.read_prefix(range.clone(), wav::MAX_HEADER_BYTES).await?;
        let size = range.end - range.start;
        let start = range.start + wav::trailer_range(&head, size).start;
        let trailer = (stored.read_prefix(start..range.end, wav::MAX_HEADER_BYTES).await?, range.end - start);
        let recording = Recording::from_wav(&head, size, (&trailer.0, trailer.1));
        Ok(Self { stored, range, head, trailer, recording, is_mp3: false, host: None })
    }

    /// Counts the samples of an MP3 file from its frame headers.
    pub(super) async fn measure(&mut self, host: &Host) -> io::Result<()> {
        self.host = Some(host.clone());
        let head = self.head.clone();
        if head.starts_with(b"RIFF")
            || !host.compute(move || Recording::is_mp3(&head)).await.map_err(interrupted)?
        {
            return Ok(());
        }
        let mut scanned = Ok(Mp3Scanner::new(self.size()));
        let mut chunks = self.stored.read(self.range.clone(), 4 * CHUNK_BYTES);
        while scanned.is_ok()
            && let Some(chunk) = chunks.try_next().await?
        {
            let scan = move || scanned.and_then(|mut scanner| scanner.push(&chunk).map(|()| scanner));
            scanned = host.compute_for_request(scan).await.map_err(interrupted)?;
        }
        (self.recording, self.is_mp3) =
            (Recording::from_mp3(scanned.and_then(Mp3Scanner::finish), self.size()), true);
        Ok(())
    }

    /// The seconds that the file states. The edge reads one file at a time.
    pub(super) async fn read_duration(&self, node: &NodeContext) -> io::Result<Option<u64>> {
        let size = self.size();
        let limit = if size > MAX_READ_BYTES as u64 { SAMPLE_BYTES } else { MAX_READ_BYTES };
        let _turn = node.recording_reader.lock().await;
        let start = self.stored.read_prefix(self.range.clone(), limit).await?;
        node.host
            .compute_for_request(move || wav::extrapolated_duration_s(&start, size))
            .await
            .map_err(interrupted)
    }

    pub(super) const fn size(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// The file as it was uploaded.
    pub(super) fn bytes(&self) -> Payload {
        self.stored.payload(self.range.clone())
    }

    /// Plans the conversion to the format `wanted` by `model`.
    pub(super) fn plan(&self, wanted: WavSpec, model: &Model) -> Result<Transcoding, BadAudioError> {
        self.recording.plan(wanted, model.policy.inference.max_audio_ms)
    }

    /// The recording as a WAV file of the planned format.
    pub(super) fn wav(&self, plan: &Transcoding) -> Payload {
        if plan.is_unchanged() {
            return self.bytes();
        }
        Payload::concat([Bytes::from(plan.header()).into(), self.samples(plan)])
    }

    /// The recording's samples in the planned format. Each attempt converts them again.
    pub(super) fn samples(&self, plan: &Transcoding) -> Payload {
        let source = plan.source_range();
        let source = self.range.start + source.start..self.range.start + source.end;
        if plan.is_unchanged() {
            return self.stored.payload(source);
        }
        let (stored, plan, host) =
            (self.stored.clone(), plan.clone(), self.host.clone().filter(|_| plan.is_expensive()));
        Payload::stored(plan.data_len(), move || {
            transcode(stored.read(source.clone(), CHUNK_BYTES), plan.clone(), host.clone())
        })
    }
}

/// Converts `source` as it is read: on the compute threads of `host`, or in place without one.
fn transcode(source: ChunkStream, plan: Transcoding, host: Option<Host>) -> ChunkStream {
    let next = move |(mut source, mut started): (ChunkStream, Option<Transcoder>)| {
        let plan = plan.clone();
        let host = host.clone();
        async move {
            let mut input = Bytes::new();
            loop {
                let plan = plan.clone();
                let step = move || {
                    let mut transcoder = started.unwrap_or_else(|| plan.start());
                    transcoder.push(&input);
                    (transcoder.pull(), Some(transcoder))
                };
                let output;
                (output, started) = match &host {
                    Some(host) => host.compute_for_request(step).await.map_err(interrupted)?,
                    None => step(),
                };
                if !output.is_empty() {
                    return Ok(Some((Bytes::from(output), (source, started))));
                }
                let Some(more) = source.try_next().await? else { return io::Result::Ok(None) };
                input = more;
            }
        }
    };
    stream::try_unfold((source, None), next).boxed()
}

fn interrupted(_aborted: JoinError) -> io::Error {
    io::ErrorKind::Interrupted.into()
}
