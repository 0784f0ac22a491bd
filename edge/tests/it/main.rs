//! Tests of a whole edge over loopback, without central: real listeners, a scripted model server, and clients of every
//! HTTP version.

#![cfg(test)]

mod adapters;
mod affinity;
mod answers;
mod background;
mod bad_input;
mod body_memory;
mod cache;
mod caller;
mod clients;
mod continued_streams;
mod conversations;
mod debugging;
mod decisions;
mod deletions;
mod detours;
mod disconnects;
mod engines;
mod failures;
mod fallback;
mod fitting;
mod framing;
mod guardrails;
mod holds;
mod idempotency;
mod inference;
mod instances;
mod jwts;
mod kept_fields;
mod large_bodies;
mod learning;
mod lifecycle;
mod limits;
mod malformed;
mod mcp;
mod metrics;
mod northbound;
mod operations;
mod overhead;
mod overrides;
mod passthrough;
mod peering;
mod policies;
mod pressure;
mod prices;
mod private_models;
mod queries;
// The HTTP/3 client uses the edge's own adapter between h3 and quinn.
#[path = "../../front/src/ingress/quic.rs"]
#[expect(dead_code, unreachable_pub, reason = "a client does not use the server's half")]
#[expect(clippy::allow_attributes, reason = "that lint cannot be expected")]
#[allow(unfulfilled_lint_expectations, reason = "tests may panic, so the file needs no exception here")]
mod quic;
mod recent;
mod refusals;
mod registration;
mod registry;
mod rejected_history;
mod replica_tags;
mod rollouts;
mod rules;
mod scores;
mod server;
mod serving;
mod settling;
mod shadow;
mod shortfall;
mod sockets;
mod spending;
mod stage;
mod stored;
mod stored_responses;
mod stream_failures;
mod tensors;
mod unknown;
mod uploads;
mod usage;
mod verification;
mod ways_in;
mod world;
