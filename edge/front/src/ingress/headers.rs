//! The `x-portolan-*` headers and those of keys: their names, and parsers for those that callers send.

use base::{Name, Priority, UserHash};
use http::{HeaderMap, HeaderName, Uri};
use ring::digest;
use wire::attributes::TextSet;

use super::idempotency_key::IDEMPOTENCY_KEY;
use super::{query, tags};

/// Headers in which clients of Anthropic's and Gemini's APIs send the bare key.
pub(crate) const KEY_HEADERS: [&str; 2] = ["x-api-key", "x-goog-api-key"];

/// Carries the key for the gateway, which leaves the usual headers to the client's own credential for a provider.
pub(crate) const GATEWAY_KEY: &str = "x-portolan-api-key";

/// Azure's header. It counts only if no other key is sent.
pub(crate) const AZURE_KEY_HEADER: &str = "api-key";

/// Identifies the conversation, so that its calls reach a warm prompt cache.
const SESSION: &str = "x-portolan-session";

/// Names the scenario.
pub const SCENARIO: &str = "x-portolan-scenario";

/// Sets the call's priority, up to that of its key.
pub const PRIORITY: &str = "x-portolan-priority";

/// Identifies the end user, by any id that the application chooses.
pub const USER: &str = "x-portolan-user";

/// Name of both the request and the response header.
pub const DEBUG: HeaderName = HeaderName::from_static("x-portolan-debug");

/// Requests a resumable stream; in the response, reports whether it is one.
pub const RESUMABLE: &str = "x-portolan-resumable";

/// The response header that lists the thresholds that a call reached.
pub const BUDGET: HeaderName = HeaderName::from_static("x-portolan-budget");

/// `counted`, or `estimated` if the tokenizer is unknown or media have no exact size.
pub const COUNT: HeaderName = HeaderName::from_static("x-portolan-count");

/// In a response, the charge in dollars. In a request, `true` asks a stream to end with it.
pub const COST: HeaderName = HeaderName::from_static("x-portolan-cost");

/// The model that served a call as a substitute or through a wildcard.
pub const MODEL: HeaderName = HeaderName::from_static("x-portolan-model");

/// The `build_version` of the model that served a call.
pub const MODEL_VERSION: HeaderName = HeaderName::from_static("x-portolan-model-version");

pub(crate) const ERROR: &str = "x-portolan-error";

/// Names the fallback that produced the response.
pub const FALLBACK: HeaderName = HeaderName::from_static("x-portolan-fallback");

/// The response header that lists the lost fields.
pub const LOST: HeaderName = HeaderName::from_static("x-portolan-lost");

/// Carries the id of the request that produced the response.
pub const ORIGINAL_REQUEST_HEADER: HeaderName = HeaderName::from_static("x-portolan-original-request");

/// Set to `local` if the key was checked at this edge only.
pub const SCOPE_HEADER: HeaderName = HeaderName::from_static("x-portolan-idempotency");

/// Carries the number of edges that did not respond to a list request.
pub const UNREACHED_HEADER: &str = "x-portolan-unreached";

/// Carries the usage charged for a non-streaming response, if that is an estimate.
pub const USAGE_HEADER: HeaderName = HeaderName::from_static("x-portolan-usage");

/// Values of the attribution headers: scenario, tags, end user, priority and session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribution {
    pub scenario: Option<Name>,
    /// The tags of the headers and, once it is read, of the body.
    pub tags: TextSet,
    /// Hash of the end user; calls that name none count as one user.
    pub user: u64,
    /// Requested priority; the key's priority caps it.
    pub priority: Priority,
    /// Hash of the conversation id.
    pub session: Option<u64>,
}

impl Attribution {
    /// The end user, if the client named one.
    pub fn named_user(&self) -> Option<UserHash> {
        (self.user != ANONYMOUS_USER).then_some(UserHash(self.user))
    }

    /// Uses the end user of the request's body, unless the header named one.
    pub fn default_user(&mut self, user: Option<UserHash>) {
        self.user = self.named_user().or(user).map_or(ANONYMOUS_USER, |user| user.0);
    }
}

impl Default for Attribution {
    fn default() -> Self {
        Self {
            scenario: None,
            tags: TextSet::default(),
            user: ANONYMOUS_USER,
            priority: Priority::default(),
            session: None,
        }
    }
}

/// Whether a request header may set one of the gateway's options.
pub fn is_option(name: &str) -> bool {
    name.starts_with("x-portolan-") || name == IDEMPOTENCY_KEY || tags::HEADERS.contains(&name)
}

/// Parses the attribution headers.
///
/// # Errors
/// [`InvalidHeaderError`] if a header is malformed.
pub fn parse_attribution(headers: &HeaderMap) -> Result<Attribution, InvalidHeaderError> {
    Ok(Attribution {
        scenario: scenario(headers)?,
        tags: tags::from_headers(headers).map_err(InvalidHeaderError)?,
        user: user(headers)?,
        priority: priority(headers)?,
        session: headers.get(SESSION).map(|name| crc32c::crc32c(name.as_bytes()).into()),
    })
}

/// Parses the user header into 63 bits of its hash.
fn user(headers: &HeaderMap) -> Result<u64, InvalidHeaderError> {
    let mut values = headers.get_all(USER).iter();
    let Some(value) = values.next() else { return Ok(ANONYMOUS_USER) };
    let name = value.as_bytes().trim_ascii();
    if name.is_empty() || name.len() > UserHash::MAX_NAME_BYTES || values.next().is_some() {
        return Err(InvalidHeaderError(USER));
    }
    Ok(user_hash(name).map_or(ANONYMOUS_USER, |user| user.0))
}

/// Hashes an end user's name without surrounding whitespace; `None` if nothing is left.
pub fn user_hash(name: &[u8]) -> Option<UserHash> {
    let name = Some(name.trim_ascii()).filter(|name| !name.is_empty())?;
    Some(UserHash::of_digest(digest::digest(&digest::SHA256, name).as_ref()))
}

/// Parses the scenario header.
///
/// # Errors
/// [`InvalidHeaderError`] unless it is one valid name.
fn scenario(headers: &HeaderMap) -> Result<Option<Name>, InvalidHeaderError> {
    let mut values = headers.get_all(SCENARIO).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let name = value.to_str().ok().and_then(|text| text.parse().ok());
    match (name, values.next()) {
        (Some(name), None) => Ok(Some(name)),
        (_no_name, _second) => Err(InvalidHeaderError(SCENARIO)),
    }
}

/// Parses the priority header.
fn priority(headers: &HeaderMap) -> Result<Priority, InvalidHeaderError> {
    let mut values = headers.get_all(PRIORITY).iter();
    let Some(value) = values.next() else { return Ok(Priority::default()) };
    let named = Priority::ALL.into_iter().find(|priority| priority.as_str().as_bytes() == value.as_bytes());
    match (named, values.next()) {
        (Some(priority), None) => Ok(priority),
        (_no_priority, _second) => Err(InvalidHeaderError(PRIORITY)),
    }
}

/// A request header is malformed; holds its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the header {0} is malformed")]
pub struct InvalidHeaderError(pub &'static str);

/// Whether a request asks for debug output: hops, attempts and timings.
pub fn requests_debug(headers: &HeaderMap, uri: &Uri) -> bool {
    let by_header = headers.get(DEBUG).is_some_and(|value| value.as_bytes() == b"true");
    by_header || query(uri).any(|pair| pair == "debug=true")
}

/// The user hash of calls that name no end user.
const ANONYMOUS_USER: u64 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_told_apart_and_those_without_a_name_are_one() {
        let user = |names: &[&str]| {
            let mut headers = HeaderMap::new();
            for name in names {
                headers.append(USER, name.parse().unwrap());
            }
            parse_attribution(&headers).map(|attribution| attribution.user)
        };
        assert_eq!(user(&[]), Ok(ANONYMOUS_USER));
        assert_eq!(user(&["ann"]), user(&[" ann "]));
        assert_ne!(user(&["ann"]), user(&["Ann"]));
        assert_eq!(user(&["ann", "bob"]), Err(InvalidHeaderError(USER)));
        assert_eq!(user(&[""]), Err(InvalidHeaderError(USER)));
        assert_eq!(user(&["x".repeat(257).as_str()]), Err(InvalidHeaderError(USER)));
    }

    #[test]
    fn a_call_says_how_pressing_it_is_once_and_in_words_that_are_known() {
        let priority = |values: &[&str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(PRIORITY, value.parse().unwrap());
            }
            parse_attribution(&headers).map(|attribution| attribution.priority)
        };
        assert_eq!(priority(&[]), Ok(Priority::Interactive));
        assert_eq!(priority(&["batch"]), Ok(Priority::Batch));
        assert_eq!(priority(&["urgent"]), Err(InvalidHeaderError(PRIORITY)));
        assert_eq!(priority(&["batch", "batch"]), Err(InvalidHeaderError(PRIORITY)));
    }
}
