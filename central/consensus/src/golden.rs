//! Golden bytes for the Raft log and the messages between central nodes. Both hold openraft's types, so an
//! upgrade of openraft that fails here is a change of format.

use std::collections::{BTreeMap, BTreeSet};

use base::{Epoch, NodeId, Revision, WallMs};
use central_core::audit::AuditEntry;
use central_core::{Command, CommandEntry, CommandReply, ReplicatedState};
use openraft::EntryPayload;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use test_kit::golden::{RELEASED_LEVEL, check, from_hex, samples, verify};
use usage_store::{EntryReceipts, RevisionRange};
use wire::codec;
use wire::regions::{ClassId, Site};

use super::audit::{AuditRequest, AuditResponse};
use super::protocol::{
    MemberEnvelope, MemberHistory, MemberRequest, MemberResponse, RaftEnvelope, RaftRequest, RaftResponse,
};
use super::types::{LogEntry, LogId, SnapshotMeta, Types, Vote};
use super::{MemberChange, MemberError, ProposeError, ReadError};

const LOG: &str = include_str!("../../../tests/compat/level-1/raft-log.hex");
const LOG_2: &str = include_str!("../../../tests/compat/level-2/raft-log.hex");
const LOG_3: &str = include_str!("../../../tests/compat/level-3/raft-log.hex");
const LOG_4: &str = include_str!("../../../tests/compat/level-4/raft-log.hex");
const MESSAGES: &str = include_str!("../../../tests/compat/level-1/central-messages.hex");

#[test]
fn released_log_records_encode_to_the_same_bytes() {
    for (kind, bytes) in [LOG, LOG_2, LOG_3, LOG_4].into_iter().flat_map(records) {
        let reencoded = match kind {
            "1" => reencode::<NodeId>(&bytes),
            "2" => reencode::<Vote>(&bytes),
            "3" => reencode::<LogEntry>(&bytes),
            "5" => reencode::<LogId>(&bytes),
            "4" | "6" => reencode::<Option<LogId>>(&bytes),
            unknown => panic!("kind {unknown}"),
        };
        assert_eq!(reencoded, bytes, "kind {kind}");
    }
}

#[test]
fn messages_between_central_nodes_keep_their_bytes() {
    let lines: Vec<String> = raft_messages().into_iter().chain(leader_messages()).collect();
    assert_eq!(lines.concat(), MESSAGES);
}

/// Raft's requests have no member above level 1, and are in [`MESSAGES`].
#[test]
fn messages_between_central_nodes_keep_their_released_formats() {
    check::<RaftResponse<StreamAppendResult<Types>>>(3, "raft-append-reply");
    check::<RaftResponse<VoteResponse<Types>>>(3, "raft-vote-reply");
    check::<RaftResponse<SnapshotResponse<Types>>>(3, "raft-snapshot-reply");
    check::<MemberEnvelope>(3, "member-envelope");
    check::<MemberResponse>(3, "member-response");
}

#[test]
fn commands_snapshots_and_files_keep_their_released_formats() {
    check_with_voter::<LogEntry>("log-entry", 0x09);
    check::<CommandEntry>(3, "command-entry");
    check_with_voter::<SnapshotMeta>("snapshot-meta", 0x06);
    check::<ReplicatedState>(3, "replicated-state");
    check::<Vec<AuditEntry>>(3, "backup-audit-chunk");
    check::<(Vec<RevisionRange>, Vec<EntryReceipts>)>(3, "usage-pending");
    check::<BTreeMap<(Site, ClassId), scheduler::DemandForecast>>(3, "forecasts");
}

#[test]
fn mutated_entries_and_audit_messages_are_refused_or_read_back() {
    let payload = |(_kind, bytes): (&str, Vec<u8>)| {
        let EntryPayload::Normal(proposal) = codec::decode::<LogEntry>(&bytes).unwrap().payload else {
            return None;
        };
        Some(codec::encode(&proposal.entry().unwrap()).unwrap())
    };
    let entries: Vec<_> = records(LOG).filter(|(kind, _)| *kind == "3").filter_map(payload).collect();
    fuzzing::check(&entries, reencodes_if_it_decodes::<CommandEntry>);
    let request = MemberEnvelope { to: NodeId(2), request: MemberRequest::Audit(AuditRequest::Chunk(3)) };
    fuzzing::check(&[codec::encode(&request).unwrap()], reencodes_if_it_decodes::<MemberEnvelope>);
    let chunk = AuditResponse::Chunk(vec![AuditEntry::parse(r#"{"seq":7,"note":"a"}"#).unwrap()]);
    let response = codec::encode(&MemberResponse::Audit(chunk)).unwrap();
    fuzzing::check(&[response], reencodes_if_it_decodes::<MemberResponse>);
}

/// One generated sample has a voter without an address, which openraft has never stored and does not decode. That
/// voter, whose id ends in the byte `voter`, takes the id of the sample's only node.
fn check_with_voter<T: Serialize + DeserializeOwned>(name: &str, voter: u8) {
    let [voter, node] = [voter, voter + 1].map(|id| format!("fd{id:02x}00000001000000"));
    for level in 3..=RELEASED_LEVEL {
        let lines = samples::<T>(level, name);
        assert_eq!(lines.matches(&voter).count(), 1);
        verify::<T>(level, &lines.replace(&voter, &node)).unwrap();
    }
}

fn raft_messages() -> Vec<String> {
    let entries = records(LOG).filter(|(kind, _)| *kind == "3");
    let entries: Vec<LogEntry> = entries.map(|(_, bytes)| codec::decode(&bytes).unwrap()).collect();
    let vote = Vote::new(7, 2);
    let last = entries.last().map(|entry| entry.log_id);
    let envelope = |request| RaftEnvelope { to: NodeId(3), joined: true, request };
    let meta = Box::new(SnapshotMeta { last_log_id: last, ..SnapshotMeta::default() });
    let append = AppendEntriesRequest::<Types> { vote, prev_log_id: last, entries, leader_commit: None };
    vec![
        line("pre-vote", &envelope(RaftRequest::PreVote(VoteRequest::new(vote, last).into()))),
        line("vote", &envelope(RaftRequest::Vote(VoteRequest::new(vote, None).into()))),
        line("appends", &envelope(RaftRequest::Appends)),
        line("snapshot", &envelope(RaftRequest::Snapshot { vote, meta, length: 300 })),
        line("transfer", &envelope(RaftRequest::Transfer(TransferLeaderRequest::new(vote, 3, last)))),
        line("append", &append),
        line::<RaftResponse<VoteResponse<Types>>>("voted", &Ok(VoteResponse::new(vote, last, true))),
        line::<RaftResponse<StreamAppendResult<Types>>>("appended", &Ok(Ok(last))),
    ]
}

fn leader_messages() -> Vec<String> {
    let requests = [
        MemberRequest::Propose(Box::new(Command::Joined(BTreeSet::from([NodeId(1)])))),
        MemberRequest::ReadIndex,
        MemberRequest::Members(MemberChange::Replace { old: NodeId(1), new: NodeId(4) }),
        MemberRequest::Members(MemberChange::Transfer(NodeId(2))),
        MemberRequest::MemberHistory(NodeId(4)),
        MemberRequest::WallClock,
    ];
    let responses = [
        MemberResponse::Proposed(Ok(CommandReply::Changed(Epoch(9)))),
        MemberResponse::Proposed(Err(ProposeError::Stopped("why".into()))),
        MemberResponse::ReadIndex(Ok(Revision(300))),
        MemberResponse::ReadIndex(Err(ReadError::Behind)),
        MemberResponse::Members(Err(MemberError::Failed("why".into()))),
        MemberResponse::MemberHistory(MemberHistory::Removed),
        MemberResponse::WallClock(WallMs::from_millis(1_700_000_000_000)),
    ];
    let requests = requests.map(|request| line("request", &MemberEnvelope { to: NodeId(2), request }));
    requests.into_iter().chain(responses.iter().map(|response| line("response", response))).collect()
}

fn line<T: Serialize + DeserializeOwned>(name: &str, message: &T) -> String {
    let bytes = codec::encode(message).unwrap();
    assert_eq!(reencode::<T>(&bytes), bytes, "{name}");
    fuzzing::check(&[&bytes], reencodes_if_it_decodes::<T>);
    format!("{name} {}\n", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}

/// Whatever a member accepts from another, it can store or pass on, and read again.
fn reencodes_if_it_decodes<T: Serialize + DeserializeOwned>(bytes: &[u8]) {
    let Ok(message) = codec::decode::<T>(bytes) else { return };
    let encoded = codec::encode(&message).unwrap();
    assert_eq!(reencode::<T>(&encoded), encoded);
}

fn reencode<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Vec<u8> {
    assert!(codec::can_carry_level::<T>(), "{}", std::any::type_name::<T>());
    codec::encode(&codec::decode::<T>(bytes).unwrap()).unwrap()
}

fn records(log: &'static str) -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    log.lines().map(|line| line.split_once(' ').unwrap()).map(|(kind, hex)| (kind, from_hex(hex)))
}
