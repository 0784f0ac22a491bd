//! Calls with file uploads. The multipart form is serialized again for each target, so that no server can parse
//! different fields from it than the edge did. Files pass unchanged, except that audio is converted to the model's
//! declared sample format.

use bytes::Bytes;
use dialect::canon::ConversionError;
use dialect::framing::multipart;
use dialect::openai::{AudioInput, InputSize};
use dialect::{ClientApi, wav};
use egress::Payload;
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};
use wire::catalog::{Mapping, Model, Operation};

use super::{ParseError, SerializedCall};
use crate::pipeline::upload::{FormPart, MultipartForm};
use crate::rejection::Rejection;

const AUDIO_FIELD: &str = "file";

/// Samples of each channel that are converted at once.
const FRAMES_PER_CHUNK: usize = 4 * 1024;

/// The multipart form of a call.
#[derive(Debug)]
pub(super) struct UploadedFiles {
    form: MultipartForm,
    /// The first bytes and the total size of the audio file.
    recording: Option<(Bytes, u64)>,
    /// The same of what follows the samples of a WAV file.
    trailer: (Bytes, u64),
}

impl UploadedFiles {
    pub(super) async fn read(operation: Operation, form: MultipartForm) -> Result<Self, Rejection> {
        for name in ["model", "stream", "n", "prompt"] {
            form.text(name)?;
        }
        if !operation.takes_audio() {
            form.parts
                .iter()
                .find(|part| part.text.is_none())
                .ok_or_else(|| ConversionError::new("image", "is missing; send it as a file"))?;
            return Ok(Self { form, recording: None, trailer: Default::default() });
        }
        let file = form.file(AUDIO_FIELD)?;
        let (head, size) =
            (form.stored.read_prefix(file.range.clone(), wav::MAX_HEADER_BYTES).await?, file.size());
        let start = file.range.start + wav::trailer_range(&head, size).start;
        let trailer = if start < file.range.end {
            (
                form.stored.read_prefix(start..file.range.end, wav::MAX_HEADER_BYTES).await?,
                file.range.end - start,
            )
        } else {
            Default::default()
        };
        Ok(Self { form, recording: Some((head, size)), trailer })
    }

    pub(super) fn len(&self) -> usize {
        self.form.size().try_into().unwrap_or(usize::MAX)
    }

    /// The text fields as a JSON object.
    pub(super) fn fields(&self) -> Value {
        let value = |name: &str, text: &str| match name {
            "stream" | "n" | "temperature" => {
                text.to_ascii_lowercase().parse().unwrap_or_else(|_no_json| json!(text))
            }
            _text => json!(text),
        };
        self.form
            .parts
            .iter()
            .filter_map(|part| Some((&part.head.name, value(&part.head.name, part.text.as_ref()?))))
            .collect()
    }

    /// Adds the files to the facts from which the cost bound is computed.
    pub(super) fn add_to_facts(&self, facts: &mut InputSize) {
        match &self.recording {
            Some((head, size)) => {
                facts.audio = AudioInput::from_file(head, wav::max_audio_bytes(head, *size));
            }
            None => facts.images = self.form.parts.iter().filter(|part| part.text.is_none()).count(),
        }
    }

    pub(super) fn serialize(&self, model: &Model) -> Result<SerializedCall, ParseError> {
        if let Some(mapping) = &model.mapping {
            return self.mapped(model, mapping);
        }
        let (boundary, mut chunks) = (&self.form.boundary, Vec::new());
        for part in &self.form.parts {
            chunks.push(part.head.write(boundary, chunks.is_empty()).into());
            chunks.push(self.content(part, model)?);
        }
        chunks.push(multipart::closing_boundary(boundary).into());
        let content_headers = vec![("content-type", format!("multipart/form-data; boundary={boundary}"))];
        Ok(SerializedCall {
            content_headers,
            ..SerializedCall::new(Payload::concat(chunks), ClientApi::Openai.losses())
        })
    }

    /// Serializes for a mapped API. The boundary, which occurs nowhere else, is the audio's placeholder in the JSON.
    fn mapped(&self, model: &Model, mapping: &Mapping) -> Result<SerializedCall, ParseError> {
        let (mut fields, mut losses) = (self.fields(), ClientApi::Openai.losses());
        if let Some(members) = fields.as_object_mut() {
            members.extend([
                ("model".to_owned(), json!(model.upstream_name())),
                ("audio".to_owned(), json!(self.form.boundary)),
            ]);
        }
        let json = dialect::write_fields(mapping, &fields, &mut losses)?.to_string();
        let (before, after) = json.split_once(&self.form.boundary).unwrap_or_default();
        let audio = self.content(self.form.file(AUDIO_FIELD)?, model)?.base64();
        Ok(SerializedCall::new(Payload::concat([text(before), audio, text(after)]), losses))
    }

    fn content(&self, part: &FormPart, model: &Model) -> Result<Payload, ParseError> {
        let conversion = match (part.head.name.as_str(), &self.recording) {
            ("model", _) => return Ok(text(model.upstream_name())),
            (AUDIO_FIELD, Some((head, size))) => {
                wav::check_trailer(&self.trailer.0, self.trailer.1, model.schema.wav)?;
                wav::plan_conversion(head, *size, model.schema.wav)?
            }
            _other => None,
        };
        let Some(conversion) = conversion else { return Ok(self.form.stored.payload(part.range.clone())) };
        let (stored, start, header) =
            (self.form.stored.clone(), part.range.start, Bytes::from(conversion.header()));
        let samples = Payload::stored(conversion.data_len(), move || {
            let conversion = conversion.clone();
            let frames = stored.read(
                start + conversion.data.start..start + conversion.data.end,
                FRAMES_PER_CHUNK * conversion.frame_bytes(),
            );
            frames.map_ok(move |frames| conversion.convert(&frames).into()).boxed()
        });
        Ok(Payload::concat([header.into(), samples]))
    }
}

fn text(text: &str) -> Payload {
    Bytes::from(text.to_owned()).into()
}
