//! A call of another API than OpenAI's: read once into the canonical call, of which its form as an OpenAI call is made once.
//! What counts, bounds and routes calls looks at that form; a target of OpenAI's API is sent it, patched. A target of the caller's
//! own API is sent the caller's bytes, patched, also where they say what no other API can.

use std::collections::BTreeSet;

use bytes::Bytes;
use dialect::canon::{self, Embed, Facet, Losses, Part, Thinking, ToolChoice, Unfit};
use dialect::gemini::{self, Batch};
use dialect::openai::Facts;
use dialect::shape::{self, Look};
use dialect::{Api, Native, Place, PricedFields, Target, Unread};
use edge_core::bound::Bound;
use wire::catalog::{Dialect, Feature, Model};

use super::write::{Written, write_call, write_embed};
use crate::ingress::{Asks, Verb};

/// What its caller said.
#[derive(Debug)]
pub(super) struct Foreign {
    said: Result<Said, Unfit>,
    native: Option<Box<Native>>,
    /// The fields that affect its price.
    priced: PricedFields,
    /// What was lost when it was read.
    read: Losses,
    /// The same, and what its form as an OpenAI call lacks.
    formed: Result<Losses, Unfit>,
    /// Its body, which keeps the room that its form takes as much of.
    body: Bytes,
}

#[derive(Debug)]
enum Said {
    Chat(Box<canon::Call>),
    Embed(Embed),
}

impl Foreign {
    /// Reads a call, and gives its form as an OpenAI call.
    ///
    /// # Errors
    /// [`Unfit`] names the field at fault, as its caller does.
    pub(super) fn read(asks: &Asks, body: Bytes) -> Result<(Self, Bytes), Unfit> {
        shape::check(&body, Look::Names)?;
        let api = asks.form.api;
        let mut read = api.losses();
        let place = Place { model: &asks.model, stream: asks.verb == Verb::Stream };
        let said = Said::read(asks, place, &body, &mut read);
        let mut formed = read.clone();
        let form = match &said {
            Ok(Said::Chat(call)) => Target::Openai.write_call(call, None, &mut formed),
            Ok(Said::Embed(embed)) => Target::Openai.write_embeddings_call(embed, &mut formed),
            Err(unfit) => Err(unfit.clone()),
        };
        let native = matches!(asks.verb, Verb::Answer | Verb::Stream)
            .then(|| Native::scan(api, place, &body, unread(&said, &read)))
            .flatten()
            .map(Box::new);
        let priced = match (&native, &said) {
            (Some(native), _) => native.priced().clone(),
            (None, Ok(Said::Chat(call))) => {
                PricedFields::of_tier(read.field(Facet::ServiceTier), call.service_tier.as_deref())
            }
            (None, Ok(Said::Embed(_)) | Err(_)) => PricedFields::default(),
        };
        let (form, formed) = match (form, &native) {
            (Ok(form), _) => (form.into(), Ok(formed)),
            (Err(unfit), Some(native)) => (native.stand_in(), Err(unfit)),
            (Err(unfit), None) => return Err(unfit),
        };
        Ok((Self { said, native, priced, read, formed, body }, form))
    }

    /// Why it has no form as an OpenAI call, if it has none.
    pub(super) fn unfit(&self) -> Option<&Unfit> {
        self.formed.as_ref().err()
    }

    /// The fields that affect its price.
    pub(super) const fn priced(&self) -> &PricedFields {
        &self.priced
    }

    /// Whether its model and cap can be patched in place.
    pub(super) const fn is_scanned(&self) -> bool {
        self.native.is_some()
    }

    /// Whether it must be converted even for a `model` of its own API.
    pub(super) fn is_mended(&self, (model, bound): (&Model, &Bound), off: &BTreeSet<Feature>) -> bool {
        let cap = bound.wire_cap.map(|cap| cap.0);
        !off.is_empty()
            || (model.dialect == Dialect::Anthropic
                && self.chat().is_some_and(|call| needs_mending(call, cap)))
    }

    /// The caller's bytes.
    pub(super) const fn body(&self) -> &Bytes {
        &self.body
    }

    /// The caller's bytes, or the `filtered` ones, patched for a target of the same API.
    ///
    /// # Errors
    /// [`Unfit`] if the model and the cap cannot be located.
    pub(super) fn patched(
        &self,
        api: Api,
        filtered: Option<&Bytes>,
        (model, bound): (&Model, &Bound),
    ) -> Result<Bytes, Unfit> {
        let scanned_again = filtered.map(|body| Native::scan(api, Place::default(), body, Unread::Nothing));
        let native = scanned_again.as_ref().map_or(self.native.as_deref(), Option::as_ref);
        let native = native.ok_or_else(|| Unfit::new("", "the body has no single model and output cap"))?;
        Ok(native.patch(
            filtered.unwrap_or(&self.body),
            model.upstream_name(),
            bound.wire_cap.map(|cap| cap.0),
        ))
    }

    /// The conversation, if it is one.
    pub(super) fn chat(&self) -> Option<&canon::Call> {
        match self.said.as_ref().ok()? {
            Said::Chat(call) => Some(call),
            Said::Embed(_) => None,
        }
    }

    /// The most bytes that a model gets beyond its form as an OpenAI call. One that speaks its API `natively` gets fields that
    /// were not read, of any length; others get earlier thoughts. Signatures count: they hold thoughts, encrypted.
    pub(super) fn unformed_bytes(&self, natively: bool, form: &Facts) -> u64 {
        // Tools that may not be called are not in the form.
        let is_narrowed =
            self.chat().is_some_and(|call| matches!(call.tool_choice, Some(ToolChoice::Named(_))));
        if natively && (is_narrowed || !self.read.is_empty()) {
            return self.body.len().saturating_sub(form.media_bytes) as u64;
        }
        let signed = |signature: &Option<String>| signature.as_ref().map_or(0, String::len);
        let bytes = |part: &Part| match part {
            Part::Thought { text, signature } => text.len() + signed(signature),
            Part::SealedThought { data } => data.len(),
            Part::ToolCall(call) => signed(&call.signature),
            Part::Text { .. } | Part::Media(_) | Part::ToolResult(_) | Part::Refusal { .. } => 0,
        };
        let thoughts: usize =
            self.chat().iter().flat_map(|call| &call.turns).flat_map(|turn| &turn.parts).map(bytes).sum();
        thoughts.max(if natively { self.body.len().saturating_sub(form.bytes) } else { 0 }) as u64
    }

    /// Length of its body in bytes.
    pub(super) const fn len(&self) -> usize {
        self.body.len()
    }

    /// What a target of OpenAI's API does not get of it.
    pub(super) fn lost(&self) -> Result<Losses, Unfit> {
        self.formed.clone()
    }

    /// The call converted for a target of another API than OpenAI's, and what that does not get of it.
    ///
    /// # Errors
    /// [`Unfit`] names what the target's API cannot express, as the caller does.
    pub(super) fn written(
        &self,
        (model, bound): (&Model, &Bound),
        off: &BTreeSet<Feature>,
    ) -> Result<Written, Unfit> {
        let mut losses = self.read.clone();
        let name = model.upstream_name().to_owned();
        let body = match self.said.as_ref().map_err(Unfit::clone)? {
            Said::Chat(call) => {
                let mut call = canon::Call { model: name, ..(**call).clone() };
                leave_out(&mut call, off);
                if let Some(cap) = bound.wire_cap {
                    call.max_tokens = Some(call.max_tokens.map_or(cap.0, |most| most.min(cap.0)));
                }
                write_call(model, &call, &mut losses)?
            }
            Said::Embed(embed) => {
                let embed = Embed { model: name, ..embed.clone() };
                write_embed(model, &embed, &mut losses)?
            }
        };
        Ok(Written::of(Bytes::from(body), losses))
    }
}

impl Said {
    fn read(asks: &Asks, place: Place<'_>, body: &[u8], losses: &mut Losses) -> Result<Self, Unfit> {
        let api = asks.form.api;
        Ok(match asks.verb {
            Verb::Count => Self::Chat(Box::new(api.read_count(&asks.model, body, losses)?)),
            Verb::Embed => Self::Embed(gemini::read_embeddings_call(&asks.model, Batch::One, body, losses)?),
            Verb::EmbedBatch => {
                Self::Embed(gemini::read_embeddings_call(&asks.model, Batch::Many, body, losses)?)
            }
            _conversation => {
                let mut call = api.read_call(place, body, losses)?;
                // Only Gemini's reader lets a cap of 0 through, and Gemini reads it as no cap.
                if call.max_tokens.take_if(|cap| *cap == 0).is_some() {
                    losses.drop("generationConfig.maxOutputTokens", "some servers read 0 as no limit");
                }
                Self::Chat(Box::new(call))
            }
        })
    }
}

const fn unread(said: &Result<Said, Unfit>, lost: &Losses) -> Unread {
    match said {
        Err(_) => Unread::All,
        Ok(_) if lost.is_empty() => Unread::Nothing,
        Ok(_) => Unread::Fields,
    }
}

/// Whether Anthropic's API would refuse the call as it stands, for what the mesh did: earlier turns are another family's, or the
/// `cap` is within its budget of thoughts.
fn needs_mending(call: &canon::Call, cap: Option<u64>) -> bool {
    let is_foreign = |part: &Part| match part {
        Part::Thought { signature, .. } => signature.is_none(),
        Part::ToolCall(call) => {
            !call.id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
        }
        _any_family => false,
    };
    matches!((call.thinking, cap), (Some(Thinking::Budget(budget)), Some(cap)) if budget >= cap)
        || call.turns.iter().flat_map(|turn| &turn.parts).any(is_foreign)
}

/// Leaves out the features that are off.
fn leave_out(call: &mut canon::Call, off: &BTreeSet<Feature>) {
    for feature in off {
        match feature {
            Feature::Tools => {
                call.tools.clear();
                (call.tool_choice, call.parallel_tools) = (None, None);
            }
            Feature::Choices => call.answers = 1,
            Feature::Reasoning => call.thinking = None,
            // A call that has them needs them.
            Feature::Images | Feature::Audio => {}
        }
    }
}
