//! Incrementally parses `multipart/form-data` (RFC 7578) into part headers and data. At most one part's headers are
//! buffered between reads.

use bytes::{Buf as _, Bytes, BytesMut};
use memchr::memmem;

/// Maximum size of a part's headers.
const MAX_HEADER_BYTES: usize = 8 * 1024;

/// A body is not a valid form. The message includes a hint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct MultipartError(pub &'static str);

/// The headers of a part. No field contains a character that could terminate it early when written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartHeader {
    /// The form field name.
    pub name: String,
    /// The file name, if the part is a file.
    pub filename: Option<String>,
    /// The part's `Content-Type`.
    pub media_type: Option<String>,
}

/// The next piece of a form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MultipartItem {
    /// A part begins.
    PartHeader(PartHeader),
    /// More data of the current part.
    Data(Bytes),
}

/// Incremental parser for one multipart form.
#[derive(Debug)]
pub struct MultipartParser {
    delimiter: Vec<u8>,
    buffer: BytesMut,
    state: MultipartState,
}

/// The section of the form that the parser expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MultipartState {
    Preamble,
    PartHeader,
    Content,
    Ended,
}

impl MultipartParser {
    /// Creates a parser for a body with this `Content-Type`; `None` unless it is a form with a boundary.
    pub fn new(content_type: &str) -> Option<Self> {
        let boundary = parameter(content_type, "multipart/form-data", "boundary")
            .filter(|text| (1..=200).contains(&text.len()))?;
        // The first boundary needs no line end before it.
        Some(Self {
            delimiter: format!("\r\n--{boundary}").into(),
            buffer: "\r\n".into(),
            state: MultipartState::Preamble,
        })
    }

    /// Buffers more input. Call it when [`Self::pop`] returns nothing.
    pub fn push(&mut self, read: &[u8]) {
        if !self.is_complete() {
            self.buffer.extend_from_slice(read);
        }
    }

    /// The next item, if enough was read.
    ///
    /// # Errors
    /// [`MultipartError`]. Do not read further after an error.
    pub fn pop(&mut self) -> Result<Option<MultipartItem>, MultipartError> {
        if matches!(self.state, MultipartState::Preamble | MultipartState::Content) {
            let found = memmem::find(&self.buffer, &self.delimiter);
            let data = self
                .buffer
                .split_to(found.unwrap_or_else(|| self.buffer.len().saturating_sub(self.delimiter.len())));
            if self.state == MultipartState::Content && !data.is_empty() {
                return Ok(Some(MultipartItem::Data(data.freeze())));
            }
            if found.is_some() {
                self.buffer.advance(self.delimiter.len());
                self.state = MultipartState::PartHeader;
            }
        }
        if self.state == MultipartState::PartHeader { self.head() } else { Ok(None) }
    }

    /// Whether the closing boundary was read.
    pub fn is_complete(&self) -> bool {
        self.state == MultipartState::Ended
    }

    fn head(&mut self) -> Result<Option<MultipartItem>, MultipartError> {
        if self.buffer.starts_with(b"--") {
            self.state = MultipartState::Ended;
            return Ok(None);
        }
        match memmem::find(self.buffer.get(..MAX_HEADER_BYTES).unwrap_or(&self.buffer), b"\r\n\r\n") {
            None if self.buffer.len() < MAX_HEADER_BYTES => Ok(None),
            None => Err(MultipartError("a part's headers exceed 8 KiB; end them with an empty line")),
            Some(end) => {
                self.state = MultipartState::Content;
                PartHeader::read(&String::from_utf8_lossy(&self.buffer.split_to(end + 4)))
                    .map(|head| Some(MultipartItem::PartHeader(head)))
            }
        }
    }
}

impl PartHeader {
    /// Writes the boundary and headers that precede the part's content. `first` marks the form's first part.
    pub fn write(&self, boundary: &str, first: bool) -> Bytes {
        let filename =
            self.filename.as_ref().map(|name| format!("; filename=\"{name}\"")).unwrap_or_default();
        let kind =
            self.media_type.as_ref().map(|kind| format!("\r\nContent-Type: {kind}")).unwrap_or_default();
        let before = if first { "" } else { "\r\n" };
        let name = &self.name;
        format!(
            "{before}--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"{filename}{kind}\r\n\r\n"
        )
        .into()
    }

    fn read(text: &str) -> Result<Self, MultipartError> {
        if !text.trim_start_matches([' ', '\t']).starts_with("\r\n") {
            return Err(MultipartError("a part holds the boundary; choose another"));
        }
        let header = |wanted| {
            let mut headers = text.lines().filter_map(|line| line.split_once(':'));
            headers
                .find(|(name, _value)| name.eq_ignore_ascii_case(wanted))
                .map(|(_name, value)| value.trim())
        };
        if header("content-transfer-encoding")
            .is_some_and(|coding| !["binary", "8bit", "7bit"].contains(&coding))
        {
            return Err(MultipartError("a part has a Content-Transfer-Encoding; send its bytes as they are"));
        }
        let disposition = |name| parameter(header("content-disposition")?, "form-data", name);
        let is_plain = |name: &String| {
            !name.is_empty()
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte))
        };
        let name = disposition("name").filter(is_plain).ok_or(MultipartError(
            "a part has no plain name; give it `Content-Disposition: form-data; name=\"…\"`",
        ))?;
        let filename = disposition("filename")
            .map(|name| name.replace(|one: char| one.is_control() || "\"\\;".contains(one), "_"));
        Ok(Self {
            name,
            filename,
            media_type: header("content-type").map(|kind| kind.replace(char::is_control, "")),
        })
    }
}

/// Returns the delimiter that follows the last part.
pub fn closing_boundary(boundary: &str) -> Bytes {
    format!("\r\n--{boundary}--\r\n").into()
}

/// A parameter of a header whose value is `kind` (RFC 9110 §5.6.6).
fn parameter(header: &str, kind: &str, wanted: &str) -> Option<String> {
    let mut quoted = false;
    let mut escaped = false;
    let mut members = header.split(|one| {
        quoted ^= one == '"' && !escaped;
        escaped = quoted && one == '\\' && !escaped;
        one == ';' && !quoted
    });
    members.next().filter(|first| first.trim().eq_ignore_ascii_case(kind))?;
    let (_name, value) = members
        .filter_map(|member| member.split_once('='))
        .find(|(name, _value)| name.trim().eq_ignore_ascii_case(wanted))?;
    Some(value.trim().trim_matches('"').to_owned())
}
