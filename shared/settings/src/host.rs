//! A node's address as a host and a port. A host name is resolved on every dial.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::{SettingValue, text};

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct HostPort {
    /// A host name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
}

impl HostPort {
    /// Returns the socket address if the host is a literal IP address.
    pub fn address(&self) -> Option<SocketAddr> {
        Some(SocketAddr::new(self.host.parse().ok()?, self.port))
    }

    /// Whether the host is `localhost` or a loopback address.
    pub fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.address().is_some_and(|at| at.ip().to_canonical().is_loopback())
    }

    /// The literal address; for a name, `0.0.0.0` with the port, which stands for "not resolved yet".
    pub fn address_or_unspecified(&self) -> SocketAddr {
        self.address().unwrap_or_else(|| SocketAddr::from(([0, 0, 0, 0], self.port)))
    }

    /// The host and the port.
    pub fn pair(&self) -> (String, u16) {
        (self.host.clone(), self.port)
    }
}

impl From<HostPort> for String {
    fn from(at: HostPort) -> Self {
        at.to_string()
    }
}

impl TryFrom<String> for HostPort {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map_err(|error: ParseHostPortError| format!("{text:?} {error}"))
    }
}

impl From<SocketAddr> for HostPort {
    fn from(at: SocketAddr) -> Self {
        Self { host: at.ip().to_string(), port: at.port() }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address() {
            Some(address) => write!(f, "{address}"),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

/// A string is not a valid host and port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a host and a port, such as central-eu.example:7400, 10.0.0.1:7400 or [2001:db8::1]:7400")]
pub struct ParseHostPortError;

impl FromStr for HostPort {
    type Err = ParseHostPortError;

    fn from_str(text: &str) -> Result<Self, ParseHostPortError> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(address.into());
        }
        let (host, port) = text.rsplit_once(':').ok_or(ParseHostPortError)?;
        let port = port.parse().map_err(|_not_a_port| ParseHostPortError)?;
        // Reject a malformed IPv4 address, which would never resolve.
        let digits = host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        if digits || host.len() > 253 || !host.trim_suffix('.').split('.').all(is_label) {
            return Err(ParseHostPortError);
        }
        Ok(Self { host: host.to_owned(), port })
    }
}

/// Whether `label` is a valid DNS label (RFC 1123, section 2.1). Underscores are allowed because they occur inside
/// clusters.
fn is_label(label: &str) -> bool {
    let inside = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (1..=63).contains(&label.len())
        && label.bytes().all(inside)
        && !label.starts_with('-')
        && !label.ends_with('-')
}

/// Parses a host name or address with a port.
///
/// # Errors
/// A message with the problem and a hint.
pub fn host_port(value: &SettingValue) -> Result<HostPort, String> {
    text(value)?.try_into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_named_or_written_out_and_anything_else_is_refused() {
        for good in [
            "central-eu.example:7400",
            "localhost:1",
            "10.0.0.1:7400",
            "[::1]:7400",
            "a_b.svc:7",
            "a.example.:7",
        ] {
            assert_eq!(good.parse::<HostPort>().map(|at| at.to_string()), Ok(good.to_owned()));
        }
        for bad in [
            "",
            "central",
            "central:",
            ":7400",
            "10.0.0:7400",
            "300.1.1.1:7400",
            "::1:7400",
            "a b:1",
            "a:70000",
            "-a:1",
            "a..b:1",
            "https://a:1",
        ] {
            assert_eq!(bad.parse::<HostPort>(), Err(ParseHostPortError), "{bad}");
        }
    }
}
