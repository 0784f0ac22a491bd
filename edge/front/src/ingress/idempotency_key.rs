//! The two hashes that identify a retry: of its idempotency key, and of its path and body.

use http::HeaderMap;
use ring::digest::{Context, SHA256};
use wire::idempotency::ShortDigest;

use crate::ingress::CallTarget;
use crate::ingress::headers::InvalidHeaderError;

pub const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The longest key in bytes, as in Stripe's API.
const MAX_KEY_BYTES: usize = 255;

/// The hash of a request's key, if it has one. The IETF draft puts the key in quotes and most clients do not; it is the same key.
///
/// # Errors
/// [`InvalidHeaderError`] unless it is 1 to 255 printable ASCII characters, sent once.
pub fn parse(headers: &HeaderMap) -> Result<Option<ShortDigest>, InvalidHeaderError> {
    let mut values = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let key = match value.as_bytes().trim_ascii() {
        [b'"', quoted @ .., b'"'] => quoted,
        bare => bare,
    };
    let is_printable = key.iter().all(|byte| (b' '..=b'~').contains(byte));
    if !(1..=MAX_KEY_BYTES).contains(&key.len()) || !is_printable || values.next().is_some() {
        return Err(InvalidHeaderError(IDEMPOTENCY_KEY));
    }
    Ok(Some(digest(&[key])))
}

/// The hash of a request's parsed path and exact body bytes. Must be identical across releases.
pub fn fingerprint(target: &CallTarget, body: &[u8]) -> ShortDigest {
    let path = [target.form.api as u8, target.form.framing as u8, target.verb.fingerprint_byte()];
    digest(&[&path, &(target.model.len() as u64).to_be_bytes(), target.model.as_bytes(), body])
}

fn digest(parts: &[&[u8]]) -> ShortDigest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(part);
    }
    ShortDigest(context.finish().as_ref().first_chunk().copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::CallKind;

    #[test]
    fn a_key_is_short_printable_and_sent_once_with_or_without_quotes() {
        let of = |values: &[&str]| {
            parse(
                &values
                    .iter()
                    .map(|value| (IDEMPOTENCY_KEY.parse().unwrap(), value.as_bytes().try_into().unwrap()))
                    .collect(),
            )
        };
        assert_eq!(of(&[]), Ok(None));
        assert_eq!(of(&["abc"]).unwrap().unwrap().to_string(), "ba7816bf8f01cfea414140de5dae2223");
        assert_eq!(of(&["\"abc\""]), of(&["abc"]));
        assert!(of(&[&"k".repeat(MAX_KEY_BYTES)]).is_ok());
        for bad in [&[""][..], &["\"\""], &["a\tb"], &["é"], &["a", "a"], &[&"k".repeat(MAX_KEY_BYTES + 1)]]
        {
            assert_eq!(of(bad), Err(InvalidHeaderError(IDEMPOTENCY_KEY)), "{bad:?}");
        }
    }

    #[test]
    fn another_path_or_body_is_another_request() {
        let of = |verb, model: &str, body| {
            fingerprint(&CallTarget { verb, model: model.to_owned(), ..CallTarget::default() }, body)
        };
        let first = of(CallKind::Chat, "m", b"{}");
        assert_ne!(first, of(CallKind::ChatStream, "m", b"{}"));
        assert_ne!(first, of(CallKind::Chat, "m", b"{ }"));
        assert_ne!(first, of(CallKind::Chat, "", b"m{}"));
    }
}
