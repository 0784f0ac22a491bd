//! The smallest unit of addresses: an IPv4 /24 or an IPv6 /56, the most that resolvers reveal (RFC 7871, 11.1).

use std::net::IpAddr;

/// Flag bit of IPv6 blocks, which sorts them after IPv4 blocks.
const V6: u64 = 1 << 56;

/// An IPv4 /24 or an IPv6 /56.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AddressBlock(pub(crate) u64);

impl AddressBlock {
    /// The block that contains an address. IPv4-mapped addresses are not converted.
    pub fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self(u64::from(address.to_bits() >> 8)),
            IpAddr::V6(address) => Self(V6 | (address.to_bits() >> 72) as u64),
        }
    }

    /// Whether this is an IPv6 block.
    pub const fn is_v6(self) -> bool {
        self.0 >= V6
    }

    /// The block's prefix length.
    pub const fn bits(self) -> u8 {
        if self.is_v6() { 56 } else { 24 }
    }

    /// A key shared by exactly the blocks with the same first `bits` bits.
    pub const fn prefix(self, bits: u8) -> u64 {
        self.0 & !(self.span(bits) - 1)
    }

    /// The number of blocks of this address family that a prefix of length `bits` covers.
    pub(crate) const fn span(self, bits: u8) -> u64 {
        1 << self.bits().saturating_sub(bits)
    }
}
