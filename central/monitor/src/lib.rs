//! Observes the mesh.
//!
//! | Modules | Responsibility |
//! |---|---|
//! | [`problems`] | Finds what needs attention. |
//! | [`live`] | Keeps a recent snapshot of the nodes' views. |
//! | [`status`], [`webhooks`] | Collect the nodes' views; send events. |

pub mod live;
pub mod problems;
pub mod status;
pub mod webhooks;
