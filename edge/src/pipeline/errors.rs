//! Converts each stage's errors to client-facing messages.

mod idempotency;

use std::sync::Arc;
use std::time::Duration;

use base::{Amount, Code, ModelName, Mono, Unit, WallMs};
use dialect::ClientApi;
use dialect::canon::ConversionError;
use dialect::framing::multipart::MultipartError;
use edge_core::bound::{COMPACTION, MissingBounds};
use edge_core::limits::{LimitExceeded, RateKind};
use wire::catalog::{Budget, BudgetScope, CallFeature, Window};

use crate::budget::BudgetError;
use crate::identity::AuthError;
use crate::ingress::headers::{InvalidHeaderError, PRIORITY, USER};
use crate::ingress::{BodyAbortedError, BodyError, PathError};
use crate::limits::LimitRefusal;
use crate::pipeline::admission::{AdmissionError, LimitLevel};
use crate::pipeline::convert::ParseError;
use crate::pipeline::routing::RouteError;
use crate::pipeline::settle::BudgetStop;
use crate::rejection::Rejection;

/// The retry delay when the real one is unknown, as after a concurrency limit.
pub(super) const DEFAULT_RETRY_AFTER: Duration = Duration::from_secs(1);

const SMALLER_REQUEST: &str = "a smaller `max_tokens` or a shorter prompt";

/// The error that ends a truncated stream. A finish reason is never invented.
pub(crate) fn truncated(code: Code) -> Rejection {
    Rejection::new(code, cut_message(code))
}

/// The error that ends a stream that has used up its hold.
pub(crate) fn budget_stopped(stop: &BudgetStop) -> Rejection {
    Rejection::new(Code::BudgetExceeded, stopped_message(stop))
}

/// The message for a truncated stream.
const fn cut_message(code: Code) -> &'static str {
    match code {
        Code::UpstreamTimeout => "The model stopped sending; the response is incomplete.",
        Code::DeadlineExceeded => "The request timed out; the response is incomplete.",
        Code::MeshUnreachable => "The connection to the model's region was lost; the response is incomplete.",
        _any_other => "The model's response was cut off; it is incomplete.",
    }
}

/// The message for a stream that has used up its hold.
fn stopped_message(budget_stop_message: &BudgetStop) -> String {
    format!(
        "The model exceeded its output limit, and budget {} cannot cover more of this request; the response is incomplete.",
        budget_stop_message.budget
    )
}

impl From<PathError> for Rejection {
    fn from(error: PathError) -> Self {
        match error {
            PathError::NotFound => Self::new(
                Code::NotFound,
                "There is no such path. Chat requests go to /v1/chat/completions, /v1/responses, /v1/messages or /v1beta/models/MODEL:generateContent; GET /v1/models lists the available models.",
            ),
            PathError::HeadersTooLarge { limit } => {
                Self::new(Code::HeadersTooLarge, format!("The headers exceed the limit of {limit} bytes."))
            }
            PathError::MethodNotAllowed(allow) => {
                Self::new(Code::MethodNotAllowed, format!("This path takes {allow} only.")).allow(allow)
            }
        }
    }
}

impl From<InvalidHeaderError> for Rejection {
    fn from(InvalidHeaderError(name): InvalidHeaderError) -> Self {
        let expected = match name {
            USER => "1 to 256 bytes, once",
            super::idempotency::HEADER => "1 to 255 printable ASCII characters, once",
            PRIORITY => "`interactive` or `batch`, once",
            _scenario => "one name of letters, digits, `-`, `_` and `.`",
        };
        Self::new(
            Code::InvalidRequest,
            format!("The header `{name}` must be {expected}. Correct it or leave it out."),
        )
    }
}

impl From<AuthError> for Rejection {
    fn from(error: AuthError) -> Self {
        match error {
            AuthError::Missing => Self::new(
                Code::MissingKey,
                "No API key was sent. Send the header `Authorization: Bearer YOUR_KEY`.",
            ),
            AuthError::Malformed => Self::new(
                Code::InvalidKey,
                "The Authorization header is malformed. Send the header `Authorization: Bearer YOUR_KEY`.",
            ),
            AuthError::Conflicting => Self::new(
                Code::InvalidKey,
                "Several API keys were sent, and they differ. Send one, in `Authorization`, `x-api-key` or `x-goog-api-key`.",
            ),
            AuthError::NoSuchKey => Self::new(
                Code::InvalidKey,
                "The API key is not valid. It may be mistyped, or may have been replaced or deleted. Ask your operator for a new one.",
            ),
            AuthError::Revoked => {
                Self::new(Code::InvalidKey, "The API key was revoked. Ask your operator for a new one.")
            }
            AuthError::Expired => {
                Self::new(Code::InvalidKey, "The API key has expired. Ask your operator for a new one.")
            }
            AuthError::Replaced => Self::new(
                Code::InvalidKey,
                "The API key was rotated, and this secret has ended. Use the new secret.",
            ),
            AuthError::InvalidToken(reason) => Self::new(
                Code::InvalidKey,
                "The token is not valid. Get a new one, and if that fails too, ask your operator.",
            )
            .with_token_error(reason),
            AuthError::TooManyTokens => {
                Self::new(Code::Overloaded, "This node has too many new tokens to verify. Retry shortly.")
                    .retry_after(DEFAULT_RETRY_AFTER)
            }
            AuthError::NoConfiguration => {
                Self::new(Code::ConfigStale, "This node has no configuration yet. Retry shortly.")
                    .retry_after(DEFAULT_RETRY_AFTER)
            }
            AuthError::ResidencyDenied => Self::new(
                Code::ResidencyDenied,
                "Your tenant's data residency does not allow this region to serve the request, or not from your location. Use the address that your operator gave you for your regions.",
            ),
            AuthError::Certificate(refusal) => Self::new(Code::InvalidKey, refusal.message()),
            AuthError::AddressDenied(Some(address)) => Self::new(
                Code::Forbidden,
                format!(
                    "Requests from {address} are not allowed. Ask your operator to add it to `allowed_ips`."
                ),
            ),
            AuthError::AddressDenied(None) => Self::new(
                Code::Forbidden,
                "Only some addresses are allowed, and the proxy did not state yours. Ask your operator.",
            ),
            AuthError::Stale => Self::new(
                Code::ConfigStale,
                "This node could not refresh its configuration for longer than your tenant allows.",
            )
            .retry_after(DEFAULT_RETRY_AFTER),
        }
    }
}

impl From<BodyError> for Rejection {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge { limit } => {
                Self::new(Code::BodyTooLarge, format!("The body exceeds the limit of {limit} bytes."))
            }
            BodyError::Timeout(within) => Self::new(
                Code::RequestTimeout,
                format!("The body did not arrive within {} seconds.", within.as_secs()),
            ),
            BodyError::Truncated => {
                Self::new(Code::InvalidRequest, "The request body was truncated. Send the request again.")
            }
            BodyError::UnknownCoding => Self::new(
                Code::UnsupportedMediaType,
                "The Content-Encoding is not supported. Use gzip, deflate, br or zstd, and at most two of them.",
            ),
            BodyError::Undecodable => Self::new(
                Code::InvalidRequest,
                "The body does not match its Content-Encoding. Send it whole, or without that header if it is not compressed.",
            ),
            BodyError::MemoryExhausted(_full) => {
                Self::new(Code::Overloaded, "This node has no memory left for request bodies. Retry shortly.")
                    .retry_after(DEFAULT_RETRY_AFTER)
            }
        }
    }
}

impl From<ParseError> for Rejection {
    fn from(error: ParseError) -> Self {
        match error {
            ParseError::MediaType => Self::new(
                Code::UnsupportedMediaType,
                "The body must be JSON. Send the header `Content-Type: application/json`.",
            ),
            ParseError::Encoded => Self::new(
                Code::UnsupportedMediaType,
                "The only supported Transfer-Encoding is chunked. Declare compression in Content-Encoding.",
            ),
            ParseError::Audio(bad) => Self::new(Code::InvalidAudio, bad.to_string()),
            ParseError::Invalid(unfit) => unfit.into(),
            ParseError::Body(bad) => {
                let rejection = Self::new(Code::InvalidRequest, bad.message);
                match bad.param {
                    Some(param) => rejection.with_param(param),
                    None => rejection,
                }
            }
        }
    }
}

impl From<MultipartError> for Rejection {
    fn from(error: MultipartError) -> Self {
        Self::new(Code::InvalidRequest, format!("The form cannot be read: {error}."))
    }
}

impl From<BodyAbortedError> for Rejection {
    fn from(BodyAbortedError: BodyAbortedError) -> Self {
        truncated(Code::UpstreamCut)
    }
}

impl From<std::io::Error> for Rejection {
    fn from(error: std::io::Error) -> Self {
        tracing::warn!(%error, "cannot use the files directory");
        Self::new(Code::StorageFull, "This node cannot use its disk at the moment. Send the request again.")
            .retry_after(DEFAULT_RETRY_AFTER)
    }
}

impl From<ConversionError> for Rejection {
    fn from(error: ConversionError) -> Self {
        let message = match error.param.as_str() {
            "" => error.message,
            _field => error.to_string(),
        };
        let rejection = Self::new(Code::InvalidRequest, message);
        if error.param.is_empty() { rejection } else { rejection.with_param(error.param) }
    }
}

impl From<RouteError> for Rejection {
    fn from(error: RouteError) -> Self {
        match error {
            RouteError::ModelNotFound => Self::new(
                Code::ModelNotFound,
                "There is no model, alias, route or group of that name. GET /v1/models lists the available names.",
            )
            .with_param("model"),
            RouteError::OutsideResidency(residency) => Self::new(Code::ResidencyDenied, format!("The model is not served within your data residency ({residency}). Ask for another model.")).with_param("model"),
RouteError::Forbidden => Self::new(
                Code::Forbidden,
                "The API key may not use this model. GET /v1/models lists what it may use.",
            )
            .with_param("model"),
            RouteError::Rule(rule, refusal) => refusal.into_rejection(&rule),
            RouteError::PinOutsideResidency(pin, residency) => Self::new(
                Code::ResidencyDenied,
                format!(
                    "The header `x-portolan-region` pins {pin}, which is outside your data residency ({residency}). Pin one of those regions or leave the header out."
                ),
            ),
            RouteError::NotInPinnedRegion(pin) => Self::new(
                Code::InvalidRequest,
                format!(
                    "The header `x-portolan-region` pins {pin}, where the model is not served. Pin another region or leave the header out."
                ),
            ),
            RouteError::NoTaggedReplica => Self::new(
                Code::NoTarget,
                "No server for this model has the tags that a routing rule requires. Retry later, or ask the operator.",
            ),
            RouteError::Refused(code, message) => Self::new(code, message).with_param("model"),
            RouteError::Unsupported(operation) => Self::new(
                Code::Unsupported,
                format!("The model does not offer {}. Choose another model.", operation.as_str()),
            )
            .with_param("model"),
            RouteError::ContextTooLong { input, context } => Self::new(
                Code::ContextTooLong,
                format!(
                    "The input has at least {} tokens, but the model's maximum context length is {} tokens. Shorten it, or choose a larger model.",
                    input.0, context.0
                ),
            ),
            RouteError::Unbounded { budget, model, lacks } => Self::new(
                Code::UnboundedCost,
                format!(
                    "The strict budget {budget} pays for this request, but its cost has no upper bound: {}",
                    unbounded(&model, lacks)
                ),
            ),
        }
    }
}

/// Describes what is missing and the fix: the client can bound a call's size, but only the operator can price a model.
fn unbounded(model: &ModelName, lacks: MissingBounds) -> String {
    if model.is_pattern() && lacks.price {
        return format!(
            "the name only matches {model}, which has no `price`. Ask your operator to add the model under its own name, with its price."
        );
    }
    let chosen = |given: [Option<String>; 3]| given.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    let price = || lacks.price.then(|| "`price`".to_owned());
    let output = |text: &str| lacks.output.then(|| text.to_owned());
    let missing = chosen([
        lacks.price.then(|| "no `price`".to_owned()),
        lacks.input.map(|part| format!("no {} (which bounds `{part}`)", bounding_setting(part))),
        output("no `output_cap`, while the request has no `max_tokens`"),
    ]);
    let text_only = lacks.input.map(|_part| "text only".to_owned());
    let caller = chosen([None, text_only, output("`max_tokens`")]);
    let operator =
        chosen([price(), lacks.input.map(|part| bounding_setting(part).to_owned()), output("`output_cap`")]);
    let needs_operator = lacks.price || lacks.input == Some(COMPACTION);
    let hint = if needs_operator { "Ask".to_owned() } else { format!("Send {caller}, or ask") };
    format!("model {model} has {missing}. {hint} your operator to give the model {operator}.")
}

/// The model settings that bound a part of a call.
fn bounding_setting(part: &str) -> &'static str {
    match part {
        "input_audio" => "`audio` or `context`",
        "file" => "`file_tokens` or `context`",
        _other => "`context`",
    }
}

impl AdmissionError {
    /// Builds the client's error; `now` and `wall` determine the retry advice.
    pub(crate) fn into_rejection(self, now: Mono, wall: WallMs, api: ClientApi) -> Rejection {
        match self {
            Self::Limit(limited) => limit_rejection(&limited, now)
                .rate_limit_headers(limited.rate_limits.headers(api, wall).collect()),
            Self::Budget(refusal, short) => {
                budget_rejection(&refusal, short.as_ref(), wall, Some(SMALLER_REQUEST))
            }
        }
    }

    /// As [`Self::into_rejection`] for an MCP request, whose price does not depend on its size.
    pub(crate) fn into_mcp_rejection(self, now: Mono, wall: WallMs) -> Rejection {
        match self {
            Self::Limit(_) => self.into_rejection(now, wall, ClientApi::Openai),
            Self::Budget(refusal, short) => budget_rejection(&refusal, short.as_ref(), wall, None),
        }
    }
}

/// The error for a rate or concurrency limit, at admission or when an admitted call moves to another model.
pub(crate) fn limit_rejection(limited: &LimitRefusal, now: Mono) -> Rejection {
    let limit_name = match limited.level {
        LimitLevel::Node => "this node",
        LimitLevel::Tenant => "your tenant",
        LimitLevel::App => "your application",
        LimitLevel::Key => "this API key",
        LimitLevel::Model => "this model on this node",
    };
    let code = |defaults| match limited.level {
        LimitLevel::Node => Code::Overloaded,
        LimitLevel::Tenant | LimitLevel::App | LimitLevel::Key | LimitLevel::Model => defaults,
    };
    if let Some(after) = limited.queue_full {
        let message = format!("The concurrency limit of {limit_name} is reached, and the queue is full.");
        return Rejection::new(Code::QueueFull, message).retry_after(after);
    }
    match limited.refused {
        LimitExceeded::Rate(_per, Mono::FAR) => Rejection::new(
            code(Code::RateLimited),
            format!("The rate limit of {limit_name} allows no requests."),
        ),
        LimitExceeded::Rate(per, when) => {
            let more = match per {
                RateKind::RequestsPerS => "requests per second",
                RateKind::RequestsPerMin => "requests per minute",
                RateKind::TokensPerMin => "tokens per minute",
                RateKind::TokensPerDay => "tokens per day",
            };
            Rejection::new(
                code(Code::RateLimited),
                format!("Rate limit exceeded: too many {more} for {limit_name}."),
            )
            .retry_after(when.since(now))
        }
        LimitExceeded::Concurrency => Rejection::new(
            code(Code::ConcurrencyLimited),
            format!("Too many concurrent requests for {limit_name}."),
        )
        .retry_after(DEFAULT_RETRY_AFTER),
        LimitExceeded::Streams => Rejection::new(
            code(Code::ConcurrencyLimited),
            format!("Too many concurrent streams for {limit_name}."),
        )
        .retry_after(DEFAULT_RETRY_AFTER),
    }
}

/// `cheaper` is what the client can send to need less of a budget.
fn budget_rejection(
    refusal: &BudgetError,
    short: Option<&(Arc<Budget>, Amount)>,
    wall: WallMs,
    cheaper: Option<&str>,
) -> Rejection {
    let name = short.map_or("of this request", |(budget, _most)| budget.name.as_str());
    match refusal {
        BudgetError::Exceeded { limit, spent, .. } => {
            exhausted_rejection(exceeded_message(short, *limit, *spent, wall, cheaper), short, wall)
        }
        BudgetError::ThresholdReached { limit, spent, feature, .. } => {
            exhausted_rejection(threshold_message(name, short, *limit, *spent, *feature, wall), short, wall)
        }
        BudgetError::Unavailable { .. } => Rejection::new(
            Code::BudgetUnavailable,
            format!(
                "This node has no more credit of the budget {name}, and could not get any from central in time. Nothing was spent; retry shortly."
            ),
        )
        .retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::Busy { .. } => Rejection::new(
            Code::RateLimited,
            format!(
                "The budget {name} is not exhausted, but requests in progress or other nodes hold what is left of it. Nothing was spent; retry{}.",
                cheaper.map_or("", |_hint| ", or use a smaller `max_tokens`")
            ),
        )
        .retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::QueueFull { .. } => Rejection::new(
            Code::RateLimited,
            "Too many requests of this tenant are waiting for credit at this node. Nothing was spent; retry shortly.",
        )
        .retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::DiskSlow { .. } => Rejection::new(
            Code::BudgetUnavailable,
            format!(
                "This node's disk was too slow to record credit of the budget {name}. Nothing was spent; retry shortly."
            ),
        )
        .retry_after(DEFAULT_RETRY_AFTER),
        BudgetError::StorageFull => Rejection::new(
            Code::StorageFull,
            "This node cannot write receipts at the moment, so it rejects requests that a budget pays for. Retry; another node may serve it.",
        )
        .retry_after(DEFAULT_RETRY_AFTER),
    }
}

/// A budget that refills soon is reported as a rate limit, which clients retry; any other as exhausted, which they must
/// not.
fn exhausted_rejection(message: String, short: Option<&(Arc<Budget>, Amount)>, wall: WallMs) -> Rejection {
    match short.and_then(|(budget, most)| time_until_available(budget, *most, wall)) {
        Some(after) => Rejection::new(Code::RateLimited, message).retry_after(after),
        None => Rejection::new(Code::BudgetExceeded, message),
    }
}

/// Whether all tenants share the budget, in which case its spend is not disclosed.
const fn is_shared(budget: &Budget) -> bool {
    matches!(budget.scope, BudgetScope::Provider(_) | BudgetScope::Overhead(_) | BudgetScope::Model(None, _))
}

/// A sentence about when a budget resets.
fn reset_message(budget: &Budget, wall: WallMs) -> String {
    match (budget.window, budget.window_end(budget.window_at(wall))) {
        (_, Some(end)) => format!("It resets at {} UTC.", utc(end)),
        (Window::Rolling { .. }, None) => "It refills gradually.".to_owned(),
        (_, None) => "It does not reset.".to_owned(),
    }
}

/// The message for a budget threshold that rejects calls.
fn threshold_message(
    name: &str,
    short: Option<&(Arc<Budget>, Amount)>,
    limit: Amount,
    spent: Amount,
    feature: Option<CallFeature>,
    wall: WallMs,
) -> String {
    let calls = match feature {
        None => "requests",
        Some(CallFeature::Tools) => "requests that require a tool",
        Some(CallFeature::Images) => "requests with images",
        Some(CallFeature::Audio) => "requests with audio",
        Some(CallFeature::Choices) => "requests for several choices",
        Some(CallFeature::Reasoning) => "requests with reasoning",
    };
    let Some((budget, _most)) = short else { return format!("The budget {name} refuses {calls}.") };
    let reset = reset_message(budget, wall);
    if is_shared(budget) {
        return format!("The budget {name} has reached a threshold at which it refuses {calls}. {reset}");
    }
    let (limit, spent) = (budget.unit.show(limit), budget.unit.show(spent));
    format!(
        "The budget {name} has reached a threshold at which it refuses {calls}: {spent} of {limit}. {reset}"
    )
}

/// The longest wait until `most` of a per-minute or rolling budget is available; `None` for other windows.
fn time_until_available(budget: &Budget, most: Amount, wall: WallMs) -> Option<Duration> {
    match budget.window {
        Window::Minute => {
            let end = budget.window_end(budget.window_at(wall))?;
            Some(Duration::from_millis(end.as_millis().saturating_sub(wall.as_millis())))
        }
        Window::Rolling { seconds } if most <= budget.limit => {
            // Four fifths of the limit refill in each span.
            let share =
                u128::from(most.0) * 5 * u128::from(seconds) / (u128::from(budget.limit.0.max(1)) * 4);
            Some(Duration::from_secs(u64::try_from(share).unwrap_or(u64::MAX).clamp(1, u64::from(seconds))))
        }
        Window::Rolling { .. }
        | Window::Hour
        | Window::Day
        | Window::Week
        | Window::Month
        | Window::Total => None,
    }
}

/// The message for an insufficient budget. The hint depends on whether nothing is left, the call is larger than the
/// rest, or other calls hold it.
fn exceeded_message(
    short: Option<&(Arc<Budget>, Amount)>,
    limit: Amount,
    spent: Amount,
    wall: WallMs,
    cheaper: Option<&str>,
) -> String {
    let Some((budget, most)) = short else { return "A budget of this request is exhausted.".to_owned() };
    let (name, left) = (&budget.name, limit.saturating_sub(spent));
    let show = |amount| budget.unit.show(amount);
    let reset = reset_message(budget, wall);
    if is_shared(budget) {
        return format!(
            "The budget {name}, which all tenants share, has too little left for this request. Choose another model, or ask your operator. {reset}"
        );
    }
    let span = match budget.window {
        Window::Minute => "a minute".to_owned(),
        Window::Hour => "an hour".to_owned(),
        Window::Day => "a day".to_owned(),
        Window::Week => "a week".to_owned(),
        Window::Month => "a month".to_owned(),
        Window::Total => "in total".to_owned(),
        Window::Rolling { seconds } => format!("in any {seconds} s"),
    };
    let (limit, spent) = (show(limit), show(spent));
    // A rolling budget's spend is a sum over all spans, so it is not shown.
    if matches!(budget.window, Window::Rolling { .. }) {
        let most = show(*most);
        return format!(
            "This request may need up to {most} of the budget {name} ({limit} {span}), of which at most a fifth is free at once, and less now. {reset}"
        );
    }
    if left == Amount::ZERO {
        return format!("The budget {name} ({limit} {span}) is exhausted: {spent} are spent. {reset}");
    }
    let most_shown = show(*most);
    let cheaper = cheaper.filter(|_hint| budget.unit != Unit::Requests);
    let [send, smaller] =
        cheaper.map(|hint| [format!(" Send {hint}."), format!(", or with {hint}")]).unwrap_or_default();
    if left < *most {
        return format!(
            "This request may need up to {most_shown} of the budget {name} ({limit} {span}): {spent} are spent and {} are left.{send} {reset}",
            show(left)
        );
    }
    format!(
        "This request may need up to {most_shown} of the budget {name} ({limit} {span}): {spent} are spent, and requests in progress hold too much of the rest. Retry when some have finished{smaller}. {reset}"
    )
}

/// Formats a UTC date and time, to the second.
fn utc(at: WallMs) -> String {
    let seconds = at.as_millis() / 1_000;
    let (days, of_day) = (seconds / 86_400, seconds % 86_400);
    // Days to civil date: years begin in March, eras of 400 years have 146,097 days.
    let shifted = days + 719_468;
    let (era, of_era) = (shifted / 146_097, shifted % 146_097);
    let year_of_era = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * from_march + 2) / 5 + 1;
    let (year, month) =
        if from_march < 10 { (year_of_era, from_march + 3) } else { (year_of_era + 1, from_march - 9) };
    let (hour, minute, second) = (of_day / 3_600, of_day / 60 % 60, of_day % 60);
    format!("{:04}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02}", year + era * 400)
}
