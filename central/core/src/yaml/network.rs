//! Parsing and export of a provider's `network`.

use serde_json::Value;
use settings::scalar::Scalar;
use settings::shape::TEXT;
use settings::{SecretValue, SettingValue, secret, text};
use wire::catalog::{ProviderNetwork, ProxyChoice};

use crate::catalog::url::{self, UrlError};

section! {
    pub(super) fn read(fields) -> ProviderNetwork;
    /// The outbound proxy: the one that the calling node's `environment` selects, `none`, or a URL without a password.
    proxy: or(Scalar { shape: TEXT, parse: proxy, export: proxy_json }, ProxyChoice::Environment);
}

fn proxy_json(proxy: &ProxyChoice) -> Value {
    match proxy {
        ProxyChoice::Environment => "environment".into(),
        ProxyChoice::Direct => "none".into(),
        ProxyChoice::Url(url) => url.as_str().into(),
    }
}

const EXPECTED: &str = "must be `environment`, `none`, or a URL such as http://proxy.example:3128";

/// No error quotes the value, which may hold a password.
fn proxy(value: &SettingValue) -> Result<ProxyChoice, String> {
    if matches!(secret(value), Ok(SecretValue::Reference(_))) {
        return Err("takes no secret reference, because it is stored unencrypted and sent to every node; write the URL \
                    without a user or password, and put the URL with them in PORTOLAN_PROXIES on the nodes that call \
                    this provider"
            .to_owned());
    }
    let given = text(value).map_err(|_no_text| EXPECTED)?;
    let has_path = given.trim_end_matches('/').matches('/').count() > 2 || given.contains('?');
    match (given.as_str(), url::check_endpoint(&given)) {
        ("environment", _) => Ok(ProxyChoice::Environment),
        ("none", _) => Ok(ProxyChoice::Direct),
        _ if given.contains('@') => Err(
            "may not contain a user or password, which every node and export would hold; put the URL with them in \
             PORTOLAN_PROXIES on the nodes that call this provider"
                .to_owned(),
        ),
        (_, Err(UrlError::Scheme)) => {
            Err(EXPECTED.to_owned())
        }
        (_, Err(fault)) => Err(fault.to_string()),
        (_, Ok(())) if has_path => Err("may not have a path or a query; write http://host:port".to_owned()),
        (_, Ok(())) => Ok(ProxyChoice::Url(given)),
    }
}
