//! A signer of tokens for tests.

use base::base64;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};
use wire::catalog::issuer::{KeyMaterial, PublicKey};

/// An Ed25519 key that is derived from a number, which is also its `kid`.
#[derive(Debug)]
pub struct TestSigner {
    id: String,
    pair: Ed25519KeyPair,
}

impl TestSigner {
    /// The key with this number.
    ///
    /// # Panics
    /// Never: any 32 bytes are a seed.
    #[expect(clippy::unwrap_used, reason = "any 32 bytes are a seed")]
    pub fn new(number: u8) -> Self {
        Self { id: number.to_string(), pair: Ed25519KeyPair::from_seed_unchecked(&[number; 32]).unwrap() }
    }

    /// The key that verifies its tokens.
    pub fn public_key(&self) -> PublicKey {
        let material = KeyMaterial::Ed25519(self.pair.public_key().as_ref().to_vec());
        PublicKey { id: Some(self.id.clone()), algorithm: None, material }
    }

    /// A token with the algorithm `EdDSA` and this key's `kid`.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with_header(&json!({ "alg": "EdDSA", "kid": self.id }), claims)
    }

    /// A token with any header.
    pub fn sign_with_header(&self, header: &Value, claims: &Value) -> String {
        let message = [header, claims].map(|part| base64::encode_url(part.to_string())).join(".");
        format!("{message}.{}", base64::encode_url(self.pair.sign(message.as_bytes())))
    }
}
