//! Text files that a body holds in base64, bare or as a data URL (RFC 2397).

use base64::Engine as _;
use base64::alphabet;
use base64::engine::general_purpose::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};

use crate::error::{ContentError, Result};

const BAD_DOCUMENT: ContentError =
    ContentError::Uninspectable("a text file is not UTF-8 in base64; encode it so, or send it as text");

/// `%PDF-` in base64. A PDF can be valid UTF-8, and an edit would break its offsets.
const PDF_START: &str = "JVBERi";

/// The encoding of a file's string, unless that is a data URL.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileEncoding {
    /// The address of a file. It may hold credentials that the provider needs.
    Url,
    TextBase64,
    /// A file of unknown type, which is a text if it is UTF-8.
    UnknownBase64,
}

pub(super) struct TextDocument<'a> {
    /// The start of the data URL with its comma, if there is one.
    header: &'a str,
    pub(super) text: String,
}

impl<'a> TextDocument<'a> {
    /// Returns `None` if `written` is not a text file.
    pub(super) fn decode(written: &'a str, encoding: FileEncoding) -> Result<Option<Self>> {
        let is_data_url = written.get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("data:"));
        let header_len = if is_data_url { written.find(',').map_or(0, |comma| comma + 1) } else { 0 };
        let (header, payload) = written.split_at_checked(header_len).ok_or(BAD_DOCUMENT)?;
        let is_text = encoding == FileEncoding::TextBase64 || header.get(5..).is_some_and(is_text_type);
        if !is_text && (encoding == FileEncoding::Url || payload.starts_with(PDF_START)) {
            return Ok(None);
        }
        let bytes = decode_base64(payload).filter(|_bytes| !is_data_url || header.ends_with(";base64,"));
        // UTF-16 of Latin letters is also valid UTF-8, with zeros in between.
        match String::from_utf8(bytes.ok_or(BAD_DOCUMENT)?).ok().filter(|text| !text.contains('\0')) {
            None if is_text => Err(BAD_DOCUMENT),
            text => Ok(text.map(|text| Self { header, text })),
        }
    }

    /// Writes `text` in the form of this document.
    pub(super) fn encode(&self, text: &str) -> String {
        let mut written = self.header.to_owned();
        STANDARD.encode_string(text, &mut written);
        written
    }
}

/// Whether a media type, which may have parameters, names text.
pub(super) fn is_text_type(media_type: &str) -> bool {
    const SUBTYPES: [&str; 11] =
        ["json", "jsonl", "xml", "yaml", "toml", "csv", "sql", "javascript", "typescript", "python", "x-sh"];
    let name = media_type.split([';', ',']).next().unwrap_or_default().trim().to_ascii_lowercase();
    name.starts_with("text/") || SUBTYPES.iter().any(|subtype| name.ends_with(subtype))
}

/// Accepts line breaks and both alphabets. Google's clients send the URL-safe one.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    let is_url_safe = memchr::memchr2(b'-', b'_', text.as_bytes()).is_some();
    let config = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
    let engine =
        GeneralPurpose::new(if is_url_safe { &alphabet::URL_SAFE } else { &alphabet::STANDARD }, config);
    engine.decode(text).or_else(|_error| engine.decode(text.replace(['\r', '\n'], ""))).ok()
}
