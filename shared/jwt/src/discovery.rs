//! OpenID Connect Discovery 1.0, and the rules for the URLs that keys come from.

use std::net::IpAddr;

use serde_json::Value;

const MAX_URL_BYTES: usize = 2_048;

/// The fields of a discovery document whose URLs are called.
const USED_ENDPOINTS: [&str; 4] =
    ["jwks_uri", "device_authorization_endpoint", "token_endpoint", "revocation_endpoint"];

/// The endpoints in an issuer's discovery document. Each must pass [`check_url`] before it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discovery {
    pub jwks_uri: String,
    pub authorization_endpoint: Option<String>,
    pub userinfo_endpoint: Option<String>,
    pub device_authorization_endpoint: Option<String>,
    pub token_endpoint: Option<String>,
    pub revocation_endpoint: Option<String>,
    document: Value,
}

impl Discovery {
    /// Reads the document of the issuer whose `iss` is `url`.
    ///
    /// # Errors
    /// A message that repeats nothing of the document but the URL of its issuer.
    pub fn read(document: &[u8], url: &str) -> Result<Self, String> {
        let document: Value = serde_json::from_slice(document).unwrap_or_default();
        let text = |name: &str| document.get(name).and_then(Value::as_str).map(str::to_owned);
        let jwks_uri = text("jwks_uri").ok_or("is not a JSON object with `jwks_uri`")?;
        if text("issuer").as_deref() != Some(url) {
            let named = text("issuer").filter(|named| check_url(named, true).is_ok());
            let named = named.map(|named| format!(", {named}")).unwrap_or_default();
            return Err(format!(
                "names another `issuer`{named}; `url` must equal it exactly, also in a final slash"
            ));
        }
        // `check_url` allows plain HTTP to loopback, which is not a remote issuer's to name (OIDC Discovery, section 3).
        let is_plain = |name: &&str| text(name).is_some_and(|endpoint| !endpoint.starts_with("https://"));
        if url.starts_with("https://")
            && let Some(name) = USED_ENDPOINTS.into_iter().find(is_plain)
        {
            return Err(format!(
                "has a `{name}` without https://, although the issuer has it; correct it at the issuer"
            ));
        }
        let secure =
            |name: &str| text(name).filter(|at| at.starts_with("https://") || !url.starts_with("https://"));
        Ok(Self {
            jwks_uri,
            authorization_endpoint: secure("authorization_endpoint"),
            userinfo_endpoint: secure("userinfo_endpoint"),
            device_authorization_endpoint: text("device_authorization_endpoint"),
            token_endpoint: text("token_endpoint"),
            revocation_endpoint: text("revocation_endpoint"),
            document,
        })
    }

    /// Whether a list such as `scopes_supported` has `value`; `None` if the document has no such list.
    pub fn lists(&self, list: &str, value: &str) -> Option<bool> {
        Some(self.document.get(list)?.as_array()?.iter().any(|item| item.as_str() == Some(value)))
    }

    /// Whether the issuer announces PKCE (RFC 8414, section 2). Some of the others refuse a request with a challenge.
    pub fn supports_pkce(&self) -> bool {
        self.lists("code_challenge_methods_supported", "S256") == Some(true)
    }

    /// Whether a client with a secret can use the device flow. No metadata says so, so two issuers are known by their paths.
    ///
    /// Dex may copy the secret into a redirect for whoever enters the code (<https://github.com/dexidp/dex/pull/4928>).
    /// Entra ID refuses such a client only after the user has signed in.
    pub fn device_flow_takes_secret(&self) -> bool {
        let endpoint = self.device_authorization_endpoint.as_deref().unwrap_or_default();
        let is_dex = self.jwks_uri.strip_suffix("/keys").and_then(|base| endpoint.strip_prefix(base))
            == Some("/device/code");
        !is_dex && !endpoint.ends_with("/oauth2/v2.0/devicecode")
    }

    /// Whether a sign-in can ask for `claim` by name (OpenID Connect Core, section 5.5).
    pub fn offers_claim(&self, claim: &str) -> bool {
        self.document.get("claims_parameter_supported").and_then(Value::as_bool) == Some(true)
            && self.lists("claims_supported", claim) == Some(true)
    }
}

/// The URL of the discovery document of the issuer whose `iss` is `url`.
pub fn discovery_url(url: &str) -> String {
    format!("{}/.well-known/openid-configuration", url.trim_end_matches('/'))
}

/// The audience, if it can be a resource indicator (RFC 8707). Microsoft's `api://` names are chosen by a scope instead.
pub fn resource_indicator(audience: &str) -> Option<&str> {
    ["https://", "http://", "urn:"].iter().any(|scheme| audience.starts_with(scheme)).then_some(audience)
}

/// Checks a URL of an issuer. Whoever can alter its responses can forge tokens, so plain HTTP needs a loopback host or
/// `allows_http`.
///
/// # Errors
/// A message with a hint. It does not repeat the URL.
pub fn check_url(url: &str, allows_http: bool) -> Result<(), &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"<>\\^`{|}#".contains(&byte);
    if url.len() > MAX_URL_BYTES || !url.bytes().all(is_allowed) {
        return Err("must be a URL of at most 2048 characters, without spaces or a fragment");
    }
    let parts = url.split_once("://").filter(|(scheme, _rest)| matches!(*scheme, "https" | "http"));
    let (scheme, rest) = parts.ok_or("must begin with https://")?;
    let host = host_of(rest.split(['/', '?']).next().unwrap_or_default())
        .ok_or("must have a host, a valid port if any, and no user or password")?;
    let is_loopback =
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    if scheme == "http" && !is_loopback && !allows_http {
        return Err("must begin with https://; on a trusted network, set `allow_http: true`");
    }
    Ok(())
}

fn host_of(authority: &str) -> Option<&str> {
    let (host, port) = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split_once(']')?,
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    let is_port = |digits: &str| digits.parse::<u16>().is_ok_and(|port| port > 0);
    let has_valid_port = port.is_empty() || port.strip_prefix(':').is_some_and(is_port);
    (has_valid_port && !host.is_empty() && !authority.contains('@')).then_some(host)
}
