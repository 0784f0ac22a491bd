//! The admin API's error type, and the mapping of internal errors to HTTP responses.

use axum::response::{IntoResponse, Response};
use base::Name;
use central_api::ErrorResponse;
use central_consensus::{MemberError, ProposeError, ReadError};
use central_core::CommandRejection;
use central_core::catalog::limits::CatalogSizeError;
use central_core::ledger::DecisionError;
use central_services::seal::SealError;
use central_services::usage::UsageError;
use http::StatusCode;
use settings::SettingError;
use usage_store::UsageStoreError;

use super::json::Json;

/// Maximum number of configuration errors in one audit line.
const MAX_LOGGED_FAULTS: usize = 20;
/// Characters of an error that are logged. It may quote a whole request body, whose redaction would block the thread.
const MAX_LOGGED_CHARS: usize = 4_096;

/// An error response of the admin API.
#[derive(Debug)]
pub(crate) struct AdminError {
    status: StatusCode,
    body: Box<ErrorResponse>,
    retry_after_s: Option<u32>,
}

impl AdminError {
    fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        let body = ErrorResponse {
            code: code.to_owned(),
            message: message.into(),
            faults: Vec::new(),
            unresponsive: Vec::new(),
            dependency: None,
        };
        Self { status, body: Box::new(body), retry_after_s: None }
    }

    /// Adds the header `Retry-After`.
    pub(crate) const fn with_retry_after(mut self, seconds: u32) -> Self {
        self.retry_after_s = Some(seconds);
        self
    }

    /// The request is invalid.
    pub(crate) fn bad_request(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "bad_request", message)
    }

    /// The request cannot be read; `status` comes from the HTTP extractor.
    pub(crate) fn unreadable(status: StatusCode, why: impl Into<String>) -> Self {
        Self::new(status, "bad_request", why)
    }

    /// The request has no valid credentials. The message is the same for every cause.
    pub(crate) fn unauthenticated() -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthenticated", "the bearer token is missing or not valid")
    }

    /// A browser has no valid session, or cannot get one.
    pub(crate) fn signed_out(message: &str) -> Self {
        Self::new(StatusCode::UNAUTHORIZED, "unauthenticated", message)
    }

    /// The caller's certificate is revoked.
    pub(crate) fn revoked(why: &str) -> Self {
        let message = format!(
            "{why}; have an admin issue one under another name with `portolan nodes pki operator`, or pass a central node's own directory as --credentials"
        );
        Self::new(StatusCode::FORBIDDEN, "revoked", message)
    }

    /// The caller's roles do not permit the request.
    pub(crate) fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "forbidden", message)
    }

    /// A named object does not exist.
    pub(crate) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, "not_found", message)
    }

    /// The request conflicts with the current state.
    pub(crate) fn conflict(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, "conflict", message)
    }

    /// The configuration files cannot be applied.
    pub(crate) fn invalid(message: impl Into<String>, faults: Vec<SettingError>) -> Self {
        let mut error = Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", message);
        error.body.faults = faults;
        error
    }

    /// The request matches its schema, but a value is not acceptable.
    pub(crate) fn unprocessable(message: impl Into<String>) -> Self {
        Self::invalid(message, Vec::new())
    }

    /// Turns 400 into 422, for parameters whose schema is any string. Their parsers also serve routes that must keep 400.
    pub(crate) fn into_unprocessable(self) -> Self {
        if self.status == StatusCode::BAD_REQUEST { Self::unprocessable(self.body.message) } else { self }
    }

    /// The object is not at the version that the request names.
    pub(crate) fn precondition_failed(message: impl Into<String>) -> Self {
        Self::new(StatusCode::PRECONDITION_FAILED, "precondition_failed", message)
    }

    /// The caller sent too many requests.
    pub(crate) fn rate_limited(message: impl Into<String>) -> Self {
        Self::new(StatusCode::TOO_MANY_REQUESTS, "rate_limited", message)
    }

    /// A retry, later or at another node, may succeed.
    pub(crate) fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "unavailable", message)
    }

    /// The answer needs `nodes`, which did not respond. Their names follow `message`.
    pub(crate) fn unresponsive(message: &str, nodes: &[Name]) -> Self {
        let names: Vec<_> = nodes.iter().map(Name::as_str).collect();
        let mut error = Self::unavailable(format!("{message}: {}", names.join(", ")));
        error.body.unresponsive = nodes.to_vec();
        error
    }

    /// The request may have taken effect, or still may.
    pub(crate) fn unknown(why: &str) -> Self {
        let message = format!("{why}; check the current state before retrying");
        Self::new(StatusCode::GATEWAY_TIMEOUT, "unknown", message)
    }

    /// An internal error.
    pub(crate) fn internal(message: impl Into<String>) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "internal", message)
    }

    /// The message as the caller gets it.
    pub(crate) fn for_caller(&self) -> &str {
        &self.body.message
    }

    /// The text for the audit line: the message and the first configuration errors, with secrets redacted.
    pub(crate) fn message(&self) -> String {
        let faults = self.body.faults.iter().take(MAX_LOGGED_FAULTS).map(|fault| format!(" {fault};"));
        let mut listed: String = faults.collect();
        if let more @ 1.. = self.body.faults.len().saturating_sub(MAX_LOGGED_FAULTS) {
            listed = format!("{listed} and {more} more");
        }
        let mut text = format!("{}{}", self.body.message, listed.trim_end_matches(';'));
        if let Some((end, _next)) = text.char_indices().nth(MAX_LOGGED_CHARS) {
            // The cut word goes too, because a part of a secret may not look like one.
            text.truncate(end);
            text = format!("{}…", text.trim_end_matches(|c: char| !c.is_whitespace()));
        }
        settings::redact(&text)
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        let text = axum::Extension(ErrorText(self.message()));
        let challenge = (self.status == StatusCode::UNAUTHORIZED)
            .then_some([(http::header::WWW_AUTHENTICATE, "Bearer realm=\"portolan\"")]);
        let retry = self.retry_after_s.map(|seconds| [(http::header::RETRY_AFTER, seconds.to_string())]);
        (self.status, text, challenge, retry, Json(self.body)).into_response()
    }
}

/// The redacted message of an error, attached to its response for the audit log.
#[derive(Clone, Debug)]
pub(crate) struct ErrorText(pub(crate) String);

impl From<CatalogSizeError> for AdminError {
    fn from(error: CatalogSizeError) -> Self {
        Self::invalid(format!("nothing was changed: {error}"), Vec::new())
    }
}

impl From<ReadError> for AdminError {
    fn from(error: ReadError) -> Self {
        Self::unavailable(error.to_string())
    }
}

impl From<UsageError> for AdminError {
    fn from(error: UsageError) -> Self {
        match error {
            UsageError::Store(UsageStoreError::QueryTooLarge { .. }) => Self::bad_request(error.to_string()),
            UsageError::Failing(_) | UsageError::Incomplete(_) => Self::unavailable(format!(
                "{error}; query another central node, or accept incomplete results with partial=true"
            )),
            UsageError::Store(UsageStoreError::Damaged(_)) => Self::unavailable(format!(
                "{error}; this node now rebuilds it, see `portolan nodes storage show`"
            )),
            UsageError::Lost(_) => Self::unavailable(format!(
                "{error}; query another period, use partial=true, or run `portolan nodes storage accept-gaps`"
            )),
            UsageError::ClickHouse(_) => {
                let mut outage = Self::unavailable(error.to_string());
                outage.body.dependency = Some(ErrorResponse::CLICKHOUSE.into());
                outage
            }
            UsageError::Read(_) | UsageError::Store(_) | UsageError::Stopping => {
                Self::unavailable(error.to_string())
            }
        }
    }
}

impl From<ProposeError> for AdminError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Unknown(_) => Self::unknown(&error.to_string()),
            ProposeError::TooLarge(_) | ProposeError::Level { .. } => {
                Self::invalid(error.to_string(), Vec::new())
            }
            ProposeError::NoLeader
            | ProposeError::NotLeader
            | ProposeError::Full
            | ProposeError::Overloaded
            | ProposeError::Stopped(_) => Self::unavailable(error.to_string()),
        }
    }
}

impl From<CommandRejection> for AdminError {
    fn from(refusal: CommandRejection) -> Self {
        match refusal {
            CommandRejection::Conflict { .. }
            | CommandRejection::InvalidSteering(_)
            | CommandRejection::Registration(_)
            | CommandRejection::AdminToken(_)
            | CommandRejection::Unreported(())
            | CommandRejection::Identity(_) => Self::conflict(refusal.to_string()),
            CommandRejection::Invalid(_) => Self::invalid(refusal.to_string(), Vec::new()),
            CommandRejection::NoSuchEpoch { .. } => Self::not_found(refusal.to_string()),
            CommandRejection::Level { .. } => Self::invalid(refusal.to_string(), Vec::new()),
            CommandRejection::InvalidDecision(
                DecisionError::NoEdge(_)
                | DecisionError::NoIncarnation(..)
                | DecisionError::NoBudget(_)
                | DecisionError::NoWindow,
            ) => Self::not_found(refusal.to_string()),
            CommandRejection::InvalidDecision(
                DecisionError::Rolling
                | DecisionError::UserRequired
                | DecisionError::NotPerUser
                | DecisionError::TooManyUsers
                | DecisionError::OutdatedRepricing
                | DecisionError::TooManyCorrections
                | DecisionError::CreditExceedsSpend(_),
            ) => Self::conflict(refusal.to_string()),
            CommandRejection::NestedBatch | CommandRejection::ShipmentConflict { .. } => {
                Self::internal(refusal.to_string())
            }
        }
    }
}

impl From<MemberError> for AdminError {
    fn from(error: MemberError) -> Self {
        match error {
            MemberError::Unknown(_) => Self::not_found(error.to_string()),
            MemberError::Taken(_) | MemberError::Last(_) => Self::conflict(error.to_string()),
            MemberError::Lagging { .. } | MemberError::NoLeader | MemberError::Busy => {
                Self::unavailable(error.to_string())
            }
            MemberError::Moved | MemberError::Failed(_) => Self::new(
                StatusCode::GATEWAY_TIMEOUT,
                "unknown",
                format!("{error}; check the member list before retrying"),
            ),
        }
    }
}

impl From<SealError> for AdminError {
    fn from(error: SealError) -> Self {
        Self::internal(error.to_string())
    }
}

pub(crate) async fn no_such_path(uri: http::Uri) -> AdminError {
    std::future::ready(AdminError::not_found(format!("no such path: {}", uri.path()))).await
}

pub(crate) async fn no_such_method(method: http::Method) -> AdminError {
    let message = format!("{method} is not allowed on this path");
    std::future::ready(AdminError::new(StatusCode::METHOD_NOT_ALLOWED, "bad_request", message)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_is_logged_without_its_end() {
        let error = AdminError::bad_request(format!("invalid: {}", "é".repeat(MAX_LOGGED_CHARS)));
        assert_eq!(error.message(), "invalid: …");
    }
}
