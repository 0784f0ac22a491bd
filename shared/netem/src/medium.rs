//! The emulator's packet source and sink: the hosts' TUN devices, or loopback sockets.

use std::io;
use std::os::fd::BorrowedFd;

/// A packet that a host sent.
#[derive(Clone, Debug)]
pub struct SentPacket {
    /// Index of the sending host.
    pub from: usize,
    /// Index of the destination host.
    pub to: usize,
    /// Whether the packet is UDP.
    pub is_datagram: bool,
    /// The packet's contents.
    pub bytes: Box<[u8]>,
}

/// Reads packets from hosts and delivers packets to them.
pub trait PacketIo: Send + 'static {
    /// One non-blocking descriptor for each host, which the emulator polls for packets.
    fn devices(&self) -> Vec<BorrowedFd<'_>>;

    /// Reads one packet from a device. Returns `None` when the device has no more, and `Some(None)` for a packet that
    /// cannot be routed.
    fn take(&self, device: usize, buffer: &mut [u8]) -> Option<Option<SentPacket>>;

    /// Delivers a packet to its destination host.
    ///
    /// # Errors
    /// The kernel's error when a buffer is full or the host no longer exists.
    fn deliver(&self, packet: &SentPacket) -> io::Result<()>;
}
