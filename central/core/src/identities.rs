//! Replicated state about node identities: the CA that central signs with, join tokens, the names that nodes hold, and
//! revocations.

use std::collections::{BTreeMap, BTreeSet};

use base::{KeyHash, Name, NodeId, Only, RegionName, Role, SharedMap, Since, WallMs};
use serde::{Deserialize, Serialize};
use wire::identity::{IssuerTerms, NodeDirectory, Revocation};

use crate::SealedSecret;

/// Maximum number of join tokens. Expired and used-up ones make room for new ones.
pub const MAX_TOKENS: usize = 1_024;
/// Maximum number of identities with revoked certificates. Every node holds the whole list.
pub const MAX_REVOCATIONS: usize = 4_096;
/// Maximum number of name records. The one released longest ago makes room for a new one.
pub const MAX_NAMES: usize = 65_536;
/// Maximum number of members, including the joining ones, up to which a machine may join as one.
pub const MAX_MEMBERS: usize = 32;

/// The identities of the mesh's nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identities {
    /// The CA that central signs with, and its sealed private key.
    pub issuer: Option<(IssuerTerms, SealedSecret)>,
    /// Join tokens, by the SHA-256 of their secret.
    pub tokens: BTreeMap<KeyHash, TokenRecord>,
    /// The names of nodes that joined by token or were deregistered.
    pub names: SharedMap<Name, NameRecord>,
    /// Identities with revoked certificates.
    pub revoked: BTreeMap<(Role, Name), RevokedIdentity>,
    /// The host and port that each central node announced.
    pub hosts: BTreeMap<Name, (String, u16)>,
    /// The periods whose role bindings a restore has lost, one per restore: the inclusive start and the exclusive end.
    pub lost_periods: Vec<(WallMs, WallMs)>,
    /// The operators who are admins, even if their certificates were issued in one of those periods. From level 5 on, each
    /// is here only until its binding is written.
    pub confirmed_admins: BTreeSet<Name>,
    /// Whether nodes share the limits that have no scope. It is here because nodes get it with the directory.
    #[serde(with = "Since::<3>")]
    pub shares_limits: bool,
    #[serde(with = "Since::<4>")]
    pub machines: Machines,
    /// The `host:port` at which each member serves the admin API to other machines.
    #[serde(with = "Since::<4>")]
    pub admin_addresses: BTreeMap<Name, String>,
}

/// The machines that joined with `portolan serve --join`. The names of their nodes are in [`Identities::names`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machines {
    /// The last number in a machine's name, by region.
    pub last_numbers: BTreeMap<RegionName, u32>,
    /// The last member id that was assigned.
    pub last_id: u64,
    /// The central nodes that the leader has yet to add.
    pub joining: BTreeMap<NodeId, JoiningMember>,
    /// The central nodes whose vote the leader decides: those of machines, and a lone member that a machine joined.
    pub managed: BTreeSet<Name>,
}

/// A central node that has its certificate and id, and is not a member yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoiningMember {
    pub name: Name,
    pub region: RegionName,
    /// The node's host and mesh port.
    pub host: (String, u16),
    /// The time of its first request.
    pub since: WallMs,
}

/// A machine's request to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineJoin {
    /// SHA-256 of the token's secret.
    pub token: KeyHash,
    /// SHA-256 of the machine's proof and public key.
    pub key: KeyHash,
    /// The host and mesh port of its central node.
    pub host: (String, u16),
}

/// The identity that a join gives a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineIdentity {
    pub name: Name,
    pub region: RegionName,
    /// `None` for a machine that is only an edge.
    pub member: Option<NodeId>,
    /// The time of issue of its certificates.
    pub issued: WallMs,
}

/// The permission that a join token gives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenTerms {
    /// Never [`Role::Operator`].
    pub role: Role,
    pub region: RegionName,
    /// The only name that may join; `None` allows any free name.
    pub name: Option<Name>,
    /// Lifetime in seconds.
    pub ttl_s: u32,
    /// Number of nodes that may join; `None` is unlimited.
    pub uses: Option<u32>,
    /// The operator who created the token.
    pub by: String,
    /// Whether machines join with it. With [`Role::Central`] they obtain the sealing keys.
    #[serde(with = "Since::<4>")]
    pub is_for_machines: bool,
}

/// A join token and its use so far.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    pub terms: TokenTerms,
    pub created: WallMs,
    /// Number of nodes that joined with it.
    pub used: u32,
}

/// The holder of a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameRecord {
    pub role: Role,
    pub region: RegionName,
    /// `None` for a node whose certificate was issued offline.
    pub joined: Option<JoinRecord>,
    /// The time of its deregistration or expiry. From then on another edge of the region may join under the name.
    pub released: Option<WallMs>,
}

/// A node's join.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRecord {
    /// SHA-256 of the token's secret.
    pub token: KeyHash,
    /// SHA-256 of the node's public key.
    pub key: KeyHash,
    /// The time of issue of the node's certificates, in whole seconds.
    pub issued: WallMs,
}

/// The revocation of one identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedIdentity {
    /// The time of the revocation.
    pub at: WallMs,
    /// As [`Revocation::readmitted`].
    pub readmitted: Option<WallMs>,
    /// The time by which its certificates have expired, if that is known. The revocation is then dropped.
    #[serde(default, with = "Since::<5>")]
    pub until: Option<WallMs>,
}

/// A change of [`Identities`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityCommand {
    /// Gives central a CA to sign with, or withdraws it.
    SetIssuer(Option<(IssuerTerms, SealedSecret)>),
    /// Adds a token under the SHA-256 of its secret.
    CreateToken(KeyHash, TokenTerms),
    RevokeToken(KeyHash),
    /// Assigns a name to the holder of a token and of a key, both given as SHA-256.
    Join {
        token: KeyHash,
        name: Name,
        key: KeyHash,
    },
    /// Revokes every certificate of an identity.
    Revoke {
        role: Role,
        name: Name,
    },
    /// Removes an edge from the registry and releases its name.
    Deregister {
        edge: Name,
        /// Boot ID of the edge's process. A newer process stays registered.
        boot: u64,
    },
    /// Records the host and port at which a central node is reached.
    SetHost(Name, (String, u16)),
    /// Releases the name of an edge that joined and never registered.
    Release(Name),
    /// Expires an edge, unless it has registered again since its registration at this time.
    Expire(#[serde(with = "Only::<3>")] (Name, WallMs)),
    /// Assigns names to a machine, and an id to its central node.
    JoinMachine(#[serde(with = "Only::<4>")] MachineJoin),
    /// Records or withdraws the address of a member's admin API.
    SetAdminAddress(#[serde(with = "Only::<4>")] (Name, Option<String>)),
    /// A change of the sources of credentials.
    Source(#[serde(with = "Only::<5>")] Box<crate::access::sources::SourceCommand>),
}

/// The reason why an [`IdentityCommand`] was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum IdentityRejection {
    #[error("central cannot sign certificates; hand it the CA with `portolan nodes pki delegate`")]
    NoIssuer,
    #[error("a token cannot give the operator role; use `portolan nodes pki issue --role operator`")]
    OperatorToken,
    #[error(
        "the token is unknown: it was revoked or has expired; create one with `portolan nodes join-tokens create`"
    )]
    UnknownToken,
    #[error("the token has expired; create another with `portolan nodes join-tokens create`")]
    ExpiredToken,
    #[error("the token is used up (uses: {0}); create another with `portolan nodes join-tokens create`")]
    UsedToken(u32),
    #[error("the token is only for the node {0}; use that name, or create another token")]
    OtherName(Name),
    #[error(
        "the name {0} belongs to another node; choose another name, or free it with `portolan nodes delete {0}` if that edge is gone. The name of a silent edge becomes free by itself, so a replacement can try again in 15 s"
    )]
    NameTaken(Name),
    #[error(
        "{0} was revoked after this token was created; create a new token with `portolan nodes join-tokens create`"
    )]
    TokenBeforeRevocation(Name),
    #[error("this key of {0} is revoked; delete the node's credentials directory and join again")]
    RevokedKey(Name),
    #[error("the certificate of {0} is revoked")]
    Revoked(Name),
    #[error("{0} is a member of central; remove it first with `portolan nodes members remove`")]
    Member(Name),
    #[error(
        "{0} may still hold credit or receipts; start it and stop it gracefully, wait until it has expired, or declare it lost with `portolan budgets leases lost {0}`"
    )]
    Unsettled(Name),
    #[error(
        "the limit of {MAX_TOKENS} valid tokens is reached; revoke one with `portolan nodes join-tokens revoke`"
    )]
    TooManyTokens,
    #[error(
        "the limit of {MAX_REVOCATIONS} revoked or reused names is reached; replace the CA to exclude a certificate"
    )]
    TooManyRevocations,
    #[error("the limit of {MAX_NAMES} node names is reached; free names with `portolan nodes delete`")]
    TooManyNames,
    #[error("{0}")]
    Machine(#[serde(with = "Only::<4>")] MachineRejection),
}

/// The reason why a machine may not join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MachineRejection {
    #[error(
        "the token is unknown: it was revoked or has expired; create another with `portolan regions add`"
    )]
    UnknownToken,
    #[error("the token has expired; create another with `portolan regions add {0}`")]
    ExpiredToken(RegionName),
    #[error("the token is used up by another machine; create another with `portolan regions add {0}`")]
    UsedToken(RegionName),
    #[error(
        "the token is for `portolan nodes join`; create one for a machine with `portolan regions add {0}`"
    )]
    NodeToken(RegionName),
    #[error("the token is for a whole machine; use it with `portolan serve --join`")]
    MemberToken,
    #[error("the machine {0} was removed from the mesh; join with an empty data directory and a new token")]
    Removed(Name),
    #[error("central has its limit of {MAX_MEMBERS} members; use `portolan regions add {0} --edge-only`")]
    TooManyMembers(RegionName),
}

impl From<MachineRejection> for IdentityRejection {
    fn from(why: MachineRejection) -> Self {
        Self::Machine(why)
    }
}

/// The ID under which `portolan nodes join-tokens list` shows a join token.
pub(crate) fn token_id(hash: &KeyHash) -> String {
    data_encoding::HEXLOWER.encode(hash.0.get(..6).unwrap_or_default())
}

impl TokenRecord {
    /// The end of the token's lifetime.
    pub fn expires(&self) -> WallMs {
        self.created.plus(std::time::Duration::from_secs(self.terms.ttl_s.into()))
    }

    /// Whether no further node may join with the token.
    pub fn is_used_up(&self) -> bool {
        self.terms.uses.is_some_and(|uses| self.used >= uses)
    }
}

impl Identities {
    /// The revocation that covers every certificate of an identity, if there is one.
    pub fn revocation(&self, role: Role, name: &Name) -> Option<&RevokedIdentity> {
        self.revoked.get(&(role, name.clone())).filter(|revoked| revoked.readmitted.is_none())
    }

    /// The part that every node applies to its peers.
    pub fn directory(&self) -> NodeDirectory {
        let revoked = self.revoked.iter().map(|((role, node), revoked)| Revocation {
            role: *role,
            node: node.clone(),
            readmitted: revoked.readmitted,
        });
        NodeDirectory {
            revoked: revoked.collect(),
            hosts: self.hosts.clone(),
            shares_limits: self.shares_limits,
            issuer: self.issuer.as_ref().map(|(terms, _key)| terms.clone()),
            ..NodeDirectory::default()
        }
    }

    /// Stores a name's record. At the limit, the record that was released longest ago is dropped.
    pub(crate) fn record_name(&mut self, name: &Name, record: NameRecord) -> Result<(), IdentityRejection> {
        if self.names.len() >= MAX_NAMES && !self.names.contains_key(name) {
            let released = self.names.iter().filter_map(|(name, record)| Some((record.released?, name)));
            let oldest = released.min().ok_or(IdentityRejection::TooManyNames)?.1.clone();
            self.names.remove(&oldest);
        }
        self.names.insert(name.clone(), record);
        Ok(())
    }

    pub(crate) fn check_revocation_limit(&self, role: Role, name: &Name) -> Result<(), IdentityRejection> {
        match self.revoked.len() < MAX_REVOCATIONS || self.revoked.contains_key(&(role, name.clone())) {
            true => Ok(()),
            false => Err(IdentityRejection::TooManyRevocations),
        }
    }
}
