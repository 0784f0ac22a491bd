//! Calls with file uploads. The multipart form is serialized again for each target, so that no server can parse
//! different fields from it than the edge did. Files pass unchanged, except that audio is converted to the model's
//! declared format.

use std::collections::BTreeSet;

use base::Tokens;
use bytes::Bytes;
use dialect::canon::ConversionError;
use dialect::framing::multipart::{self, PartHeader};
use dialect::openai::{AudioInput, InputSize, MediaTokenBounds};
use dialect::{ClientApi, wav};
use edge_front::rejection::Rejection;
use egress::Payload;
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::{Map, Value, json};
use wire::catalog::{Mapping, Model, Operation};

use super::recording::UploadedFile;
use super::write::SerializedCall;
use super::{ParseError, mapped};
use crate::upload::{FormPart, MultipartForm};

const AUDIO_FIELD: &str = "file";

/// Separates a repeated field's name from its position. No name has it.
const REPEAT_SEPARATOR: char = '\n';

/// Samples of each channel that are converted at once.
const FRAMES_PER_CHUNK: usize = 4 * 1024;

/// The multipart form of a call.
#[derive(Debug)]
pub(super) struct UploadedFiles {
    form: MultipartForm,
    /// The recording, if the operation takes one.
    pub(super) audio: Option<UploadedFile>,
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
            return Ok(Self { form, audio: None });
        }
        let audio = UploadedFile::read(form.stored.clone(), form.file(AUDIO_FIELD)?.range.clone()).await?;
        Ok(Self { form, audio: Some(audio) })
    }

    /// The text fields as the parameters of a tensor mapping.
    pub(super) fn parameters(&self) -> Map<String, Value> {
        self.form.text_fields()
    }

    pub(super) fn len(&self) -> usize {
        self.form.size().try_into().unwrap_or(usize::MAX)
    }

    /// The text fields and the names of the files, without their extensions, as a JSON object.
    pub(super) fn fields(&self) -> Value {
        let value = |name: &str, text: &str| match name {
            "stream" | "n" | "temperature" => {
                text.to_ascii_lowercase().parse().unwrap_or_else(|_no_json| json!(text))
            }
            _text => json!(text),
        };
        let parts = self.field_keys().into_iter().zip(&self.form.parts);
        let field = |part: &FormPart| match &part.text {
            Some(text) => Some(value(&part.head.name, text)),
            None => Some(json!(split_extension(part.head.filename.as_ref()?).0)),
        };
        parts.filter_map(|(key, part)| Some((key, field(part)?))).collect()
    }

    /// The key of each part in [`Self::fields`]. A repeated name is the key of its last text, and earlier texts get keys
    /// of their own, so that guardrails see them.
    fn field_keys(&self) -> Vec<String> {
        let mut names = BTreeSet::new();
        let key = |(position, FormPart { head, text, .. }): (usize, &FormPart)| {
            if text.is_none() {
                return format!("filename{REPEAT_SEPARATOR}{position}");
            }
            let is_last = names.insert(head.name.clone());
            if is_last { head.name.clone() } else { format!("{}{REPEAT_SEPARATOR}{position}", head.name) }
        };
        let mut keys: Vec<_> = self.form.parts.iter().enumerate().rev().map(key).collect();
        keys.reverse();
        keys
    }

    /// Takes the texts that differ in an edited copy of [`Self::fields`].
    pub(super) fn replace_fields(&mut self, edited: &[u8]) {
        let before = self.fields();
        let after = serde_json::from_slice::<Value>(edited).unwrap_or_default();
        for (key, FormPart { head, text, .. }) in self.field_keys().into_iter().zip(&mut self.form.parts) {
            let Some(new) = after.get(&key).filter(|new| before.get(&key) != Some(new)) else { continue };
            let new = new.as_str().unwrap_or_default();
            if let Some(text) = text {
                new.clone_into(text);
            } else if let Some(name) = &mut head.filename {
                *name = new.replace(['"', '\\', '\r', '\n'], "_") + split_extension(name).1;
            }
        }
    }

    /// Adds the files to the facts from which the cost bound is computed.
    pub(super) fn add_to_facts(&self, facts: &mut InputSize) {
        match &self.audio {
            Some(file) => {
                facts.audio =
                    AudioInput::from_file(&file.head, wav::max_audio_bytes(&file.head, file.size()));
            }
            None => facts.images = self.form.parts.iter().filter(|part| part.text.is_none()).count(),
        }
    }

    pub(super) fn serialize(&self, model: &Model) -> Result<SerializedCall, ParseError> {
        if model.policy.inference.tensors.is_some() {
            return mapped::serialize(model, &self.parameters(), self.audio.as_ref());
        }
        if let Some(mapping) = &model.mapping {
            return self.mapped(model, mapping);
        }
        let boundary = &self.form.boundary;
        let mut chunks = Vec::new();
        for part in &self.form.parts {
            chunks.push(self.header(part, model).write(boundary, chunks.is_empty()).into());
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
        let mut fields = self.fields();
        let mut losses = ClientApi::Openai.losses();
        if let Some(members) = fields.as_object_mut() {
            members.retain(|key, _value| !key.contains(REPEAT_SEPARATOR));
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

    /// Servers choose a decoder by a file's name or type, so those of decoded MP3 are replaced.
    fn header(&self, part: &FormPart, model: &Model) -> PartHeader {
        let is_decoded = model.schema.wav.is_some() && self.audio.as_ref().is_some_and(|file| file.is_mp3);
        let mut header = part.head.clone();
        if is_decoded && header.name == AUDIO_FIELD {
            (header.filename, header.media_type) =
                (Some("audio.wav".to_owned()), Some("audio/wav".to_owned()));
        }
        header
    }

    fn content(&self, part: &FormPart, model: &Model) -> Result<Payload, ParseError> {
        let conversion = match (part.head.name.as_str(), &self.audio) {
            ("model", _) => return Ok(text(model.upstream_name())),
            (AUDIO_FIELD, Some(file)) => {
                if let Some(wanted) = model.schema.wav.filter(|_wanted| file.is_mp3) {
                    return Ok(file.wav(&file.plan(wanted, model)?));
                }
                wav::check_trailer(&file.trailer.0, file.trailer.1, model.schema.wav)?;
                let conversion = wav::plan_conversion(&file.head, file.size(), model.schema.wav)?;
                if let Some(wanted) =
                    model.schema.wav.filter(|_| model.policy.inference.max_audio_ms.is_some())
                {
                    file.plan(wanted, model)?;
                }
                conversion
            }
            _other => None,
        };
        if let Some(field) = &part.text {
            return Ok(text(field));
        }
        let Some(conversion) = conversion else { return Ok(self.form.stored.payload(part.range.clone())) };
        let stored = self.form.stored.clone();
        let start = part.range.start;
        let header = Bytes::from(conversion.header());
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

/// Upper bounds on the tokens of a call's media at a model.
pub(super) fn token_bounds(facts: &InputSize, model: &Model) -> MediaTokenBounds {
    MediaTokenBounds {
        image: (facts.images > 0).then(|| model.image_bound()),
        audio: audio_tokens(facts.audio, model),
        file: model.file_tokens,
    }
}

/// An upper bound on the tokens of `input` at a model.
pub(super) fn audio_tokens(input: AudioInput, model: &Model) -> Option<Tokens> {
    let audio = model.audio?;
    let length = input.max_duration_ms(audio.least_kbps).zip(audio.tokens_per_s);
    let by_length = length.map(|(ms, per_s)| ms.saturating_mul(per_s.into()).div_ceil(1_000));
    let by_part = audio.most_tokens.map(|most| most.0.saturating_mul(input.parts as u64));
    by_length.into_iter().chain(by_part).min().map(Tokens)
}

/// Splits off the extension by which servers choose a decoder, so that a mask leaves it.
fn split_extension(name: &str) -> (&str, &str) {
    const EXTENSIONS: &str = "aac flac gif jpeg jpg m4a mp3 mp4 mpeg mpga oga ogg opus png wav webm webp";
    let is_known =
        |(_stem, last): &(&str, &str)| EXTENSIONS.split(' ').any(|known| known.eq_ignore_ascii_case(last));
    name.split_at(name.rsplit_once('.').filter(is_known).map_or(name.len(), |(stem, _last)| stem.len()))
}

fn text(text: &str) -> Payload {
    Bytes::from(text.to_owned()).into()
}
