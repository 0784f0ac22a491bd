//! Reads the process's environment variables and the system's CA store.

use std::ffi::OsString;

use bytes::Bytes;
use runtime::{Environment, Host};

/// The value of a variable; `None` if it is unset or empty.
pub fn variable(name: &str) -> Option<OsString> {
    variable_or_empty(name).filter(|value| !value.is_empty())
}

/// The value of a variable; `None` only if it is unset.
#[expect(clippy::disallowed_methods, reason = "the executable reads the environment here")]
pub(crate) fn variable_or_empty(name: &str) -> Option<OsString> {
    std::env::var_os(name)
}

/// Returns the host of a node, raises its limit of open files, and logs the settings that cannot be used.
pub fn node_host() -> Host {
    runtime::open_files::raise();
    #[expect(clippy::disallowed_methods, reason = "the executable reads the environment here")]
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let store = rustls_native_certs::load_native_certs();
    if let Some(error) = store.errors.first() {
        tracing::warn!(%error, "cannot read all of the system's CA store; check SSL_CERT_FILE and SSL_CERT_DIR");
    }
    let authorities = store.certs.iter().map(|certificate| Bytes::copy_from_slice(certificate)).collect();
    let environment = Environment::new(variables)
        .with_authorities(authorities)
        .with_open_files(runtime::open_files::hard_limit());
    for error in egress::check_proxy_variables(&environment) {
        tracing::warn!(%error, "calls that would use this proxy will fail");
    }
    Host::real().with_environment(environment)
}
