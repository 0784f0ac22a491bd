//! Forward proxies: which one a connection uses, and the `CONNECT` tunnel through it (RFC 9110 §9.3.6).

use std::net::IpAddr;

use http::header::{CACHE_CONTROL, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use runtime::{ByteStream, Environment};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use wire::catalog::ProxyChoice;

use crate::Origin;

/// The variables that name a proxy for TLS and for cleartext connections, in order of precedence.
const TLS_VARIABLES: [&str; 4] = ["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY"];
const CLEARTEXT_VARIABLES: [&str; 4] = ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"];

/// Lists the URLs, with user name and password, of proxies that providers name.
const CREDENTIALS_VARIABLE: &str = "PORTOLAN_PROXIES";

/// Limit in bytes for the headers of a proxy's response.
const MAX_RESPONSE_HEAD: usize = 16 * 1024;

/// A tunnel could not be opened. No variant holds a password or any text from the proxy.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// The named setting has no usable URL.
    #[error(
        "{0} is not a proxy URL such as http://user:password@host:3128; percent-encode special characters, and note \
         that SOCKS is not supported"
    )]
    InvalidUrl(&'static str),
    /// The connection to the proxy at this address failed.
    #[error("the connection to the proxy {0} failed: {1}")]
    Unreachable(String, #[source] std::io::Error),
    /// The proxy at this address answered 407.
    #[error(
        "the proxy {0} answered 407; put a valid user name and password in its URL, in the proxy variable or in \
         PORTOLAN_PROXIES"
    )]
    Unauthenticated(String),
    /// The proxy at this address answered with another error status.
    #[error(
        "the proxy {0} answered {1}; check that it allows and can reach the host and port, or list the host in NO_PROXY"
    )]
    Refused(String, u16),
}

impl ProxyError {
    /// A message for API clients, without the proxy's address.
    pub(crate) fn for_client(&self) -> String {
        let what = match self {
            Self::InvalidUrl(_) => "is misconfigured",
            Self::Unreachable(..) => "could not be reached",
            Self::Unauthenticated(_) => "refused the gateway's credentials with status 407",
            Self::Refused(_proxy, status) => &format!("refused the connection with status {status}"),
        };
        format!("the outbound proxy for the model's provider {what}")
    }
}

/// A forward proxy and the credentials for it.
pub(crate) struct Proxy {
    pub(crate) origin: Origin,
    authorization: Option<HeaderValue>,
}

/// Returns an error for each proxy variable that cannot be used.
pub fn check_proxy_variables(environment: &Environment) -> Vec<ProxyError> {
    let mut invalid: Vec<_> =
        proxy_urls(environment).filter(|(_name, url)| Proxy::parse(url).is_none()).collect();
    invalid.sort_unstable();
    invalid.dedup_by_key(|(name, _url)| *name);
    invalid.into_iter().map(|(name, _url)| ProxyError::InvalidUrl(name)).collect()
}

/// Yields every proxy URL of the environment with the name of its variable.
fn proxy_urls(environment: &Environment) -> impl Iterator<Item = (&'static str, &str)> {
    let listed = environment.list(CREDENTIALS_VARIABLE).map(|url| (CREDENTIALS_VARIABLE, url));
    let standard = TLS_VARIABLES.into_iter().chain(CLEARTEXT_VARIABLES);
    listed.chain(standard.filter_map(|name| Some((name, environment.get(name)?))))
}

impl Proxy {
    /// Returns the proxy for connections to `target`, if there is one. An invalid URL is an error, so that traffic never
    /// bypasses a proxy because of a typing mistake.
    pub(crate) fn select(environment: &Environment, target: &Origin) -> Result<Option<Self>, ProxyError> {
        match target.proxy() {
            ProxyChoice::Direct => Ok(None),
            ProxyChoice::Url(url) => {
                let named =
                    Self::parse(url).ok_or(ProxyError::InvalidUrl("the provider's `network.proxy`"))?;
                let mut known = proxy_urls(environment).filter_map(|(_name, url)| Self::parse(url));
                let with_password = known.find(|known| {
                    known.authorization.is_some() && known.origin.is_same_server(&named.origin)
                });
                Ok(Some(with_password.unwrap_or(named)))
            }
            ProxyChoice::Environment => {
                let names = if target.is_tls() { TLS_VARIABLES } else { CLEARTEXT_VARIABLES };
                let set = names.into_iter().find_map(|name| Some((name, environment.get(name)?)));
                set.filter(|_set| !is_local(target.host()) && !is_own_cluster(environment, target.host()))
                    .filter(|_set| !is_excluded(environment, target))
                    .map(|(name, url)| Self::parse(url).ok_or(ProxyError::InvalidUrl(name)))
                    .transpose()
            }
        }
    }

    fn parse(url: &str) -> Option<Self> {
        // An unescaped delimiter in a password would make the part before it the host, which errors show.
        let user_info = url.rsplit_once('@').map_or("", |(before, _host)| before);
        if user_info.split_once("://").map_or(user_info, |(_scheme, rest)| rest).contains(['/', '?', '#']) {
            return None;
        }
        let parsed =
            Matcher::builder().all(url).build_strict().ok()?.intercept(&Uri::from_static("http://any"))?;
        Some(Self {
            origin: parsed.uri().to_string().parse().ok()?,
            authorization: parsed.basic_auth().cloned(),
        })
    }

    pub(crate) fn unreachable(&self, error: std::io::Error) -> ProxyError {
        ProxyError::Unreachable(self.origin.address(), error)
    }

    /// Turns `stream`, a connection to the proxy, into a tunnel to `target`. The proxy resolves the name.
    pub(crate) async fn tunnel(&self, stream: &mut ByteStream, target: &Origin) -> Result<(), ProxyError> {
        match self.request_tunnel(stream, &target.address()).await.map_err(|error| self.unreachable(error))? {
            200..300 => Ok(()),
            status => Err(self.refusal(status)),
        }
    }

    fn refusal(&self, status: u16) -> ProxyError {
        match status {
            407 => ProxyError::Unauthenticated(self.origin.address()),
            _other => ProxyError::Refused(self.origin.address(), status),
        }
    }

    /// Adds the headers of a request that the proxy forwards without a tunnel.
    pub(crate) fn add_headers(&self, headers: &mut HeaderMap) {
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache, no-store"));
        headers.extend(self.authorization.clone().map(|value| (PROXY_AUTHORIZATION, value)));
    }

    /// Fails if the response to a forwarded request is the proxy's own, as Squid or RFC 9209 marks it.
    pub(crate) fn check_forwarded(&self, status: u16, headers: &HeaderMap) -> Result<(), ProxyError> {
        let reported = headers.get("proxy-status").and_then(|value| value.to_str().ok());
        let is_own =
            headers.contains_key("x-squid-error") || reported.is_some_and(|text| text.contains("error="));
        if status == 407 || is_own { Err(self.refusal(status)) } else { Ok(()) }
    }

    /// Sends `CONNECT` and returns the final status.
    async fn request_tunnel(&self, stream: &mut ByteStream, address: &str) -> std::io::Result<u16> {
        let mut request = format!("CONNECT {address} HTTP/1.1\r\nHost: {address}\r\n").into_bytes();
        if let Some(authorization) = &self.authorization {
            request.extend([b"Proxy-Authorization: ".as_slice(), authorization.as_bytes(), b"\r\n"].concat());
        }
        request.extend(b"\r\n");
        stream.write_all(&request).await?;
        stream.flush().await?;
        let mut head = Vec::new();
        // Reads single bytes, because whatever follows the headers belongs to the tunnel.
        for _byte in 0..MAX_RESPONSE_HEAD {
            head.push(stream.read_u8().await?);
            if head.ends_with(b"\n\r\n") || head.ends_with(b"\n\n") {
                match status_of(&head) {
                    Some(100..200) => head.clear(),
                    Some(status) => return Ok(status),
                    None => break,
                }
            }
        }
        Err(std::io::Error::other("its response is not HTTP/1, or its headers are too long"))
    }
}

fn status_of(head: &[u8]) -> Option<u16> {
    let status = head.strip_prefix(b"HTTP/1.")?.split(u8::is_ascii_whitespace).nth(1)?;
    str::from_utf8(status).ok()?.parse().ok()
}

/// Whether `host` means this machine or its link, and so would mean something else to a proxy.
fn is_local(host: &str) -> bool {
    match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
        Ok(IpAddr::V4(address)) => address == std::net::Ipv4Addr::LOCALHOST || address.is_link_local(),
        Ok(IpAddr::V6(address)) => {
            // EC2's metadata services are in fd00:ec2::/32.
            address.is_loopback()
                || address.is_unicast_link_local()
                || matches!(address.segments(), [0xfd00, 0xec2, ..])
        }
        Err(_name) => {
            let name = host.trim_end_matches('.').to_ascii_lowercase();
            name.rsplit('.').next() == Some("localhost") || name == "metadata.google.internal"
        }
    }
}

/// Whether `host` means the API server of this pod's Kubernetes cluster.
fn is_own_cluster(environment: &Environment, host: &str) -> bool {
    ["kubernetes.default.svc", "kubernetes.default.svc.cluster.local"].contains(&host)
        || environment.get("KUBERNETES_SERVICE_HOST") == Some(host)
}

/// Whether `NO_PROXY` names `target`. Adds to the matcher's rules: `*` for addresses too, `*.domain`, and `host:port`.
fn is_excluded(environment: &Environment, target: &Origin) -> bool {
    let name = if environment.get("no_proxy").is_some() { "no_proxy" } else { "NO_PROXY" };
    let port = format!(":{}", target.port());
    let mut hosts = Vec::new();
    for entry in environment.list(name) {
        if entry == "*" {
            return true;
        }
        let host = if entry.parse::<IpAddr>().is_ok() { entry } else { entry.trim_suffix(&port) };
        hosts.push(host.trim_start_matches('*').trim_matches(['[', ']']));
    }
    let matcher = Matcher::builder().all("http://any").no(hosts.join(",")).build_lossy();
    format!("http://{}", target.address()).parse().is_ok_and(|uri| matcher.intercept(&uri).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(variables: &[(&str, &str)], url: &str) -> Option<String> {
        let target = url.parse::<Origin>().unwrap();
        let proxy = Proxy::select(&Environment::new(variables.iter().copied()), &target).unwrap();
        proxy.map(|proxy| proxy.origin.address())
    }

    #[test]
    fn the_scheme_selects_the_variable_and_lower_case_wins() {
        let all =
            [("ALL_PROXY", "all:1"), ("HTTPS_PROXY", "http://upper:2"), ("https_proxy", "http://lower:3")];
        assert_eq!(selected(&all, "https://api.example").unwrap(), "lower:3");
        assert_eq!(selected(&all[..2], "wss://api.example").unwrap(), "upper:2");
        assert_eq!(selected(&all, "http://api.example").unwrap(), "all:1");
        assert_eq!(selected(&all[1..], "http://api.example"), None);
        assert_eq!(selected(&[("https_proxy", ""), all[1]], "https://api.example").unwrap(), "upper:2");
    }

    #[test]
    fn excluded_and_local_hosts_are_reached_directly() {
        let list = "a.example, .b.example *.c.example,d.example:8443,10.0.0.0/8,[fd01::1]";
        let variables = [("HTTPS_PROXY", "proxy:1"), ("NO_PROXY", list)];
        let excluded =
            ["a.example", "x.A.example", "x.b.example", "x.c.example", "d.example:8443", "10.1.2.3"];
        let local = ["localhost", "127.0.0.1", "[::1]", "169.254.0.9", "[fd00:ec2::9]", "[fd01::1]"];
        for host in excluded.into_iter().chain(local) {
            assert_eq!(selected(&variables, &format!("https://{host}")), None, "{host}");
        }
        for host in ["xa.example", "d.example", "11.1.2.3", "localhost.example"] {
            assert_eq!(selected(&variables, &format!("https://{host}")).unwrap(), "proxy:1", "{host}");
        }
        assert_eq!(selected(&[variables[0], ("no_proxy", "*")], "https://11.1.2.3"), None);
    }

    #[test]
    fn an_invalid_url_is_reported_without_its_password() {
        for url in
            ["socks5://me:hunter2@proxy:1080", "http://me:hunter2@@proxy:1", "http://me:hunter2/x@proxy:1"]
        {
            let errors = check_proxy_variables(&Environment::new([("ALL_PROXY", url)]));
            assert!(matches!(errors.as_slice(), [ProxyError::InvalidUrl("ALL_PROXY")]), "{url}: {errors:?}");
        }
    }

    #[test]
    fn a_mutated_response_opens_a_tunnel_only_with_its_status() {
        fuzzing::check(&["HTTP/1.1 200 OK\r\n\r\n", "HTTP/1.0 407 Denied\r\nvia: 200\r\n\r\n"], |head| {
            let Some(status) = status_of(head) else { return };
            let text = String::from_utf8_lossy(head);
            let second = text.split(|c: char| c.is_ascii_whitespace()).nth(1).unwrap();
            assert!(text.starts_with("HTTP/1.") && second.ends_with(&status.to_string()));
        });
    }
}
