//! JSON Web Tokens in compact form (RFC 7519, RFC 7515 §7.1).

use base::{WallMs, base64};
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use wire::catalog::{Jwt, JwtAlgorithm};

use crate::{CredentialFormatError, mac};

const NO_RSA_KEY: CredentialFormatError =
    CredentialFormatError("an RSA private key of 2048, 3072 or 4096 bits in PEM, not encrypted");

/// Creates a token issued at time `at`. `id` must be a fresh random number.
///
/// # Errors
/// [`CredentialFormatError`] if the credential is not a key for the algorithm.
pub fn sign(scheme: &Jwt, credential: &str, at: WallMs, id: u128) -> Result<String, CredentialFormatError> {
    let key_id = scheme.key_id.as_ref().map(|id| ("kid", json!(id)));
    let header: Value =
        [("alg", json!(scheme.algorithm)), ("typ", json!("JWT"))].into_iter().chain(key_id).collect();
    let issued = at.as_millis() / 1_000;
    let ours = [
        ("iat", json!(issued)),
        ("exp", json!(issued + u64::from(scheme.lifetime_s))),
        ("jti", json!(format!("{id:032x}"))),
    ];
    let claims: Value =
        scheme.claims.iter().map(|(name, value)| (name.as_str(), json!(value))).chain(ours).collect();
    let signed = [header, claims].map(encode).join(".");
    let signature = match scheme.algorithm {
        JwtAlgorithm::Hs256 => mac(credential.as_bytes(), &signed),
        JwtAlgorithm::Rs256 => rsa_signature(&rsa_key(credential)?, &signed)?,
    };
    Ok(format!("{signed}.{}", base64::encode_url(&signature)))
}

/// Members are sorted, so that a token's bytes do not depend on the order in which they were added.
fn encode(mut part: Value) -> String {
    part.sort_all_objects();
    base64::encode_url(part.to_string().as_bytes())
}

pub(crate) fn rsa_key(pem: &str) -> Result<RsaKeyPair, CredentialFormatError> {
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_no_pem| NO_RSA_KEY)?;
    let der = key.secret_der();
    RsaKeyPair::from_pkcs8(der)
        .or_else(|_other_form| RsaKeyPair::from_der(der))
        .map_err(|_rejected| NO_RSA_KEY)
}

fn rsa_signature(key: &RsaKeyPair, text: &str) -> Result<Vec<u8>, CredentialFormatError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "the library requires an RNG, which this padding never uses"
    )]
    let unused = ring::rand::SystemRandom::new();
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(&RSA_PKCS1_SHA256, &unused, text.as_bytes(), &mut signature)
        .map_err(|_inconsistent| NO_RSA_KEY)?;
    Ok(signature)
}
