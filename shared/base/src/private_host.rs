//! Recognizes the hosts of private networks.

use std::net::IpAddr;

/// Whether a host name in lower case, or an address, belongs to a private network.
pub fn is_private_host(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(IpAddr::V4(ip)) => {
            ip.is_private()
                || ip.is_loopback()
                || ip.is_unspecified()
                || matches!(ip.octets(), [100, 64..128, ..])
        }
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unique_local(),
        Err(_name) => {
            let ends = [".local", ".localhost", ".internal", ".lan", ".svc", ".home.arpa", ".ts.net"];
            !host.contains('.') || ends.iter().any(|end| host.ends_with(*end))
        }
    }
}
