//! The cryptography of every TLS and QUIC connection.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// Returns rustls's provider for `ring`, whose entropy the simulator can replace. It has no post-quantum key exchange.
#[expect(deprecated, reason = "rustls prefers aws-lc, whose entropy cannot be simulated")]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
