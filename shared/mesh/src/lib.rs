//! The mesh between nodes: QUIC with mutual TLS from the mesh's own authority.
//!
//! Decided here: who a peer is ([`NodeIdentity`], from its certificate), whether it is let in ([`ExpectedPeer`]), how streams and
//! frames are bounded, when a link is dead and when it is tried again ([`PeerLinks`]). What the messages mean is `wire`'s
//! and their readers' business. Nothing here retries a call.
//!
//! Connections for consensus and for calls are apart ([`ConnectionPurpose`]), so that bulk never delays a heartbeat.

mod assembler;
mod authorize;
mod connection;
mod credentials;
mod endpoint;
mod error;
mod identity;
mod links;
pub mod pki;
mod stall;
mod stream;
pub mod tls;
mod transport;

pub use authorize::{ExpectedPeer, PeerCheck, PeerRejection};
pub use connection::MeshConnection;
pub use credentials::{CA_FILE, CERTIFICATE_FILE, CredentialsError, KEY_FILE, NodeCredentials};
pub use endpoint::MeshEndpoint;
pub use error::MeshError;
pub use identity::{IdentityError, NodeIdentity};
pub use links::PeerLinks;
pub use stream::{FrameReceiver, FrameSender, MeshFrame};
pub use transport::ConnectionPurpose;

#[cfg(test)]
mod tests;
