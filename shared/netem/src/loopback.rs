//! Hosts without namespaces, for unprivileged users. Each host is a pair of loopback addresses. A process binds its
//! host's private address (`seat`) and is reached at the public one (`face`), where the emulator accepts datagrams and
//! streams and forwards them to the private address.
//!
//! Datagrams cross the emulated links as packets. Streams use the kernel's TCP up to the public address, so packet loss
//! shows as delay, and connecting to a port without a listener shows as a closed connection. A stream from a process
//! that does not bind its private address has no known source and bypasses the links.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, BorrowedFd};

use crate::NetemError;
use crate::medium::{PacketIo, SentPacket};

/// Most hosts: those of one byte.
const MOST: usize = 250;
/// The second byte of faces and seats: of the process's number, six bits are added, and its low byte is the third.
const FACES: u8 = 64;
const SEATS: u8 = 128;

/// Loopback addresses for a list of hosts, by index. They differ from the addresses that most other processes choose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loopback {
    hosts: usize,
    number: [u8; 2],
}

/// Ports that the emulator forwards to every host.
#[derive(Clone, Copy, Debug)]
pub struct ForwardedPorts<'a> {
    /// The port of datagrams.
    pub datagrams: u16,
    /// Ports of streams.
    pub streams: &'a [u16],
}

/// A host whose datagrams the emulator forwards.
#[derive(Clone, Copy, Debug)]
pub struct RelayedHost {
    /// Where others reach it; the emulator binds this.
    pub face: SocketAddr,
    /// What it binds itself, at an IP address that no other host has.
    pub seat: SocketAddr,
}

impl Loopback {
    /// Addresses for so many hosts, 250 at most.
    #[must_use]
    pub fn new(hosts: usize) -> Self {
        let [.., high, low] = std::process::id().to_be_bytes();
        Self { hosts: hosts.min(MOST), number: [high % 64, low] }
    }

    /// How many hosts there are.
    #[must_use]
    pub const fn hosts(self) -> usize {
        self.hosts
    }

    /// Where others reach a host.
    #[must_use]
    pub fn face(self, host: usize) -> Ipv4Addr {
        self.at(FACES, host)
    }

    /// What a host's processes bind.
    #[must_use]
    pub fn seat(self, host: usize) -> Ipv4Addr {
        self.at(SEATS, host)
    }

    /// Every host, with its datagrams at `port`.
    pub(crate) fn relayed(self, port: u16) -> Vec<RelayedHost> {
        let one =
            |host| RelayedHost { face: (self.face(host), port).into(), seat: (self.seat(host), port).into() };
        (0..self.hosts).map(one).collect()
    }

    /// Whose seat an address is.
    pub(crate) fn seated(self, address: IpAddr) -> Option<usize> {
        (0..self.hosts).find(|host| IpAddr::from(self.seat(*host)) == address)
    }

    fn at(self, kind: u8, host: usize) -> Ipv4Addr {
        let [high, low] = self.number;
        Ipv4Addr::new(127, kind + high, low, u8::try_from(host + 1).unwrap_or(u8::MAX))
    }
}

/// The UDP sockets at the public addresses of all hosts.
#[derive(Debug)]
pub(crate) struct DatagramSockets {
    seats: Vec<SocketAddr>,
    sockets: Vec<UdpSocket>,
}

impl DatagramSockets {
    pub(crate) fn bind(hosts: &[RelayedHost]) -> Result<Self, NetemError> {
        let bind = |at: SocketAddr| {
            let bound = UdpSocket::bind(at).and_then(|socket| {
                socket.set_nonblocking(true)?;
                Ok(socket)
            });
            bound.map_err(NetemError::kernel(format!("binding {at}")))
        };
        let sockets = hosts.iter().map(|host| bind(host.face)).collect::<Result<_, _>>()?;
        Ok(Self { seats: hosts.iter().map(|host| host.seat).collect(), sockets })
    }
}

impl PacketIo for DatagramSockets {
    fn devices(&self) -> Vec<BorrowedFd<'_>> {
        self.sockets.iter().map(|socket| socket.as_fd()).collect()
    }

    fn take(&self, device: usize, buffer: &mut [u8]) -> Option<Option<SentPacket>> {
        let (len, source) = match self.sockets.get(device)?.recv_from(buffer) {
            Ok(taken) => taken,
            // Somebody whom a datagram was carried on to has gone: the kernel says so once.
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => return Some(None),
            Err(_none) => return None,
        };
        let bytes = buffer.get(..len).unwrap_or_default().into();
        let from = self.seats.iter().position(|seat| seat.ip() == source.ip());
        Some(from.map(|from| SentPacket { from, to: device, is_datagram: true, bytes }))
    }

    fn deliver(&self, packet: &SentPacket) -> io::Result<()> {
        let socket = self.sockets.get(packet.from).ok_or(io::ErrorKind::NotConnected)?;
        socket.send_to(&packet.bytes, self.seats.get(packet.to).ok_or(io::ErrorKind::NotConnected)?)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_host_has_a_face_and_a_seat_of_its_own() {
        let loopback = Loopback::new(40);
        let addresses = (0..40).flat_map(|host| [loopback.face(host), loopback.seat(host)]);
        let different: std::collections::BTreeSet<_> = addresses.collect();
        assert_eq!(different.len(), 80);
        assert!(different.iter().all(Ipv4Addr::is_loopback));
        assert_eq!(loopback.seated(loopback.seat(7).into()), Some(7));
        assert_eq!(loopback.seated(loopback.face(7).into()), None);
    }
}
