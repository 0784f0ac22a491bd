//! The addresses that a registering server may announce. The check reads text only: it resolves no name and opens no
//! socket.

use std::net::{IpAddr, SocketAddr};

use base::AddressRange;

/// Unspecified, link-local, multicast and reserved ranges, and the metadata services of clouds outside them.
const FORBIDDEN_RANGES: [AddressRange; 14] = [
    AddressRange::v4([0, 0, 0, 0], 8),
    AddressRange::v4([169, 254, 0, 0], 16),
    AddressRange::v4([224, 0, 0, 0], 3),
    // Alibaba Cloud, Azure and Oracle Cloud.
    AddressRange::v4([100, 100, 100, 200], 32),
    AddressRange::v4([168, 63, 129, 16], 32),
    AddressRange::v4([192, 0, 0, 0], 24),
    AddressRange::v6(0xfe80, 0, 0, 10),
    AddressRange::v6(0xff00, 0, 0, 8),
    // AWS and Google Cloud.
    AddressRange::v6(0xfd00, 0xec2, 0, 32),
    AddressRange::v6(0xfd20, 0xce, 0x254, 128),
    // Ranges that embed an IPv4 address: IPv4-compatible and -translated, NAT64, 6to4 and Teredo.
    AddressRange::v6(0, 0, 0, 64),
    AddressRange::v6(0x64, 0xff9b, 0, 32),
    AddressRange::v6(0x2002, 0, 0, 16),
    AddressRange::v6(0x2001, 0, 0, 32),
];

/// The first labels of the DNS names of metadata services.
const FORBIDDEN_LABELS: [&str; 2] = ["metadata", "instance-data"];

/// The reason why a server may not register at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// No token allows the address.
    #[error("is a link-local, metadata, multicast or reserved address, which no token allows")]
    Forbidden,
    /// The address is the edge's own.
    #[error(
        "is a loopback address; issue a token with `--network 127.0.0.0/8` or `--network ::1` to allow it"
    )]
    Loopback,
    /// The token lists other ranges.
    #[error("is outside the token's networks; issue a token with `--network` for it")]
    OutsideNetworks,
    /// The host is a name that the token does not cover.
    #[error(
        "is a name outside the token's domains; announce an IP address, or issue a token with `--domain` for it"
    )]
    OutsideDomains,
}

/// Parses a DNS domain and converts it to lower case.
///
/// # Errors
/// A message with a hint. The last label must begin with a letter, because resolvers read names such as `0x7f.1` as
/// addresses.
pub fn parse_domain(text: &str) -> Result<String, String> {
    let domain = text.trim_end_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_name = domain
        .rsplit('.')
        .next()
        .is_some_and(|last| last.starts_with(|first: char| first.is_ascii_alphabetic()));
    if is_name && domain.len() <= 253 && domain.split('.').all(is_label) {
        Ok(domain)
    } else {
        Err(format!(
            "{text:?} is not a domain; write it as models.example.com, which covers the names below it"
        ))
    }
}

/// Checks the host of a server's URL against a token's `networks` and `domains`. A token with neither allows every IP
/// address except loopback.
///
/// # Errors
/// The first rule that the host violates.
pub fn check_host(host: &str, networks: &[String], domains: &[String]) -> Result<(), AddressError> {
    let Ok(address) = host.parse() else { return check_name(host, domains) };
    check_address(address, networks)?;
    if networks.is_empty() && !domains.is_empty() { Err(AddressError::OutsideNetworks) } else { Ok(()) }
}

/// The addresses among those of a name that a token with these `networks` allows.
///
/// # Errors
/// The rule that the first address violates, if none is allowed.
pub fn allowed_addresses(
    mut resolved: Vec<SocketAddr>,
    networks: &[String],
) -> Result<Vec<SocketAddr>, AddressError> {
    let first = resolved.first().map_or(Ok(()), |first| check_address(first.ip(), networks));
    resolved.retain(|address| check_address(address.ip(), networks).is_ok());
    match first {
        Err(why) if resolved.is_empty() => Err(why),
        _some_allowed => Ok(resolved),
    }
}

fn check_address(address: IpAddr, networks: &[String]) -> Result<(), AddressError> {
    let address = address.to_canonical();
    let ranges = networks.iter().filter_map(|range| range.parse::<AddressRange>().ok());
    let mut matching = ranges.filter(|range| range.contains(address));
    if address.is_loopback() {
        return matching.any(|range| range.first().is_loopback()).ok_or(AddressError::Loopback);
    }
    if FORBIDDEN_RANGES.iter().any(|range| range.contains(address)) {
        return Err(AddressError::Forbidden);
    }
    let is_allowed = networks.is_empty() || matching.next().is_some();
    is_allowed.ok_or(AddressError::OutsideNetworks)
}

/// The addresses of an allowed name are checked at each connection, by [`allowed_addresses`].
fn check_name(host: &str, domains: &[String]) -> Result<(), AddressError> {
    let name = parse_domain(host).map_err(|_malformed| AddressError::OutsideDomains)?;
    if name.split('.').next().is_some_and(|first| FORBIDDEN_LABELS.contains(&first)) {
        return Err(AddressError::Forbidden);
    }
    let covers = |domain: &String| {
        name.strip_suffix(domain.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    domains.iter().any(covers).ok_or(AddressError::OutsideDomains)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(host: &str, networks: &[&str], domains: &[&str]) -> Result<(), AddressError> {
        let owned = |all: &[&str]| all.iter().map(|one| (*one).to_owned()).collect::<Vec<_>>();
        check_host(host, &owned(networks), &owned(domains))
    }

    #[test]
    fn no_token_allows_link_local_or_metadata_addresses_in_any_spelling() {
        let widest = |host| check(host, &["0.0.0.0/0", "::/0", "169.254.0.0/16"], &["internal"]);
        for host in [
            "169.254.169.254",
            "::ffff:169.254.169.254",
            "::a9fe:a9fe",
            "64:ff9b::a9fe:a9fe",
            "2002:a9fe:a9fe::",
            "fe80::1",
            "fd00:ec2::254",
            "100.100.100.200",
            "168.63.129.16",
            "0.0.0.0",
            "::",
            "255.255.255.255",
            "METADATA.google.internal.",
        ] {
            assert_eq!(widest(host), Err(AddressError::Forbidden), "{host}");
        }
        for host in
            ["2852039166", "0xa9fea9fe", "0251.0376.0251.0376", "169.254.169.254.", "fe80::1%eth0", ""]
        {
            assert_eq!(widest(host), Err(AddressError::OutsideDomains), "{host}");
        }
    }

    #[test]
    fn a_token_confines_addresses_to_its_networks_and_names_to_its_domains() {
        assert_eq!(check("10.2.3.4", &[], &[]), Ok(()));
        assert_eq!(check("2001:db8::1", &[], &[]), Ok(()));
        assert_eq!(check("10.1.255.255", &["10.1.0.0/16"], &[]), Ok(()));
        assert_eq!(check("10.2.0.0", &["10.1.0.0/16"], &[]), Err(AddressError::OutsideNetworks));
        assert_eq!(check("10.2.0.0", &["::/0"], &[]), Err(AddressError::OutsideNetworks));
        assert_eq!(check("10.2.0.0", &[], &["gpu.example"]), Err(AddressError::OutsideNetworks));
        assert_eq!(check("A.gpu.example.", &[], &["gpu.example"]), Ok(()));
        assert_eq!(check("agpu.example", &[], &["gpu.example"]), Err(AddressError::OutsideDomains));
        assert_eq!(check("localhost", &["127.0.0.0/8"], &[]), Err(AddressError::OutsideDomains));
    }

    #[test]
    fn a_name_is_reached_only_at_the_addresses_that_its_token_allows() {
        let at = |host: &str| SocketAddr::new(host.parse().unwrap(), 80);
        let resolved = || ["169.254.0.9", "::ffff:127.0.0.1", "10.2.0.1", "10.1.0.1"].map(at).to_vec();
        let allowed = |network: &str| allowed_addresses(resolved(), &[network.to_owned()]);
        assert_eq!(allowed_addresses(resolved(), &[]), Ok(vec![at("10.2.0.1"), at("10.1.0.1")]));
        assert_eq!(allowed("10.1.0.0/16"), Ok(vec![at("10.1.0.1")]));
        assert_eq!(allowed("169.254.0.0/16"), Err(AddressError::Forbidden));
    }

    #[test]
    fn loopback_needs_a_range_of_its_own() {
        assert_eq!(check("127.0.0.1", &[], &[]), Err(AddressError::Loopback));
        assert_eq!(check("::ffff:127.0.0.1", &["0.0.0.0/0"], &[]), Err(AddressError::Loopback));
        assert_eq!(check("127.0.0.1", &["127.0.0.0/8"], &[]), Ok(()));
        assert_eq!(check("::1", &["::1"], &[]), Ok(()));
    }

    #[test]
    fn malformed_ranges_and_domains_are_refused() {
        assert_eq!("10.0.0.7".parse::<AddressRange>().unwrap().to_string(), "10.0.0.7/32");
        for text in ["", "10.0.0.0/33", "10.0.0.1/8", "10.0.0.0/", "10/8", "::/129", "host/8"] {
            assert!(text.parse::<AddressRange>().is_err(), "{text}");
        }
        for text in ["", "*.example", ".example", "10.0.0.1", "a b"] {
            assert!(parse_domain(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_mutated_host_is_allowed_only_within_the_range_or_the_domain() {
        let networks = ["10.0.0.0/8".to_owned()];
        let domains = ["models.example".to_owned()];
        fuzzing::check_text(&["10.1.2.3", "::ffff:10.1.2.3", "a.models.example."], |host| {
            let is_inside = match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
                Ok(address) => address.to_string().starts_with("10."),
                Err(_name) => {
                    let name = format!(".{}", host.trim_end_matches('.').to_ascii_lowercase());
                    name.ends_with(".models.example") && !name.contains(['/', '@', ':', '?', '#', '%', '\\'])
                }
            };
            assert!(is_inside || check_host(host, &networks, &domains).is_err());
        });
    }
}
