//! A call with files. The form is written anew for its target, so that no server can read other fields in it than we did; files
//! pass as they came, a recording in the sample format that its model declares.

use bytes::Bytes;
use dialect::canon::Unfit;
use dialect::framing::multipart;
use dialect::openai::{Facts, Sounds};
use dialect::{Api, wav};
use egress::Payload;
use futures_util::{StreamExt as _, TryStreamExt as _};
use serde_json::{Value, json};
use wire::catalog::{Mapping, Model, Operation};

use super::{Unreadable, Written};
use crate::pipeline::upload::{Multipart, Part};
use crate::rejection::Rejection;

/// The field of a recording.
const FILE: &str = "file";

/// Samples of each channel that are converted at once.
const FRAMES: usize = 4 * 1024;

#[derive(Debug)]
pub(super) struct Files {
    form: Multipart,
    /// The first bytes of its recording, and how many that has.
    recording: Option<(Bytes, u64)>,
}

impl Files {
    pub(super) async fn read(operation: Operation, form: Multipart) -> Result<Self, Rejection> {
        for name in ["model", "stream", "n", "prompt"] {
            form.text(name)?;
        }
        if !operation.hears() {
            form.parts
                .iter()
                .find(|part| part.text.is_none())
                .ok_or_else(|| Unfit::new("image", "is missing; send it as a file"))?;
            return Ok(Self { form, recording: None });
        }
        let file = form.file(FILE)?;
        let (head, size) = (form.stored.start(file.range.clone(), wav::HEAD).await?, file.size());

        Ok(Self { form, recording: Some((head, size)) })
    }

    pub(super) fn len(&self) -> usize {
        self.form.size().try_into().unwrap_or(usize::MAX)
    }

    /// Its texts as a JSON object.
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

    /// Adds its files to what bounds the call.
    pub(super) fn bound(&self, facts: &mut Facts) {
        match &self.recording {
            Some((head, size)) => facts.sounds = Sounds::of_file(head, wav::sound_len(head, *size)),
            None => facts.images = self.form.parts.iter().filter(|part| part.text.is_none()).count(),
        }
    }

    pub(super) fn written(&self, model: &Model) -> Result<Written, Unreadable> {
        if let Some(mapping) = &model.mapping {
            return self.mapped(model, mapping);
        }
        let (boundary, mut pieces) = (&self.form.boundary, Vec::new());
        for part in &self.form.parts {
            pieces.push(part.head.write(boundary, pieces.is_empty()).into());
            pieces.push(self.content(part, model)?);
        }
        pieces.push(multipart::closing(boundary).into());
        let labels = vec![("content-type", format!("multipart/form-data; boundary={boundary}"))];
        Ok(Written { labels, ..Written::of(Payload::concat(pieces), Api::Openai.losses()) })
    }

    /// The boundary, which nothing else holds, keeps the recording's place in the JSON.
    fn mapped(&self, model: &Model, mapping: &Mapping) -> Result<Written, Unreadable> {
        let (mut fields, mut losses) = (self.fields(), Api::Openai.losses());
        if let Some(members) = fields.as_object_mut() {
            members.extend([
                ("model".to_owned(), json!(model.upstream_name())),
                ("audio".to_owned(), json!(self.form.boundary)),
            ]);
        }
        let json = dialect::write_fields(mapping, &fields, &mut losses)?.to_string();
        let (before, after) = json.split_once(&self.form.boundary).unwrap_or_default();
        let audio = self.content(self.form.file(FILE)?, model)?.base64();
        Ok(Written::of(Payload::concat([text(before), audio, text(after)]), losses))
    }

    fn content(&self, part: &Part, model: &Model) -> Result<Payload, Unreadable> {
        let conversion = match (part.head.name.as_str(), &self.recording) {
            ("model", _) => return Ok(text(model.upstream_name())),
            (FILE, Some((head, size))) => wav::conform(head, *size, model.schema.wav)?,
            _other => None,
        };
        let Some(conversion) = conversion else { return Ok(self.form.stored.payload(part.range.clone())) };
        let (stored, start, header) =
            (self.form.stored.clone(), part.range.start, Bytes::from(conversion.header()));
        let samples = Payload::stored(conversion.data_len(), move || {
            let conversion = conversion.clone();
            let frames = stored.read(
                start + conversion.data.start..start + conversion.data.end,
                FRAMES * conversion.frame(),
            );
            frames.map_ok(move |frames| conversion.convert(&frames).into()).boxed()
        });
        Ok(Payload::concat([header.into(), samples]))
    }
}

fn text(text: &str) -> Payload {
    Bytes::from(text.to_owned()).into()
}
