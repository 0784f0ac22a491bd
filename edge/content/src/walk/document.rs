//! Files that a body holds in base64, bare or as a data URL (RFC 2397). Their first bytes count for more than their
//! stated type.

use base::base64;

use crate::error::{ContentError, Result};

const BAD_DOCUMENT: ContentError =
    ContentError::Uninspectable("a text file is not UTF-8 in base64; encode it so, or send it as text");

pub(super) const UNKNOWN_FORMAT: ContentError =
    ContentError::Document("has a format whose text cannot be read; send it as a PDF or as UTF-8 text");

/// The characters that hold the first 1,024 bytes, within which a PDF begins.
const HEAD_CHARS: usize = 1_372;
/// The starts of Office files, new and old.
const OFFICE_STARTS: [&[u8]; 2] = [b"PK\x03\x04", b"\xD0\xCF\x11\xE0"];
/// The starts of pictures, recordings and videos, apart from those of MPEG.
const MEDIA_STARTS: [&[u8]; 11] = [
    b"\x89PNG",
    b"\xFF\xD8\xFF",
    b"GIF8",
    b"RIFF",
    b"II*\0",
    b"MM\0*",
    b"ID3",
    b"OggS",
    b"fLaC",
    b"FORM",
    b"\x1A\x45\xDF\xA3",
];

/// The encoding of a file's string, unless that is a data URL. Of two stated types, the earlier variant counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileEncoding {
    TextBase64,
    /// A file of unknown type, which is a text if it is UTF-8.
    UnknownBase64,
    /// A picture, a recording or a video.
    MediaBase64,
    /// The address of a file. It may hold credentials that the provider needs.
    Url,
}

/// The content of a file's string.
pub(super) enum InlineFile<'a> {
    Text(String),
    /// In base64.
    Pdf(&'a str),
    /// Media, or the address of any file.
    Media,
    /// A file that may hold text in a format that is not read.
    Other,
}

impl FileEncoding {
    /// `None` if the media type is empty.
    pub(super) fn of_type(media_type: &str) -> Option<Self> {
        match media_type.split(['/', ';', ',']).next()?.trim().to_ascii_lowercase().as_str() {
            "" => None,
            _any if is_text_type(media_type) => Some(Self::TextBase64),
            "image" | "audio" | "video" | "model" => Some(Self::MediaBase64),
            _other => Some(Self::UnknownBase64),
        }
    }
}

impl<'a> InlineFile<'a> {
    /// Also returns the start of a data URL, with its comma.
    pub(super) fn decode(written: &'a str, encoding: FileEncoding) -> Result<(&'a str, Self)> {
        let is_data_url = written.get(..5).is_some_and(|scheme| scheme.eq_ignore_ascii_case("data:"));
        let header_len = if is_data_url { written.find(',').map_or(0, |comma| comma + 1) } else { 0 };
        let (header, payload) = written.split_at_checked(header_len).ok_or(BAD_DOCUMENT)?;
        let stated = header.get(5..).and_then(FileEncoding::of_type);
        let encoding = stated.map_or(encoding, |stated| stated.min(encoding));
        let head: String = payload.chars().filter(|c| !c.is_ascii_whitespace()).take(HEAD_CHARS).collect();
        let head = decode_base64(&head).unwrap_or_default();
        let pdf_start = memchr::memmem::find(&head, b"%PDF-");
        let is_office = OFFICE_STARTS.iter().any(|start| head.starts_with(start));
        let file = match encoding {
            // A text may mention the start of a PDF, and a PDF can be valid UTF-8.
            _any if pdf_start.is_some_and(|at| {
                head.iter().take(at).all(u8::is_ascii_whitespace) || encoding != FileEncoding::TextBase64
            }) =>
            {
                Self::Pdf(payload)
            }
            _any if is_office => Self::Other,
            FileEncoding::MediaBase64 | FileEncoding::Url => Self::Media,
            FileEncoding::TextBase64 | FileEncoding::UnknownBase64 => {
                let bytes =
                    decode_base64(payload).filter(|_bytes| !is_data_url || header.ends_with(";base64,"));
                // UTF-16 of Latin letters is also valid UTF-8, with zeros in between.
                match String::from_utf8(bytes.ok_or(BAD_DOCUMENT)?).ok().filter(|text| !text.contains('\0')) {
                    Some(text) => Self::Text(text),
                    None if encoding == FileEncoding::TextBase64 => return Err(BAD_DOCUMENT),
                    None if is_media(&head) => Self::Media,
                    None => Self::Other,
                }
            }
        };
        Ok((header, file))
    }
}

/// Writes `text` as a file after the `header` of its data URL.
pub(super) fn encode(header: &str, text: &str) -> String {
    [header, &base64::encode(text)].concat()
}

fn is_media(head: &[u8]) -> bool {
    // FF FE begins UTF-16.
    let is_mpeg = matches!(head, [0xFF, 0xE0..=0xFD, ..]) || head.get(4..8) == Some(b"ftyp");
    is_mpeg || MEDIA_STARTS.iter().any(|start| head.starts_with(start))
}

/// Whether a media type, which may have parameters, names text.
fn is_text_type(media_type: &str) -> bool {
    const SUBTYPES: [&str; 11] =
        ["json", "jsonl", "xml", "yaml", "toml", "csv", "sql", "javascript", "typescript", "python", "x-sh"];
    let name = media_type.split([';', ',']).next().unwrap_or_default().trim().to_ascii_lowercase();
    name.starts_with("text/") || SUBTYPES.iter().any(|subtype| name.ends_with(subtype))
}

/// Accepts line breaks and both alphabets. Google's clients send the URL-safe one.
pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    base64::decode_any(text).or_else(|_error| base64::decode_any(&text.replace(['\r', '\n'], ""))).ok()
}
