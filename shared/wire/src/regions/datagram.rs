//! The load report that every edge sends to every other as a datagram, up to four times a second. The latest wins, and
//! none is retransmitted.

use base::{ModelName, Name};
use serde::{Deserialize, Serialize};

use super::{PoolId, PoolLoadReport};
use crate::catalog::SpeedProfile;

/// One datagram of a load report. A larger report is split into several with the same sequence number.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadDatagram {
    /// Increases with each round on a connection.
    pub sequence: u64,
    /// Always false, and never read. It keeps the positions of the other fields.
    pub receives_nothing: bool,
    /// At most [`LoadDatagram::MAX_SIGNALS`].
    pub signals: Vec<LoadSignal>,
    /// Where the sender has sent prompts.
    #[serde(with = "base::Since::<3>")]
    pub prefixes: Vec<crate::prompt::PrefixNote>,
}

impl LoadDatagram {
    /// This many signals fit into the smallest packet that QUIC allows (RFC 9000, section 14).
    pub const MAX_SIGNALS: usize = 22;
}

/// One measurement of the servers in the sender's region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoadSignal {
    /// Sent to other regions: the load of a pool.
    Load(PoolId, PoolLoadReport),
    /// Sent within the region: this edge's calls at a replica that it uses or still has calls at.
    InFlight {
        /// The replica's [`replica_key`].
        replica: u64,
        calls: u32,
        /// Time needed to prefill the uncached input of these calls.
        prefill_us: u32,
    },
    /// Sent to all edges at most once a second, in datagrams without other signals: the learned speed of a pool's replicas.
    Speed(#[serde(with = "base::Only::<3>")] (PoolId, SpeedProfile)),
    /// Sent within the region, as the last signal: one bit for each cause that keeps this edge from serving.
    Impairments(#[serde(with = "base::Only::<3>")] u8),
    /// Sent within the region, in datagrams without other signals: a limit that this edge has set, by [`replica_key`].
    Limit(#[serde(with = "base::Only::<4>")] (u64, LearnedLimit)),
    /// Sent within the region, in datagrams without other signals: a call that has succeeded, by [`replica_key`].
    Timing(#[serde(with = "base::Only::<4>")] (u64, CallTiming)),
}

/// The response times of one call at a replica, from which its limit is learned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallTiming {
    /// The calls of all edges when this one started, including it.
    pub calls: u32,
    /// `None` unless the response was a stream.
    pub first_token_ms: Option<u32>,
    pub total_ms: u32,
    pub uncached_tokens: u32,
    pub output_tokens: u32,
}

/// A learned concurrency limit of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnedLimit {
    /// The calls of all edges together; `u32::MAX` removes the limit.
    pub calls: u32,
    /// The time until it expires. Of two limits from one source, the one that expires later is the newer.
    pub ttl_ms: u32,
    pub source: LimitSource,
}

/// The evidence for a [`LearnedLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LimitSource {
    /// Further calls waited at the server.
    Queue {
        /// The response times of whole responses and of streams that do not wait, in millionths of those at the assumed
        /// speed; 0 if unknown.
        paces: [u32; 2],
    },
    /// The server refused further calls.
    Refusals,
}

/// A compact identifier of a replica (FNV-1a).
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
        let timing = CallTiming {
            calls: most,
            first_token_ms: Some(most),
            total_ms: most,
            uncached_tokens: most,
            output_tokens: most,
        };
        for signal in [LoadSignal::Load(PoolId(u16::MAX), load), LoadSignal::Timing((u64::MAX, timing))] {
            let datagram = LoadDatagram {
                sequence: u64::MAX,
                receives_nothing: true,
                signals: vec![signal; LoadDatagram::MAX_SIGNALS],
                prefixes: Vec::new(),
            };
            assert!(crate::codec::encode_at(&datagram, 4).unwrap().len() <= 1_100);
        }
    }
}
