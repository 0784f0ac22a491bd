//! The `x-portolan-*` request and response headers: their names, and parsers for those that callers send.

use base::{Name, Priority, UserHash};
use http::{HeaderMap, HeaderName, Uri};
use ring::digest;

use super::query;

/// Names the conversation, so that its calls meet a warm cache.
const SESSION: &str = "x-portolan-session";

/// Names the scenario.
pub(crate) const SCENARIO: &str = "x-portolan-scenario";

/// Says how pressing the call is; never more than its key may say.
pub(crate) const PRIORITY: &str = "x-portolan-priority";

/// Names the end user: whatever the application knows them by.
pub(crate) const USER: &str = "x-portolan-user";

/// The header that asks and answers.
pub(crate) const DEBUG: HeaderName = HeaderName::from_static("x-portolan-debug");

/// Asks for it, and says whether it is so.
pub(crate) const RESUMABLE: &str = "x-portolan-resumable";

/// Tells callers which thresholds their call reached.
pub(crate) const BUDGET: HeaderName = HeaderName::from_static("x-portolan-budget");

/// Says how: `counted`, or `estimated` where no tokenizer of the model is known, or media have no exact size.
pub(crate) const COUNT: HeaderName = HeaderName::from_static("x-portolan-count");

pub(crate) const ERROR: &str = "x-portolan-error";

/// Says what answered in place of the route's targets.
pub(crate) const FALLBACK: HeaderName = HeaderName::from_static("x-portolan-fallback");

/// Tells the caller.
pub(crate) const LOST: HeaderName = HeaderName::from_static("x-portolan-lost");

/// Names the request that the answer was made for.
pub(crate) const ORIGINAL_REQUEST_HEADER: HeaderName = HeaderName::from_static("x-portolan-original-request");

/// Says `local` when the key was checked at this edge only.
pub(crate) const SCOPE_HEADER: HeaderName = HeaderName::from_static("x-portolan-idempotency");

/// How many edges did not answer for a list.
pub(crate) const UNREACHED_HEADER: &str = "x-portolan-unreached";

/// Gives the usage that a whole answer is charged when that is an estimate.
pub(crate) const USAGE_HEADER: HeaderName = HeaderName::from_static("x-portolan-usage");

/// On whose behalf a call is made, beside its key's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attribution {
    /// The scenario it belongs to.
    pub(crate) scenario: Option<Name>,
    /// The end user, by a hash; calls that name none are of one user.
    pub(crate) user: u64,
    /// How pressing it is at most.
    pub(crate) priority: Priority,
    /// The conversation that it belongs to, by a hash.
    pub(crate) session: Option<u64>,
}

impl Attribution {
    /// The end user, when the caller named one.
    pub(crate) fn named_user(&self) -> Option<UserHash> {
        (self.user != ANONYMOUS_USER).then_some(UserHash(self.user))
    }
}

/// On whose behalf a request says that it is made.
///
/// # Errors
/// [`InvalidHeaderError`] when a header is malformed.
pub(crate) fn parse_attribution(headers: &HeaderMap) -> Result<Attribution, InvalidHeaderError> {
    Ok(Attribution {
        scenario: scenario(headers)?,
        user: user(headers)?,
        priority: priority(headers)?,
        session: headers.get(SESSION).map(|name| crc32c::crc32c(name.as_bytes()).into()),
    })
}

/// The end user, known by 63 bits of a hash.
fn user(headers: &HeaderMap) -> Result<u64, InvalidHeaderError> {
    let mut values = headers.get_all(USER).iter();
    let Some(value) = values.next() else { return Ok(ANONYMOUS_USER) };
    let name = value.as_bytes().trim_ascii();
    if name.is_empty() || name.len() > UserHash::MAX_NAME_BYTES || values.next().is_some() {
        return Err(InvalidHeaderError(USER));
    }
    Ok(UserHash::of_digest(digest::digest(&digest::SHA256, name).as_ref()).0)
}

/// The scenario that a request says it belongs to.
///
/// # Errors
/// [`InvalidHeaderError`] when it is no name.
fn scenario(headers: &HeaderMap) -> Result<Option<Name>, InvalidHeaderError> {
    let mut values = headers.get_all(SCENARIO).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let name = value.to_str().ok().and_then(|text| text.parse().ok());
    match (name, values.next()) {
        (Some(name), None) => Ok(Some(name)),
        (_no_name, _second) => Err(InvalidHeaderError(SCENARIO)),
    }
}

/// How pressing a request says that it is.
fn priority(headers: &HeaderMap) -> Result<Priority, InvalidHeaderError> {
    let mut values = headers.get_all(PRIORITY).iter();
    let Some(value) = values.next() else { return Ok(Priority::default()) };
    let named = Priority::ALL.into_iter().find(|priority| priority.as_str().as_bytes() == value.as_bytes());
    match (named, values.next()) {
        (Some(priority), None) => Ok(priority),
        (_no_priority, _second) => Err(InvalidHeaderError(PRIORITY)),
    }
}

/// A header that says something that it cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the header {0} is malformed")]
pub(crate) struct InvalidHeaderError(pub(crate) &'static str);

/// Whether a request asks for its hops, attempts and timings.
pub(crate) fn requests_debug(headers: &HeaderMap, uri: &Uri) -> bool {
    let by_header = headers.get(DEBUG).is_some_and(|value| value.as_bytes() == b"true");
    by_header || query(uri).any(|pair| pair == "debug=true")
}

/// Stands for the end users of calls that name none.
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
            parse_attribution(&headers).map(|parse_attribution| parse_attribution.user)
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
            parse_attribution(&headers).map(|parse_attribution| parse_attribution.priority)
        };
        assert_eq!(priority(&[]), Ok(Priority::Interactive));
        assert_eq!(priority(&["batch"]), Ok(Priority::Batch));
        assert_eq!(priority(&["urgent"]), Err(InvalidHeaderError(PRIORITY)));
        assert_eq!(priority(&["batch", "batch"]), Err(InvalidHeaderError(PRIORITY)));
    }
}
