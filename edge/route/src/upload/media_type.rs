//! Checks of a request body's media type and transfer encoding.

use base::Code;
use edge_front::rejection::Rejection;
use http::HeaderMap;
use http::header::{CONTENT_TYPE, TRANSFER_ENCODING};
use wire::catalog::Operation;

/// The headers describe a body that the edge cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyFormatError {
    #[error("the content type is not JSON")]
    MediaType,
    #[error("the body has a transfer encoding")]
    Encoded,
}

impl From<BodyFormatError> for Rejection {
    fn from(error: BodyFormatError) -> Self {
        match error {
            BodyFormatError::MediaType => Self::new(
                Code::UnsupportedMediaType,
                "The body must be JSON. Send the header `Content-Type: application/json`.",
            ),
            BodyFormatError::Encoded => Self::new(
                Code::UnsupportedMediaType,
                "The only supported Transfer-Encoding is chunked. Declare compression in Content-Encoding.",
            ),
        }
    }
}

/// Checks, before the body is read, that the headers announce JSON.
///
/// # Errors
/// [`BodyFormatError`] for another media type or a transfer encoding.
pub fn check_json_headers(headers: &HeaderMap) -> Result<(), BodyFormatError> {
    check_unencoded(headers)?;
    if headers.get(CONTENT_TYPE).is_none_or(|value| is_json(value.as_bytes())) {
        Ok(())
    } else {
        Err(BodyFormatError::MediaType)
    }
}

/// Whether the body is a multipart form. Image edits may also be JSON.
pub fn is_multipart(operation: Operation, headers: &HeaderMap) -> bool {
    operation.takes_audio() || (operation.is_multipart() && check_json_headers(headers).is_err())
}

/// Checks that the body has no transfer encoding other than `chunked`.
pub(crate) fn check_unencoded(headers: &HeaderMap) -> Result<(), BodyFormatError> {
    // The last coding is `chunked`, or the length would be unknown; earlier codings are not supported.
    if headers.get_all(TRANSFER_ENCODING).iter().any(|value| !is_chunked(value.as_bytes())) {
        return Err(BodyFormatError::Encoded);
    }
    Ok(())
}

fn is_json(value: &[u8]) -> bool {
    let essence = value.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    essence.eq_ignore_ascii_case(b"application/json")
}

fn is_chunked(value: &[u8]) -> bool {
    value.trim_ascii().eq_ignore_ascii_case(b"chunked")
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    #[test]
    fn only_json_without_a_transfer_encoding_is_read() {
        let sent = |name, value: &'static str| {
            let headers: HeaderMap = [(name, HeaderValue::from_static(value))].into_iter().collect();
            check_json_headers(&headers)
        };
        assert_eq!(sent(CONTENT_TYPE, "application/json; charset=utf-8"), Ok(()));
        assert_eq!(sent(CONTENT_TYPE, "text/plain"), Err(BodyFormatError::MediaType));
        assert_eq!(sent(CONTENT_TYPE, "application/x-www-form-urlencoded"), Err(BodyFormatError::MediaType));
        assert_eq!(sent(TRANSFER_ENCODING, "gzip, chunked"), Err(BodyFormatError::Encoded));
        assert_eq!(sent(TRANSFER_ENCODING, "Chunked"), Ok(()));
        assert_eq!(check_json_headers(&HeaderMap::new()), Ok(()));
    }
}
