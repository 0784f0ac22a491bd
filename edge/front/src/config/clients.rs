//! The settings by which a listener learns about its clients: certificates, and addresses behind proxies.

use std::net::IpAddr;

use base::AddressRange;
use settings::scalar::FLAG;
use settings::shape::{Shape, TEXT};
use settings::{SettingValue, table, text};

/// The list is searched for each connection and each forwarded address.
const MAX_PROXIES: usize = 256;

/// The sources of a client's identity besides its API key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientSettings {
    /// Whether the TLS handshake asks for a certificate, which a client need not send.
    pub certificates: bool,
    /// The peers that may state a client's address.
    pub trusted_proxies: Vec<AddressRange>,
    /// The only source that is read, since a proxy passes the others on as the client wrote them.
    pub address_source: AddressSource,
}

/// The place where trusted proxies state the client's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AddressSource {
    /// The header `X-Forwarded-For`.
    #[default]
    XForwardedFor,
    /// The header `Forwarded` (RFC 7239).
    Forwarded,
    /// A header of the PROXY protocol, version 1 or 2, at the start of each TCP connection.
    ProxyProtocol,
}

impl ClientSettings {
    pub(crate) fn trusts(&self, peer: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|range| range.contains(peer))
    }
}

table! {
    pub(super) const CLIENTS = fn read(fields, has_tls: bool) -> ClientSettings;
    /// Asks clients for a certificate, which they need not send. Requires `tls`.
    certificates "client_certificates": or(FLAG, false);
    /// Addresses and CIDR ranges of proxies that may state a client's address. Range: 0 to 256. Default: none.
    proxies "trusted_proxies": optional_list(TEXT.read_by(proxy));
    /// Where trusted proxies state the client's address. Default: `x-forwarded-for`.
    source "client_address": optional(Shape::OneOf(&["x-forwarded-for", "forwarded", "proxy-protocol"]).read_by(source));
    {
        if certificates == Some(true) && !has_tls {
            fields.invalid("client_certificates", "needs TLS at this listener; add `tls` or remove it");
        }
        let trusted_proxies = proxies?.unwrap_or_default();
        let source = source?;
        if trusted_proxies.len() > MAX_PROXIES {
            fields.invalid("trusted_proxies", format!("may have at most {MAX_PROXIES} items; use wider ranges"));
        }
        if source.is_some() && trusted_proxies.is_empty() {
            fields.invalid("client_address", "has no effect without `trusted_proxies`; list your proxies there");
        }
    }
    => ClientSettings {
        certificates: certificates?,
        trusted_proxies,
        address_source: source.unwrap_or_default(),
    }
}

fn proxy(value: &SettingValue) -> Result<AddressRange, String> {
    let range: AddressRange = text(value)?.parse()?;
    if [AddressRange::v4([0; 4], 0), AddressRange::v6(0, 0, 0, 0)].contains(&range) {
        return Err("would let every client choose its address; list only your proxies".to_owned());
    }
    Ok(range)
}

fn source(value: &SettingValue) -> Result<AddressSource, String> {
    match text(value)?.to_ascii_lowercase().as_str() {
        "x-forwarded-for" => Ok(AddressSource::XForwardedFor),
        "forwarded" => Ok(AddressSource::Forwarded),
        "proxy-protocol" => Ok(AddressSource::ProxyProtocol),
        _other => Err("must be x-forwarded-for, forwarded or proxy-protocol".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, IngressConfig};

    fn parse(fields: &str) -> Result<IngressConfig, String> {
        let file = format!(
            "data = 'd'\ncentral = ['127.0.0.1:1']\n[mesh]\nlisten = '127.0.0.1:2'\ncredentials = 'c'\n\
             [[ingress]]\nlisten = '127.0.0.1:3'\n{fields}"
        );
        let config = Config::parse("edge.toml", &file).map_err(|error| error.to_string())?;
        Ok(config.ingress[0].clone())
    }

    #[test]
    fn a_loopback_listener_behind_a_proxy_serves_metrics_only_on_request() {
        use crate::config::MetricsAccess::{Direct, Off, On};
        let fields = [
            "metrics = true",
            "trusted_proxies = ['127.0.0.1']",
            "trusted_proxies = ['127.0.0.1']\nmetrics = true",
        ];
        assert_eq!(fields.map(|fields| parse(fields).unwrap().metrics), [Direct, Off, On]);
    }

    #[test]
    fn settings_that_would_do_nothing_or_trust_everyone_are_refused() {
        let settings =
            parse("trusted_proxies = ['10.0.0.0/8']\nclient_address = 'Forwarded'").unwrap().clients;
        assert_eq!(settings.address_source, AddressSource::Forwarded);
        assert!(
            settings.trusts("10.1.1.1".parse().unwrap()) && !settings.trusts("11.1.1.1".parse().unwrap())
        );
        for (fields, hint) in [
            ("client_certificates = true", "needs TLS"),
            ("client_address = 'forwarded'", "without `trusted_proxies`"),
            ("trusted_proxies = ['::/0']", "every client"),
        ] {
            assert!(parse(fields).unwrap_err().contains(hint), "{fields}");
        }
    }
}
