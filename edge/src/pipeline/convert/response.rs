//! Answers of targets that speak another API than their caller: read from the target's, written in the caller's, whole or
//! event by event. An answer in the caller's own API never comes here.

use bytes::Bytes;
use dialect::gemini::{self, EmbedMethod};
use dialect::openai::{BadResponseError, VectorEncoding, write_embeddings};
use dialect::{
    ClientApi, ClientFormat, MAX_EVENT, ResponseDefaults, StreamTranslator, TranslationError, UpstreamApi,
};
use wire::catalog::Operation;

use crate::pipeline::arrival::Arrival;
use crate::pipeline::convert::ParsedCall;

/// Longest whole answer that is translated, in bytes; egress lets none pass that is longer.
pub(crate) const MAX_TRANSLATED_BYTES: usize = 32 << 20;

/// How one answer is told to its caller.
#[derive(Clone, Debug)]
pub(crate) struct ResponseTranslator {
    target: UpstreamApi,
    operation: Operation,
    form: ClientFormat,
    encoding: VectorEncoding,
    batch: EmbedMethod,
    stamp: ResponseDefaults,
}

impl ResponseTranslator {
    /// Of the answer of a target to `call`, whose vectors are wanted in an `encoding`.
    pub(crate) fn of(
        target: UpstreamApi,
        arrival: &Arrival,
        call: &ParsedCall,
        encoding: VectorEncoding,
    ) -> Self {
        let form = call.form();
        let prefix = match form.api {
            ClientApi::Openai => "chatcmpl-",
            ClientApi::Anthropic => "msg_",
            ClientApi::Gemini => "",
            ClientApi::Responses => "resp_",
        };
        let stamp = ResponseDefaults {
            id: format!("{prefix}{}", arrival.request),
            created: arrival.at.as_millis() / 1_000,
            model: call.model().to_owned(),
            echo: call.echo(),
        };
        Self { target, operation: call.operation(), form, encoding, batch: call.batch(), stamp }
    }

    /// A whole answer.
    ///
    /// # Errors
    /// [`BadResponseError`] when it is none.
    pub(crate) fn translate_body(&self, body: &[u8]) -> Result<Bytes, BadResponseError> {
        let translated = match self.operation {
            Operation::Chat => self.form.api.write_response(&self.target.read_response(body)?, &self.stamp),
            _embeddings => {
                let vectors = self.target.read_embeddings(body)?;
                match self.form.api {
                    ClientApi::Gemini => gemini::write_embeddings(&vectors, self.batch),
                    ClientApi::Openai | ClientApi::Anthropic | ClientApi::Responses => {
                        write_embeddings(&vectors, self.encoding, &self.stamp.model)
                    }
                }
            }
        };
        Ok(translated.into())
    }

    /// A stream that is all at hand.
    ///
    /// # Errors
    /// [`TranslationError`] when it is none of its kind.
    pub(crate) fn translate_events(&self, events: &Bytes) -> Result<Bytes, TranslationError> {
        let mut stream = self.stream();
        Ok([stream.push(events)?, stream.finish()?].concat().into())
    }

    /// A stream as it comes.
    pub(crate) fn stream(&self) -> StreamTranslator {
        StreamTranslator::new(self.target, self.form, &self.stamp, MAX_EVENT)
    }
}
