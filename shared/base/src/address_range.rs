//! Ranges of IP addresses. An IPv4-mapped IPv6 address, as a dual-stack socket reports it, counts as its IPv4 address.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The length of the prefix `::ffff:0:0/96`.
const MAPPED_PREFIX: u32 = 96;

/// A range of IP addresses, written in CIDR notation or as one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressRange {
    first: IpAddr,
    prefix: u32,
}

impl AddressRange {
    /// The IPv4 range with this first address and prefix length.
    pub const fn v4([a, b, c, d]: [u8; 4], prefix: u32) -> Self {
        Self { first: IpAddr::V4(Ipv4Addr::new(a, b, c, d)), prefix }
    }

    /// The IPv6 range whose first address is `a:b::last`.
    pub const fn v6(a: u16, b: u16, last: u16, prefix: u32) -> Self {
        Self { first: IpAddr::V6(Ipv6Addr::new(a, b, 0, 0, 0, 0, 0, last)), prefix }
    }

    /// The lowest address.
    pub const fn first(self) -> IpAddr {
        self.first
    }

    /// Whether the address is in the range. No IPv6 range contains an IPv4 address.
    pub fn contains(self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.first.is_ipv4() == address.is_ipv4()
            && (bits(self.first) ^ bits(address)).leading_zeros() >= self.prefix
    }

    /// Whether every address of `other` is in the range.
    pub fn includes(self, other: Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.first)
    }
}

/// An address's bits, aligned at the most significant one.
fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

impl FromStr for AddressRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || format!("{text:?} is not an address range; write it as 10.0.0.0/8 or fd12::/64");
        let (address, prefix) =
            text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let first: IpAddr = address.parse().map_err(|_bad| malformed())?;
        let width = if first.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Some(width), |prefix| prefix.parse().ok());
        let prefix = prefix.filter(|prefix| *prefix <= width).ok_or_else(malformed)?;
        if bits(first).checked_shl(prefix).is_some_and(|rest| rest != 0) {
            return Err(format!("{text:?} has bits set beyond its prefix; write the range's first address"));
        }
        let canonical = first.to_canonical();
        // The check above leaves a mapped address only with a prefix of at least 96 bits.
        let prefix = if canonical == first { prefix } else { prefix.saturating_sub(MAPPED_PREFIX) };
        Ok(Self { first: canonical, prefix })
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapped_address_counts_as_ipv4_in_a_range_and_as_a_client() {
        for (range, address, is_inside) in [
            ("10.0.0.0/8", "::ffff:10.1.2.3", true),
            ("::ffff:10.0.0.0/104", "10.255.0.1", true),
            ("::ffff:10.0.0.0/104", "11.0.0.0", false),
            ("::/0", "::ffff:10.1.2.3", false),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("2001:db8::/32", "2001:db8:ffff::1", true),
            ("2001:db8::/32", "2001:db9::", false),
        ] {
            let contains = range.parse::<AddressRange>().unwrap().contains(address.parse().unwrap());
            assert_eq!(contains, is_inside, "{address} in {range}");
        }
    }
}
