//! The errors that end an edge.

use std::path::PathBuf;

use base::Role;
use edge_front::ingress::BindError;
use edge_link::budget::StorageError;
use edge_link::control::ControlError;
use mesh::{CredentialsError, MeshError};
use wal::WalError;

/// The edge cannot start or cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The node's credentials cannot be used.
    #[error("the node's credentials cannot be used")]
    Credentials(#[from] CredentialsError),
    /// The certificate is for another role.
    #[error("the certificate in {} has role {role}, but an edge needs role edge", dir.display())]
    Role {
        /// Directory of the credentials.
        dir: PathBuf,
        /// The certificate's role.
        role: Role,
    },
    /// A client listener cannot be started.
    #[error("cannot start a client listener")]
    Bind(#[from] BindError),
    /// The mesh endpoint cannot be opened.
    #[error("the mesh cannot be joined")]
    Mesh(#[from] MeshError),
    /// The journal or the receipt spool cannot be used.
    #[error("the data directory cannot be used")]
    Storage(#[from] StorageError),
    /// The node's identity was taken or revoked, or a final stop did not complete.
    #[error(transparent)]
    Link(#[from] ControlError),
    /// Central told the edge to stop, and revokes it afterwards.
    #[error(
        "this edge was removed from the mesh; to use the machine again, join with a new token and an empty directory"
    )]
    Removed,
    /// The edge has drained for a removal that was cancelled. Only a new process can serve.
    #[error("the removal of this edge was cancelled, so it must restart")]
    Resumed,
    /// An edge that leaves for good still has stored objects.
    #[error(
        "no other edge took {0} stored objects, because they are content logs, or none within their tenants' residency runs and \
         has room; keep the data directory, and start the edge again to serve them"
    )]
    ObjectsLeft(usize),
    /// A task that the edge cannot serve without has panicked.
    #[error("an essential task panicked; start the edge again, and report the log as a bug")]
    Panicked,
    /// The CA file for upstream TLS cannot be used.
    #[error("the CA certificates for model servers cannot be used: {0}")]
    UpstreamCa(String),
    /// A file that the placement driver needs cannot be used.
    #[error("replicas cannot be placed: {0}")]
    Placement(String),
    /// Traces cannot be sent.
    #[error("traces cannot be sent")]
    Traces(#[from] egress::CollectorError),
    /// The geolocation databases cannot be read, or DNS cannot be served.
    #[error(transparent)]
    Geo(#[from] geodns::GeoStartError),
}

impl NodeError {
    /// Whether central has revoked the edge's certificate.
    pub const fn is_revocation(&self) -> bool {
        matches!(self, Self::Link(ControlError::Revoked) | Self::Removed)
    }

    /// A hint for the operator, if the message does not already imply the fix.
    pub const fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Storage(StorageError::Wal(WalError::Corrupt { .. })) => Some(
                "once the disk is healthy, move the data directory away and start with an empty one; central will charge what this edge may have spent beyond its receipts",
            ),
            _other => None,
        }
    }
}
