//! The built-in error patterns of providers and model servers.

use std::ops::RangeInclusive;

use wire::catalog::errors::ErrorMeaning::{
    self, BodyTooLarge, BrokenReplica, ContentFiltered, ContextTooLong, Forbidden, GpuOom, InvalidRequest,
    KeyRejected, ModelMissing, NotFound, Overloaded, QuotaExhausted, RateLimited, Timeout,
};

/// Gives a meaning to errors with one of `statuses`, one of `codes` and all phrases of one of `messages`. An empty list
/// is no condition.
pub(super) struct KnownError {
    pub(super) means: ErrorMeaning,
    pub(super) statuses: RangeInclusive<u16>,
    pub(super) codes: &'static [&'static str],
    pub(super) messages: &'static [&'static [&'static str]],
}

const ANY: RangeInclusive<u16> = 0..=u16::MAX;

const fn code(means: ErrorMeaning, codes: &'static [&'static str]) -> KnownError {
    KnownError { means, statuses: ANY, codes, messages: &[] }
}

const fn words(
    means: ErrorMeaning,
    statuses: RangeInclusive<u16>,
    messages: &'static [&'static [&'static str]],
) -> KnownError {
    KnownError { means, statuses, codes: &[], messages }
}

/// The first match applies, so specific patterns precede general ones.
pub(super) const KNOWN: &[KnownError] = &[
    // Zhipu's messages come in two languages, and its account errors have the status of a rate limit. Other services
    // use numbers too, so the status must match.
    KnownError { statuses: 400..=400, ..code(ContextTooLong, &["1261"]) },
    KnownError { statuses: 400..=400, ..code(ContentFiltered, &["1301"]) },
    KnownError { statuses: 400..=400, ..code(ModelMissing, &["1211"]) },
    KnownError { statuses: 429..=429, ..code(Forbidden, &["1311"]) },
    KnownError { statuses: 429..=429, ..code(QuotaExhausted, &["1113", "1308", "1309", "1310", "1314"]) },
    code(
        ContextTooLong,
        &["context_length_exceeded", "context_window_exceeded", "exceed_context_size_error"],
    ),
    code(
        ContentFiltered,
        &["content_filter", "content_policy_violation", "ContentFiltered", "ResponsibleAIPolicyViolation"],
    ),
    code(
        QuotaExhausted,
        &[
            "insufficient_quota",
            "billing_hard_limit_reached",
            "billing_error",
            "billing_not_active",
            "Arrearage",
            "BILLING_DISABLED",
            "exceeded_current_quota_error",
        ],
    ),
    // OpenAI and Azure: the key is valid, but not for this operation.
    words(
        Forbidden,
        401..=401,
        &[
            &["missing scopes"],
            &["insufficient permissions for this operation"],
            &["lacks the required data action"],
        ],
    ),
    code(
        KeyRejected,
        &[
            "invalid_api_key",
            "authentication_error",
            "account_deactivated",
            "access_terminated",
            "organization_restricted",
            "unsupported_country_region_territory",
            "UNAUTHENTICATED",
            "API_KEY_INVALID",
            "API_KEY_EXPIRED",
            "API_KEY_SERVICE_BLOCKED",
            "API_KEY_IP_ADDRESS_BLOCKED",
            "CONSUMER_SUSPENDED",
        ],
    ),
    // OpenAI and Groq: the request alone exceeds the limit of a minute, so waiting does not help.
    words(BodyTooLarge, 429..=429, &[&["request too large"]]),
    KnownError { statuses: 413..=413, ..code(BodyTooLarge, &["rate_limit_exceeded"]) },
    code(BodyTooLarge, &["request_too_large"]),
    // OpenRouter: the balance does not cover this request's input or output limit.
    words(Forbidden, 402..=402, &[&["fewer max_tokens"], &["prompt tokens limit exceeded"]]),
    words(ContentFiltered, 403..=403, &[&["moderation", "flagged"]]),
    // Anthropic and OpenRouter
    words(
        QuotaExhausted,
        400..=403,
        &[&["credit balance is too low"], &["api usage limits"], &["key limit exceeded"]],
    ),
    // Anthropic, for an account with zero data retention at a model that needs some.
    words(Forbidden, 400..=400, &[&["must have data retention"], &["requires data retention"]]),
    words(
        KeyRejected,
        400..=403,
        &[
            // Anthropic
            &["organization has been disabled"],
            // Google
            &["user location is not supported"],
            &["api key was reported as leaked"],
            &["api key not valid"],
            &["api key expired"],
            // AWS
            &["security token included in the request is"],
            &["request signature we calculated does not match"],
            &["make sure your api key is valid"],
            // xAI
            &["incorrect api key provided"],
        ],
    ),
    // Google's status for an account without billing or outside its regions, but also for a file that is not ready.
    KnownError {
        messages: &[&["location is not"], &["billing"], &["free tier"], &["your country"]],
        ..code(KeyRejected, &["FAILED_PRECONDITION"])
    },
    KnownError { messages: &[&["file", "active state"]], ..code(InvalidRequest, &["FAILED_PRECONDITION"]) },
    code(Forbidden, &["FAILED_PRECONDITION", "PERMISSION_DENIED", "permission_error"]),
    code(RateLimited, &["rate_limit_exceeded", "rate_limit_error", "RESOURCE_EXHAUSTED"]),
    // Bedrock, for an account that may not use the model or has reached a quota.
    words(Forbidden, 400..=400, &[&["operation not allowed"], &["not allowed from unsupported countries"]]),
    words(RateLimited, 400..=400, &[&["exceeds the service quota"]]),
    code(ModelMissing, &["model_not_found", "model_decommissioned", "invalid_model"]),
    // Bedrock and DeepSeek
    words(ModelMissing, 400..=400, &[&["model identifier is invalid"], &["model not exist"]]),
    KnownError { messages: &[&["model"]], ..code(ModelMissing, &["not_found_error"]) },
    words(NotFound, 404..=404, &[&["with id", "not found"], &["no such file object"], &["file not found"]]),
    code(NotFound, &["not_found_error"]),
    // In a stream these have no status, and would count as failures of the upstream.
    code(InvalidRequest, &["invalid_encrypted_content", "previous_response_not_found"]),
    code(Timeout, &["timeout_error", "DEADLINE_EXCEEDED"]),
    code(Overloaded, &["overloaded_error", "server_overloaded", "unavailable_error", "UNAVAILABLE"]),
    words(
        GpuOom,
        ANY,
        &[
            &["out of memory", "cuda"],
            &["out of memory", "gpu"],
            &["out of memory", "hip"],
            &["out of memory", "device"],
            &["failed to allocate memory"],
            &["cublas_status_alloc_failed"],
            &["cudamalloc failed"],
        ],
    ),
    words(
        BrokenReplica,
        500..=599,
        &[&["cuda error"], &["hip error:"], &["device-side assert"], &["nccl error"], &["enginedeaderror"]],
    ),
    words(
        ContextTooLong,
        ANY,
        &[
            &["maximum context length"],
            &["maximum model length"],
            &["maximum prompt length"],
            &["exceed", "context size"],
            &["exceed", "context window"],
            &["exceed", "context limit"],
            &["exceed", "context length"],
            &["longer than", "context length"],
            &["greater than the context length"],
            &["maximum context limit"],
            &["context length is only"],
            &["exceeds", "maximum allowed input length"],
            &["maximum input length is", "tokens"],
            &["exceeded model token limit"],
            &["prompt is too long"],
            &["prompt too long"],
            &["input is too long"],
            &["input token count", "exceeds the maximum"],
            &["reduce the length of the messages"],
            &["input tokens exceed the configured limit"],
            &["input too long", "input tokens, limit is"],
            // DashScope and Zhipu
            &["range of input length should be"],
            &["prompt exceeds max length"],
            // Text Generation Inference
            &["input validation error", "inputs", "must be <="],
            &["input validation error", "inputs", "must have less than"],
        ],
    ),
    // Bedrock and Cerebras throttle with similar words, under 429.
    words(
        ContextTooLong,
        400..=400,
        &[&["too many tokens"], &["too many input tokens"], &["current length is", "while limit is"]],
    ),
    words(ContentFiltered, ANY, &[&["content management policy"]]),
];
