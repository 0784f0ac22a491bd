//! Peer authorization: checks of the identity in a verified certificate.

use std::fmt;

use base::{Name, RegionName, Role};

use crate::NodeIdentity;

/// The identity that a dialled node must have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedPeer {
    pub role: Role,
    /// Checked only if set.
    pub region: Option<RegionName>,
    /// Checked only if set.
    pub node: Option<Name>,
}

/// The check that a peer failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::VariantArray)]
pub enum PeerCheck {
    /// The certificate is malformed or unsuitable.
    Certificate,
    /// The certificate is signed by an untrusted CA.
    Authority,
    /// The certificate has expired.
    Expired,
    /// The certificate is not yet valid.
    NotYetValid,
    /// The certificate has no node identity.
    Identity,
    /// The node belongs to another mesh.
    Mesh,
    /// The node's role is unexpected or not permitted.
    Role,
    /// The node is in another region.
    Region,
    /// The node has another name.
    Node,
    /// The certificate is revoked.
    Revoked,
}

impl PeerCheck {
    const ALL: [Self; 10] = base::variants();

    /// A description of the failure. Peers parse it from close reasons, so it is part of the protocol.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Certificate => "bad certificate",
            Self::Authority => "wrong authority",
            Self::Expired => "expired certificate",
            Self::NotYetValid => "certificate not yet valid",
            Self::Identity => "no identity",
            Self::Mesh => "wrong mesh",
            Self::Role => "wrong role",
            Self::Region => "wrong region",
            Self::Node => "wrong node",
            Self::Revoked => "revoked certificate",
        }
    }

    /// Finds the check named in a close reason. Also returns the message without the TLS error wrapper.
    pub(crate) fn parse_close_reason(reason: &str) -> Option<(Self, &str)> {
        let found = |check: Self| Some((check, reason.get(reason.find(check.as_str())?..)?));
        let (check, message) = Self::ALL.into_iter().find_map(found)?;
        Some((check, message.trim_suffix("))")))
    }
}

impl fmt::Display for PeerCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The reason why a peer was rejected. It is sent to the peer too.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{check}: {detail}")]
pub struct PeerRejection {
    /// The check that failed.
    pub check: PeerCheck,
    /// The presented and the expected value.
    pub detail: String,
}

impl PeerRejection {
    pub(crate) fn new(check: PeerCheck, detail: impl Into<String>) -> Self {
        Self { check, detail: detail.into() }
    }

    fn mismatch(
        check: PeerCheck,
        found: &dyn fmt::Display,
        expected: &dyn fmt::Display,
        peer: &NodeIdentity,
    ) -> Self {
        Self::new(check, format!("found {found}, expected {expected} ({peer})"))
    }
}

impl ExpectedPeer {
    /// Accepts any node with `role`.
    pub const fn role(role: Role) -> Self {
        Self { role, region: None, node: None }
    }

    /// Accepts only the node that `addr` describes.
    pub fn node(addr: &wire::control::NodeAddr) -> Self {
        Self { role: addr.role, region: Some(addr.region.clone()), node: Some(addr.name.clone()) }
    }

    pub(crate) fn check(&self, peer: &NodeIdentity) -> Result<(), PeerRejection> {
        if peer.role != self.role {
            return Err(PeerRejection::mismatch(PeerCheck::Role, &peer.role, &self.role, peer));
        }
        if let Some(region) = self.region.as_ref().filter(|region| **region != peer.region) {
            return Err(PeerRejection::mismatch(PeerCheck::Region, &peer.region, region, peer));
        }
        if let Some(node) = self.node.as_ref().filter(|node| **node != peer.node) {
            return Err(PeerRejection::mismatch(PeerCheck::Node, &peer.node, node, peer));
        }
        Ok(())
    }
}

pub(crate) fn check_mesh(own: &NodeIdentity, peer: &NodeIdentity) -> Result<(), PeerRejection> {
    if own.mesh == peer.mesh {
        Ok(())
    } else {
        Err(PeerRejection::mismatch(PeerCheck::Mesh, &peer.mesh, &own.mesh, peer))
    }
}

pub(crate) fn check_roles(allowed: &[Role], peer: &NodeIdentity) -> Result<(), PeerRejection> {
    if allowed.contains(&peer.role) {
        return Ok(());
    }
    let expected: Vec<&str> = allowed.iter().map(|role| role.as_str()).collect();
    Err(PeerRejection::mismatch(PeerCheck::Role, &peer.role, &expected.join(" or "), peer))
}
