//! QUIC configuration: limits, timers, keys, and the error codes that close streams and connections.
//!
//! All connection limits are defined here. A stream's flow-control window provides backpressure: the sender waits once
//! that much is unread.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quinn::{ConnectionId, ConnectionIdGenerator, EndpointConfig, TransportConfig, VarInt};
use ring::hmac;
use runtime::Host;

use crate::congestion::LossTolerantCubicFactory;

/// The peer was rejected. The close reason names the failed check.
pub(crate) const REFUSED: VarInt = VarInt::from_u32(1);
/// The peer violated the protocol.
pub(crate) const PROTOCOL: VarInt = VarInt::from_u32(2);
/// The connection was closed normally.
pub(crate) const CLOSED: VarInt = VarInt::from_u32(3);
/// The stream's call was cancelled.
pub(crate) const CANCELLED: VarInt = VarInt::from_u32(1);

/// A connection that carries calls is dead after this long without a packet; others end sooner (see `liveness`). QUIC
/// doubles the interval between retransmissions, so a busy connection outlasts an outage of half this time.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// [`IDLE_TIMEOUT`] in QUIC's representation.
const IDLE_TIMEOUT_MS: VarInt = VarInt::from_u32(15_000);
/// The keep-alive interval.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
/// Maximum in-flight or unread bytes per stream. Two data frames' worth would hide a stalled reader for longer.
const STREAM_WINDOW: u32 = 256 * 1024;
/// Maximum concurrent calls per connection. With [`STREAM_WINDOW`], this bounds the memory that stalled readers hold.
const CALL_STREAMS: u32 = 2_048;
/// The stream limit of a new connection. Each allowed stream costs memory in advance, and the dialler is not yet
/// authenticated.
const INITIAL_STREAMS: u32 = 128;
/// After this many streams, a connection gets the full stream limit of its purpose.
pub(crate) const STREAM_LIMIT_RAISE_AT: u32 = INITIAL_STREAMS / 2;
/// Raft has few concurrent requests, and snapshots are sent in parts.
const CONSENSUS_STREAMS: u32 = 128;
/// Maximum unacknowledged bytes across a connection's streams: 100 ms at 2 Gbit/s.
const SEND_WINDOW: u64 = 24 * 1024 * 1024;
/// Datagram buffer size in bytes, per direction. The oldest datagrams are dropped first.
const DATAGRAM_BUFFER: usize = 64 * 1024;
/// Length of local connection ids.
const CID_LEN: usize = 12;

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConnectionPurpose {
    /// Control sessions, forwarded calls and requests between central nodes.
    Calls,
    /// Raft.
    Consensus,
}

impl ConnectionPurpose {
    pub(crate) const ALL: [Self; 2] = [Self::Calls, Self::Consensus];

    /// The ALPN protocol id. Its number is the major version.
    #[must_use]
    pub const fn alpn(self) -> &'static [u8] {
        match self {
            Self::Calls => b"portolan-mesh/1",
            Self::Consensus => b"portolan-raft/1",
        }
    }

    pub(crate) fn from_alpn(protocol: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|purpose| purpose.alpn() == protocol)
    }

    /// How many streams a peer may have open at once.
    pub(crate) const fn max_streams(self) -> u32 {
        match self {
            Self::Calls => CALL_STREAMS,
            Self::Consensus => CONSENSUS_STREAMS,
        }
    }
}

/// The transport limits and timers for `purpose`. An acceptor learns the purpose only after the handshake, so it starts
/// with those for calls.
pub(crate) fn transport(purpose: ConnectionPurpose) -> TransportConfig {
    let mut config = TransportConfig::default();
    let window = u64::from(STREAM_WINDOW) * u64::from(purpose.max_streams());
    config
        .max_idle_timeout(Some(IDLE_TIMEOUT_MS.into()))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_concurrent_bidi_streams(VarInt::from_u32(purpose.max_streams().min(INITIAL_STREAMS)))
        .max_concurrent_uni_streams(VarInt::from_u32(1))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        // The connection window is the sum of the stream windows, so stalled streams cannot block the others.
        .receive_window(VarInt::from_u64(window).unwrap_or(VarInt::MAX))
        .send_window(SEND_WINDOW)
        .datagram_send_buffer_size(DATAGRAM_BUFFER)
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER))
        .congestion_controller_factory(Arc::new(LossTolerantCubicFactory))
        .initial_rtt(Duration::from_millis(100));
    config
}

/// The endpoint configuration. The stateless reset key is derived from the node's key, so that a restarted node can
/// reset its previous incarnation's connections at once. All other randomness comes from the host.
pub(crate) fn endpoint_config(host: &Host, node_key: &[u8]) -> EndpointConfig {
    let own = hmac::Key::new(hmac::HMAC_SHA256, node_key);
    let reset = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&own, b"portolan stateless reset").as_ref());
    let mut config = EndpointConfig::new(Arc::new(reset));
    let mut seed = [0; 32];
    host.fill_random(&mut seed);
    let entropy = host.clone();
    config.rng_seed(Some(seed)).cid_generator(move || Box::new(HostCidGenerator(entropy.clone())));
    config
}

/// Generates connection ids from the host's entropy.
struct HostCidGenerator(Host);

impl ConnectionIdGenerator for HostCidGenerator {
    fn generate_cid(&mut self) -> ConnectionId {
        random_cid(&self.0)
    }

    fn cid_len(&self) -> usize {
        CID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

pub(crate) fn random_cid(host: &Host) -> ConnectionId {
    let mut bytes = [0; CID_LEN];
    host.fill_random(&mut bytes);
    ConnectionId::new(&bytes)
}

/// The host's wall clock, for address validation tokens.
#[derive(Debug)]
pub(crate) struct TokenTime(pub(crate) Host);

impl quinn::TimeSource for TokenTime {
    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.0.wall().as_millis())
    }
}
