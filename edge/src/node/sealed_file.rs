//! Credentials on the edge's disk, encrypted with AES-256-GCM under a key derived from the node's private key.
//!
//! The file holds a random 12-byte nonce, the ciphertext and its tag. It does not exist while there are no credentials.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use mesh::NodeCredentials;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use runtime::{Host, StopToken};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use wire::codec;

/// Interval between checks for a renewed node key.
const RESEAL_INTERVAL: Duration = Duration::from_secs(1);

/// A set of credentials with its own file. The default value is the empty set.
pub(super) trait SealedContent:
    Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// The label of the key derivation. It is part of the file's format.
    const PURPOSE: &'static [u8];

    /// Whether both have the same credentials.
    fn is_same(&self, other: &Self) -> bool;

    fn has_none(&self) -> bool {
        self.is_same(&Self::default())
    }
}

type Key = [u8; 32];

/// One credential file of an edge.
pub(super) struct SealedFile<T> {
    host: Host,
    node: NodeCredentials,
    path: PathBuf,
    /// The set that was last read or written, and its key.
    stored: (Arc<T>, Key),
}

impl<T: SealedContent> SealedFile<T> {
    pub(super) fn new(host: &Host, node: NodeCredentials, path: PathBuf) -> Self {
        let stored = (Arc::default(), node.derive_key(T::PURPOSE));
        Self { host: host.clone(), node, path, stored }
    }

    /// The stored set; an empty one when the file is absent or cannot be decrypted.
    pub(super) async fn load(&mut self) -> T {
        let path = self.path.display();
        match self.host.disk().read(&self.path).await.map(|bytes| decrypt(&self.stored.1, &bytes)) {
            Ok(Some(set)) => self.stored.0 = Arc::new(set),
            Ok(None) => {
                tracing::warn!(%path, "stored credentials are damaged or were sealed to another node key; waiting for central");
                // The next set from central may be empty, and would then leave this file in place.
                drop(self.host.disk().remove(&self.path).await);
            }
            Err(absent) if absent.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(%error, %path, "cannot read stored credentials; waiting for central");
            }
        }
        T::clone(&self.stored.0)
    }

    /// Keeps the file equal to `held`, under the node's present key.
    pub(super) fn start_saving(mut self, held: watch::Receiver<Arc<T>>, stop: &StopToken) {
        let (host, timer, path) = (self.host.clone(), self.host.clone(), self.path.clone());
        let mut changes = held.clone();
        changes.mark_changed();
        let (until, mut is_stopped) = (stop.clone(), false);
        let changed_or_due = async move || {
            let is_empty = changes.borrow().has_none();
            tokio::select! {
                biased;
                Ok(()) = changes.changed() => {}
                () = timer.sleep(RESEAL_INTERVAL), if !is_empty => {}
                // The key may have changed since the last interval.
                () = until.requested(), if !is_stopped => is_stopped = true,
                else => std::future::pending().await,
            }
        };
        let save = async move || {
            let set = Arc::clone(&held.borrow());
            self.save(&set).await
        };
        drop(host.spawn("sealed-file", runtime::keep_saved(&host, &path, stop, changed_or_due, save)));
    }

    /// Writes `set`, unless the file already holds it under the node's present key.
    async fn save(&mut self, set: &Arc<T>) -> io::Result<()> {
        let (stored, stored_key) = &self.stored;
        let key = self.node.derive_key(T::PURPOSE);
        let is_same = Arc::ptr_eq(stored, set) || stored.is_same(set);
        if !(is_same && (key == *stored_key || set.has_none())) {
            self.write(&key, set).await?;
        }
        self.stored = (Arc::clone(set), key);
        Ok(())
    }

    async fn write(&self, key: &Key, set: &T) -> io::Result<()> {
        let disk = self.host.disk();
        if set.has_none() {
            return match disk.remove(&self.path).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                Ok(()) | Err(_) => disk.sync_dir(self.path.parent().unwrap_or(&self.path)).await,
            };
        }
        let mut nonce = [0; NONCE_LEN];
        self.host.fill_random(&mut nonce);
        let bytes = encrypt(key, nonce, set).ok_or_else(|| io::Error::other("encryption failed"))?;
        runtime::write_atomic(disk.as_ref(), &self.path, bytes.into()).await
    }
}

fn cipher(key: &Key) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

fn encrypt(key: &Key, nonce: [u8; NONCE_LEN], set: &impl Serialize) -> Option<Vec<u8>> {
    let mut text = codec::encode(set).ok()?;
    cipher(key)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut text)
        .ok()?;
    Some([nonce.as_slice(), &text].concat())
}

fn decrypt<T: DeserializeOwned>(key: &Key, bytes: &[u8]) -> Option<T> {
    let (nonce, text) = bytes.split_first_chunk::<NONCE_LEN>()?;
    let mut text = text.to_vec();
    let opened =
        cipher(key)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut text).ok()?;
    codec::decode(opened).ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use mesh::pki;
    use runtime::StopHandle;
    use wire::catalog::Auth;
    use wire::credentials::{CredentialSet, KeySecret, UpstreamCredentials, UpstreamId};

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[tokio::test]
    async fn the_file_hides_secrets_follows_a_renewed_node_key_and_goes_with_the_last_credential() {
        let host = Host::real();
        let dir = tempfile::tempdir().unwrap();
        let authority = pki::create_authority(&host, &"test".parse().unwrap(), HOUR).unwrap();
        let issue = async || {
            let identity = "portolan://test/edge/eu/edge-eu".parse().unwrap();
            let node = pki::issue(&host, &authority, &identity, HOUR).unwrap();
            let texts = [node.certificate.as_str(), node.key.as_str(), authority.certificate.as_str()];
            for (name, text) in [mesh::CERTIFICATE_FILE, mesh::KEY_FILE, mesh::CA_FILE].into_iter().zip(texts)
            {
                let text = text.to_owned().into();
                runtime::write_atomic(host.disk().as_ref(), &dir.path().join(name), text).await.unwrap();
            }
            NodeCredentials::load(&host, dir.path()).await.unwrap()
        };
        let path = dir.path().join("sealed");
        let set = Arc::new(set());
        let load = async |node: &NodeCredentials| {
            SealedFile::<CredentialSet>::new(&host, node.clone(), path.clone()).load().await
        };
        let node = issue().await;
        let mut file = SealedFile::new(&host, node.clone(), path.clone());

        file.save(&set).await.unwrap();
        let bytes = host.disk().read(&path).await.unwrap();
        assert!(!String::from_utf8_lossy(&bytes).contains("canary"));
        assert_eq!(load(&node).await, *set);

        let renewed = issue().await;
        assert_eq!(decrypt::<CredentialSet>(&renewed.derive_key(CredentialSet::PURPOSE), &bytes), None);
        assert!(node.reload().await.unwrap());
        file.save(&set).await.unwrap();
        assert_eq!(load(&renewed).await, *set);

        let (stopper, stop) = StopHandle::new();
        let held = watch::Sender::new(Arc::clone(&set));
        file.start_saving(held.subscribe(), &stop);
        let last = issue().await;
        assert!(node.reload().await.unwrap());
        stopper.finish(&host).await;
        let mut file = SealedFile::<CredentialSet>::new(&host, last, path.clone());
        assert_eq!(file.load().await, *set, "a key that was renewed just before the stop");

        file.save(&Arc::default()).await.unwrap();
        assert_eq!(host.disk().read(&path).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn a_damaged_file_is_not_read() {
        let good = encrypt(&[7; 32], [1; NONCE_LEN], &set()).unwrap();
        assert_eq!(decrypt(&[7; 32], &good), Some(set()));
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            assert_eq!(
                (decrypt::<CredentialSet>(&[7; 32], &bad), decrypt::<CredentialSet>(&[7; 32], &good[..at])),
                (None, None),
                "byte {at}"
            );
        }
    }

    fn set() -> CredentialSet {
        let key = KeySecret { version: [1; 12], secret: Some("sk-canary".to_owned()) };
        let keys = BTreeMap::from([("default".parse().unwrap(), key)]);
        let upstream = UpstreamCredentials { url: "https://a".to_owned(), auth: Auth::Dialect, keys };
        let upstreams = BTreeMap::from([(UpstreamId::Provider("vendor".parse().unwrap()), upstream)]);
        CredentialSet { upstreams, ..CredentialSet::default() }
    }
}
