//! The datagram that every edge sends to every other four times a second. The latest wins, and none is sent again.

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};

use super::{PoolId, PoolLoadReport};

/// One datagram. What does not fit into one is sent in several of the same sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadDatagram {
    /// Rises with each round on a connection.
    pub sequence: u64,
    /// Its sender hears nothing of its receiver: the link is cut one way.
    pub receives_nothing: bool,
    /// At most [`LoadDatagram::MAX_SIGNALS`].
    pub signals: Vec<LoadSignal>,
}

impl LoadDatagram {
    /// So many fit into the smallest packet that QUIC allows (RFC 9000, section 14).
    pub const MAX_SIGNALS: usize = 22;
}

/// What an edge says of its region's servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadSignal {
    /// To other regions: how busy a pool is.
    Load(PoolId, PoolLoadReport),
    /// Within the region: what this edge has at a replica that it uses, or still has calls at.
    InFlight {
        /// Its [`replica_key`].
        replica: u64,
        /// Calls.
        calls: u32,
        /// Microseconds that it takes to read their uncached input.
        prefill_us: u32,
    },
}

/// A replica's short name (FNV-1a).
#[must_use]
pub fn replica_key(model: &ModelName, replica: &Name) -> u64 {
    let bytes = model.as_str().bytes().chain([0]).chain(replica.as_str().bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_beacon_fits_one_packet() {
        let most = u32::MAX;
        let load = PoolLoadReport {
            sequence: u64::MAX,
            age_ms: most,
            replicas: most,
            calls: most,
            waits_ms: [most; 4],
        };
        let signals = vec![LoadSignal::Load(PoolId(u16::MAX), load); LoadDatagram::MAX_SIGNALS];
        assert!(
            crate::codec::encode(&LoadDatagram { sequence: u64::MAX, receives_nothing: true, signals })
                .unwrap()
                .len()
                <= 1_100
        );
    }
}
