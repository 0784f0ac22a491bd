//! Translates responses from the target's API to the client's, either buffered or event by event. Responses that are
//! already in the client's API bypass this module.

use base::Code;
use bytes::Bytes;
use dialect::canon::{ApiFeature, ConversionError, LossReport};
use dialect::fit::ReplacedNames;
use dialect::gemini::{self, EmbedMethod};
use dialect::history::{AccountTag, PassthroughTagger, ResponseTagger};
use dialect::openai::responses::RESPONSE_ID_PREFIX;
use dialect::openai::{BadResponseError, VectorEncoding, write_embeddings};
use dialect::stops::StopSequences;
use dialect::{
    ClientApi, ClientFormat, ResponseDefaults, ResponseRepair, StreamTranslator, TranslationError,
    UpstreamApi,
};
use http::HeaderMap;
use json::framing::MAX_EVENT;
use wire::catalog::Operation;

use crate::arrival::Arrival;
use crate::convert::ParsedCall;
use crate::convert::mapped::TensorTranslator;

/// Largest non-streaming response that is translated; egress rejects larger ones.
pub const MAX_TRANSLATED_BYTES: usize = 32 << 20;

/// Converts one response to the client's API.
#[derive(Clone, Debug)]
pub struct ResponseTranslator {
    target: UpstreamApi,
    operation: Operation,
    form: ClientFormat,
    encoding: VectorEncoding,
    batch: EmbedMethod,
    stamp: ResponseDefaults,
    stops: StopSequences,
    repair: ResponseRepair,
    tagger: Option<ResponseTagger>,
    passthrough_tagger: Option<PassthroughTagger>,
    account: Option<AccountTag>,
    names: ReplacedNames,
    /// Whether the response is already in the client's format, so that only names and signatures are edited.
    is_verbatim: bool,
    /// The number of dimensions that the client requested.
    width: Option<u64>,
    /// Set if the response is tensors that the model's mapping describes.
    tensors: Option<Box<TensorTranslator>>,
}

impl ResponseTranslator {
    /// A translator for the response of `target` to `call`; `encoding` is the requested vector encoding.
    pub fn of(target: UpstreamApi, arrival: &Arrival, call: &ParsedCall, encoding: VectorEncoding) -> Self {
        let form = call.form();
        let request = arrival.request;
        let id = match form.api {
            ClientApi::Openai => format!("chatcmpl-{request}"),
            ClientApi::Anthropic => format!("msg_{request}"),
            ClientApi::Gemini => request.to_string(),
            ClientApi::Responses => format!("{RESPONSE_ID_PREFIX}{:032x}", request.0),
        };
        let stamp = ResponseDefaults {
            id,
            created: arrival.at.as_millis() / 1_000,
            model: call.model().to_owned(),
            echo: call.echo(),
        };
        Self {
            target,
            operation: call.operation(),
            form,
            encoding,
            batch: call.batch(),
            stamp,
            stops: StopSequences::default(),
            repair: ResponseRepair::new(form.api, false),
            tagger: None,
            passthrough_tagger: None,
            account: None,
            names: ReplacedNames::default(),
            is_verbatim: false,
            width: call.requested_width(),
            tensors: None,
        }
    }

    /// A translator that changes nothing in a response that is already in the client's format.
    pub fn verbatim(target: UpstreamApi, arrival: &Arrival, call: &ParsedCall) -> Self {
        Self { is_verbatim: true, ..Self::of(target, arrival, call, VectorEncoding::default()) }
    }

    /// Tags the response's encrypted items with the account that issued them.
    pub fn with_account(self, account: AccountTag) -> Self {
        Self { account: Some(account), ..self }
    }

    pub(super) fn with_tensors(self, tensors: TensorTranslator) -> Self {
        Self { tensors: Some(Box::new(tensors)), ..self }
    }

    /// If the response is tensors: sets the `headers` that the client gets, and returns the translator of its body,
    /// which is never a stream.
    pub fn for_tensors(&self, headers: &mut HeaderMap) -> Option<Box<Self>> {
        let mut tensors = self.tensors.clone()?;
        tensors.take_headers(headers);
        Some(Box::new(Self { tensors: Some(tensors), ..self.clone() }))
    }

    /// Ends the response's text at the first of `stops`.
    pub(crate) fn with_stops(self, stops: StopSequences) -> Self {
        Self { stops, ..self }
    }

    /// Sets whether a code fence around the response's text is removed.
    pub(super) fn removing_fences(self, removes: bool) -> Self {
        Self { repair: ResponseRepair::new(self.form.api, removes), ..self }
    }

    /// Tags the response's reasoning with its issuer.
    pub(crate) fn with_tagger(self, tagger: Option<ResponseTagger>) -> Self {
        Self { tagger, ..self }
    }

    /// Tags the reasoning of a response that is already in the client's format.
    pub(crate) fn with_passthrough_tagger(self, passthrough_tagger: Option<PassthroughTagger>) -> Self {
        Self { passthrough_tagger, ..self }
    }

    /// Restores the tool names and ids that were replaced in the request. If `is_verbatim`, nothing else changes.
    pub(crate) fn restoring(self, names: ReplacedNames, is_verbatim: bool) -> Self {
        Self { names, is_verbatim, ..self }
    }

    /// Whether the upstream's responses, and so its errors, are in another format than the client's.
    pub const fn converts(&self) -> bool {
        !self.is_verbatim
    }

    /// Translates a non-streaming response.
    ///
    /// # Errors
    /// [`BadResponseError`] if the body is not a valid response.
    pub fn translate_body(&self, body: &Bytes) -> Result<Bytes, BadResponseError> {
        if let Some(tensors) = &self.tensors {
            return tensors.translate(&self.stamp.model, body).ok_or(BadResponseError::Malformed);
        }
        let tagged = self.account.map(|account| account.tag_body(body));
        let body = tagged.as_ref().unwrap_or(body);
        let translated = match self.operation {
            Operation::Chat if self.is_verbatim => {
                let body = self.names.restore_json(body);
                return Ok(self
                    .passthrough_tagger
                    .as_ref()
                    .map(|tagger| tagger.tag_body(&body))
                    .unwrap_or(body));
            }
            Operation::Chat => {
                let mut response = self.target.read_response(body)?;
                self.repair.apply(&mut response)?;
                self.stops.apply(&mut response);
                self.names.restore_response(&mut response);
                if let Some(tagger) = &self.tagger {
                    tagger.tag_response(&mut response);
                }
                self.form.api.write_response(&response, &self.stamp)
            }
            _embeddings => {
                let vectors = self.target.read_embeddings(body)?;
                // The serving node cannot check a width that a mapping does not send.
                if vectors
                    .vectors
                    .iter()
                    .any(|vector| self.width.is_some_and(|width| width != vector.len() as u64))
                {
                    return Err(BadResponseError::Malformed);
                }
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

    /// Translates an event stream that was received completely.
    ///
    /// # Errors
    /// [`TranslationError`] if the events are invalid.
    pub fn translate_events(&self, events: &Bytes) -> Result<Bytes, TranslationError> {
        let mut stream = self.stream();
        Ok([stream.push(events)?, stream.finish()?].concat().into())
    }

    /// A translator for a stream in progress.
    pub fn stream(&self) -> TranslatedStream {
        let translator = StreamTranslator::new(self.target, self.form, &self.stamp, MAX_EVENT)
            .with_stops(&self.stops)
            .with_repair(self.repair.clone())
            .with_tagger(self.tagger.clone())
            .restoring(self.names.clone(), self.is_verbatim);
        TranslatedStream {
            translator,
            tagger: self.passthrough_tagger.clone(),
            account: self.account,
            converts: self.converts(),
        }
    }
}

/// A [`StreamTranslator`] that can also tag the signatures of events that pass through.
#[derive(Debug)]
pub struct TranslatedStream {
    translator: StreamTranslator,
    tagger: Option<PassthroughTagger>,
    account: Option<AccountTag>,
    /// Whether the translator writes the client's events, and so knows how far the stream is.
    pub converts: bool,
}

impl TranslatedStream {
    pub fn push(&mut self, bytes: &Bytes) -> Result<Bytes, TranslationError> {
        let with_account = self.account.map(|account| account.tag_events(bytes));
        let bytes = with_account.as_ref().unwrap_or(bytes);
        let tagged = self.tagger.as_mut().map(|tagger| tagger.tag_events(bytes));
        self.translator.push(tagged.as_ref().unwrap_or(bytes))
    }

    pub fn finish(&mut self) -> Result<Bytes, TranslationError> {
        self.translator.finish()
    }

    pub fn fail(&mut self, code: Code, message: &str) -> Bytes {
        self.translator.fail(code, message)
    }
}

impl ParsedCall {
    /// The JSON in the client's API, with its index.
    pub const fn client_json(&self) -> &json::IndexedJson {
        &self.json
    }

    /// Whether the call was parsed into a canonical call that lacks nothing.
    pub fn is_fully_parsed(&self) -> bool {
        self.foreign.as_deref().is_some_and(super::ForeignCall::is_fully_parsed)
    }

    /// The stop sequences to enforce. `losses` shows whether the target gets them. If it does, enforcing them changes
    /// nothing, but costs little in a response that `is_translated` anyway.
    ///
    /// # Errors
    /// [`ConversionError`] if neither the target nor the gateway can enforce them.
    pub(super) fn stops_to_enforce(
        &self,
        losses: &LossReport,
        is_translated: bool,
    ) -> Result<StopSequences, ConversionError> {
        let field = self.form.api.losses().field_path(ApiFeature::Stops);
        let is_lost = losses.listed().iter().any(|loss| loss.path == field);
        let sequences = match &self.foreign {
            _any if self.operation != Operation::Chat || !(is_lost || is_translated) => Vec::new(),
            Some(foreign) => {
                let call = if is_lost { foreign.chat() } else { foreign.parsed_chat() };
                call.map(|call| call.stops.clone()).unwrap_or_default()
            }
            None => self.json.get("stop").and_then(chat_stops).unwrap_or_default(),
        };
        match StopSequences::new(sequences) {
            Err(limit) if is_lost => Err(ConversionError::new(field, limit.to_string())),
            within => Ok(within.unwrap_or_default()),
        }
    }

    /// The number of dimensions that an embeddings call asks for.
    pub(super) fn requested_width(&self) -> Option<u64> {
        (self.operation == Operation::Embeddings).then(|| match &self.foreign {
            Some(foreign) => foreign.dimensions(),
            None => dialect::vectors::requested_width(self.json.body()),
        })?
    }
}

/// The `stop` of a chat completion is one sequence or several.
fn chat_stops(stop: json::index::Value<'_>) -> Option<Vec<String>> {
    stop.string().map(|one| vec![one.into_owned()]).or_else(|| serde_json::from_str(stop.raw()).ok())
}
