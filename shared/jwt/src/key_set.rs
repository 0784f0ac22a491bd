//! Reads and writes JWK Sets (RFC 7517).

use std::ops::RangeInclusive;

use base::base64;
use serde_json::{Value, json};
use wire::catalog::issuer::{KeyMaterial, PublicKey, SignatureAlgorithm};

use crate::signature;

/// Maximum number of usable keys in a set.
pub const MAX_KEYS: usize = 64;

const MAX_KEY_ID_BYTES: usize = 255;

/// 2,048 to 8,192 bits.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1_024;

/// The first byte of an uncompressed point.
const UNCOMPRESSED: u8 = 4;

/// Returns a set's signing keys, sorted. Keys of other types or for other uses are skipped (RFC 7517, section 5).
///
/// # Errors
/// A message that repeats nothing of the document.
pub fn read_key_set(document: &[u8]) -> Result<Vec<PublicKey>, String> {
    let document: Value = serde_json::from_slice(document).unwrap_or_default();
    let listed = document.get("keys").and_then(Value::as_array);
    let listed = listed.ok_or("is not a JWK Set: a JSON object with a list `keys`")?;
    if listed.iter().any(|key| key.get("d").or_else(|| key.get("k")).is_some()) {
        return Err("holds a private or secret key; give only public keys".to_owned());
    }
    let mut keys: Vec<PublicKey> = listed.iter().filter_map(read_key).collect();
    keys.sort();
    keys.dedup();
    match keys.len() {
        0 => Err("has no usable signing key: RSA of 2048 to 8192 bits, P-256, P-384 or Ed25519".to_owned()),
        1..=MAX_KEYS => Ok(keys),
        count => Err(format!("has {count} signing keys; the limit is {MAX_KEYS}")),
    }
}

fn read_key(jwk: &Value) -> Option<PublicKey> {
    let text = |name: &str| jwk.get(name).and_then(Value::as_str);
    let lists_verify = |all: &Value| all.as_array().is_some_and(|all| all.iter().any(|one| one == "verify"));
    if text("use").is_some_and(|purpose| purpose != "sig")
        || !jwk.get("key_ops").is_none_or(lists_verify)
        || text("kid").is_some_and(|id| id.len() > MAX_KEY_ID_BYTES)
    {
        return None;
    }
    let algorithm = match text("alg") {
        Some(name) => Some(SignatureAlgorithm::from_name(name)?),
        None => None,
    };
    let key = PublicKey { id: text("kid").map(str::to_owned), algorithm, material: read_material(jwk)? };
    algorithm.is_none_or(|algorithm| signature::suits(&key, algorithm)).then_some(key)
}

fn read_material(jwk: &Value) -> Option<KeyMaterial> {
    let text = |name: &str| jwk.get(name).and_then(Value::as_str);
    // Some issuers pad their numbers, with `=` or with a leading zero.
    let bytes = |name: &str| base64::decode_url(text(name)?.trim_end_matches('=')).ok();
    let integer = |name: &str| -> Option<Vec<u8>> {
        Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect())
    };
    let coordinate = |name: &str, length: usize| {
        let number = integer(name)?;
        Some([vec![0; length.checked_sub(number.len())?], number].concat())
    };
    let point = |length: usize| {
        Some([vec![UNCOMPRESSED], coordinate("x", length)?, coordinate("y", length)?].concat())
    };
    match (text("kty")?, text("crv")) {
        ("RSA", _) => Some(KeyMaterial::Rsa {
            modulus: integer("n").filter(|modulus| MODULUS_BYTES.contains(&modulus.len()))?,
            exponent: integer("e").filter(|exponent| (1..=4).contains(&exponent.len()))?,
        }),
        ("EC", Some("P-256")) => point(32).map(KeyMaterial::P256),
        ("EC", Some("P-384")) => point(48).map(KeyMaterial::P384),
        ("OKP", Some("Ed25519")) => bytes("x").filter(|point| point.len() == 32).map(KeyMaterial::Ed25519),
        _unsupported => None,
    }
}

/// The JWK Set from which [`read_key_set`] reads `keys`.
pub fn write_key_set(keys: &[PublicKey]) -> String {
    json!({ "keys": keys.iter().map(write_key).collect::<Vec<_>>() }).to_string()
}

fn write_key(key: &PublicKey) -> Value {
    let encode = |bytes: &[u8]| base64::encode_url(bytes);
    let elliptic = |curve: &str, point: &[u8]| {
        let coordinates = point.get(1..).unwrap_or_default();
        let (x, y) = coordinates.split_at(coordinates.len() / 2);
        json!({ "kty": "EC", "crv": curve, "x": encode(x), "y": encode(y) })
    };
    let mut jwk = match &key.material {
        KeyMaterial::Rsa { modulus, exponent } => {
            json!({ "kty": "RSA", "n": encode(modulus), "e": encode(exponent) })
        }
        KeyMaterial::P256(point) => elliptic("P-256", point),
        KeyMaterial::P384(point) => elliptic("P-384", point),
        KeyMaterial::Ed25519(point) => json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(point) }),
    };
    if let Some(fields) = jwk.as_object_mut() {
        fields.extend(key.id.as_deref().map(|id| ("kid".to_owned(), Value::from(id))));
        fields.extend(key.algorithm.map(|algorithm| ("alg".to_owned(), Value::from(algorithm.as_str()))));
    }
    jwk
}
