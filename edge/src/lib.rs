//! The edge: the regional data-plane node that serves clients' requests.
//!
//! This package starts and stops a node, and serves its peers. To follow a request, start at `edge-pipeline`.

pub mod node;

pub use edge_core::decision;
pub use edge_front::ingress::{CallKind, Endpoint};
pub use edge_front::{config, snapshot};
pub use edge_link::{budget, control};

#[cfg(test)]
mod tests;
