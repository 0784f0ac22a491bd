//! The keys of reversible masks. Each is derived for one tenant and one purpose from a secret that central gives to every
//! edge, and that an edge keeps with its credentials.

use std::fmt;
use std::time::Duration;

use base::TenantId;
use runtime::Host;
use tokio::sync::watch;

/// The secrets arrive shortly after the first configuration that needs them.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);

/// The mesh's secrets, newest first.
#[derive(Default)]
pub struct MaskingKeys(watch::Sender<Vec<[u8; 32]>>);

impl MaskingKeys {
    pub fn install<'a>(&self, secrets: impl Iterator<Item = &'a str>) {
        self.0.send_replace(secrets.map(|secret| blake3::hash(secret.as_bytes()).into()).collect());
    }

    /// Waits until there is a secret, for at most [`DELIVERY_TIMEOUT`].
    pub async fn wait_for_delivery(&self, host: &Host) {
        let delivery = async { drop(self.0.subscribe().wait_for(|secrets| !secrets.is_empty()).await) };
        let _delivered_or_late = host.timeout(DELIVERY_TIMEOUT, Box::pin(delivery)).await;
    }

    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// A tenant's keys, newest first. There is an older one after a rotation.
    pub fn derive(&self, purpose: &'static str, tenant: &TenantId) -> Vec<[u8; 32]> {
        let generation = tenant.generation.to_be_bytes();
        let name = tenant.name.as_str().as_bytes();
        let derive =
            |secret: &[u8; 32]| blake3::derive_key(purpose, &[secret.as_slice(), &generation, name].concat());
        self.0.borrow().iter().map(derive).collect()
    }
}

impl fmt::Debug for MaskingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MaskingKeys(..)")
    }
}
