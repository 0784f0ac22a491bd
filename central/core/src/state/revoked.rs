//! Revocation is permanent: no later file or rollback makes a revoked secret valid again. While the key is configured,
//! its `revoked` flag records this. After the key is removed, its hash is remembered here. Secrets that keys of
//! the API had are in [`crate::keys::KeyRecords`] instead, and do not count toward the limit.

use base::{KeyHash, SharedMap};
use wire::catalog::{Catalog, ObjectId, Owner};

use super::ReplicatedState;
use crate::catalog::IndexedCatalog;
use crate::yaml::RevokedSecrets;

/// Maximum number of hashes of removed keys: 2 MiB of state. Beyond that, revoked keys must stay configured.
pub(super) const MAX_REMEMBERED: usize = 65_536;

/// A set of hashes, encoded like a `BTreeSet`.
pub(super) type RevokedHashes = SharedMap<KeyHash, ()>;

/// The hashes of every secret that was ever revoked. Cheap to clone.
#[derive(Clone, Debug)]
pub struct RevocationList {
    catalog: IndexedCatalog,
    remembered: RevokedHashes,
    retired: RevokedHashes,
}

impl RevokedSecrets for RevocationList {
    fn is_revoked(&self, hash: &KeyHash) -> bool {
        self.remembered.contains_key(hash)
            || self.retired.contains_key(hash)
            || self.catalog.has_revoked(hash)
    }
}

impl ReplicatedState {
    /// Hashes of every secret that was ever revoked.
    pub fn revoked(&self) -> RevocationList {
        let retired = self.key_records.retired().clone();
        RevocationList { catalog: self.catalog.clone(), remembered: self.revoked.clone(), retired }
    }

    /// The keys of `next` that would make a revoked secret valid again.
    pub(super) fn reactivated_keys(&self, next: &Catalog) -> Vec<base::Name> {
        let revoked = self.revoked();
        let changed = self.catalog.keys.diff(&next.keys).filter_map(|key| key.new);
        changed
            .filter(|key| !key.revoked && revoked.is_revoked(&key.hash))
            .map(|key| key.name.clone())
            .collect()
    }

    /// The revocation rules that `next` would violate.
    pub(super) fn revocation_errors(&self, next: &Catalog) -> Vec<String> {
        let fault = |key| {
            format!("key {key}: its secret was revoked, and revocation is permanent; give it another secret")
        };
        let mut faults: Vec<_> = self.reactivated_keys(next).into_iter().map(fault).collect();
        if self.remembered(next).len() > MAX_REMEMBERED {
            faults.push(format!(
                "cannot remove a revoked key: the limit of {MAX_REMEMBERED} remembered secrets is reached; keep the key with `revoked: true`"
            ));
        }
        faults
    }

    /// The revoked hashes that no key of `next` has. Secrets are unique, so unchanged keys do not matter.
    pub(super) fn remembered(&self, next: &Catalog) -> RevokedHashes {
        let changed = || self.catalog.keys.diff(&next.keys);
        let mut remembered = self.revoked.clone();
        let revoked = changed().filter_map(|key| key.old).filter(|key| key.revoked);
        let of_files =
            revoked.filter(|key| self.catalog.owner(&ObjectId::Key(key.name.clone())) == Owner::Files);
        remembered.extend(of_files.map(|key| (key.hash, ())));
        for key in changed().filter_map(|key| key.new) {
            remembered.remove(&key.hash);
        }
        remembered
    }
}
