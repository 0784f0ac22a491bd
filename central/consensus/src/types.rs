//! The type configuration for openraft. These types are private to the consensus module.

use std::fmt;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use serde::{Deserialize, Serialize};
use wire::codec::{self, CodecError};
use wire::control::NodeAddr;

use central_core::{CommandEntry, CommandReply};

use super::raft_runtime::HostRuntime;
use super::state_machine::CentralStateMachine;

openraft::declare_raft_types!(
    /// Standard Raft, with at most one leader per term.
    pub(crate) Types:
        D = EncodedEntry,
        R = Option<CommandReply>,
        NodeId = u64,
        Node = MemberAddr,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
        AsyncRuntime = HostRuntime,
);

pub(crate) type Raft = openraft::Raft<Types, CentralStateMachine>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<Types>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<Types>;
pub(crate) type LogEntry = openraft::type_config::alias::EntryOf<Types>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<Types, Bytes>;

/// A member's address, as stored in the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberAddr(pub(crate) NodeAddr);

/// An encoded entry of central's state machine. It is encoded once when proposed and decoded once when applied, and
/// only copied in between.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EncodedEntry(Bytes);

impl EncodedEntry {
    /// # Errors
    /// If the entry cannot be encoded or is too large.
    pub(crate) fn new(entry: &CommandEntry) -> Result<Self, CodecError> {
        codec::encode(entry).map(|bytes| Self(bytes.into()))
    }

    /// # Errors
    /// If a newer build proposed something that this one cannot decode.
    pub(crate) fn entry(&self) -> Result<CommandEntry, CodecError> {
        codec::decode(&self.0)
    }

    /// Length in bytes.
    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for EncodedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.len())
    }
}

impl fmt::Display for EncodedEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.len())
    }
}
