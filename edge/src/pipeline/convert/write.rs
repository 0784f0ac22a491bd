//! A call in the API of one model.

use bytes::Bytes;
use dialect::canon::{self, Embed, Losses, Unfit};
use dialect::openai::{self, Encoding, Off, Patch};
use dialect::{Adapter, Api, Destination, Place, wav};
use edge_core::bound::Bound;
use egress::Payload;
use wire::catalog::{Dialect, Feature, Model, Operation};

use super::foreign::Foreign;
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
        let mut written = match self.attached.as_deref() {
            Some(Attached::Files(files)) => return files.written(model),
            Some(Attached::Tensors(tensors)) => return Ok(tensors.written(model, self.stream())?),
            None => self.written_json((model, bound))?,
        };
        let recordings = self.ask.facts.sounds.parts;
        if let Some(json) = written.body.at_hand().filter(|_json| recordings > 0) {
            written.body = wav::conform_inline(json, recordings, model.schema.wav)?.into();
        }
        Ok(written)
    }

    /// A JSON call in the API of `model`, without the fields that have no price there.
    fn written_json(&self, (model, bound): (&Model, &Bound)) -> Result<Written, Unreadable> {
        let is_mended = |foreign: &Foreign| foreign.is_mended((model, bound), &self.off);
        let passes = self.may_pass(model) && !self.foreign.as_ref().is_some_and(is_mended);
        let (to, mut losses) =
            (Destination { model, price: bound.price(model), passes }, Api::Openai.losses());
        let body = self.foreign.as_ref().map_or(&self.body, Foreign::body);
        let filtered = self.priced().filter(body, to, &mut losses)?;
        let mut written = match &self.foreign {
            None => self.converted(self.patched(filtered.as_ref(), model, bound)?, model, losses)?,
            Some(foreign) if passes => {
                Written::of(foreign.patched(self.form.api, filtered.as_ref(), (model, bound))?, losses)
            }
            Some(foreign) if model.dialect == Dialect::Openai => {
                Written::of(self.patched(None, model, bound)?, foreign.lost()?)
            }
            Some(foreign) => foreign.written((model, bound), &self.off)?,
        };
        if let Some(json) = written.body.at_hand().filter(|_json| self.operation == Operation::Chat)
            && let Some(json) = self.priced().with_tier(json, to, &mut written.losses)
        {
            written.body = json.into();
        }
        Ok(written)
    }

    /// The caller's bytes, or the `filtered` ones, with what differs at `model`.
    fn patched(&self, filtered: Option<&Bytes>, model: &Model, bound: &Bound) -> Result<Bytes, Unreadable> {
        let is_off = |feature| self.off.contains(&feature);
        let off = Off {
            tools: is_off(Feature::Tools),
            choices: is_off(Feature::Choices),
            reasoning: is_off(Feature::Reasoning),
        };
        let name = Some(model.upstream_name());
        let include_usage = model.dialect == Dialect::Openai;
        let patch = Patch { model: name, include_usage, cap: bound.wire_cap, off };
        Ok(match filtered {
            Some(body) => {
                openai::scan_call(self.operation, body).map_err(Unreadable::Body)?.patch(body, &patch)
            }
            None => self.ask.patch(&self.body, &patch),
        })
    }

    /// A call of OpenAI's API in that of `model`.
    fn converted(&self, form: Bytes, model: &Model, mut losses: Losses) -> Result<Written, Unfit> {
        let mut encoding = Encoding::default();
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
