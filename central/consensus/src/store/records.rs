//! The record kinds of the write-ahead log. A kind's meaning and encoding never change; a new format gets a new kind.

use base::NodeId;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wal::WalRecord;
use wire::codec;

use crate::types::{LogEntry, LogId, Vote};

const OWNER: u8 = 1;
const VOTE: u8 = 2;
const ENTRY: u8 = 3;
const TRUNCATE: u8 = 4;
const PURGE: u8 = 5;
const COMMITTED: u8 = 6;

/// One change to the Raft log.
#[derive(Clone, Debug)]
pub(super) enum LogChange {
    /// The member that owns the log.
    Owner(NodeId),
    /// The newest vote.
    Vote(Vote),
    /// An entry appended after the last.
    Entry(LogEntry),
    /// Removes the entries after this one.
    Truncate(Option<LogId>),
    /// Removes the entries up to this one.
    Purge(LogId),
    /// Entries up to this one are committed.
    Committed(Option<LogId>),
}

impl LogChange {
    /// The id of the entry, if the change is one.
    pub(super) const fn entry_id(&self) -> Option<LogId> {
        match self {
            Self::Entry(entry) => Some(entry.log_id),
            _other => None,
        }
    }

    pub(super) fn encode(&self) -> Result<(u8, Bytes), codec::CodecError> {
        fn record<T: Serialize>(kind: u8, value: &T) -> Result<(u8, Bytes), codec::CodecError> {
            Ok((kind, codec::encode(value)?.into()))
        }
        match self {
            Self::Owner(id) => record(OWNER, id),
            Self::Vote(vote) => record(VOTE, vote),
            Self::Entry(entry) => record(ENTRY, entry),
            Self::Truncate(last) => record(TRUNCATE, last),
            Self::Purge(last) => record(PURGE, last),
            Self::Committed(last) => record(COMMITTED, last),
        }
    }

    pub(super) fn decode(record: &WalRecord) -> Result<Self, String> {
        fn what<T: DeserializeOwned>(record: &WalRecord) -> Result<T, String> {
            codec::decode(&record.payload).map_err(|error| error.to_string())
        }
        match record.kind {
            OWNER => what(record).map(Self::Owner),
            VOTE => what(record).map(Self::Vote),
            ENTRY => what(record).map(Self::Entry),
            TRUNCATE => what(record).map(Self::Truncate),
            PURGE => what(record).map(Self::Purge),
            COMMITTED => what(record).map(Self::Committed),
            unknown => Err(format!("kind {unknown} is unknown; a newer build wrote it")),
        }
    }
}
