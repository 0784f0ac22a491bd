//! QUIC configuration: limits, timers, keys, and the error codes that close streams and connections.
//!
//! Stream windows are in `flow`, and all other connection limits are defined here.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quinn::{
    AckFrequencyConfig, ConnectionId, ConnectionIdGenerator, EndpointConfig, MtuDiscoveryConfig,
    TransportConfig, VarInt,
};
use ring::hmac;
use runtime::Host;

use crate::congestion::LossTolerantCubicFactory;
use crate::flow::{ADVANCE_BUDGET, BASE_WINDOW, MAX_WINDOW, WINDOW_BUDGET};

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
/// The same between two edges, which have many connections and probe them with load reports.
const EDGE_KEEP_ALIVE: Duration = Duration::from_secs(5);
/// Maximum concurrent calls per connection. With [`BASE_WINDOW`], this bounds the memory that stalled readers hold.
const CALL_STREAMS: u32 = 2_048;
/// The stream limit of a new connection. Each allowed stream costs memory in advance, and the dialler is not yet
/// authenticated.
const INITIAL_STREAMS: u32 = 128;
/// After this many streams, a connection gets the full stream limit of its purpose.
pub(crate) const STREAM_LIMIT_RAISE_AT: u32 = INITIAL_STREAMS / 2;
/// Raft has few concurrent requests, and snapshots are sent in parts.
const CONSENSUS_STREAMS: u32 = 128;
/// The unacknowledged bytes that a connection's streams may have within their base windows: 100 ms at 2 Gbit/s.
const BASE_SEND_WINDOW: u64 = 24 * 1024 * 1024;
/// The packets that a peer may leave unacknowledged. QUIC's default of one costs every request a packet of its own.
const ACK_THRESHOLD: u32 = 7;
/// The time for which it may do so. On a slow link, a longer one releases bursts that overflow a short queue.
const MAX_ACK_DELAY: Duration = Duration::from_millis(2);
/// Datagram buffer size in bytes, per direction. The oldest datagrams are dropped first.
const DATAGRAM_BUFFER: usize = 64 * 1024;
/// The largest UDP payload. quinn hands the kernel ten packets at once, which must fit the 65,507 bytes of one datagram.
pub(crate) const JUMBO_PACKET_BYTES: u16 = 6_500;
/// Length of local connection ids.
const CID_LEN: usize = 12;
/// Length of the first destination connection id of a dial to a node. An acceptor must choose its QUIC windows before it
/// sees the ALPN protocol, so the id's length announces the kind of connection.
const NODE_INITIAL_CID_LEN: usize = 16;

/// The kind of client that initiates a QUIC connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialler {
    /// A machine without a certificate. Its one stream has a fixed window.
    Joining,
    /// A node, whose stream windows the receiver grants.
    Node,
}

impl Dialler {
    /// The first destination connection id of a dial.
    pub(crate) fn initial_cid(self, host: &Host) -> ConnectionId {
        match self {
            Self::Joining => random_cid::<CID_LEN>(host),
            Self::Node => random_cid::<NODE_INITIAL_CID_LEN>(host),
        }
    }

    pub(crate) fn of(incoming: &quinn::Incoming) -> Self {
        if incoming.orig_dst_cid().len() == NODE_INITIAL_CID_LEN { Self::Node } else { Self::Joining }
    }
}

/// The kind of traffic that a connection carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::VariantArray)]
pub enum ConnectionPurpose {
    /// Control sessions, forwarded calls and requests between central nodes.
    Calls,
    /// Raft.
    Consensus,
}

impl ConnectionPurpose {
    pub(crate) const ALL: [Self; 2] = base::variants();

    /// The ALPN protocol id.
    pub(crate) const fn alpn(self) -> &'static [u8] {
        match self {
            Self::Calls => b"portolan-mesh/2",
            Self::Consensus => b"portolan-raft/2",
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
pub(crate) fn transport(purpose: ConnectionPurpose, dialler: Dialler) -> TransportConfig {
    let mut config = TransportConfig::default();
    let (stream_window, beyond_base, uni_streams) = match dialler {
        Dialler::Joining => (BASE_WINDOW, 0, 1),
        // quinn extends a window only after an eighth of it was read. The second stream carries the grants.
        Dialler::Node => (MAX_WINDOW + MAX_WINDOW / 4, WINDOW_BUDGET + ADVANCE_BUDGET, 2),
    };
    let window = BASE_WINDOW * u64::from(purpose.max_streams()) + beyond_base;
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(ACK_THRESHOLD.into()).max_ack_delay(Some(MAX_ACK_DELAY));
    config
        .ack_frequency_config(Some(acks))
        .max_idle_timeout(Some(IDLE_TIMEOUT_MS.into()))
        .keep_alive_interval(Some(KEEP_ALIVE))
        .max_concurrent_bidi_streams(VarInt::from_u32(purpose.max_streams().min(INITIAL_STREAMS)))
        .max_concurrent_uni_streams(VarInt::from_u32(uni_streams))
        .stream_receive_window(VarInt::from_u64(stream_window).unwrap_or(VarInt::MAX))
        // The connection window is the sum of the stream windows, so stalled streams cannot block the others.
        .receive_window(VarInt::from_u64(window).unwrap_or(VarInt::MAX))
        // Large windows alone cannot fill the send buffer, where control messages would wait for them.
        .send_window(BASE_SEND_WINDOW + beyond_base)
        .datagram_send_buffer_size(DATAGRAM_BUFFER)
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER))
        .congestion_controller_factory(Arc::new(LossTolerantCubicFactory))
        .initial_rtt(Duration::from_millis(100));
    config
}

/// As [`transport`], for a connection with `remote`. `is_edge_link` marks one that an edge accepts, or dials to another edge.
pub(crate) fn transport_to(
    host: &Host,
    remote: SocketAddr,
    purpose: ConnectionPurpose,
    dialler: Dialler,
    is_edge_link: bool,
) -> Arc<TransportConfig> {
    let mut config = transport(purpose, dialler);
    if is_edge_link {
        config.keep_alive_interval(Some(EDGE_KEEP_ALIVE));
    }
    // Elsewhere, a search for jumbo frames would only lose probes.
    if is_private(remote.ip()) && host.parts().net.fits_interface(remote, JUMBO_PACKET_BYTES.into()) {
        let mut discovery = MtuDiscoveryConfig::default();
        discovery.upper_bound(JUMBO_PACKET_BYTES);
        config.mtu_discovery_config(Some(discovery));
    }
    Arc::new(config)
}

fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => address.is_private() || address.is_loopback(),
        IpAddr::V6(address) => address.is_unique_local() || address.is_loopback(),
    }
}

/// The endpoint configuration. The stateless reset key is derived from the node's key, so that a restarted node can
/// reset its previous incarnation's connections at once. All other randomness comes from the host.
pub(crate) fn endpoint_config(host: &Host, node_key: &[u8]) -> EndpointConfig {
    let own = hmac::Key::new(hmac::HMAC_SHA256, node_key);
    let reset = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&own, b"portolan stateless reset").as_ref());
    let mut config = EndpointConfig::new(Arc::new(reset));
    // This fails only for a size that QUIC does not allow.
    let _valid = config.max_udp_payload_size(JUMBO_PACKET_BYTES);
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
        random_cid::<CID_LEN>(&self.0)
    }

    fn cid_len(&self) -> usize {
        CID_LEN
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

fn random_cid<const LEN: usize>(host: &Host) -> ConnectionId {
    let mut bytes = [0; LEN];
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
