//! The finest unit of addresses: a /24 of IPv4 or a /56 of IPv6, as much as resolvers tell (RFC 7871, 11.1).

use std::net::IpAddr;

/// Marks the numbers of IPv6, which so come after those of IPv4.
const V6: u64 = 1 << 56;

/// A /24 of IPv4 or a /56 of IPv6.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AddressBlock(pub(crate) u64);

impl AddressBlock {
    /// The block of an address, in the family that it is written in.
    #[must_use]
    pub fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self(u64::from(address.to_bits() >> 8)),
            IpAddr::V6(address) => Self(V6 | (address.to_bits() >> 72) as u64),
        }
    }

    /// Whether it is of IPv6.
    #[must_use]
    pub const fn is_v6(self) -> bool {
        self.0 >= V6
    }

    /// Its prefix length.
    #[must_use]
    pub const fn bits(self) -> u8 {
        if self.is_v6() { 56 } else { 24 }
    }

    /// A number that all blocks share which have the same first `bits`, and no others.
    #[must_use]
    pub const fn prefix(self, bits: u8) -> u64 {
        self.0 & !(self.span(bits) - 1)
    }

    /// How many blocks of its family a prefix of `bits` touches.
    pub(crate) const fn span(self, bits: u8) -> u64 {
        1 << self.bits().saturating_sub(bits)
    }
}
