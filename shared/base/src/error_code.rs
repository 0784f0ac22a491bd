//! The error codes of the public API, with their HTTP status, the responsible party, and whether failover may help.
//!
//! Codes are stable: once released, a code keeps its name and its HTTP status. A code's comment is its entry in
//! `docs/reference/errors.md`: a paragraph on the cause, and one on the remedy.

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
    ($($(#[doc = $doc:literal])* $variant:ident = $text:literal, $status:literal, $blame:ident, $elsewhere:ident;)*) => {
        /// The stable error codes of the public API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Code { $($(#[doc = $doc])* $variant,)* }

        impl Code {
            /// Every code, for documentation and metrics.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The code as clients see it.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }

            /// The HTTP status of the code.
            pub const fn status(self) -> u16 {
                match self { $(Self::$variant => $status,)* }
            }

            /// The responsible party.
            pub const fn blame(self) -> Blame {
                match self { $(Self::$variant => Blame::$blame,)* }
            }

            #[cfg(test)]
            const fn comment(self) -> &'static str {
                match self { $(Self::$variant => concat!($($doc, "\n"),*),)* }
            }

            /// Whether another target may succeed.
            pub const fn elsewhere(self) -> Elsewhere {
                match self { $(Self::$variant => Elsewhere::$elsewhere,)* }
            }
        }
    };
}

codes! {
    /// The body or a header is malformed, or names a [stored object](./client-apis.md) that the caller does not own. For
    /// `previous_response_id`, the body spells this code `previous_response_not_found`.
    ///
    /// Correct what the message names.
    InvalidRequest = "invalid_request", 400, Caller, No;
    /// The operation does not accept this content type.
    ///
    /// Correct `Content-Type`.
    UnsupportedMediaType = "unsupported_media_type", 415, Caller, No;
    /// The body exceeds the size limit, or would exceed the tenant's file storage limit.
    ///
    /// Send less, delete files, or raise the edge's limit, such as `body_bytes`.
    BodyTooLarge = "body_too_large", 413, Caller, No;
    /// The headers exceed the size limit.
    ///
    /// Send smaller headers, or raise the edge's `header_bytes`.
    HeadersTooLarge = "headers_too_large", 431, Caller, No;
    /// The client sent the request too slowly.
    ///
    /// Check the client's connection, and retry.
    RequestTimeout = "request_timeout", 408, Caller, No;
    /// No such path, file, batch or resumable stream.
    ///
    /// Check the path or the id. An OpenAI client's base URL ends in `/v1`.
    NotFound = "not_found", 404, Caller, No;
    /// The path does not support this method.
    ///
    /// Use the method that the API defines for the path.
    MethodNotAllowed = "method_not_allowed", 405, Caller, No;
    /// The request has no API key.
    ///
    /// Send `Authorization: Bearer KEY`.
    MissingKey = "missing_api_key", 401, Caller, No;
    /// The API key is unknown, malformed, revoked, [paused, expired or replaced](../guides/teams-and-keys.md), or the
    /// [JWT](../guides/teams-and-keys.md) is not valid. For a registering server: its token is unknown or revoked.
    ///
    /// Check `portolan keys list`, and that the edge has the current version in `portolan status`.
    InvalidKey = "invalid_api_key", 401, Caller, No;
    /// The key may not use this model, feature or [address](../guides/teams-and-keys.md), or the upstream refused the
    /// request. For a registering server: its token does not cover the model, the region or the address.
    ///
    /// Read the message, and check the key's `models` and `allowed_ips`.
    Forbidden = "forbidden", 403, Caller, No;
    /// No model, alias, route or group that [the tenant sees](../guides/teams-and-keys.md) has this name. A model
    /// that is `draft` or `disabled` also gets this code.
    ///
    /// List the names with `GET /v1/models`.
    ModelNotFound = "model_not_found", 404, Caller, No;
    /// The model lacks the operation, or does not support the request.
    ///
    /// Check the model's `operations`, or use another model.
    Unsupported = "unsupported", 400, Caller, No;
    /// Input and output exceed the model's context window. OpenAI-style responses spell this code
    /// `context_length_exceeded`.
    ///
    /// Shorten the input, lower `max_tokens`, or add a larger model to the route.
    ContextTooLong = "context_too_long", 400, Caller, No;
    /// The provider's content filter rejected the request.
    ///
    /// Change the prompt.
    ContentFiltered = "content_filtered", 400, Caller, No;
    /// A strict [budget](../guides/budgets-and-limits.md) is exhausted until it resets, or its remainder cannot cover
    /// the request even with a lower output limit. As the last event of a stream: the model exceeded its output limit
    /// and used up the request's hold. The message names the budget.
    ///
    /// Check `portolan budgets`. Raise the limit, or lower `max_tokens`.
    BudgetExceeded = "budget_exceeded", 402, Operator, No;
    /// The edge has no credit for a strict budget, the region's other edges gave it none, and central has been unreachable for 8 s. Nothing was charged.
    ///
    /// Restore central's majority or the link. Raise `standing_ms` to outlast longer outages. After a restore, start
    /// the edges that `portolan status` waits for, or declare them lost.
    BudgetUnavailable = "budget_unavailable", 503, Mesh, No;
    /// A strict budget applies, and the request's cost has [no upper bound](./mesh-config.md).
    ///
    /// Set the field that the message names, such as the model's `price`, `output_cap` or `context`.
    UnboundedCost = "unbounded_cost", 400, Operator, No;
    /// A rate limit of the tenant, app, key, model, replica or provider key, or a per-minute or rolling budget, was
    /// reached; see `Retry-After`. Also: other requests held the rest of a budget for 20 s, or too many of the
    /// tenant's requests are waiting for credit.
    ///
    /// Wait for `Retry-After`. `portolan explain` names the limit.
    RateLimited = "rate_limited", 429, Caller, No;
    /// Too many requests or streams are in progress. A stream first [queues](../guides/self-hosted-models.md), by
    /// default for up to 20 s. Has `Retry-After`. For a registering server: the edge is already probing eight servers
    /// of the model.
    ///
    /// Raise `concurrency` or `streams`, or add replicas.
    ConcurrencyLimited = "concurrency_limited", 429, Caller, No;
    /// The node is shedding load: it, or the tenant's share of it, has reached the limit of connections, requests,
    /// streams or buffered bytes.
    ///
    /// Raise the limit under `[guard]`, or add edges.
    Overloaded = "overloaded", 503, Node, No;
    /// Every replica of the model is full, or its upstream is overloaded.
    ///
    /// Add capacity or a fallback target.
    ModelOverloaded = "model_overloaded", 503, Upstream, Yes;
    /// The upstream is rate limiting the gateway.
    ///
    /// Check the states of the keys in `portolan status`. Add keys or targets.
    UpstreamRateLimited = "upstream_rate_limited", 429, Upstream, Yes;
    /// The model server ran out of GPU memory.
    ///
    /// Lower the replica's `concurrency`, or send smaller requests.
    ModelGpuOom = "model_gpu_oom", 503, Upstream, Yes;
    /// Every target of the model is ejected, drained or latched (cordoned).
    ///
    /// Check `portolan regions`; `portolan regions resume` ends a drain or latch. Check that the replicas' region has an
    /// edge.
    NoTarget = "no_target_available", 503, Upstream, Yes;
    /// The connection or the TLS handshake with the upstream failed, or the provider's token endpoint is unavailable.
    ///
    /// Check the URL and the proxy variables at the calling node: an edge for replicas and direct providers,
    /// otherwise central. Set `upstream_authorities` for a private CA.
    UpstreamUnreachable = "upstream_unreachable", 502, Upstream, Yes;
    /// The upstream's response violates its protocol or the model's schema.
    ///
    /// Check the model's `dialect` and `schema`.
    UpstreamInvalid = "upstream_invalid_response", 502, Upstream, Yes;
    /// The upstream returned an error, which may be a 404.
    ///
    /// Run `portolan explain`. Check `upstream_model` and the URL.
    UpstreamError = "upstream_error", 502, Upstream, Yes;
    /// The upstream rejected the gateway's credential, or its account may not call.
    ///
    /// Update the credential, or add credit to the account, as the message says. For a cloud identity, the calling node's log has the reason.
    UpstreamAuth = "upstream_auth", 502, Operator, Yes;
    /// The first-byte or idle [timeout](../guides/fallbacks-and-retries.md) expired, or the upstream reported a
    /// timeout.
    ///
    /// Stream the response, or raise the model's `timeouts`.
    UpstreamTimeout = "upstream_timeout", 504, Upstream, Yes;
    /// The upstream's response broke off after its first content.
    ///
    /// Retry from the client, and check the server's log.
    UpstreamCut = "upstream_cut", 502, Upstream, No;
    /// Another region or central could not be reached. A registration may or may not have taken effect; repeat it.
    ///
    /// Check the links in `portolan status`, and UDP on the mesh port.
    MeshUnreachable = "mesh_unreachable", 502, Mesh, Yes;
    /// The client disconnected before the response ended, or read nothing for `stall_ms`. No client receives this
    /// code.
    ///
    /// Check the timeouts of the client and of any proxy before the edge.
    CallerGone = "caller_gone", 499, Caller, No;
    /// The request's deadline, the model's `timeouts.total_ms`, passed.
    ///
    /// Raise that timeout, or request less output.
    DeadlineExceeded = "deadline_exceeded", 504, Caller, No;
    /// The node is shutting down and accepts no new requests.
    ///
    /// Retry. Set `lame_duck_ms`, so that the load balancer removes the node first.
    Draining = "draining", 503, Node, Yes;
    /// The edge has been without central for longer than the tenant's `max_stale_s`.
    ///
    /// Restore the edge's link to central.
    ConfigStale = "config_stale", 503, Mesh, No;
    /// The node's disk has no room for a file, or for receipts. Requests under strict budgets are rejected until
    /// receipts fit again. Or the region's bucket is unavailable.
    ///
    /// Free space. Put `[files] directory` on its own disk. For a bucket, the edge's log has the cause.
    StorageFull = "storage_unavailable", 503, Node, No;
    /// An internal error in Portolan.
    ///
    /// Report it with the request id and the node's log.
    Internal = "internal_error", 500, Node, No;
    /// The queue for a busy model or a concurrency limit is full; has `Retry-After`. Without that header: too many
    /// batches, or too many requests waiting on a socket.
    ///
    /// Retry later. Raise `concurrency` or `streams`, or add replicas.
    QueueFull = "queue_full", 429, Upstream, No;
    /// The first request with this [idempotency key](./client-apis.md) is still in progress. Has `Retry-After`.
    ///
    /// Wait, and repeat the request with the same key.
    IdempotencyInProgress = "idempotency_in_progress", 409, Caller, No;
    /// The idempotency key was already used with another path or body.
    ///
    /// Use a new key for each distinct request.
    IdempotencyMismatch = "idempotency_mismatch", 422, Caller, No;
    /// The first request with this idempotency key was or may have been charged, and its response cannot be replayed.
    /// Has `x-should-retry: false`.
    ///
    /// To run the request and pay for it again, use a new key.
    IdempotencyKeyUsed = "idempotency_key_used", 409, Caller, No;
    /// The tenant or the mesh has reached its limit of idempotency keys. Has `Retry-After`.
    ///
    /// Wait, or send the request without a key.
    IdempotencyKeysFull = "idempotency_keys_full", 429, Caller, No;
    /// Central was unavailable to check the idempotency key. The request was not sent upstream. Has `Retry-After`.
    ///
    /// Wait, and repeat the request with the same key.
    IdempotencyUnavailable = "idempotency_unavailable", 503, Mesh, No;
    /// The audio file is corrupt, or the model does not accept its format.
    ///
    /// Convert the file with the command in the message.
    InvalidAudio = "invalid_audio_format", 400, Caller, No;
    /// The tenant's [data residency](../operate/multi-region.md) excludes this edge's region, the client's country,
    /// or every region that serves the model.
    ///
    /// Use an edge within the residency. Give providers a `region`.
    ResidencyDenied = "residency_denied", 403, Caller, No;
    /// No target is available in the tenant's allowed regions. The request was not sent outside them.
    ///
    /// Check `portolan regions`. Return or add a target in an allowed region.
    ResidencyUnavailable = "residency_unavailable", 503, Upstream, Yes;
    /// A [routing rule](../guides/routing-rules.md) rejects the request. The message names the rule. Nothing is
    /// charged.
    ///
    /// Change the request or the rule.
    RuleDenied = "rule_denied", 403, Caller, No;
    /// A model server that tried to [register](../guides/self-hosted-models.md) failed its probe, or announced a
    /// schema that is not the model's.
    ///
    /// Fix the server; the message has its error.
    ProbeFailed = "probe_failed", 422, Caller, No;
    /// A registering server's name or URL belongs to another replica, or the model has `max_replicas` registered
    /// replicas. A token may replace only its own replicas.
    ///
    /// Use another name or URL, or raise `max_replicas`.
    RegistrationConflict = "registration_conflict", 409, Caller, No;
    /// A heartbeat names a server that is not registered, or was removed.
    ///
    /// Register the server again.
    NotRegistered = "not_registered", 404, Caller, No;
    /// A [guardrail](../guides/guardrails.md) blocks the request, which costs nothing, or the response, which is
    /// charged. The message names the guardrail.
    ///
    /// Change the content or the guardrail.
    GuardrailBlocked = "guardrail_blocked", 400, Caller, No;
    /// An external [guard](../guides/guardrails.md) gave no valid result, and its guardrail fails closed.
    ///
    /// Check the guard's service. The metric `portolan_guardrail_errors` has the reason.
    GuardrailUnavailable = "guardrail_unavailable", 503, Operator, No;
    /// The request has `Cache-Control: only-if-cached`, and its route's [cache](../guides/cache.md) has no response
    /// for it.
    ///
    /// Send the request without that directive.
    NotCached = "not_cached", 504, Caller, No;
    /// The model needs the [client's own credential](../guides/client-credentials.md). The request has none, or the
    /// provider rejected it.
    ///
    /// Send the gateway's key in `x-portolan-api-key`, and a valid credential of the provider in the usual header.
    InvalidClientCredential = "invalid_client_credential", 401, Caller, No;
    /// The provider is rate limiting the [client's own credential](../guides/client-credentials.md), and no other
    /// target of the route could serve the request.
    ///
    /// Wait for `Retry-After`, or raise the limits of your account at the provider.
    ClientCredentialLimited = "client_credential_limited", 429, Caller, No;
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

    #[test]
    fn generated_error_reference_is_current() {
        let mut codes = Code::ALL.to_vec();
        codes.sort_unstable_by_key(|code| (code.status(), code.as_str()));
        let mut text = "| Code | Status | Source | Failover |\n|---|---|---|---|\n".to_owned();
        text.extend(codes.iter().copied().map(row));
        text.extend(codes.iter().copied().map(entry));
        generated::check_page("docs/reference/errors.md", &text).unwrap();
    }

    fn row(code: Code) -> String {
        let source = match code.blame() {
            Blame::Caller => "client",
            Blame::Operator => "operator",
            Blame::Upstream => "upstream",
            Blame::Mesh => "mesh",
            Blame::Node => "node",
        };
        let failover = if code.elsewhere() == Elsewhere::Yes { "yes" } else { "no" };
        format!("| `{}` | {} | {source} | {failover} |\n", code.as_str(), code.status())
    }

    fn entry(code: Code) -> String {
        let comment = code.comment().replace("\n ", "\n");
        assert!(comment.contains("\n\n"), "{code:?} has no remedy");
        format!("\n### `{}`\n\n**{}.**{comment}", code.as_str(), code.status())
    }
}
