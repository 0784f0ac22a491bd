//! Every message that an edge sends or receives, and every file that it encodes, keeps its released formats. Types that
//! are private to a module are checked there. Requests and replies of plain strings, numbers and booleans are left out.

use std::collections::BTreeMap;

use base::{BudgetId, Epoch, Name, RequestId, Stamp, WallMs};
use test_kit::golden::{check, check_json};
use wire::{
    acme, blocks, call, capture, clock, control, credentials, edge_query, explain, feedback, health,
    idempotency, identity, ledger, limits, playground, recovery, refusal, regions, registration, responses,
    siblings, spend, stored, transfers, verification,
};

#[test]
fn the_messages_of_sessions_keep_their_format() {
    check::<control::StreamPurpose>(3, "stream-purpose");
    check::<control::ToCentral>(3, "to-central");
    check::<control::ToEdge>(3, "to-edge");
    check::<Vec<control::MissingTokenizer>>(3, "missing-tokenizers");
    check::<ledger::ReceiptBatch>(3, "receipt-batch");
    check::<recovery::RecordsPart>(3, "records-part");
    check::<credentials::CredentialSet>(3, "credential-set");
    check::<regions::EdgeObservations>(3, "edge-observations");
    check::<regions::PlanUpdate>(3, "plan-update");
    check::<acme::AcmeSubscription>(3, "acme-subscription");
    check::<acme::AcmeUpdate>(3, "acme-update");
    check::<acme::AcmeAck>(3, "acme-ack");
}

#[test]
fn the_messages_of_calls_keep_their_format() {
    check::<control::Detour>(3, "detour");
    check::<call::CallHead>(3, "call-head");
    check::<blocks::BlocksAck>(3, "blocks-ack");
    check::<Vec<call::AttemptNote>>(3, "attempt-notes");
    check::<call::ReplyHead>(3, "reply-head");
    check::<call::CallFailure>(3, "call-failure");
    check::<call::CallTail>(3, "call-tail");
    check::<control::KeyPause>(3, "key-pause");
    check::<Vec<limits::LimitMessage>>(3, "limit-messages");
}

#[test]
fn the_requests_to_central_keep_their_format() {
    check::<identity::JoinRequest>(3, "join-request");
    check::<identity::JoinResponse>(3, "join-response");
    check::<identity::IdentityRequest>(3, "identity-request");
    check::<clock::ClockReport>(3, "clock-report");
    check::<clock::AgreedTime>(3, "agreed-time");
    check::<idempotency::ClaimRequest>(3, "claim-request");
    check::<Option<idempotency::ClaimResponse>>(3, "claim-reply");
    check::<Vec<BudgetId>>(3, "spend-request");
    check::<spend::SpendReply>(3, "spend-reply");
    check::<registration::RegistrationRequest>(3, "registration-request");
    check::<Result<Epoch, registration::RegistrationRefusal>>(3, "registration-reply");
}

#[test]
fn the_requests_from_central_keep_their_format() {
    check::<RequestId>(3, "refusal-request");
    check::<Option<refusal::RefusalRecord>>(3, "refusal-reply");
    check::<explain::RouteQuery>(3, "route-query");
    check::<explain::RouteReply>(3, "route-reply");
    check::<playground::RelayedRequest>(3, "playground-request");
    check::<playground::RelayedReply>(3, "playground-reply");
    check::<verification::VerificationRequest>(3, "verification-request");
    check::<verification::VerificationReply>(3, "verification-reply");
}

#[test]
fn the_messages_between_edges_keep_their_format() {
    check::<regions::LoadDatagram>(3, "load-datagram");
    check::<health::HealthReport>(3, "health-report");
    check::<feedback::Feedback>(3, "feedback");
    check::<idempotency::ReplayRequest>(3, "replay-request");
    check::<Option<idempotency::ReplayedResponse>>(3, "replay-reply");
    check::<responses::StoreRequest>(3, "store-request");
    check::<responses::StoreReply>(3, "store-reply");
    check::<stored::StoredRequest>(3, "stored-request");
    check::<Result<(), call::CallFailure>>(3, "stored-reply");
    check::<stored::HandoverMessage>(3, "handover-message");
    check::<Vec<edge_stages::store::durability::UsedRecord>>(3, "handover-records");
    check::<siblings::SiblingQuery>(3, "sibling-query");
    check::<Vec<transfers::GivenCredit>>(4, "given-credit");
}

#[test]
fn the_messages_in_json_keep_their_fields() {
    check_json::<edge_query::EdgeQuery>(3, "edge-query");
    check_json::<edge_query::CacheCounts>(3, "cache-counts");
    check_json::<Vec<edge_query::GuardrailCounts>>(3, "guardrail-counts");
    check_json::<edge_query::ContentReply>(3, "content-reply");
    check_json::<edge_query::McpStatus>(3, "mcp-status");
    check_json::<capture::CaptureCommand>(3, "capture-command");
    check_json::<capture::CaptureReply>(3, "capture-reply");
}

#[test]
fn the_files_and_the_objects_in_a_bucket_keep_their_format() {
    check::<edge_core::wallet::JournalRecord>(3, "journal-record");
    check::<edge_link::budget::spool::SpoolEntry>(3, "spool-entry");
    check::<(Stamp, identity::NodeDirectory)>(3, "saved-directory");
    check::<(regions::TrafficTable, regions::PlanMetadata, WallMs)>(3, "saved-plan");
    check::<BTreeMap<Name, acme::ListenerKeyPair>>(3, "saved-certificates");
    check::<responses::StoreRecord>(3, "store-record");
    check::<responses::BucketRecord>(3, "bucket-record");
    check::<BTreeMap<u128, WallMs>>(3, "bucket-uses");
    check::<edge_stages::background::suspension::SuspendedResponse>(4, "suspended-response");
    check::<zone::announced::AnnouncedEdges>(4, "announced-edges");
    check::<mesh::join::MachineInvitation>(4, "machine-invitation");
}

#[test]
fn a_query_for_recent_requests_keeps_its_fields() {
    check_json::<telemetry::recent::RecentQuery>(3, "recent-query");
}

#[test]
fn the_reply_to_a_search_keeps_its_fields() {
    check_json::<telemetry::recent::SearchReply>(3, "search-reply");
}
