//! Classifies an error that an upstream reported, with the model's error patterns.

use std::time::Duration;

use base::{Code, Elsewhere};
use dialect::UpstreamApi;
use dialect::openai::UpstreamError;
use serde_json::Value;
use upstream::{FailureVerdict, HealthSignal, UpstreamFault, classify_fault, classify_status};
use wire::catalog::errors::ErrorMeaning;

use crate::Upstream;
use crate::call::UpstreamAttempt;
use crate::credential::client;

impl UpstreamAttempt<'_> {
    /// Classifies `error`, which came with `status` and a request to `wait`.
    pub(super) fn classify(
        &self,
        upstream: &Upstream,
        status: u16,
        error: &UpstreamError,
        wait: Option<Duration>,
    ) -> FailureVerdict {
        let headers = self.call.headers.iter().map(|(_name, value)| value.as_slice());
        let request: Option<Vec<&[u8]>> = self.body.as_bytes().map(|body| headers.chain([&**body]).collect());
        let meaning = error.meaning(status, &upstream.profile.errors, request.as_deref());
        let is_missing = meaning.map_or(status == 404, |meaning| meaning == ErrorMeaning::ModelMissing);
        let is_clients = self.call.credential.is_some();
        if is_missing && (is_clients || self.call.wildcard_match.is_some()) {
            // The caller chose the name or the account. Another key or replica may still know it.
            let code = Code::ModelNotFound;
            let health = if is_clients { HealthSignal::Unknown } else { HealthSignal::ModelMissing };
            return FailureVerdict { code, health, elsewhere: Elsewhere::Yes };
        }
        // The client chose the path, and an engine has only those that suit its model.
        if self.call.extension().is_some() && matches!(status, 404 | 405 | 501) {
            return FailureVerdict {
                code: Code::NotFound,
                health: HealthSignal::Unknown,
                elsewhere: Elsewhere::No,
            };
        }
        let verdict = classify_status(status, meaning, wait)
            .unwrap_or_else(|| classify_fault(UpstreamFault::Malformed));
        if is_clients {
            return client::blame_client(verdict);
        }
        // An upstream that cannot cancel or delete a stored response may well serve its model.
        if self.call.passthrough().is_some() && self.call.key == base::Name::mesh() {
            return FailureVerdict { health: HealthSignal::Unknown, ..verdict };
        }
        // The gateway chooses a replica's path and method too, so it cannot serve the model there.
        if meaning.is_none() && matches!(status, 404 | 405) && upstream.basic_check.is_some() {
            return FailureVerdict { health: HealthSignal::ModelMissing, ..verdict };
        }
        // A key may lack the scope of a passthrough route, or an MCP server refuse it one tool, and be good for the rest.
        let is_partial =
            self.call.passthrough().is_some() || (self.call.mcp().is_some() && self.call.takes_slot());
        if is_partial && (verdict.health == HealthSignal::AuthRejected || status == 402) {
            return FailureVerdict { health: HealthSignal::ModelForbidden, ..verdict };
        }
        verdict
    }
}

/// Whether a rate limit concerns only the requests that have a schema, as one of Anthropic's does.
pub(super) fn limits_only_schemas(body: &[u8]) -> bool {
    String::from_utf8_lossy(body).contains("schema_compilation_rate_limit_exceeded")
}

/// An error body in no known format, as a message that patterns can match. It is shown to nobody.
pub(super) fn unparsed_error(body: &[u8]) -> UpstreamError {
    UpstreamError { message: String::from_utf8_lossy(body).into_owned(), ..UpstreamError::default() }
}

/// Whether a client of `api` can read `body` as an error. Compatible servers often have a format of their own.
pub(super) fn has_error_format(api: UpstreamApi, body: &[u8]) -> bool {
    let root: Value = serde_json::from_slice(body).unwrap_or_default();
    let has = |pointer| root.pointer(pointer).is_some_and(Value::is_string);
    has("/error/message")
        && (api != UpstreamApi::Anthropic || has("/type"))
        && (api != UpstreamApi::Gemini || has("/error/status"))
}
