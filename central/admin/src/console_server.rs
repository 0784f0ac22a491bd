//! The console's listener as it is configured and bound: its address, its certificate, its public URL and its files. The
//! admin API's server handles its requests.

pub(crate) mod assets;
pub mod site;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::AddressRange;
use central_api::ConsoleUrl;
use runtime::{Host, StreamListener};
use rustls::ServerConfig;
use settings::scalar::{ADDRESS, FLAG, PATH, within};
use settings::shape::TEXT;
use settings::{SettingValue, range, table, text};

use crate::listener_certificate::{
    CERTIFICATE_FILES, CertificateFiles, ListenerCertificate, certificate_files,
};
use assets::Assets;
use site::ConsoleSite;

/// The environment variable that replaces `console.directory`.
const DIRECTORY_VARIABLE: &str = "PORTOLAN_CONSOLE_DIR";

pub(crate) const DEFAULT_SESSION_S: u32 = 12 * 3_600;
const MAX_SESSION_S: u32 = 7 * 86_400;
/// Maximum length of `trusted_proxies`, which is searched for each request.
const MAX_PROXIES: usize = 256;

/// The table `[console]` of a central node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsoleConfig {
    /// Address to bind.
    pub listen: SocketAddr,
    /// The address that browsers use; without it, each request's own address counts.
    pub url: Option<ConsoleUrl>,
    /// The certificate; `None` serves cleartext.
    pub tls: Option<CertificateFiles>,
    /// A directory whose files replace the embedded ones.
    pub directory: Option<PathBuf>,
    /// The lifetime of a session.
    pub session: Duration,
    /// Whether the holder of an API key may sign in with it.
    pub key_sign_in: bool,
    /// The base URL at which clients reach the gateway, for the console's examples of code.
    pub gateway_url: Option<String>,
    /// The peers that may state a client's address in `X-Forwarded-For`.
    pub trusted_proxies: Vec<AddressRange>,
}

impl ConsoleConfig {
    /// A console in cleartext. At an address other than loopback, it is served under every host name.
    pub fn local(listen: SocketAddr) -> Self {
        let session = Duration::from_secs(DEFAULT_SESSION_S.into());
        Self {
            listen,
            url: None,
            tls: None,
            directory: None,
            session,
            key_sign_in: true,
            gateway_url: None,
            trusted_proxies: Vec::new(),
        }
    }
}

table! {
    pub const CONSOLE = fn read_config(fields) -> ConsoleConfig;
    /// Address for browsers.
    listen: required(ADDRESS);
    /// The URL that browsers use. Required with `tls`, and under a path prefix. It needs `https://` unless its host is
    /// loopback. Default: the address of each request; a listener on loopback accepts only loopback names.
    url: optional(TEXT.read_by(|value| text(value)?.parse::<ConsoleUrl>()));
    /// The server certificate, read again every 5 s. With it, the listener also speaks HTTP/2. Default: cleartext, for
    /// loopback or behind a TLS proxy.
    tls: nested(CERTIFICATE_FILES, certificate_files);
    /// A directory whose files replace the embedded console, for development. `PORTOLAN_CONSOLE_DIR` overrides it.
    directory: optional(PATH);
    /// Lifetime of a session.
    session "session_s": or(range!(u32, 60, MAX_SESSION_S, within), DEFAULT_SESSION_S);
    /// Whether the holder of an API key may sign in to see its spend.
    key_sign_in: or(FLAG, true);
    /// The base URL at which clients reach the gateway, for examples of code.
    gateway_url: optional(TEXT.parsed_by(gateway_url));
    /// Addresses and CIDR ranges of proxies that may state a client's address in `X-Forwarded-For`. Range: 0 to 256.
    /// Default: none.
    trusted_proxies: list(TEXT.read_by(proxy));
    {
        if trusted_proxies.as_ref().is_some_and(|ranges| ranges.len() > MAX_PROXIES) {
            fields.invalid("trusted_proxies", format!("may have at most {MAX_PROXIES} items; use wider ranges"));
        }
        match (url.as_ref()?, tls.as_ref()?) {
            (None, Some(_tls)) => fields.missing("url", "is required with `tls`: the URL that browsers use"),
            (Some(url), Some(_tls)) if !url.is_secure() => {
                fields.invalid("url", "must begin with https://, because the listener has `tls`");
            }
            _consistent => {}
        }
        let session = session.map(|seconds| Duration::from_secs(seconds.into()));
    }
}

fn gateway_url(value: &SettingValue) -> Result<String, String> {
    let url = text(value)?;
    jwt::check_url(&url, true)?;
    Ok(url.trim_end_matches('/').to_owned())
}

fn proxy(value: &SettingValue) -> Result<AddressRange, String> {
    let range: AddressRange = text(value)?.parse()?;
    if [AddressRange::v4([0; 4], 0), AddressRange::v6(0, 0, 0, 0)].contains(&range) {
        return Err("would let every client choose its address; list only your proxies".to_owned());
    }
    Ok(range)
}

/// The bound listener of the console.
#[derive(Debug)]
pub struct ConsoleListener {
    pub socket: Box<dyn StreamListener>,
    pub tls: Option<(Arc<ServerConfig>, Arc<ListenerCertificate>)>,
    pub site: Arc<ConsoleSite>,
    pub(crate) assets: Assets,
}

impl ConsoleListener {
    /// Loads the certificate, and checks the directory. The error is a message for the operator.
    pub async fn new(
        host: &Host,
        config: &ConsoleConfig,
        socket: Box<dyn StreamListener>,
    ) -> Result<Self, String> {
        let bound = socket.local_addr().map_err(|error| error.to_string())?;
        let url = config.url.clone().unwrap_or_else(|| ConsoleUrl::local(bound));
        let tls = match &config.tls {
            Some(files) => {
                let certificate = ListenerCertificate::load(host, files.clone()).await?;
                Some((
                    server_config(Arc::clone(&certificate)).map_err(|error| error.to_string())?,
                    certificate,
                ))
            }
            None => None,
        };
        let from_environment = host.environment().get(DIRECTORY_VARIABLE).map(PathBuf::from);
        let assets = Assets::open(host, from_environment.or_else(|| config.directory.clone())).await?;
        let site = ConsoleSite {
            url,
            bound,
            serves_any_host: config.url.is_none() && !bound.ip().is_loopback(),
            session: config.session,
            key_sign_in: config.key_sign_in,
            gateway_url: config.gateway_url.clone(),
            trusted_proxies: config.trusted_proxies.clone(),
        };
        Ok(Self { socket, tls, site: Arc::new(site), assets })
    }
}

fn server_config(certificate: Arc<ListenerCertificate>) -> Result<Arc<ServerConfig>, rustls::Error> {
    let mut config = ServerConfig::builder_with_provider(runtime::crypto_provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
