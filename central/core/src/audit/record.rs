//! The records of the audit log, and the form in which nodes store and export them: one line of JSON each.

use std::borrow::Cow;
use std::net::SocketAddr;

use base::Since;
use data_encoding::HEXLOWER;
use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use utoipa::ToSchema;

use super::{Digest, MerkleFrontier, leaf_hash};

/// Maximum length of a name, request, target or note in a record, in bytes.
const MAX_TEXT_BYTES: usize = 512;
/// Maximum number of roles that a record lists.
const MAX_ROLES: usize = 16;

/// The author of a change or request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, ToSchema)]
pub struct AuditActor {
    /// A certificate's name, `user:ISSUER:SUBJECT`, `token:NAME`, or the part of central that acted.
    pub name: String,
    /// `certificate`, `oidc`, `token`, `system` or `anonymous`.
    pub method: String,
    /// The roles at the time, as `ROLE` or `ROLE@TENANT`.
    pub roles: Vec<String>,
    /// The IP address of the connection's peer.
    pub address: Option<String>,
    /// A user's readable name, such as an email address, as its issuer stated it.
    #[serde(default, with = "Since::<3>")]
    pub display_name: Option<String>,
}

impl Serialize for AuditActor {
    /// A record without a readable name keeps the bytes that earlier releases give it. Positional formats skip no field.
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let has_last = self.display_name.is_some() || !serializer.is_human_readable();
        let mut fields = serializer.serialize_struct("AuditActor", 4 + usize::from(has_last))?;
        fields.serialize_field("name", &self.name)?;
        fields.serialize_field("method", &self.method)?;
        fields.serialize_field("roles", &self.roles)?;
        fields.serialize_field("address", &self.address)?;
        if has_last {
            fields.serialize_field("display_name", &Since::<3>::field(&self.display_name))?;
        }
        fields.end()
    }
}

impl AuditActor {
    const ANONYMOUS: &'static str = "anonymous";

    /// A caller of the admin API who authenticated by `method`.
    pub fn new(name: &str, method: &str, roles: impl Iterator<Item = String>, peer: SocketAddr) -> Self {
        let name = clip(name);
        let method = method.to_owned();
        let roles = roles.take(MAX_ROLES).collect();
        Self { name, method, roles, ..Self::anonymous(Some(peer)) }
    }

    /// A caller without valid credentials.
    pub fn anonymous(peer: Option<SocketAddr>) -> Self {
        let address = peer.map(|peer| peer.ip().to_canonical().to_string());
        Self { method: Self::ANONYMOUS.to_owned(), address, ..Self::default() }
    }

    /// The holder of a genuine credential that was refused. It counts as anonymous, so that whoever has such a credential
    /// cannot use up the holder's limit of records.
    pub fn refused(name: &str, peer: SocketAddr) -> Self {
        Self { name: clip(name), ..Self::anonymous(Some(peer)) }
    }

    /// A part of central that acts by itself.
    pub fn system(name: &str) -> Self {
        Self { name: clip(name), method: "system".to_owned(), ..Self::default() }
    }

    /// Whether the caller had no valid credentials.
    pub fn is_anonymous(&self) -> bool {
        self.method == Self::ANONYMOUS
    }
}

/// The kind of a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditCategory {
    /// A change of central's state.
    #[default]
    Change,
    /// A request that was refused or failed.
    Refusal,
    /// A sign-in, successful or not.
    SignIn,
    /// A read of sensitive data.
    Read,
}

/// The outcome that a record reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuditResult {
    /// It took effect.
    #[default]
    Done,
    /// It was not permitted, or was invalid.
    Refused,
    /// Central could not complete it. A change that took effect anyway has its own record.
    Failed,
    /// A change of membership is about to be attempted.
    Started,
}

/// The content of a record, apart from its position and diff. Constructors redact and limit every text.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AuditEvent {
    pub category: AuditCategory,
    pub actor: AuditActor,
    pub request: String,
    pub action: String,
    pub target: String,
    pub tenant: Option<String>,
    pub result: AuditResult,
    pub note: String,
    pub count: u64,
}

impl AuditEvent {
    /// One successful `action`.
    pub fn new(category: AuditCategory, actor: AuditActor, request: &str, action: &str) -> Self {
        let request = redacted(request);
        let action = action.to_owned();
        Self { category, actor, request, action, count: 1, ..Self::default() }
    }

    /// A refused request. `request` is its method and path.
    pub fn refusal(actor: AuditActor, request: &str, why: &str) -> Self {
        Self::new(AuditCategory::Refusal, actor, request, "request").with_result(AuditResult::Refused, why)
    }

    /// A sign-in, or the reason why it was refused.
    pub fn sign_in(actor: AuditActor, outcome: Result<(), &str>) -> Self {
        let event = Self::new(AuditCategory::SignIn, actor, "", "sign_in");
        match outcome {
            Ok(()) => event,
            Err(why) => event.with_result(AuditResult::Refused, why),
        }
    }

    /// Sets the result and the note.
    #[must_use]
    pub fn with_result(self, result: AuditResult, note: &str) -> Self {
        Self { result, note: redacted(note), ..self }
    }

    /// Sets the target, which is not redacted and so must consist of names and numbers.
    #[must_use]
    pub fn with_target(self, target: &str) -> Self {
        Self { target: clip(target), ..self }
    }
}

/// One record of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AuditRecord {
    /// The position in the audit log, from 0.
    pub seq: u64,
    /// The leaf hash of the record before, in hexadecimal.
    pub previous: String,
    /// The cluster's clock, in Unix milliseconds.
    pub time: u64,
    /// The era, which rises with each restore.
    pub era: u32,
    /// The index of the log entry that holds the change and this record.
    pub entry: u64,
    /// The kind of record.
    pub category: AuditCategory,
    /// The author.
    pub actor: AuditActor,
    /// Method and path of the admin request; empty if there was none.
    pub request: String,
    /// The operation, such as `config.change`.
    pub action: String,
    /// The subject of an operation that has no diff.
    pub target: String,
    /// The tenant whose admins may read the record.
    pub tenant: Option<String>,
    /// The outcome.
    pub result: AuditResult,
    /// The author's reason for a change, or the reason for a refusal.
    pub note: String,
    /// The number of equal events that the record stands for.
    pub count: u64,
    /// The epoch that the change began.
    pub epoch: Option<u64>,
    /// The changed objects. A change of many objects or tenants has several records.
    pub changes: Vec<ObjectDiff>,
}

/// The change of one object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectDiff {
    /// Kind and name, such as `key ci`.
    pub object: String,
    /// The kind of change.
    pub operation: DiffOperation,
    /// The changed fields, with secrets redacted.
    pub fields: Vec<FieldDiff>,
    /// Whether fields were left out because of a size limit.
    pub truncated: bool,
}

/// The kind of change of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DiffOperation {
    /// The object is new.
    Create,
    /// The object was changed.
    Update,
    /// The object was removed.
    Delete,
}

impl DiffOperation {
    pub(super) const fn between(existed: bool, exists: bool) -> Self {
        match (existed, exists) {
            (false, _) => Self::Create,
            (true, false) => Self::Delete,
            (true, true) => Self::Update,
        }
    }
}

/// The change of one field, in the terms of the configuration files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct FieldDiff {
    /// The path, such as `limits.concurrency`.
    pub field: String,
    /// Null if the field was absent.
    pub old: Value,
    /// Null if the field is absent now.
    pub new: Value,
}

/// A leaf of the tree, as a node stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditEntry {
    pub seq: u64,
    pub content: AuditContent,
}

/// A record, or the hash that remains of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuditContent {
    /// An [`AuditRecord`] as JSON. These exact bytes are hashed.
    Record(String),
    /// The leaf hash of a record whose retention has ended.
    Hash(Digest),
    /// The oldest leaf hash that is kept, with the tree of all earlier leaves, whose own hashes were pruned.
    First(Digest, MerkleFrontier),
}

impl AuditEntry {
    /// Reads a line that [`Self::line`] wrote.
    pub fn parse(line: &str) -> Option<Self> {
        let (seq, rest) = line.strip_prefix(r#"{"seq":"#)?.split_once(',')?;
        let seq: u64 = seq.parse().ok()?;
        let Some(rest) = rest.strip_prefix(r#""hash":""#) else {
            return Some(Self { seq, content: AuditContent::Record(line.to_owned()) });
        };
        let content = match rest.split_once(r#"","subtrees":"#) {
            Some((hash, list)) => {
                let list: Vec<&str> = serde_json::from_str(list.strip_suffix('}')?).ok()?;
                let subtrees = list.into_iter().map(parse_digest).collect::<Option<Vec<Digest>>>()?;
                AuditContent::First(parse_digest(hash)?, MerkleFrontier::from_subtrees(seq, subtrees)?)
            }
            None => AuditContent::Hash(parse_digest(rest.strip_suffix(r#""}"#)?)?),
        };
        Some(Self { seq, content })
    }

    /// The entry as JSON, without a line break.
    pub fn line(&self) -> Cow<'_, str> {
        match &self.content {
            AuditContent::Record(line) => Cow::Borrowed(line.as_str()),
            AuditContent::Hash(hash) => {
                Cow::Owned(format!(r#"{{"seq":{},"hash":"{}"}}"#, self.seq, HEXLOWER.encode(hash)))
            }
            AuditContent::First(hash, earlier) => {
                let subtrees: Value = earlier.subtrees().iter().map(|root| HEXLOWER.encode(root)).collect();
                let seq = self.seq;
                let hash = HEXLOWER.encode(hash);
                Cow::Owned(format!(r#"{{"seq":{seq},"hash":"{hash}","subtrees":{subtrees}}}"#))
            }
        }
    }

    /// The leaf hash.
    pub fn hash(&self) -> Digest {
        match &self.content {
            AuditContent::Record(line) => leaf_hash(line.as_bytes()),
            AuditContent::Hash(hash) | AuditContent::First(hash, _) => *hash,
        }
    }

    /// The record; `None` if only its hash remains or it is malformed.
    pub fn record(&self) -> Option<AuditRecord> {
        match &self.content {
            AuditContent::Record(line) => serde_json::from_str(line).ok(),
            AuditContent::Hash(_) | AuditContent::First(..) => None,
        }
    }

    /// Whether only the hash remains.
    pub const fn is_expired(&self) -> bool {
        !matches!(self.content, AuditContent::Record(_))
    }

    /// The tree of all earlier leaves, if this entry stands for them.
    pub const fn pruned_tree(&self) -> Option<&MerkleFrontier> {
        match &self.content {
            AuditContent::First(_hash, earlier) => Some(earlier),
            AuditContent::Record(_) | AuditContent::Hash(_) => None,
        }
    }
}

fn parse_digest(hex: &str) -> Option<Digest> {
    HEXLOWER.decode(hex.as_bytes()).ok()?.try_into().ok()
}

/// Redacts before it clips, so that no part of a secret remains.
pub(super) fn redacted(text: &str) -> String {
    clip(&settings::redact_stable(text))
}

/// Limits a text to [`MAX_TEXT_BYTES`] and replaces its control characters by spaces.
pub(super) fn clip(text: &str) -> String {
    let mut clipped = String::new();
    for character in text.chars() {
        if clipped.len() >= MAX_TEXT_BYTES {
            clipped.push('…');
            break;
        }
        clipped.push(if character.is_control() { ' ' } else { character });
    }
    clipped
}

#[cfg(test)]
mod tests {
    use wire::codec;

    use super::*;

    #[test]
    fn an_actor_is_read_as_it_was_written_with_and_without_a_readable_name() {
        for (display_name, level) in [(None, 1), (Some("Ana".to_owned()), 3)] {
            let written = (AuditActor { display_name, ..AuditActor::default() }, "next".to_owned());
            assert_eq!(codec::required_level(&written), Ok(level));
            assert_eq!(codec::decode(&codec::encode(&written).unwrap()), Ok(written));
        }
    }
}
