//! The error codes of the public API, with their HTTP status, the responsible party, and whether failover may help.
//!
//! Codes are stable: once released, a code keeps its name and its HTTP status.

use serde::{Deserialize, Serialize};

/// The party responsible for an error. It decides who is notified and who is not penalised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Blame {
    /// The caller must change the call.
    Caller,
    /// An operator must change configuration, limits or budgets.
    Operator,
    /// A model server or provider failed.
    Upstream,
    /// A link or another node of the mesh failed.
    Mesh,
    /// This node failed.
    Node,
}

/// Whether the same call may succeed at another target (failover).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Elsewhere {
    /// Try the next target.
    Yes,
    /// Every target would return the same error.
    No,
}

macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $text:literal, $status:literal, $blame:ident, $elsewhere:ident;)*) => {
        /// The stable error codes of the public API (REQ NB-9).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Code { $($(#[$doc])* $variant,)* }

        impl Code {
            /// Every code, for documentation and metrics.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The code as clients see it.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// The HTTP status of the code.
            #[must_use]
            pub const fn status(self) -> u16 {
                match self { $(Self::$variant => $status,)* }
            }

            /// The responsible party.
            #[must_use]
            pub const fn blame(self) -> Blame {
                match self { $(Self::$variant => Blame::$blame,)* }
            }

            /// Whether another target may succeed.
            #[must_use]
            pub const fn elsewhere(self) -> Elsewhere {
                match self { $(Self::$variant => Elsewhere::$elsewhere,)* }
            }
        }
    };
}

codes! {
    /// The body or a header is malformed.
    InvalidRequest = "invalid_request", 400, Caller, No;
    /// The operation does not accept this content type.
    UnsupportedMediaType = "unsupported_media_type", 415, Caller, No;
    /// The body exceeds the limit.
    BodyTooLarge = "body_too_large", 413, Caller, No;
    /// The headers exceed the limit.
    HeadersTooLarge = "headers_too_large", 431, Caller, No;
    /// The client sent its request too slowly.
    RequestTimeout = "request_timeout", 408, Caller, No;
    /// No such path.
    NotFound = "not_found", 404, Caller, No;
    /// The path exists, the method does not.
    MethodNotAllowed = "method_not_allowed", 405, Caller, No;
    /// No API key was sent.
    MissingKey = "missing_api_key", 401, Caller, No;
    /// The API key is unknown, malformed, revoked, expired or replaced.
    InvalidKey = "invalid_api_key", 401, Caller, No;
    /// The key may not use this model or feature.
    Forbidden = "forbidden", 403, Caller, No;
    /// No model, alias, route or group of that name.
    ModelNotFound = "model_not_found", 404, Caller, No;
    /// The model does not support the request.
    Unsupported = "unsupported", 400, Caller, No;
    /// Input and output do not fit the model's context.
    ContextTooLong = "context_too_long", 400, Caller, No;
    /// The provider's content filter blocked the request.
    ContentFiltered = "content_filtered", 400, Caller, No;
    /// A strict budget is exhausted until it resets, or its remainder is below this call's maximum cost; the message
    /// states which. In a stream: the budget cannot cover further output.
    BudgetExceeded = "budget_exceeded", 402, Operator, No;
    /// Credit for a strict budget could not be obtained; nothing was spent.
    BudgetUnavailable = "budget_unavailable", 503, Mesh, No;
    /// A strict budget applies and the call's cost has no upper bound.
    UnboundedCost = "unbounded_cost", 400, Operator, No;
    /// A rate limit was exceeded; comes with Retry-After.
    RateLimited = "rate_limited", 429, Caller, No;
    /// Too many calls or streams at once; comes with Retry-After.
    ConcurrencyLimited = "concurrency_limited", 429, Caller, No;
    /// This node is shedding load.
    Overloaded = "overloaded", 503, Node, No;
    /// Every target of the model is busy.
    ModelOverloaded = "model_overloaded", 503, Upstream, Yes;
    /// The upstream rate-limited the gateway.
    UpstreamRateLimited = "upstream_rate_limited", 429, Upstream, Yes;
    /// The model server ran out of accelerator memory.
    ModelGpuOom = "model_gpu_oom", 503, Upstream, Yes;
    /// No live target is left for the model.
    NoTarget = "no_target_available", 503, Upstream, Yes;
    /// The upstream could not be reached.
    UpstreamUnreachable = "upstream_unreachable", 502, Upstream, Yes;
    /// The upstream's response violates its protocol.
    UpstreamInvalid = "upstream_invalid_response", 502, Upstream, Yes;
    /// The upstream returned an error.
    UpstreamError = "upstream_error", 502, Upstream, Yes;
    /// The upstream rejected the gateway's credentials.
    UpstreamAuth = "upstream_auth", 502, Operator, Yes;
    /// The upstream exceeded the first-byte or idle timeout.
    UpstreamTimeout = "upstream_timeout", 504, Upstream, Yes;
    /// The upstream's response was interrupted after its first byte.
    UpstreamCut = "upstream_cut", 502, Upstream, No;
    /// A peer region or central could not be reached.
    MeshUnreachable = "mesh_unreachable", 502, Mesh, Yes;
    /// The client disconnected before the response ended.
    CallerGone = "caller_gone", 499, Caller, No;
    /// The call's own deadline passed.
    DeadlineExceeded = "deadline_exceeded", 504, Caller, No;
    /// The node is shutting down and accepts no new calls.
    Draining = "draining", 503, Node, Yes;
    /// The node's configuration is older than the tenant allows.
    ConfigStale = "config_stale", 503, Mesh, No;
    /// The node cannot write to its disk; calls under strict budgets are not served.
    StorageFull = "storage_unavailable", 503, Node, No;
    /// A bug in the gateway.
    Internal = "internal_error", 500, Node, No;
    /// The queue of waiting calls is full; comes with Retry-After.
    QueueFull = "queue_full", 429, Upstream, No;
    /// The first call with this idempotency key is in progress; comes with Retry-After.
    IdempotencyInProgress = "idempotency_in_progress", 409, Caller, No;
    /// The idempotency key was used with another path or body.
    IdempotencyMismatch = "idempotency_mismatch", 422, Caller, No;
    /// The first call with this idempotency key was or may have been charged, and its response cannot be replayed.
    IdempotencyKeyUsed = "idempotency_key_used", 409, Caller, No;
    /// The tenant or the mesh has reached its limit of idempotency keys; comes with Retry-After.
    IdempotencyKeysFull = "idempotency_keys_full", 429, Caller, No;
    /// Central was unavailable to check the idempotency key; the call was not made.
    IdempotencyUnavailable = "idempotency_unavailable", 503, Mesh, No;
    /// The audio is damaged or in a format that the model does not accept; the message includes a command to convert
    /// it.
    InvalidAudio = "invalid_audio_format", 400, Caller, No;
    /// The tenant's residency forbids calls in this region or from this country, or the model is not served in an
    /// allowed region.
    ResidencyDenied = "residency_denied", 403, Caller, No;
    /// No target is available within the tenant's allowed regions; the call was not sent elsewhere.
    ResidencyUnavailable = "residency_unavailable", 503, Upstream, Yes;
    /// A routing rule rejects the call; the message names the rule.
    RuleDenied = "rule_denied", 403, Caller, No;
    /// A server that wants to register did not pass its probe.
    ProbeFailed = "probe_failed", 422, Caller, No;
    /// A server's name or URL belongs to another replica, or the model has its maximum of registered replicas.
    RegistrationConflict = "registration_conflict", 409, Caller, No;
    /// A heartbeat names a server that is not registered; it should register again.
    NotRegistered = "not_registered", 404, Caller, No;
    /// A guardrail blocks the request or the response; the message names the guardrail.
    GuardrailBlocked = "guardrail_blocked", 400, Caller, No;
    /// An external guard gave no valid result, and its guardrail fails closed.
    GuardrailUnavailable = "guardrail_unavailable", 503, Operator, No;
    /// The request has `Cache-Control: only-if-cached`, and the cache has no response for it.
    NotCached = "not_cached", 504, Caller, No;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_distinct_and_have_error_statuses() {
        let mut texts: Vec<_> = Code::ALL.iter().map(|code| code.as_str()).collect();
        texts.sort_unstable();
        texts.dedup();
        assert_eq!(texts.len(), Code::ALL.len());
        assert!(Code::ALL.iter().all(|code| (400..600).contains(&code.status())));
    }

    #[test]
    fn exhausted_money_is_not_retried_by_clients() {
        assert_eq!(Code::BudgetExceeded.status(), 402);
    }
}
