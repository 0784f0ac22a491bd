//! Verifies one signature with one key.

use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use wire::catalog::issuer::{KeyMaterial, PublicKey, SignatureAlgorithm};

/// Whether `key` may verify signatures of `algorithm`.
pub(crate) fn suits(key: &PublicKey, algorithm: SignatureAlgorithm) -> bool {
    let is_of_type = match key.material {
        KeyMaterial::Rsa { .. } => rsa_parameters(algorithm).is_some(),
        KeyMaterial::P256(_) => algorithm == SignatureAlgorithm::Es256,
        KeyMaterial::P384(_) => algorithm == SignatureAlgorithm::Es384,
        KeyMaterial::Ed25519(_) => algorithm == SignatureAlgorithm::EdDsa,
    };
    is_of_type && key.algorithm.is_none_or(|only| only == algorithm)
}

/// Whether `tag` is a signature of `message` by a key that [`suits`] the algorithm.
pub(crate) fn is_valid(key: &PublicKey, algorithm: SignatureAlgorithm, message: &[u8], tag: &[u8]) -> bool {
    let verifies = |scheme: &'static dyn signature::VerificationAlgorithm, key: &[u8]| {
        UnparsedPublicKey::new(scheme, key).verify(message, tag).is_ok()
    };
    match &key.material {
        KeyMaterial::Rsa { modulus, exponent } => rsa_parameters(algorithm).is_some_and(|parameters| {
            RsaPublicKeyComponents { n: modulus, e: exponent }.verify(parameters, message, tag).is_ok()
        }),
        KeyMaterial::P256(point) => verifies(&signature::ECDSA_P256_SHA256_FIXED, point),
        KeyMaterial::P384(point) => verifies(&signature::ECDSA_P384_SHA384_FIXED, point),
        KeyMaterial::Ed25519(point) => verifies(&signature::ED25519, point),
    }
}

fn rsa_parameters(algorithm: SignatureAlgorithm) -> Option<&'static RsaParameters> {
    match algorithm {
        SignatureAlgorithm::Rs256 => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
        SignatureAlgorithm::Rs384 => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
        SignatureAlgorithm::Rs512 => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
        SignatureAlgorithm::Ps256 => Some(&signature::RSA_PSS_2048_8192_SHA256),
        SignatureAlgorithm::Ps384 => Some(&signature::RSA_PSS_2048_8192_SHA384),
        SignatureAlgorithm::Ps512 => Some(&signature::RSA_PSS_2048_8192_SHA512),
        SignatureAlgorithm::Es256 | SignatureAlgorithm::Es384 | SignatureAlgorithm::EdDsa => None,
    }
}
