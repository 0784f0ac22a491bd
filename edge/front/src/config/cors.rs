//! The `[cors]` table: the web pages that may call the API.

use settings::shape::TEXT;
use settings::{SettingValue, table, text};

/// The origins whose pages may read responses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CorsOrigins {
    /// Every origin.
    #[default]
    Any,
    /// Only these, each as `scheme://host[:port]`.
    Listed(Vec<String>),
}

table! {
    pub(super) const CORS = fn read(fields) -> CorsOrigins;
    /// Origins whose pages may call the API, such as `"https://app.example"`. `[]` allows none. Default: any origin.
    origins: optional_list(TEXT.parsed_by(origin));
    { let listed = origins?.filter(|listed| listed.iter().all(|origin| origin != "*")); }
    => listed.map_or(CorsOrigins::Any, CorsOrigins::Listed)
}

/// Parses an origin into the form that browsers send: no trailing slash and no default port.
fn origin(value: &SettingValue) -> Result<String, String> {
    let given = text(value)?;
    let is_host = |host: &str| !host.is_empty() && !host.contains(['/', '*', '?', '#', '@', ' ']);
    match given.trim_end_matches('/').split_once("://") {
        None if given == "*" => Ok(given),
        Some((scheme, host)) if !scheme.is_empty() && is_host(host) => {
            let default_port = if scheme == "https" { ":443" } else { ":80" };
            Ok(format!("{scheme}://{}", host.trim_suffix(default_port)))
        }
        _other => Err(format!(
            "{given:?} is not an origin; write a scheme and a host without a path, such as \"https://app.example\""
        )),
    }
}
