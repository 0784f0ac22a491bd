//! A multipart form that the edge builds itself, for a probe.

use bytes::Bytes;
use dialect::framing::multipart::PartHeader;

use super::temp_file::StoredBytes;
use super::{FormPart, MultipartForm};

impl MultipartForm {
    /// A form with a model's name and a WAV file.
    pub(crate) fn of_recording(model: &str, wav: Bytes) -> Self {
        let part = |name: &str, length: usize, text: Option<String>| FormPart {
            head: PartHeader {
                name: name.to_owned(),
                filename: text.is_none().then(|| "probe.wav".to_owned()),
                media_type: text.is_none().then(|| "audio/wav".to_owned()),
            },
            range: 0..length as u64,
            text,
        };
        let parts = vec![part("model", 0, Some(model.to_owned())), part("file", wav.len(), None)];
        Self {
            parts,
            stored: StoredBytes::Memory(wav),
            boundary: "portolan-probe-boundary".to_owned(),
            digest: None,
        }
    }
}
