//! The parts of a request that the gateway enforces on a translated response: stop sequences and the width of vectors.

use dialect::canon::{ApiFeature, ConversionError, LossReport};
use dialect::stops::StopSequences;
use wire::catalog::Operation;

use super::ParsedCall;

impl ParsedCall {
    /// The JSON in the client's API, with its index.
    pub(crate) const fn client_json(&self) -> &json::IndexedJson {
        &self.json
    }

    /// Whether the call was parsed into a canonical call that lacks nothing.
    pub(crate) fn is_fully_parsed(&self) -> bool {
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
