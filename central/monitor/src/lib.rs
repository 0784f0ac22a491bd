//! Observes the mesh.
//!
//! [`status`] collects the nodes' views, [`live`] keeps a recent snapshot of them, [`problems`] finds what needs attention, and
//! [`webhooks`] sends events.

pub mod live;
pub mod problems;
pub mod status;
pub mod webhooks;
