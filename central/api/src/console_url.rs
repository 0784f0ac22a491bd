//! The URL at which browsers reach the console.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;

use http::Uri;
use http::uri::Authority;

/// The public URL of the console. A configured one has HTTPS, unless its host is loopback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleUrl {
    /// As browsers send it: in lower case, and without a default port.
    pub origin: String,
    /// The path without its final slash; empty at the root.
    pub prefix: String,
}

impl ConsoleUrl {
    pub fn local(mut address: SocketAddr) -> Self {
        if address.ip().is_unspecified() {
            let loopback = if address.is_ipv4() {
                IpAddr::V4(Ipv4Addr::LOCALHOST)
            } else {
                IpAddr::V6(Ipv6Addr::LOCALHOST)
            };
            address.set_ip(loopback);
        }
        Self { origin: format!("http://{address}"), prefix: String::new() }
    }

    /// Whether browsers use HTTPS.
    pub fn is_secure(&self) -> bool {
        self.origin.starts_with("https://")
    }
}

impl FromStr for ConsoleUrl {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            "must be a URL such as https://console.example.com/, without a user, a query or a fragment"
                .to_owned()
        };
        let uri =
            text.parse::<Uri>().ok().filter(|_uri| !text.contains(['@', '?', '#'])).ok_or_else(invalid)?;
        let authority =
            uri.authority().filter(|authority| !authority.host().is_empty()).ok_or_else(invalid)?;
        let (scheme, default_port) = match uri.scheme_str() {
            Some("https") => ("https", ":443"),
            Some("http") if is_loopback(authority) => ("http", ":80"),
            Some("http") => return Err("must begin with https://, unless its host is loopback".to_owned()),
            _other => return Err(invalid()),
        };
        let host = authority.as_str().trim_end_matches(default_port).to_ascii_lowercase();
        Ok(Self { origin: format!("{scheme}://{host}"), prefix: uri.path().trim_end_matches('/').to_owned() })
    }
}

impl fmt::Display for ConsoleUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/", self.origin, self.prefix)
    }
}

/// Whether `authority` names this machine.
pub fn is_loopback(authority: &Authority) -> bool {
    let host = authority.host();
    let is_local = host.eq_ignore_ascii_case("localhost")
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    is_local && !authority.as_str().contains('@')
}
