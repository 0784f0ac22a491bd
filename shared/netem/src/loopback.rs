//! Hosts without namespaces, for unprivileged users. Each host is a pair of loopback addresses. A process binds its
//! host's private address and is reached at the public one, where the emulator accepts datagrams and streams and
//! forwards them to the private address.
//!
//! Datagrams cross the emulated links as packets. Streams use the kernel's TCP up to the public address, so packet loss
//! shows as delay, and connecting to a port without a listener shows as a closed connection. A stream from a process
//! that does not bind its private address has no known source and bypasses the links.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, BorrowedFd};

use crate::NetemError;
use crate::medium::{PacketIo, SentPacket};

/// Maximum number of hosts: a host's number must fit the last byte of its addresses.
const MAX_HOSTS: usize = 250;
/// Bases of the second byte of public and private addresses. Six bits of the process id are added to the base, and
/// the id's low byte is the address's third byte.
const PUBLIC_BASE: u8 = 64;
const PRIVATE_BASE: u8 = 128;
/// The receive buffer of a public address, in bytes. The default holds about 100 packets, so a late read would lose some.
const RECEIVE_BUFFER: usize = 4 << 20;

/// Loopback addresses for a list of hosts, by index. They differ from the addresses that most other processes choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loopback {
    hosts: usize,
    pid_bits: [u8; 2],
}

/// Ports that the emulator forwards to every host.
#[derive(Clone, Copy, Debug)]
pub struct ForwardedPorts<'a> {
    /// The UDP port.
    pub datagrams: u16,
    /// The TCP ports.
    pub streams: &'a [u16],
}

/// A host whose datagrams the emulator forwards.
#[derive(Clone, Copy, Debug)]
pub struct RelayedHost {
    /// The address at which other hosts reach this host. The emulator binds it.
    pub public_addr: SocketAddr,
    /// The address that the host itself binds. No other host may have the same IP address.
    pub private_addr: SocketAddr,
}

impl Loopback {
    /// Chooses addresses for `hosts` hosts, at most 250.
    pub fn new(hosts: usize) -> Self {
        let [.., high, low] = std::process::id().to_be_bytes();
        Self { hosts: hosts.min(MAX_HOSTS), pid_bits: [high % 64, low] }
    }

    /// The number of hosts.
    pub const fn hosts(self) -> usize {
        self.hosts
    }

    /// The public address of a host, at which other hosts reach it.
    pub fn public_addr(self, host: usize) -> Ipv4Addr {
        self.address(PUBLIC_BASE, host)
    }

    /// The private address of a host, which its processes bind.
    pub fn private_addr(self, host: usize) -> Ipv4Addr {
        self.address(PRIVATE_BASE, host)
    }

    /// The addresses of every host, with UDP port `port`.
    pub(crate) fn relayed(self, port: u16) -> Vec<RelayedHost> {
        let one = |host| RelayedHost {
            public_addr: (self.public_addr(host), port).into(),
            private_addr: (self.private_addr(host), port).into(),
        };
        (0..self.hosts).map(one).collect()
    }

    /// The index of the host that has this private address.
    pub(crate) fn host_index(self, address: IpAddr) -> Option<usize> {
        (0..self.hosts).find(|host| IpAddr::from(self.private_addr(*host)) == address)
    }

    fn address(self, kind: u8, host: usize) -> Ipv4Addr {
        let [high, low] = self.pid_bits;
        Ipv4Addr::new(127, kind + high, low, u8::try_from(host + 1).unwrap_or(u8::MAX))
    }
}

/// The UDP sockets at the public addresses of all hosts.
#[derive(Debug)]
pub(crate) struct DatagramSockets {
    private_addrs: Vec<SocketAddr>,
    sockets: Vec<UdpSocket>,
}

impl DatagramSockets {
    pub(crate) fn bind(hosts: &[RelayedHost]) -> Result<Self, NetemError> {
        let bind = |at: SocketAddr| {
            let bound = UdpSocket::bind(at).and_then(|socket| {
                socket.set_nonblocking(true)?;
                // Linux reduces a size above its limit, but macOS may refuse it.
                drop(socket2::SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER));
                Ok(socket)
            });
            bound.map_err(NetemError::kernel(format!("binding {at}")))
        };
        let sockets = hosts.iter().map(|host| bind(host.public_addr)).collect::<Result<_, _>>()?;
        Ok(Self { private_addrs: hosts.iter().map(|host| host.private_addr).collect(), sockets })
    }
}

impl PacketIo for DatagramSockets {
    fn devices(&self) -> Vec<BorrowedFd<'_>> {
        self.sockets.iter().map(|socket| socket.as_fd()).collect()
    }

    fn take(&self, device: usize, buffer: &mut [u8]) -> Option<Option<SentPacket>> {
        let (len, source) = match self.sockets.get(device)?.recv_from(buffer) {
            Ok(received) => received,
            // The destination of an earlier forwarded datagram has closed its socket. The kernel reports that once.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Some(None),
            Err(_none) => return None,
        };
        let bytes = buffer.get(..len).unwrap_or_default().into();
        let from = self.private_addrs.iter().position(|address| address.ip() == source.ip());
        Some(from.map(|from| SentPacket { from, to: device, is_datagram: true, bytes }))
    }

    fn deliver(&self, packet: &SentPacket) -> io::Result<()> {
        let socket = self.sockets.get(packet.from).ok_or(io::ErrorKind::NotConnected)?;
        socket
            .send_to(&packet.bytes, self.private_addrs.get(packet.to).ok_or(io::ErrorKind::NotConnected)?)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_has_distinct_public_and_private_addresses() {
        let loopback = Loopback::new(40);
        let addresses = (0..40).flat_map(|host| [loopback.public_addr(host), loopback.private_addr(host)]);
        let different: std::collections::BTreeSet<_> = addresses.collect();
        assert_eq!(different.len(), 80);
        assert!(different.iter().all(Ipv4Addr::is_loopback));
        assert_eq!(loopback.host_index(loopback.private_addr(7).into()), Some(7));
        assert_eq!(loopback.host_index(loopback.public_addr(7).into()), None);
    }
}
