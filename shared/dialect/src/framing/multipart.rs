//! `multipart/form-data` (RFC 7578): bytes in as the network cut them, heads and contents of parts out. Between reads it holds
//! one head at most.

use bytes::{Buf as _, Bytes, BytesMut};
use memchr::memmem;

/// Longest head of a part, in bytes.
const MAX_HEAD: usize = 8 * 1024;

/// A body that is no form; the words say how to mend it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadForm(pub &'static str);

/// What a part says of itself. No field holds a character that could end it early where it is written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// Of its field.
    pub name: String,
    /// Where it is a file.
    pub filename: Option<String>,
    /// Its `Content-Type`.
    pub media_type: Option<String>,
}

/// What comes next in a form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A part begins.
    Head(Head),
    /// It goes on.
    Data(Bytes),
}

/// Reads one form.
#[derive(Debug)]
pub struct Parser {
    delimiter: Vec<u8>,
    read: BytesMut,
    place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Preamble,
    Head,
    Content,
    Ended,
}

impl Parser {
    /// Of a body with this `Content-Type`; `None` when that names no form with a boundary.
    #[must_use]
    pub fn new(content_type: &str) -> Option<Self> {
        let boundary = parameter(content_type, "multipart/form-data", "boundary")
            .filter(|text| (1..=200).contains(&text.len()))?;
        // The first boundary needs no line end before it.
        Some(Self {
            delimiter: format!("\r\n--{boundary}").into(),
            read: "\r\n".into(),
            place: Place::Preamble,
        })
    }

    /// Takes what was read; call it when [`Self::pop`] has nothing.
    pub fn push(&mut self, read: &[u8]) {
        if !self.is_whole() {
            self.read.extend_from_slice(read);
        }
    }

    /// The next item, if enough was read.
    ///
    /// # Errors
    /// [`BadForm`]; nothing more is to be read then.
    pub fn pop(&mut self) -> Result<Option<Item>, BadForm> {
        if matches!(self.place, Place::Preamble | Place::Content) {
            let found = memmem::find(&self.read, &self.delimiter);
            let data = self
                .read
                .split_to(found.unwrap_or_else(|| self.read.len().saturating_sub(self.delimiter.len())));
            if self.place == Place::Content && !data.is_empty() {
                return Ok(Some(Item::Data(data.freeze())));
            }
            if found.is_some() {
                self.read.advance(self.delimiter.len());
                self.place = Place::Head;
            }
        }
        if self.place == Place::Head { self.head() } else { Ok(None) }
    }

    /// Whether the closing boundary came.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.place == Place::Ended
    }

    fn head(&mut self) -> Result<Option<Item>, BadForm> {
        if self.read.starts_with(b"--") {
            self.place = Place::Ended;
            return Ok(None);
        }
        match memmem::find(self.read.get(..MAX_HEAD).unwrap_or(&self.read), b"\r\n\r\n") {
            None if self.read.len() < MAX_HEAD => Ok(None),
            None => Err(BadForm("a part's headers exceed 8 KiB; end them with an empty line")),
            Some(end) => {
                self.place = Place::Content;
                Head::read(&String::from_utf8_lossy(&self.read.split_to(end + 4)))
                    .map(|head| Some(Item::Head(head)))
            }
        }
    }
}

impl Head {
    /// What stands before the part's content; `first` in its form or not.
    #[must_use]
    pub fn write(&self, boundary: &str, first: bool) -> Bytes {
        let filename =
            self.filename.as_ref().map(|name| format!("; filename=\"{name}\"")).unwrap_or_default();
        let kind =
            self.media_type.as_ref().map(|kind| format!("\r\nContent-Type: {kind}")).unwrap_or_default();
        let (before, name) = (if first { "" } else { "\r\n" }, &self.name);
        format!(
            "{before}--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"{filename}{kind}\r\n\r\n"
        )
        .into()
    }

    fn read(text: &str) -> Result<Self, BadForm> {
        if !text.trim_start_matches([' ', '\t']).starts_with("\r\n") {
            return Err(BadForm("a part holds the boundary; choose another"));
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
            return Err(BadForm("a part has a Content-Transfer-Encoding; send its bytes as they are"));
        }
        let told = |name| parameter(header("content-disposition")?, "form-data", name);
        let is_plain = |name: &String| {
            !name.is_empty()
                && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte))
        };
        let name = told("name").filter(is_plain).ok_or(BadForm(
            "a part has no plain name; give it `Content-Disposition: form-data; name=\"…\"`",
        ))?;
        let filename = told("filename")
            .map(|name| name.replace(|one: char| one.is_control() || "\"\\;".contains(one), "_"));
        Ok(Self {
            name,
            filename,
            media_type: header("content-type").map(|kind| kind.replace(char::is_control, "")),
        })
    }
}

/// What stands after the last part.
#[must_use]
pub fn closing(boundary: &str) -> Bytes {
    format!("\r\n--{boundary}--\r\n").into()
}

/// A parameter of a header whose value is `kind` (RFC 9110 §5.6.6).
fn parameter(header: &str, kind: &str, wanted: &str) -> Option<String> {
    let (mut quoted, mut escaped) = (false, false);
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
