//! Decodes text files as editors, shells and spreadsheets save them.

use std::fmt;
use std::io;
use std::path::Path;

use bytes::Bytes;

use crate::Host;

/// The first bytes of files that are mistaken for text, and the fix for each.
const BINARY_FORMATS: [(&[u8], &str); 6] = [
    (b"PK\x03\x04", "is a ZIP archive or an Excel workbook; extract it, or save it as CSV"),
    (b"\xD0\xCF\x11\xE0", "is an Excel workbook; save it as CSV"),
    (b"\x1F\x8B", "is compressed with gzip; decompress it"),
    (b"PAR1\x15", "is a Parquet file; export it as CSV"),
    (b"%PDF-", "is a PDF document, not a text file"),
    (b"\x30\x82", "is in DER or PKCS #12 format; convert it to PEM with openssl"),
];

/// The content of a text file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DecodedText {
    /// The text without byte-order marks.
    pub text: String,
    /// The first byte that was read as Windows-1252. That encoding is assumed, since nothing in a file declares it.
    pub assumed_at: Option<TextPosition>,
}

/// A place in a text, displayed as `line:column`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextPosition {
    line: usize,
    column: usize,
}

/// A file is not text in a supported encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeError {
    at: TextPosition,
    problem: &'static str,
}

impl TextPosition {
    fn after(text: &str) -> Self {
        let last_line = text.rsplit('\n').next().unwrap_or_default();
        Self { line: text.matches('\n').count() + 1, column: last_line.chars().count() + 1 }
    }
}

impl fmt::Display for TextPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: the file {}", self.at, self.problem)
    }
}

impl std::error::Error for DecodeError {}

/// Reads a file of certificates, keys or tokens as UTF-8. Bytes that are not text are left to the caller's parser.
///
/// # Errors
/// The I/O error.
pub async fn read_text(host: &Host, path: &Path) -> io::Result<Bytes> {
    let bytes = host.disk().read(path).await?;
    Ok(decode_text(&bytes).map_or(bytes, |decoded| decoded.text.into()))
}

/// Decodes UTF-8, UTF-16, UTF-32 or Windows-1252. A file whose lines all end in CR alone gets LF instead.
///
/// # Errors
/// [`DecodeError`] for a binary, damaged or mixed file. It never quotes the content.
pub fn decode_text(bytes: &[u8]) -> Result<DecodedText, DecodeError> {
    if let Some((_start, problem)) = BINARY_FORMATS.into_iter().find(|(start, _)| bytes.starts_with(start)) {
        return Err(error_after("", problem));
    }
    // Without a mark, the zero bytes of the first character, which is ASCII, tell the encoding (YAML 1.2 §5.2).
    let (text, assumed_at) = match bytes {
        [0xFF, 0xFE, 0, 0, ..] | [1..=0x7F, 0, 0, 0, ..] => (utf32(bytes, u32::from_le_bytes)?, None),
        [0, 0, 0xFE, 0xFF, ..] | [0, 0, 0, 1..=0x7F, ..] => (utf32(bytes, u32::from_be_bytes)?, None),
        [0xFF, 0xFE, ..] | [1..=0x7F, 0, ..] => (utf16(bytes, u16::from_le_bytes)?, None),
        [0xFE, 0xFF, ..] | [0, 1..=0x7F, ..] => (utf16(bytes, u16::from_be_bytes)?, None),
        _narrow => eight_bit(bytes)?,
    };
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n") };
    // Concatenated files have a mark at the start of each part.
    Ok(DecodedText { text: text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n"), assumed_at })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, DecodeError> {
    let (units, rest) = bytes.as_chunks();
    let characters = char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok);
    collect(characters, rest, "is damaged or incomplete UTF-16; save it as UTF-8")
}

fn utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Result<String, DecodeError> {
    let (units, rest) = bytes.as_chunks();
    let characters = units.iter().copied().map(unit).map(char::from_u32);
    collect(characters, rest, "is damaged or incomplete UTF-32; save it as UTF-8")
}

fn collect(
    characters: impl Iterator<Item = Option<char>>,
    rest: &[u8],
    problem: &'static str,
) -> Result<String, DecodeError> {
    let mut text = String::new();
    for character in characters {
        text.push(character.ok_or_else(|| error_after(&text, problem))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(error_after(&text, problem)) }
}

fn eight_bit(bytes: &[u8]) -> Result<(String, Option<TextPosition>), DecodeError> {
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    if valid.len() == bytes.len() {
        return Ok((valid.to_owned(), None));
    }
    // Western text in Windows-1252 has no control characters, and almost never a valid sequence of UTF-8.
    let (text, _has_errors) = encoding_rs::WINDOWS_1252.decode_without_bom_handling(bytes);
    let has_utf8 = bytes.utf8_chunks().any(|chunk| !chunk.valid().is_ascii());
    if has_utf8 || text.chars().any(|c| c.is_control() && !c.is_ascii_whitespace()) {
        return Err(error_after(valid, "has a byte here that is not UTF-8; save it as UTF-8"));
    }
    Ok((text.into_owned(), Some(TextPosition::after(valid))))
}

fn error_after(text: &str, problem: &'static str) -> DecodeError {
    DecodeError { at: TextPosition::after(text.trim_start_matches('\u{feff}')), problem }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "a: ü€\r\nb: 😀\r\n";

    #[test]
    fn every_unicode_encoding_gives_the_same_text_with_or_without_a_mark() {
        for written in [TEXT.to_owned(), format!("\u{feff}{TEXT}")] {
            let encodings: [Vec<u8>; 5] = [
                written.as_bytes().to_vec(),
                written.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                written.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                written.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
                written.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
            ];
            for bytes in encodings {
                assert_eq!(decode_text(&bytes), Ok(DecodedText { text: TEXT.to_owned(), assumed_at: None }));
            }
        }
        assert_eq!(decode_text("\u{feff}a\r\u{feff}b\r".as_bytes()).unwrap().text, "a\nb\n");
        assert_eq!(decode_text(b"").unwrap().text, "");
    }

    #[test]
    fn windows_1252_is_read_and_its_first_byte_is_reported() {
        let DecodedText { text, assumed_at } = decode_text(b"a: 1\n# M\xFCller \x80").unwrap();
        assert_eq!((text.as_str(), assumed_at.unwrap().to_string().as_str()), ("a: 1\n# Müller €", "2:4"));
    }

    #[test]
    fn other_bytes_are_refused_with_their_place_and_a_fix() {
        for (bytes, expected) in [
            (&b"\xC3\xBC\nab\xFC"[..], "2:3: the file has a byte here that is not UTF-8"),
            (b"ab\x01\xFC", "1:4: the file has a byte here that is not UTF-8"),
            (b"\xFF\xFEa\0b", "1:2: the file is damaged or incomplete UTF-16"),
            (b"\xFF\xFEa\0\0\xD8b\0", "1:2: the file is damaged or incomplete UTF-16"),
            (b"PK\x03\x04\x14\0", "1:1: the file is a ZIP archive or an Excel workbook"),
        ] {
            let error = decode_text(bytes).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
