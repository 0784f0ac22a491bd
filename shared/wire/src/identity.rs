//! Messages about node identities: joining by token, renewal, revocation and deregistration.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;

use base::{Name, NodeId, Only, RegionName, Role, Since, WallMs};
use serde::{Deserialize, Serialize};

/// The part of central's state that every node needs to find, refuse and renew identities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDirectory {
    /// The certificates that nodes must refuse.
    pub revoked: Vec<Revocation>,
    /// The host and port that each central node announced. A host is a DNS name or an IP address.
    pub hosts: BTreeMap<Name, (String, u16)>,
    /// `None` while central cannot sign certificates.
    pub issuer: Option<IssuerTerms>,
    /// Whether nodes share the limits that have no scope.
    #[serde(default, with = "Since::<3>")]
    pub shares_limits: bool,
    /// The edges whose removal is in progress.
    #[serde(default, with = "Since::<5>")]
    pub leaving: BTreeSet<Name>,
    /// The regions that may have stored objects which no listed edge serves.
    #[serde(default, with = "Since::<5>")]
    pub absent: BTreeSet<RegionName>,
}

/// The revoked certificates of one identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    pub role: Role,
    pub node: Name,
    /// The time at which another node joined under this name; certificates from then on are valid. `None` revokes all.
    pub readmitted: Option<WallMs>,
}

impl Revocation {
    /// Whether this revokes a certificate that was first issued at `issued`. A renewal keeps that time.
    pub fn covers(&self, role: Role, node: &Name, issued: WallMs) -> bool {
        self.role == role && self.node == *node && self.readmitted.is_none_or(|from| issued < from)
    }
}

/// The public settings of the CA with which central signs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerTerms {
    /// The trusted CA certificates in PEM, the signing one first.
    pub authorities: String,
    /// The time at which central received the signing CA.
    pub since: WallMs,
    /// Validity of the certificates that central signs, in seconds.
    pub validity_s: u32,
}

/// An edge's request about its own identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityRequest {
    /// Renews the certificate that the connection presented. The response is `Result<String, String>`: PEM or an error.
    Renew,
    /// Removes a stopped edge from the registry. The response is `Result<bool, String>`: false if the edge stays listed.
    Deregister {
        /// Boot ID of the process that stopped.
        boot: u64,
        /// Whether its region has a bucket. The last edge of such a region stays, so that the bucket is not forgotten.
        #[serde(with = "Since::<5>")]
        has_bucket: bool,
    },
}

/// The request of a node that has no certificate yet. It has no `Debug`, because it holds the token's secret.
#[derive(Clone, Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "the secret must reach no log")]
pub struct JoinRequest {
    /// The name that the node asks for. Central ignores that of a machine.
    pub name: Name,
    /// The token's secret.
    pub secret: Vec<u8>,
    /// The node's public key, as a DER `SubjectPublicKeyInfo`.
    pub public_key: Vec<u8>,
    /// Present if a machine joins: a `serve` process, with an edge and perhaps a central node.
    #[serde(default, with = "Since::<4>")]
    pub machine: Option<MachineRequest>,
}

/// A machine's part of a [`JoinRequest`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_debug_implementations, reason = "the proof must reach no log")]
pub struct MachineRequest {
    /// A digest of the private key. Without it, a used token and a public key would obtain the sealing keys again.
    pub proof: [u8; 32],
    /// The DNS name or IP address of its central node; `None` for the source address of the request.
    pub host: Option<String>,
    /// The mesh port of its central node.
    pub port: u16,
}

/// Central's response to a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JoinResponse {
    /// The node has joined.
    Granted {
        /// The node's certificate in PEM.
        certificate: String,
        /// The trusted CA certificates in PEM.
        authorities: String,
    },
    /// Nothing changed, and a repeat would fail too.
    Refused(String),
    /// The outcome is unknown. The same request may be repeated.
    Unavailable(String),
    /// The machine has joined.
    Machine(#[serde(with = "Only::<4>")] Box<MachineGrant>),
}

/// Everything that a machine needs to start. Its certificates are in PEM, and all are for the key of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineGrant {
    /// The machine's name, from which [`node_of_machine`] derives those in its certificates.
    pub machine: Name,
    pub region: RegionName,
    /// The trusted CA certificates.
    pub authorities: String,
    pub edge_certificate: String,
    /// `None` for a machine that is only an edge.
    pub member: Option<MemberGrant>,
    /// The hosts and mesh ports of central's members.
    pub members: Vec<(String, u16)>,
    /// The source address of the request, as central saw it.
    pub seen_from: SocketAddr,
    /// Central's time.
    pub now: WallMs,
}

/// The part of a [`MachineGrant`] for a central node, which starts without initial members and waits for the leader.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberGrant {
    pub id: NodeId,
    pub central_certificate: String,
    /// An admin's certificate, for commands on the machine.
    pub operator_certificate: String,
    /// The content of the file of sealing keys.
    pub seal_keys: String,
}

impl fmt::Debug for MemberGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemberGrant").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The name in a machine's certificate for `role`; `None` if it would be too long.
pub fn node_of_machine(machine: &Name, role: Role) -> Option<Name> {
    format!("{machine}-{}", role.as_str()).parse().ok()
}

/// The inverse of [`node_of_machine`].
pub fn machine_of_node(node: &Name, role: Role) -> Option<Name> {
    node.as_str().strip_suffix(role.as_str())?.strip_suffix('-')?.parse().ok()
}
