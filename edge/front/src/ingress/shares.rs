//! Keeps one tenant from taking all of an edge's connections or call slots.
//!
//! A tenant's share of each is computed by a [`MemoryBudget`]. With only one tenant in the mesh, nothing is counted.
//! Memory for bodies, uploads and resumable streams is shared in the same way where it is reserved.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use egress::{BodyBuffer, MemoryBudget};

use super::ConnectionInfo;
use crate::config::NodeLimits;

/// The edge's connections and calls in progress, by tenant. Cheap to clone.
#[derive(Clone, Debug)]
pub struct TenantShares {
    pub connections: MemoryBudget,
    /// `None` when the edge has no limit on concurrency.
    pub calls: Option<MemoryBudget>,
}

/// A connection's slot in a tenant's share. It counts for the tenant of its first authenticated request.
#[derive(Debug)]
pub struct ConnectionShare {
    pub shares: TenantShares,
    pub held: OnceLock<BodyBuffer>,
    pub refused: AtomicBool,
}

impl TenantShares {
    pub(super) fn new(limits: &NodeLimits) -> Self {
        let room = |slots: u32| MemoryBudget::new(slots as usize);
        Self { connections: room(limits.connections), calls: limits.limits.concurrency.map(room) }
    }

    /// A new connection, which counts for no tenant yet.
    pub(super) fn connection(&self) -> Arc<ConnectionShare> {
        Arc::new(ConnectionShare {
            shares: self.clone(),
            held: OnceLock::new(),
            refused: AtomicBool::new(false),
        })
    }
}

impl ConnectionInfo {
    /// Whether it is an HTTP/1.1 connection beyond its tenant's share, which is closed after the response.
    pub fn must_close(&self) -> bool {
        self.http == "1.1" && self.share.as_ref().is_some_and(|share| share.refused.load(Ordering::Relaxed))
    }
}
