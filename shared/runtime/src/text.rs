//! Decodes text files.

use std::io;
use std::path::Path;

use bytes::Bytes;

use crate::Host;

/// A file is not text. The error never quotes its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{line}: the file has a byte in this line that is not UTF-8 text; save it as UTF-8")]
pub struct DecodeError {
    line: usize,
}

/// Reads a file of certificates, keys or tokens. Bytes that are not text are left to the caller's parser.
///
/// # Errors
/// The I/O error.
pub async fn read_text(host: &Host, path: &Path) -> io::Result<Bytes> {
    let bytes = host.disk().read(path).await?;
    Ok(decode_text(&bytes).map_or(bytes, Bytes::from))
}

/// Decodes UTF-8, or the UTF-16 that a byte-order mark announces.
///
/// # Errors
/// [`DecodeError`] for any other byte, and for NUL.
pub fn decode_text(bytes: &[u8]) -> Result<String, DecodeError> {
    let (text, _encoding, has_errors) = encoding_rs::UTF_8.decode(bytes);
    match text.split_once(|one| one == '\0' || (has_errors && one == char::REPLACEMENT_CHARACTER)) {
        Some((before, _after)) => Err(DecodeError { line: before.matches('\n').count() + 1 }),
        // Concatenated files have a mark at the start of each part, which would hide a certificate.
        None => Ok(text.replace("\n\u{feff}", "\n")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_gives_the_encoding_and_is_removed() {
        let written = "\u{feff}a: ü€\r\n\u{feff}b: 😀\u{fffd}\r\n";
        let encodings: [Vec<u8>; 3] = [
            written.as_bytes().to_vec(),
            written.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            written.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ];
        for bytes in encodings {
            assert_eq!(decode_text(&bytes).unwrap(), "a: ü€\r\nb: 😀\u{fffd}\r\n");
        }
        assert_eq!(decode_text(b"").unwrap(), "");
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        for (bytes, line) in [
            (&b"a: 1\n# M\xFCller"[..], 2),
            (b"a\0:\0", 1),
            (b"\xFF\xFEa\0\n\0b", 2),
            (b"\xFF\xFE\0\0a\0\0\0", 1),
            (b"PK\x03\x04\x14\0", 1),
        ] {
            assert_eq!(decode_text(bytes), Err(DecodeError { line }));
        }
    }
}
