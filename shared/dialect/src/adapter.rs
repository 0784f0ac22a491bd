//! APIs that only targets speak. A call is written in them from the canonical call; what they answer is made a chat completion
//! by the node that receives it, so that nothing else in the mesh needs to know them (decision 0017).

pub(crate) mod json;
mod transcoder;

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use wire::catalog::{Dialect, Mapping};

use crate::canon::{Call, Gather, Losses, Sequence, Unfit};
use crate::openai::chat::{Stamp, write_answer};
use crate::openai::responses::target as responses;
use crate::openai::{BadReply, StreamFault, UpstreamError};
use crate::{bedrock, mapped, openai};
pub use transcoder::Transcoder;

/// Such an API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Adapter {
    /// OpenAI's Responses API, without stored state.
    Responses,
    /// Amazon Bedrock's Converse API.
    Bedrock,
    /// One that an operator described.
    Mapped(Arc<Mapping>),
}

impl Adapter {
    /// Of a model's dialect and mapping; `None` where the dialect is a [`Target`](crate::Target).
    #[must_use]
    pub fn of(dialect: Dialect, mapping: Option<&Arc<Mapping>>) -> Option<Self> {
        match dialect {
            Dialect::Openai | Dialect::Anthropic | Dialect::Gemini => None,
            Dialect::Responses => Some(Self::Responses),
            Dialect::Bedrock => Some(Self::Bedrock),
            Dialect::Mapped => mapping.cloned().map(Self::Mapped),
        }
    }

    /// Writes a conversation as a request's body.
    ///
    /// # Errors
    /// [`Unfit`] names what the API cannot express.
    pub fn write_call(&self, call: &Call, losses: &mut Losses) -> Result<Vec<u8>, Unfit> {
        let body = match self {
            Self::Responses => responses::write_call(call, losses)?,
            Self::Bedrock => bedrock::write_call(call, losses)?,
            Self::Mapped(mapping) => mapped::write_call(mapping, call, losses)?,
        };
        Ok(body.to_string().into_bytes())
    }

    /// A whole answer as a chat completion.
    ///
    /// # Errors
    /// [`BadReply`] when it is no answer, or does not say that it is whole.
    pub fn completion(&self, body: &[u8], stamp: &Stamp<'_>) -> Result<Bytes, BadReply> {
        let (body, mut said) = (json::parse(body)?, Sequence::default());
        match self {
            Self::Responses => responses::read_answer(&body, &mut said)?,
            Self::Bedrock => bedrock::read_answer(&body, &mut said)?,
            Self::Mapped(mapping) => mapped::read_answer(mapping, &body, &mut said)?,
        }
        said.end();
        if !said.is_ended() {
            return Err(BadReply::Malformed);
        }
        let mut gather = Gather::default();
        said.events
            .into_iter()
            .try_for_each(|event| gather.add(event))
            .map_err(|_out_of_order| BadReply::Malformed)?;
        Ok(write_answer(&gather.answer(), stamp).into())
    }

    /// Reads the body of a failure; `None` when it tells of none. Its `status`, if it has one, counts before HTTP's.
    #[must_use]
    pub fn upstream_error(&self, body: &[u8]) -> Option<UpstreamError> {
        let described = match self {
            Self::Responses | Self::Bedrock => None,
            Self::Mapped(mapping) => json::parse(body).ok().and_then(|body| mapped::error(mapping, &body)),
        };
        described.or_else(|| Some(UpstreamError { status: None, ..openai::upstream_error(body)? }))
    }
}

/// A failure that an API tells in place of an answer.
pub(crate) fn failure(message: impl Into<String>, status: Option<u16>) -> StreamFault {
    StreamFault::Error(UpstreamError { message: message.into(), status, ..UpstreamError::default() })
}

/// The error of a body that says that it is one, as OpenAI's API and its look-alikes do.
pub(crate) fn error_member(body: &Value) -> Option<UpstreamError> {
    let labelled = ["/object", "/type"].into_iter().any(|at| json::text(body, at) == "error");
    (labelled || body.get("error").is_some_and(json::says_something)).then(|| {
        let error = openai::upstream_error(body.to_string().as_bytes()).unwrap_or_default();
        // Within a success, only the code tells whose fault it is.
        let meant = match error.code.as_str() {
            "rate_limit_exceeded" => Some(429),
            code => (code == "invalid_prompt" || code.contains("image")).then_some(400),
        };
        UpstreamError { status: error.status.or(meant), ..error }
    })
}

#[cfg(test)]
mod tests;
