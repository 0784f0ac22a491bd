//! Recognizes the texts that a conversation repeats, so that tokenizers and guardrails handle only the new ones.
//!
//! A hit lets a text skip a guardrail, so collisions must be infeasible. A text's fingerprint is POLYVAL (RFC 8452), a
//! universal hash: two texts of `n` blocks of 16 bytes collide for at most `n` of its 2^128 keys. That holds only while
//! the key and all fingerprints stay secret. So the key is random for each process and tenant, and a fingerprint leaves
//! this module only within a keyed BLAKE3 hash. BLAKE3 alone is three times slower on texts of a few kilobytes.

mod table;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use base::{Mono, TenantId, TenantName};
use bytes::Bytes;
use json::IndexedJson;
use polyval::Polyval;
use polyval::universal_hash::UniversalHash as _;
use runtime::{Host, Lock};

pub use table::{ResultTable, Retention};

/// A shorter part of a key is hashed directly.
const MIN_FINGERPRINTED_BYTES: usize = 128;

/// The secret from which a process derives its tenants' keys. It is drawn on first use.
#[derive(Default)]
pub struct FingerprintSecret(OnceLock<[u8; 32]>);

/// The fingerprints of one request's texts. Each text of its body is hashed when a stage first asks about it.
pub struct Fingerprints {
    tenant: TenantName,
    created: Mono,
    /// Whether the request's results are kept even if its tenant has turned retention off.
    is_stored_request: bool,
    text_hash: Polyval,
    result_key: [u8; 32],
    body: Bytes,
    /// The fingerprints of slices of `body`, by address and length.
    known: Lock<BTreeMap<(usize, usize), [u8; 16]>>,
}

/// Identifies a result by its tenant and everything that it depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResultKey(u128);

impl FingerprintSecret {
    /// Whether any request has needed fingerprints.
    pub fn is_used(&self) -> bool {
        self.0.get().is_some()
    }

    /// Begins a request of `tenant`.
    pub fn begin(&self, host: &Host, tenant: &TenantId, body: Bytes) -> Fingerprints {
        let secret = self.0.get_or_init(|| {
            let mut secret = [0; 32];
            host.fill_random(&mut secret);
            secret
        });
        let mut keys = blake3::Hasher::new_keyed(secret)
            .update(&tenant.generation.to_le_bytes())
            .update(tenant.name.as_str().as_bytes())
            .finalize_xof();
        let mut text_key = [0_u8; 16];
        let mut result_key = [0; 32];
        keys.fill(&mut text_key);
        keys.fill(&mut result_key);
        Fingerprints {
            tenant: tenant.name.clone(),
            created: host.now(),
            is_stored_request: false,
            text_hash: Polyval::new(&text_key.into()),
            result_key,
            body,
            known: Lock::default(),
        }
    }
}

impl Fingerprints {
    /// Marks a request that its tenant has asked the edge to store, such as a line of a batch.
    pub fn stored(self, is_stored_request: bool) -> Self {
        Self { is_stored_request, ..self }
    }

    /// The fingerprints for an `edited` copy of the `original` body. Its unchanged texts are not hashed again.
    pub fn after_edit(&self, original: &IndexedJson, edited: &IndexedJson) -> Self {
        let known = self.known.lock();
        let moved = edited
            .unchanged_strings(original)
            .filter_map(|(old, new)| Some((place(new), *known.get(&place(old))?)))
            .collect();
        Self {
            tenant: self.tenant.clone(),
            text_hash: self.text_hash.clone(),
            body: edited.body().clone(),
            known: Lock::new(moved),
            ..*self
        }
    }

    /// A copy that can outlive the request's body.
    pub fn without_body(&self) -> Self {
        let text_hash = self.text_hash.clone();
        Self { tenant: self.tenant.clone(), text_hash, body: Bytes::new(), known: Lock::default(), ..*self }
    }

    /// The key of a result that depends on `parts`: settings and texts, within the body or not.
    pub fn key(&self, parts: &[&[u8]]) -> ResultKey {
        let mut hasher = blake3::Hasher::new_keyed(&self.result_key);
        for part in parts {
            // The length also tells a text from the same one with the zeros that POLYVAL pads it with.
            hasher.update(&part.len().to_le_bytes());
            if part.len() < MIN_FINGERPRINTED_BYTES {
                hasher.update(part);
            } else {
                hasher.update(&self.fingerprint(part));
            }
        }
        ResultKey(u128::from_le_bytes(
            hasher.finalize().as_bytes().first_chunk().copied().unwrap_or_default(),
        ))
    }

    fn fingerprint(&self, text: &[u8]) -> [u8; 16] {
        let hash = || -> [u8; 16] {
            let mut hash = self.text_hash.clone();
            hash.update_padded(text);
            hash.finalize().into()
        };
        // The address of any other text may be reused for different bytes.
        if !self.body.as_ptr_range().contains(&text.as_ptr()) {
            return hash();
        }
        // A request's stages run one at a time, so none waits for this lock.
        *self.known.lock().entry(place(text)).or_insert_with(hash)
    }
}

/// The address and length of a slice.
fn place(text: &[u8]) -> (usize, usize) {
    (text.as_ptr().addr(), text.len())
}

impl fmt::Debug for FingerprintSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FingerprintSecret(..)")
    }
}

impl fmt::Debug for Fingerprints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fingerprints").field("tenant", &self.tenant).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
