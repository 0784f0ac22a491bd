//! A call in the API of one model.

use bytes::Bytes;
use dialect::canon::{self, Embed, Losses, Unfit};
use dialect::openai::{self, Encoding, Off, Patch};
use dialect::{Adapter, Api, Place, wav};
use edge_core::bound::Bound;
use egress::Payload;
use wire::catalog::{Dialect, Feature, Model, Operation};

use super::{Attached, Call, Unreadable};

/// A call in the API of its target.
pub(super) struct Written {
    pub(super) body: Payload,
    /// What its caller said and the target does not get.
    pub(super) losses: Losses,
    /// How its caller wants vectors.
    pub(super) encoding: Encoding,
    /// Headers that say what the body is, where it is not JSON.
    pub(super) labels: Vec<(&'static str, String)>,
}

impl Written {
    pub(super) fn of(body: impl Into<Payload>, losses: Losses) -> Self {
        Self { body: body.into(), losses, encoding: Encoding::default(), labels: Vec::new() }
    }
}

impl Call {
    pub(super) fn written(&self, (model, bound): (&Model, &Bound)) -> Result<Written, Unreadable> {
        let mut written = match (self.attached.as_deref(), &self.foreign) {
            (Some(Attached::Files(files)), _) => return files.written(model),
            (Some(Attached::Tensors(tensors)), _) => return Ok(tensors.written(model, self.stream())?),
            (None, Some(foreign)) if model.dialect == Dialect::Openai => {
                Written::of(self.patched(model, bound), foreign.lost()?)
            }
            (None, Some(foreign)) => foreign.written((model, bound), self.is_native(model), &self.off)?,
            (None, None) => self.converted(self.patched(model, bound), model)?,
        };
        let recordings = self.ask.facts.sounds.parts;
        if let Some(json) = written.body.at_hand().filter(|_json| recordings > 0) {
            written.body = wav::conform_inline(json, recordings, model.schema.wav)?.into();
        }
        Ok(written)
    }

    /// The caller's bytes with what differs at `model`.
    fn patched(&self, model: &Model, bound: &Bound) -> Bytes {
        let is_off = |feature| self.off.contains(&feature);
        let off = Off {
            tools: is_off(Feature::Tools),
            choices: is_off(Feature::Choices),
            reasoning: is_off(Feature::Reasoning),
        };
        let name = Some(model.upstream_name());
        let include_usage = model.dialect == Dialect::Openai;
        self.ask.patch(&self.body, &Patch { model: name, include_usage, cap: bound.wire_cap, off })
    }

    /// A call of OpenAI's API in that of `model`.
    fn converted(&self, form: Bytes, model: &Model) -> Result<Written, Unfit> {
        let (mut losses, mut encoding) = (Api::Openai.losses(), Encoding::default());
        let body = match (self.operation, &model.mapping) {
            (Operation::Realtime, _) => Bytes::new(),
            _any if model.dialect == Dialect::Openai => form,
            (Operation::Chat, _) => {
                write_call(model, &Api::Openai.read_call(Place::default(), &form, &mut losses)?, &mut losses)?
                    .into()
            }
            (Operation::Embeddings, _) => {
                let embed;
                (embed, encoding) = openai::read_embeddings_call(&form, &mut losses)?;
                write_embed(model, &embed, &mut losses)?.into()
            }
            (_other, Some(mapping)) => {
                let fields = serde_json::from_slice(&form)
                    .map_err(|error| Unfit::new("", format!("the body is not valid JSON: {error}")))?;
                dialect::write_fields(mapping, &fields, &mut losses)?.to_string().into()
            }
            (_alike, None) => form,
        };
        Ok(Written { encoding, ..Written::of(body, losses) })
    }
}

/// A conversation in the API of `model`.
pub(super) fn write_call(model: &Model, call: &canon::Call, losses: &mut Losses) -> Result<Vec<u8>, Unfit> {
    match Adapter::of(model.dialect, model.mapping.as_ref()) {
        Some(adapter) => adapter.write_call(call, losses),
        None => {
            egress::target_of(model.dialect).write_call(call, model.output_cap.map(|most| most.0), losses)
        }
    }
}

/// Texts to be embedded, in the API of `model`.
pub(super) fn write_embed(model: &Model, embed: &Embed, losses: &mut Losses) -> Result<Vec<u8>, Unfit> {
    match Adapter::of(model.dialect, model.mapping.as_ref()) {
        Some(adapter) => adapter.write_embeddings_call(embed, losses),
        None => egress::target_of(model.dialect).write_embeddings_call(embed, losses),
    }
}
