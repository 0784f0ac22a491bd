//! How a provider is reached. These types contain no secrets, because every edge holds them.

use serde::{Deserialize, Serialize};

/// How a provider is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderNetwork {
    /// Applies to its API and its token endpoint.
    pub proxy: ProxyChoice,
}

/// Which forward proxy a connection goes through.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProxyChoice {
    /// The one that the calling node's environment selects, if any.
    #[default]
    Environment,
    /// No proxy.
    Direct,
    /// The proxy at this URL, which has no user name or password.
    Url(String),
}
