//! The audit log: its records, their Merkle tree, signed checkpoints and offline verification.
//!
//! The state machine writes the records of a change while it applies the change, so both are in one log entry. The
//! replicated state keeps only the tree's frontier; each node stores the records themselves.
//!
//! A record's bytes are hashed into the replicated state. Anything that alters them, including the export of objects and
//! the redaction of secrets, changes the result of `apply` and must be gated on the format level.
//! `tests/golden/audit.jsonl` pins them.

mod checkpoint;
pub(crate) mod diff;
mod form;
pub(crate) mod members;
mod merkle;
mod ocsf;
mod record;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::VecDeque;

use base::{SharedMap, WallMs};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::{Command, CommandReply, SealedSecret};
pub use checkpoint::{AuditCheckpoint, AuditHead, public_key};
pub use members::{RaftMember, RaftMembers};
pub use merkle::{Digest, MerkleFrontier, leaf_hash};
pub use ocsf::to_ocsf;
pub use record::{
    AuditActor, AuditCategory, AuditContent, AuditEntry, AuditEvent, AuditRecord, AuditResult, DiffOperation,
    FieldDiff, ObjectDiff,
};
pub use verify::{AuditVerdict, AuditVerifier, AuditVerifyError};

/// Number of recent proposals whose repetition is recognized: more than 500 a second make while one is retried.
const MAX_REMEMBERED_PROPOSALS: usize = 8_192;

/// The origin of one proposal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditContext {
    /// A random number. A proposal that repeats it gets the first one's reply, and is not applied again.
    pub id: u64,
    /// The author.
    pub actor: AuditActor,
    /// Method and path of the admin request; empty if there was none.
    pub request: String,
}

/// A command with its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributedCommand {
    pub context: AuditContext,
    /// Neither a batch nor attributed itself.
    pub command: Command,
}

/// A command about the audit log itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditCommand {
    /// Appends one record per event.
    Record(Vec<AuditEvent>),
    /// Sets the key that signs checkpoints, unless another has been set meanwhile.
    SetKey {
        /// The nonce of the present key's seal; `None` if there is no key.
        replaces: Option<[u8; 12]>,
        /// The new key, or the present one under a new seal.
        key: AuditKey,
    },
    /// Ends the retention of the records below this sequence number. Their hashes stay until a node prunes them.
    Expire(u64),
    /// Like [`Self::Expire`], but early, because of the size limit. It has a record.
    Trim(u64),
}

/// The Ed25519 key that signs checkpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditKey {
    /// In hexadecimal.
    pub public: String,
    /// The seed, in hexadecimal.
    pub sealed: SealedSecret,
}

/// The replicated part of the audit log. Its size does not depend on the number of records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditState {
    tree: MerkleFrontier,
    /// The leaf hash of the newest record.
    last: Digest,
    /// The time of the newest record, in Unix milliseconds.
    time: u64,
    expired: u64,
    key: Option<AuditKey>,
    /// The replies to recent proposals that left a record, by [`AuditContext::id`].
    replies: SharedMap<u64, CommandReply>,
    /// The keys of `replies`, oldest first.
    proposals: VecDeque<u64>,
}

impl AuditState {
    /// The number of records, including expired ones.
    pub const fn size(&self) -> u64 {
        self.tree.size()
    }

    /// The root of the tree of all records.
    pub fn root(&self) -> Digest {
        self.tree.root()
    }

    /// The number of records whose retention has ended.
    pub const fn expired(&self) -> u64 {
        self.expired
    }

    /// The key that signs checkpoints.
    pub const fn key(&self) -> Option<&AuditKey> {
        self.key.as_ref()
    }

    /// Gives `record` the next sequence number and adds it to the tree.
    pub(crate) fn append(&mut self, record: AuditRecord) -> AuditEntry {
        let seq = self.size();
        let record = AuditRecord { seq, previous: HEXLOWER.encode(&self.last), ..record };
        // Strings, numbers and JSON values always serialize.
        let line = serde_json::to_string(&record).unwrap_or_default();
        (self.last, self.time) = (leaf_hash(line.as_bytes()), record.time);
        self.tree.push(self.last);
        AuditEntry { seq, content: AuditContent::Record(line) }
    }

    /// Applies everything of a command but its records.
    pub(crate) fn apply(&mut self, command: &AuditCommand) -> CommandReply {
        match command {
            AuditCommand::Record(_events) => {}
            AuditCommand::SetKey { replaces, key } => {
                if self.key.as_ref().map(|key| key.sealed.nonce) != *replaces {
                    return CommandReply::Superseded;
                }
                self.key = Some(key.clone());
            }
            AuditCommand::Expire(before) | AuditCommand::Trim(before) => {
                self.expired = self.expired.max(self.size().min(*before));
            }
        }
        CommandReply::Done
    }

    pub(crate) const fn newest_time(&self) -> WallMs {
        WallMs::from_millis(self.time)
    }

    pub(crate) fn reply_to(&self, proposal: u64) -> Option<&CommandReply> {
        self.replies.get(&proposal)
    }

    pub(crate) fn remember(&mut self, proposal: u64, reply: CommandReply) {
        self.replies.insert(proposal, reply);
        self.proposals.push_back(proposal);
        if self.proposals.len() > MAX_REMEMBERED_PROPOSALS
            && let Some(oldest) = self.proposals.pop_front()
        {
            self.replies.remove(&oldest);
        }
    }
}
