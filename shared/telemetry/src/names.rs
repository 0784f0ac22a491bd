//! The names and descriptions of all metrics. A test checks the documentation against this list.

/// The name and description of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MetricDescriptor {
    /// The registered name, without a counter's `_total` suffix.
    pub name: &'static str,
    /// The description, including the unit.
    pub help: &'static str,
}

macro_rules! metrics {
    ($($constant:ident = $name:literal, $help:literal;)*) => {
        $(
            #[doc = $help]
            pub const $constant: MetricDescriptor = MetricDescriptor { name: $name, help: $help };
        )*

        /// Every metric.
        pub const ALL: &[MetricDescriptor] = &[$($constant,)*];
    };
}

metrics! {
    CALLS = "portolan_calls", "Finished calls, by model, operation and outcome";
    TENANT_CALLS = "portolan_tenant_calls", "Finished calls, by tenant and outcome";
    CALL_ERRORS = "portolan_call_errors", "Calls that failed or were cut, by model and cause (client: the request, its key or its budget; service: an upstream or the mesh)";
    RETRIED_CALLS = "portolan_retried_calls", "Calls that made more than one attempt, by model and result (succeeded, failed)";
    DOWNGRADES = "portolan_downgrades", "Calls that a budget made cheaper, by tenant and reason (threshold; shortfall: the output limit was lowered to fit the credit; substitute: a budget could not pay for a model)";
    REJECTIONS = "portolan_rejections", "Calls that got an error response from the gateway, by code";
    REFUSALS = "portolan_refusals", "Calls rejected by a limit or a budget, by its level (node, tenant, app, key, scenario, user, model, provider) and the exhausted resource (a rate, concurrency, streams, queue, budget, credit)";
    JWT_VERIFICATIONS = "portolan_jwt_verifications", "Clients' JWTs that were not in the cache, by result (ok, or the reason for the refusal)";
    IDEMPOTENCY = "portolan_idempotency", "Calls with an idempotency key, by event (claimed, local, replayed, unreported)";
    ROLLOUT_CALLS = "portolan_rollout_calls", "Calls that reached a model of a rollout, by rollout and arm";
    ROLLOUT_EVENTS = "portolan_rollout_events", "Calls that a rollout's check found bad, by rollout, arm and check";
    ROLLOUT_SHARE = "portolan_rollout_share_percent", "Share of users that this edge sends to a canary, in percent, by rollout; 0 once the edge has stopped the canary";
    ROLLOUT_ABORTS = "portolan_rollout_aborts", "Rollouts that this central node aborted automatically while it was the leader";
    RULE_MATCHES = "portolan_rule_matches", "Calls that a routing rule applied to, by route and rule";
    RULE_ERRORS = "portolan_rule_errors", "Conditions of routing rules that had no result, by route, rule and reason (`missing_field`, `wrong_type`, `arithmetic`, `work_limit`, `invalid`)";
    CACHE_REQUESTS = "portolan_cache_requests", "Requests to routes with a cache, by route and result (hit, collapsed, miss, bypass)";
    CACHE_SAVED_NANOUSD = "portolan_cache_saved_nanousd", "Cost of the upstream calls that cache hits replaced, in billionths of a dollar, by route";
    CACHE_BYTES = "portolan_cache_bytes", "Size of the cached responses";
    CACHE_EVICTIONS = "portolan_cache_evictions", "Cached responses that were removed to make room";
    GUARDRAIL_CHECKS = "portolan_guardrail_checks", "Requests and responses that a guardrail checked, by guardrail, stage and result (passed, observed, masked, blocked, error)";
    GUARDRAIL_MATCHES = "portolan_guardrail_matches", "Matches of a rule, entity type or category, by guardrail, stage and rule";
    GUARDRAIL_ERRORS = "portolan_guardrail_errors", "Checks that gave no verdict, by guardrail and reason";
    GUARDRAIL_SECONDS = "portolan_guardrail_seconds", "Duration of a check by an external guard, by guardrail";
    CONTENT_LOG_ENTRIES = "portolan_content_log_entries", "Entries of the content log, by result (`written`, `dropped`, `failed`, `out_of_region`)";
    CONTENT_LOG_BYTES = "portolan_content_log_bytes", "Size of the content log on disk";
    MCP_REQUESTS = "portolan_mcp_requests", "MCP requests, by JSON-RPC method and result (ok, error)";
    MCP_TOOL_CALLS = "portolan_mcp_tool_calls", "Admitted tool calls, by server and outcome (`completed`, `tool_error`, `input_required`, `error`, `not_run`, `unknown`)";
    MCP_SERVER_UP = "portolan_mcp_server_up", "1 if this edge's last fetch of an MCP server's lists succeeded, by server";
    MCP_TOOLS_PENDING = "portolan_mcp_tools_pending", "New or changed tools that wait for approval, by server";
    CONTINUATIONS = "portolan_continuations", "Interrupted streams of models with continuation, by model and result (`continued`, or the reason why the stream ended)";
    SHADOW_SAMPLES = "portolan_shadow_samples", "Calls sampled for shadow traffic, by shadow model and result (`sent`, or the reason why the copy was dropped)";
    SHADOW_CALLS = "portolan_shadow_calls", "Copied calls and their copies, by primary model, shadow model, side and outcome";
    SHADOW_TOKENS = "portolan_shadow_tokens", "Tokens of the calls and copies that both completed, by primary model, shadow model, side and kind (input, output)";
    SHADOW_COST = "portolan_shadow_cost_nanousd", "Cost of the calls and copies that both completed in billionths of a dollar, by primary model, shadow model and side";
    SHADOW_FIRST_BYTE_SECONDS = "portolan_shadow_first_byte_seconds", "Time from admission to the first response byte of the calls and copies that both completed, in seconds, by primary model, shadow model and side";
    SHADOW_CALL_SECONDS = "portolan_shadow_call_seconds", "Time from admission to the last response byte of the calls and copies that both completed, in seconds, by primary model, shadow model and side";
    STORE_BYTES = "portolan_store_bytes", "Bytes counted against the limits of the response store, by kind (responses, ids)";
    STORE_RECORDS = "portolan_store_records", "Records in the response store, by kind (responses, ids)";
    STORE_EVICTIONS = "portolan_store_evictions", "Records evicted from the response store, by reason (`tenant_full`, `edge_full`, `expired`, `disallowed`)";
    STORE_EVENTS = "portolan_store_events", "Events of the response store, by event (`stored`, `too_large`, `fetched`, `peer_unreachable`, `id_refused`, `disk_error`)";
    CALL_SECONDS = "portolan_call_seconds", "Time from the first request byte to the last response byte, in seconds, by model";
    FIRST_BYTE_SECONDS = "portolan_first_byte_seconds", "Time to the first response byte (for streams, TTFT), in seconds, by model";
    CHUNK_GAP_SECONDS = "portolan_longest_chunk_gap_seconds", "Longest time between two chunks of a stream, in seconds, by model";
    IN_FLIGHT = "portolan_calls_in_flight", "Calls in progress";
    STREAMS = "portolan_streams_in_flight", "Streamed calls in progress";
    TASKS = "portolan_tasks", "Live tasks in the node's async runtime";
    CONNECTIONS = "portolan_connections", "Open client connections, by HTTP version";
    QUEUE_DEPTH = "portolan_queue_depth", "Queued calls, by queue (server: waiting for a model server; limit: waiting for a limit) and priority";
    QUEUE_WAIT_SECONDS = "portolan_queue_wait_seconds", "Time that served calls spent queued, in seconds, by queue and priority";
    MICRO_BATCH_CALLS = "portolan_micro_batch_calls", "Calls in each upstream request that this node joined from two or more";
    TOKENS = "portolan_tokens", "Tokens settled, by model and kind (input, cached, output)";
    PROMPT_CACHE_CALLS = "portolan_prompt_cache_calls", "Calls with reported input tokens, by model and result (hit: some were read from the prompt cache; miss)";
    BILLED_CALLS = "portolan_billed_calls", "Calls that were charged for usage, by model and basis (reported by the upstream, or estimated)";
    ESTIMATED_COST = "portolan_estimated_cost_nanousd", "The part of `portolan_cost_nanousd` that rests on estimated usage, by model";
    INPUT_RATIO = "portolan_input_ratio", "Ratio of a call's counted or estimated input tokens to those that its upstream reported, by model";
    INPUT_DEVIATES = "portolan_input_deviates", "1 while the token-weighted input ratio over an hour is more than 15 % off, 0 otherwise, by model";
    TENANT_TOKENS = "portolan_tenant_tokens", "Tokens settled, by tenant";
    COST = "portolan_cost_nanousd", "Money charged in billionths of a dollar, by model";
    TENANT_COST = "portolan_tenant_cost_nanousd", "Money charged in billionths of a dollar, by tenant";
    ATTEMPTS = "portolan_attempts", "Attempts at targets, by path (local, peer, relay, direct) and result";
    OVERHEAD_ATTEMPTS = "portolan_overhead_attempts", "Failed attempts that their upstream may bill, by path";
    PROVIDER_ATTEMPTS = "portolan_provider_attempts", "Requests that this edge sent to a provider, itself or through central, by provider and result (ok, or the error code)";
    PROVIDER_TIMEOUTS = "portolan_provider_timeouts", "Those of these requests that a model's timeout ended, by provider";
    PROVIDER_FIRST_BYTE_SECONDS = "portolan_provider_first_byte_seconds", "Time from the start of an attempt at a provider to its first content at this edge (for streams, TTFT), in seconds, by provider and stream (true, false)";
    PROVIDER_TOKENS = "portolan_provider_tokens", "Tokens settled at a provider, shadow copies included, by provider and kind (input, which includes cached and `cache_write`; output)";
    PROVIDER_COST = "portolan_provider_cost_nanousd", "Cost at a provider in billionths of a dollar, by provider and kind (call, shadow, overhead: the most that failed attempts may be billed)";
    UNSETTLED_DROPS = "portolan_unsettled_drops", "Holds that were dropped without a settlement and charged in full";
    RECORDS_DROPPED = "portolan_records_dropped", "Call records dropped because their sink could not keep up";
    SPANS_DROPPED = "portolan_spans_dropped", "Trace spans dropped because the collector could not keep up";
    SPANS_EXPORTED = "portolan_spans_exported", "Trace spans that the collector accepted";
    TRACES_SKIPPED = "portolan_traces_skipped", "Requests that sampling left untraced because of the request rate or a slow collector";
    INSTANCES_EJECTED = "portolan_upstreams_out", "Model servers ejected by their circuit breaker";
    REPLICA_MEMORY = "portolan_replica_memory_ratio", "The highest KV cache or GPU memory utilization that a model's replicas in this region report, from 0 to 1, by model";
    TOKENIZERS_MISSING = "portolan_tokenizers_missing", "Tokenizers that models reference and this node lacks, so that their calls are bounded by byte count; see `portolan status` and the log for the cause and the fix";
    LEASE_WAITS = "portolan_lease_waits", "Calls that had to wait for credit, by result (granted, refused)";
    LEASE_GRANTED = "portolan_lease_granted", "Credit granted to this edge in the current window, in the budget's unit, by budget";
    LEASE_SPENT = "portolan_lease_spent", "Credit this edge spent in the current window, in the budget's unit, by budget";
    LEASE_HELD = "portolan_lease_held", "Credit held by calls in progress, in the budget's unit, by budget";
    LEASE_RECALLS = "portolan_lease_recalls", "Credit recalls by central, for calls waiting elsewhere or after a limit was lowered, by budget level (tenant, app, key, scenario, user, model, provider); a central node counts those sent to its connected edges";
    LEASE_RECALLED = "portolan_lease_recalled", "Credit returned by recalls, by budget level and unit; money is in billionths of a dollar";
    SPOOL_PENDING = "portolan_spool_pending", "Receipts not yet applied by central";
    NODE_CERTIFICATE_EXPIRY = "portolan_node_certificate_expiry_timestamp_seconds", "End of the validity of this node's mesh certificate, in Unix time";
    LISTENER_CERTIFICATE_EXPIRY = "portolan_listener_certificate_expiry_timestamp_seconds", "End of the validity of a certificate that a listener serves from a file, in Unix time, by file";
    EPOCH = "portolan_config_epoch", "Version of the configuration in force";
    CONFIG_AGE_SECONDS = "portolan_config_age_seconds", "Time since central last confirmed the configuration, in seconds";
    LINK_RTT_SECONDS = "portolan_link_rtt_seconds", "Round-trip time to another node, in seconds, by node";
    GEO_CONNECTIONS = "portolan_geo_connections", "Client connections opened, by country, at an edge with GeoIP databases";
    SITE_ATTEMPTS = "portolan_site_attempts", "Attempts for models with several sites, by site and reason for the choice (nearest, plan, challenger, affinity, exploration)";
    SITE_MODELS = "portolan_site_models", "Models at a site, by their status there as seen by this edge (up, suspect, down, probing, ramping, latched)";
    MOVES = "portolan_moves", "Calls re-sent elsewhere before their first byte, by reason (evacuated, hedged, overdue), hedged requests that responded first (won), and attempts routed around a broken link (detoured)";
    FALLBACKS = "portolan_fallbacks", "Calls served by a fallback after every target of their route failed, by fallback (cached, last-resort)";
    REGION_DOWN = "portolan_region_down", "1 while central considers a site down, 0 otherwise, by site";
    HEADROOM = "portolan_headroom_tokens_per_second", "Spare capacity of a model, by model and case (now, or after the loss of any one site); negative for a deficit";
    GEO_REFUSED = "portolan_geo_files_refused", "1 while a GeoIP database or the round-trip file is rejected and the previous ones stay in use, 0 otherwise";
    DNS_QUERIES = "portolan_dns_queries", "DNS queries, by outcome (answered, nodata, nxdomain, refused, formerr, notimp, badvers, truncated, dropped)";
    DNS_LIMITED = "portolan_dns_limited", "DNS queries over their network's rate limit, which were redirected to TCP or dropped";
    DNS_EDGE_UP = "portolan_dns_edge_up", "1 while this name server considers an edge up, 0 otherwise, by edge";
    DNS_EDGE_SHED = "portolan_dns_edge_shed_ratio", "Share of an edge's prefixes that this name server sends to a neighbour if one is near, by edge";
    VERIFICATIONS = "portolan_verifications", "Model verifications that this node ran, by result (pass, fail, inconclusive)";
    VERIFICATION_PASSED = "portolan_verification_passed", "1 if a model's latest verification passed, 0 otherwise, by model";
    VERIFICATION_TIME = "portolan_verification_timestamp_seconds", "End of a model's latest verification as Unix time in seconds, by model";
    VERIFICATION_BLOCKED = "portolan_verification_blocked", "1 while a model that must pass verification takes no traffic for that reason, 0 otherwise, by model";
    AUDIT_RECORDS = "portolan_audit_records", "Records in the audit log, expired ones included";
    AUDIT_STORED_BYTES = "portolan_audit_stored_bytes", "Size of this node's files of audit records and of the hashes of expired ones, in bytes";
    AUDIT_MISSING = "portolan_audit_missing_records", "Audit records that this node lacks and fetches from other nodes, counted once a minute";
    AUDIT_TRIMMED = "portolan_audit_trimmed_records", "Audit records that this node, as the leader, expired early because the log reached its size limit";
    ISSUER_KEY_FETCHES = "portolan_issuer_key_fetches", "Fetches of an issuer's signing keys by this node, by issuer and result (ok, failed)";
    ISSUER_KEYS_EXPIRY = "portolan_issuer_keys_expiry_timestamp_seconds", "Unix time at which an issuer's signing keys stop working unless they are fetched again, by issuer; 0 before the first fetch";
    STATUS_FEED_POLLS = "portolan_status_feed_polls", "Polls of a status feed by this node, by provider and result (ok, unreachable, stale, malformed)";
    STATUS_FEED_OUTAGE = "portolan_status_feed_outage", "1 while a provider's status feed reports an outage, 0 otherwise, by provider";
    ACME_EXPIRY = "portolan_acme_expiry_timestamp_seconds", "Expiry of an ACME certificate as Unix time in seconds, or 0 while this node has none, by certificate; an edge reports the one that it serves";
    ACME_FAILING = "portolan_acme_failing", "1 at every central node while the last attempt to order an ACME certificate has failed or cannot start, 0 otherwise, by certificate";
    RAFT_TERM = "portolan_raft_term", "Raft term";
    RAFT_LEADER = "portolan_raft_is_leader", "1 on the leader, 0 elsewhere";
    RAFT_COMMITTED = "portolan_raft_committed_index", "Index of the last committed log entry";
    RAFT_APPLIED = "portolan_raft_applied_index", "Index of the last applied log entry";
    RAFT_LOG_ENTRIES = "portolan_raft_log_entries", "Entries in the log that are not purged";
    SESSIONS = "portolan_edge_sessions", "Edges connected to this node";
    PROPOSAL_SECONDS = "portolan_proposal_seconds", "Time from a proposal to its application, in seconds";
    KEY_CALLS = "portolan_provider_key_calls", "Calls made with a provider key, by provider, key and result (served, limited, refused, model: the model was denied, failed, other: client disconnect or client error)";
    KEY_COOLDOWNS = "portolan_provider_key_away", "Cooldowns of a provider key, by provider, key and reason (paced: rate-limited; spent: quota exhausted; suspended: key rejected; model: one model denied)";
    KEY_SERVING = "portolan_provider_key_serving", "1 while a provider key is in use, 0 while it is suspended or rate-limited for all models, by provider and key";
    KEY_QUOTA_REMAINING = "portolan_provider_key_left", "Remaining quota of a provider key as last reported, the lowest of any model, while it is known, by provider, key and unit (requests, tokens)";
    RECEIPTS_APPLIED = "portolan_receipts_applied", "Receipts applied";
    USAGE_HEAD = "portolan_usage_head_index", "Index of the last log entry known to this node's usage store";
    USAGE_MISSING = "portolan_usage_missing_entries", "Log entries whose receipts this node's usage store lacks and fetches from other nodes";
    USAGE_WAITING = "portolan_usage_waiting", "Applied receipts queued for the usage store";
    USAGE_FAILING = "portolan_usage_failing", "1 while the usage store cannot be written, 0 otherwise";
    USAGE_WRITTEN = "portolan_usage_written", "Receipts written to the usage store, fetched ones included";
    CLICKHOUSE_BEHIND = "portolan_clickhouse_behind_receipts", "Receipts not yet exported to the external database, counted up to a million, at the central leader; 0 elsewhere";
    CLICKHOUSE_FAILING = "portolan_clickhouse_failing", "1 at the central leader while the export to the external database fails, 0 otherwise";
    CLICKHOUSE_SHIPPED = "portolan_clickhouse_shipped", "Receipts that this node exported to the external database";
    CLICKHOUSE_LOST = "portolan_clickhouse_lost_entries", "Log entries whose receipts were deleted before they were exported to the external database";
    KAFKA_BEHIND = "portolan_kafka_behind_receipts", "Receipts that Kafka has not acknowledged yet, counted up to a million, at the central leader; 0 elsewhere";
    KAFKA_FAILING = "portolan_kafka_failing", "1 at the central leader while the export to Kafka fails, 0 otherwise";
    KAFKA_EXPORTED = "portolan_kafka_exported", "Receipts that this node exported to Kafka";
    KAFKA_LOST = "portolan_kafka_lost_entries", "Log entries whose receipts were deleted before they were exported to Kafka";
    WEBHOOK_ATTEMPTS = "portolan_webhook_attempts", "Attempts of this node to deliver an event, by webhook and result (ok, failed)";
    WEBHOOK_PENDING = "portolan_webhook_pending_events", "Events that wait for delivery, by webhook, at the central leader; 0 elsewhere";
    WEBHOOK_LOST = "portolan_webhook_lost_events", "Events that expired before their delivery, by webhook, at the central leader; 0 elsewhere";
    VAULT_FAILING = "portolan_vault_failing_credentials", "Credentials whose last refresh from Vault failed, at the central leader; 0 elsewhere";
    VAULT_ROTATIONS = "portolan_vault_rotations", "New versions of credentials that this node read from Vault and sealed";
    BUDGET_LIMIT = "portolan_budget_limit", "Limit of the current window, in the budget's unit, by budget";
    BUDGET_WINDOW_END = "portolan_budget_window_end_timestamp_seconds", "End of the current window in Unix time, by budget; absent if it never ends";
    BUDGET_SPENT = "portolan_budget_spent", "Spent in the current window, in the budget's unit, by budget";
    BUDGET_GRANTED = "portolan_budget_granted", "Granted and not returned in the current window, in the budget's unit, by budget";
    BUDGET_DEBT = "portolan_budget_debt", "Cost of the current window's calls in excess of their holds, in the budget's unit, by budget; included in the spent amount";
    BUDGET_STRANDED = "portolan_budget_stranded", "Credit left with edge incarnations that ended without a final report, or written off, in the current window, in the budget's unit, by budget";
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_distinct_and_follow_the_convention() {
        let mut names: Vec<_> = ALL.iter().map(|metric| metric.name).collect();
        assert!(names.iter().all(|name| name.starts_with("portolan_") && !name.ends_with("_total")));
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), ALL.len());
    }
}
