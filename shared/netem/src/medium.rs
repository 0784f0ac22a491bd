//! The emulator's packet source and sink: the hosts' TUN devices, or loopback sockets.

use std::io;
use std::os::fd::BorrowedFd;

/// A packet that a host sent.
#[derive(Clone, Debug)]
pub struct SentPacket {
    /// The place of the host that sent it.
    pub from: usize,
    /// The place of the host it goes to.
    pub to: usize,
    /// Whether it is UDP.
    pub is_datagram: bool,
    /// All of it.
    pub bytes: Box<[u8]>,
}

/// Reads packets from hosts and delivers packets to them.
pub trait PacketIo: Send + 'static {
    /// What can be read, a descriptor that does not block for each host.
    fn devices(&self) -> Vec<BorrowedFd<'_>>;

    /// Takes one packet from a device; `None` when it has no more, `Some(None)` for one that goes nowhere.
    fn take(&self, device: usize, buffer: &mut [u8]) -> Option<Option<SentPacket>>;

    /// Hands a packet to the host it goes to.
    ///
    /// # Errors
    /// The kernel's: no room, or the host is gone.
    fn deliver(&self, packet: &SentPacket) -> io::Result<()>;
}
