//! Parsing and use of an upstream's base URL.

use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use http::HeaderValue;
use http::uri::{Authority, Scheme, Uri};
use wire::catalog::{Model, ProxyChoice, Replica, Transport};

/// The base URL of an upstream's API: scheme, host, port and an optional path prefix. A parsed URL is reached
/// through the proxy that the environment selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    transport: Transport,
    tls: bool,
    host: String,
    port: u16,
    authority: Authority,
    host_header: HeaderValue,
    prefix: String,
    proxy: ProxyChoice,
    /// For a registered server, the networks of its token, which bound the addresses that its name may have.
    networks: Option<Arc<[String]>>,
    dial: DialTarget,
}

/// The address at which an origin is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DialTarget {
    /// Any address of its host.
    Host,
    /// One of the addresses that DNS gave for a replica.
    Address(IpAddr),
    /// None, because DNS gave none.
    Unresolved,
}

/// A string is not a valid upstream URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a valid upstream URL: {why}; expected a URL such as https://models.example:8000")]
pub struct ParseOriginError {
    /// The reason, as a clause.
    pub why: &'static str,
}

impl FromStr for Origin {
    type Err = ParseOriginError;

    fn from_str(text: &str) -> Result<Self, ParseOriginError> {
        let uri: Uri = text.parse().map_err(|_bad| ParseOriginError { why: "it does not parse" })?;
        let parts = uri.into_parts();
        let (transport, tls) = Transport::from_url(text)
            .ok_or(ParseOriginError { why: "it must begin with http:// or https://" })?;
        let authority = parts.authority.ok_or(ParseOriginError { why: "it has no host" })?;
        if authority.as_str().contains('@') {
            return Err(ParseOriginError { why: "it must not contain a user name or password" });
        }
        let path = parts.path_and_query.as_ref();
        if path.is_some_and(|path| path.query().is_some()) {
            return Err(ParseOriginError { why: "it may not have a query" });
        }
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let port = authority.port_u16().unwrap_or(if tls { 443 } else { 80 });
        let host_header = HeaderValue::from_bytes(authority.as_str().as_bytes())
            .map_err(|_bad| ParseOriginError { why: "its host is not a valid header value" })?;
        let prefix = path.map_or("", |path| path.path()).trim_end_matches('/').to_owned();
        Ok(Self {
            transport,
            tls,
            host,
            port,
            authority,
            host_header,
            prefix,
            proxy: ProxyChoice::Environment,
            networks: None,
            dial: DialTarget::Host,
        })
    }
}

impl Origin {
    /// Splits an HTTP URL into its server and its path with the query.
    ///
    /// # Errors
    /// [`ParseOriginError`], which does not repeat the URL.
    pub fn split(url: &str) -> Result<(Self, Uri), ParseOriginError> {
        let parse =
            |text: &str| text.parse::<Uri>().map_err(|_bad| ParseOriginError { why: "it does not parse" });
        let uri = parse(url)?;
        let (Some(scheme @ ("http" | "https")), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(ParseOriginError { why: "it must begin with http:// or https://" });
        };
        if authority.port().is_none() && !authority.as_str().ends_with(authority.host()) {
            return Err(ParseOriginError { why: "its port must be a number up to 65535" });
        }
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok((format!("{scheme}://{authority}").parse()?, parse(&format!("{}{query}", uri.path()))?))
    }

    /// The transport that the URL's scheme selects.
    pub const fn transport(&self) -> Transport {
        self.transport
    }

    /// Whether the scheme uses TLS.
    pub const fn is_tls(&self) -> bool {
        self.tls
    }

    /// The host, without IPv6 brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The explicit port, or the scheme's default.
    pub const fn port(&self) -> u16 {
        self.port
    }

    /// The same URL, reached through `proxy`.
    #[must_use]
    pub fn with_proxy(self, proxy: ProxyChoice) -> Self {
        Self { proxy, ..self }
    }

    /// The URL of a replica of `model`, which is reached without a proxy.
    /// A registered one is reached only at the addresses that its token allows.
    ///
    /// # Errors
    /// [`ParseOriginError`] if the URL is invalid.
    pub fn of_replica(model: &Model, replica: &Replica) -> Result<Self, ParseOriginError> {
        let networks = replica.policy.registration.as_ref().map(|record| {
            let tokens = model.policy.registration.iter().flat_map(|terms| &terms.tokens);
            tokens
                .filter(|token| token.name == record.token)
                .flat_map(|token| token.networks.clone())
                .collect()
        });
        let dial = if replica.is_discovering() { DialTarget::Unresolved } else { DialTarget::Host };
        Ok(Self {
            networks,
            dial,
            proxy: ProxyChoice::Direct,
            ..crate::call::mcp::split_query(&replica.url).0.parse()?
        })
    }

    /// The same URL, reached at one address. TLS and `Host` keep the configured name, without the service and protocol
    /// labels of an SRV name, because a name that DNS supplies proves nothing (RFC 9525, section 6.1).
    pub fn at_address(&self, address: SocketAddr) -> Option<Self> {
        let labels: Vec<_> =
            self.host.split_terminator('.').skip_while(|label| label.starts_with('_')).collect();
        let host = labels.join(".");
        let port = address.port();
        let is_implied = self.authority.port().is_none() && port == self.port;
        let authority = if is_implied { host.clone() } else { format!("{host}:{port}") };
        let host_header = authority.parse().ok()?;
        let authority = authority.parse().ok()?;
        Some(Self {
            host,
            port,
            authority,
            host_header,
            dial: DialTarget::Address(address.ip()),
            ..self.clone()
        })
    }

    pub(crate) fn is_unresolved(&self) -> bool {
        self.dial == DialTarget::Unresolved
    }

    pub(crate) const fn dial_target(&self) -> DialTarget {
        self.dial
    }

    pub(crate) fn networks(&self) -> Option<&[String]> {
        self.networks.as_deref()
    }

    pub(crate) const fn proxy(&self) -> &ProxyChoice {
        &self.proxy
    }

    /// The host and port, as `CONNECT` names them.
    pub(crate) fn address(&self) -> String {
        format!("{}:{}", self.authority.host(), self.port)
    }

    /// Whether both have the same host, port and use of TLS.
    pub fn is_same_server(&self, other: &Self) -> bool {
        (self.tls, self.port) == (other.tls, other.port) && self.host.eq_ignore_ascii_case(&other.host)
    }

    /// Whether a connection to one serves the other, because they differ at most in their paths.
    pub(crate) fn shares_connections(&self, other: &Self) -> bool {
        self.is_same_server(other)
            && (self.transport, self.dial, &self.proxy, &self.networks)
                == (other.transport, other.dial, &other.proxy, &other.networks)
    }

    pub(crate) const fn host_header(&self) -> &HeaderValue {
        &self.host_header
    }

    /// Returns the HTTP root URL of the same host, optionally with another port.
    pub(crate) fn root(&self, port: Option<u16>) -> Option<Self> {
        format!(
            "{}://{}:{}",
            if self.tls { "https" } else { "http" },
            self.authority.host(),
            port.unwrap_or(self.port)
        )
        .parse::<Self>()
        .ok()
        .map(|root| Self {
            networks: self.networks.clone(),
            dial: self.dial,
            proxy: self.proxy.clone(),
            ..root
        })
    }

    /// Builds the request target for `path`. If `absolute`, it includes scheme and host, as HTTP/2 requires.
    pub(crate) fn target(&self, path: &str, absolute: bool) -> Option<Uri> {
        let target = [&*self.prefix, path].concat();
        if !absolute {
            return target.try_into().ok();
        }
        let scheme = if self.tls { Scheme::HTTPS } else { Scheme::HTTP };
        Uri::builder().scheme(scheme).authority(self.authority.clone()).path_and_query(target).build().ok()
    }

    /// The inverse of [`Self::target`]; `None` if `address` is not below this URL.
    pub(crate) fn path_of(&self, address: &str) -> Option<String> {
        let uri: Uri = address.parse().ok().filter(|_uri| !address.starts_with("//"))?;
        let port = uri.port_u16().unwrap_or_else(|| if uri.scheme_str() == Some("https") { 443 } else { 80 });
        let is_own = uri
            .host()
            .is_none_or(|host| host.eq_ignore_ascii_case(self.authority.host()) && port == self.port);
        let path = uri.path_and_query()?.as_str().strip_prefix(&*self.prefix)?;
        (is_own && path.starts_with('/')).then(|| path.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_gives_targets_for_both_protocols() {
        let origin: Origin = "https://[::1]:8443/api/".parse().unwrap();
        assert_eq!((origin.host(), origin.port(), origin.is_tls()), ("::1", 8443, true));
        assert_eq!(origin.target("/v1/x", false).unwrap(), "/api/v1/x");
        assert_eq!(origin.target("/v1/x", true).unwrap(), "https://[::1]:8443/api/v1/x");
        assert_eq!("http://models".parse::<Origin>().unwrap().port(), 80);
    }

    #[test]
    fn a_discovered_address_keeps_the_name_of_the_service() {
        let origin: Origin = "https://_api._tcp.pods.ai./x".parse().unwrap();
        let address: SocketAddr = "[::1]:8443".parse().unwrap();
        let pod = origin.at_address(address).unwrap();
        assert_eq!((pod.host(), pod.host_header().as_bytes()), ("pods.ai", &b"pods.ai:8443"[..]));
        assert_eq!(pod.target("/v1", true).unwrap(), "https://pods.ai:8443/x/v1");
        assert_eq!(pod.root(Some(9000)).unwrap().dial_target(), DialTarget::Address(address.ip()));
    }

    #[test]
    fn what_is_no_origin_is_refused() {
        for text in ["", "models:80", "ftp://x", "/v1", "http://user:key@host", "http://host?key=1"] {
            assert!(text.parse::<Origin>().is_err(), "{text}");
        }
    }
}
