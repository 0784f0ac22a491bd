//! JSON that is parsed one level at a time. A value stays a slice of its text until something inside it is needed, and
//! is written back byte for byte.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use json::Cursor;
use json::string::decode;

use super::transport::Body;

/// Maximum number of members of a parsed object. Tool arguments, schemas and structured results are not parsed.
const MAX_MEMBERS: usize = 128;

/// Maximum number of elements of a parsed array: the entries of a page, or the content blocks of a result.
pub(super) const MAX_ELEMENTS: usize = 10_000;

/// A value of this size or more is shared with the source instead of copied.
const MIN_SHARED_BYTES: usize = 4096;

/// The initial capacity of the output, apart from what is copied from the source.
const OUTPUT_BYTES: usize = 512;

/// A JSON value.
#[derive(Clone)]
pub(super) enum Json<'a> {
    /// Valid JSON text without surrounding whitespace.
    Raw(&'a str),
    Text(Cow<'a, str>),
    Integer(i64),
    Object(Object<'a>),
    Array(Vec<Self>),
}

/// The members of an object, in order and with unique keys.
#[derive(Clone, Default)]
pub(super) struct Object<'a>(Vec<(Cow<'a, str>, Json<'a>)>);

impl<'a> Json<'a> {
    pub(super) fn as_str(&self) -> Option<Cow<'a, str>> {
        match self {
            Self::Raw(raw) => decode(raw),
            Self::Text(text) => Some(text.clone()),
            Self::Integer(_) | Self::Object(_) | Self::Array(_) => None,
        }
    }

    pub(super) fn as_integer(&self) -> Option<i64> {
        self.as_raw()?.parse().ok()
    }

    /// The text of a value that has been neither parsed nor replaced.
    pub(super) const fn as_raw(&self) -> Option<&'a str> {
        if let Self::Raw(raw) = self { Some(raw) } else { None }
    }

    pub(super) fn is_object(&self) -> bool {
        matches!(self, Self::Object(_)) || self.as_raw().is_some_and(|raw| raw.starts_with('{'))
    }

    /// Parses the value in place. `None` unless it is an object within the limit, with unique keys.
    pub(super) fn object_mut(&mut self) -> Option<&mut Object<'a>> {
        if let Self::Raw(raw) = self {
            *self = Self::Object(Object::parse(raw)?);
        }
        if let Self::Object(object) = self { Some(object) } else { None }
    }

    /// Parses the value in place. `None` unless it is an array within the limit.
    pub(super) fn array_mut(&mut self) -> Option<&mut Vec<Self>> {
        if let Self::Raw(raw) = self {
            *self = Self::Array(read_array(raw)?);
        }
        if let Self::Array(elements) = self { Some(elements) } else { None }
    }

    /// The value as JSON text.
    pub(super) fn to_text(&self) -> String {
        let source = Bytes::new();
        let mut writer = Writer::new(&source);
        writer.value(self);
        String::from_utf8(writer.copied).unwrap_or_default()
    }
}

impl<'a> Object<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        Self::parse_nested(text, &[])
    }

    /// Parses an object, and in the same pass its members `nested`, which must be objects. A null one is left out.
    pub(super) fn parse_nested(text: &'a str, nested: &'static [&'static str]) -> Option<Self> {
        let mut cursor = Cursor::new(text.as_bytes());
        read_object(text, &mut cursor, nested).filter(|_object| cursor.peek().is_none())
    }

    pub(super) fn get(&self, name: &str) -> Option<&Json<'a>> {
        self.0.iter().find(|(key, _value)| key == name).map(|(_key, value)| value)
    }

    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut Json<'a>> {
        self.0.iter_mut().find(|(key, _value)| key == name).map(|(_key, value)| value)
    }

    /// Whether the member is present and not null.
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.as_raw() != Some("null"))
    }

    pub(super) fn is_true(&self, name: &str) -> bool {
        self.get(name).and_then(Json::as_raw) == Some("true")
    }

    pub(super) fn text(&self, name: &str) -> Option<Cow<'a, str>> {
        self.get(name)?.as_str()
    }

    pub(super) fn object_mut(&mut self, name: &str) -> Option<&mut Self> {
        self.get_mut(name)?.object_mut()
    }

    /// Removes a member and returns it if it is an object.
    pub(super) fn take_object(&mut self, name: &str) -> Option<Self> {
        self.remove(name)?.object_mut().map(std::mem::take)
    }

    /// Replaces a member in place, or adds it last.
    pub(super) fn set(&mut self, name: &'a str, value: impl Into<Json<'a>>) {
        match self.get_mut(name) {
            Some(old) => *old = value.into(),
            None => self.0.push((name.into(), value.into())),
        }
    }

    pub(super) fn with(mut self, name: &'a str, value: impl Into<Json<'a>>) -> Self {
        self.set(name, value);
        self
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Json<'a>> {
        let position = self.0.iter().position(|(key, _value)| key == name)?;
        Some(self.0.remove(position).1)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a key is one of `names` in another letter case. Servers written in Go would read that member: they
    /// ignore case, and accept two non-ASCII letters for `s` and `k`.
    pub(super) fn has_case_variant(&self, names: &[&str]) -> bool {
        self.0.iter().any(|(key, _value)| {
            let folded = (!key.is_ascii()).then(|| key.replace('\u{17f}', "s").replace('\u{212a}', "k"));
            names
                .iter()
                .any(|name| name.eq_ignore_ascii_case(folded.as_deref().unwrap_or(key)) && name != key)
        })
    }

    /// Writes the object. Large values that are slices of `source` are not copied.
    pub(super) fn write(&self, source: &Bytes) -> Body {
        self.write_between("", "", source)
    }

    /// Writes the object as a server-sent event. Its raw values must have no line breaks.
    pub(super) fn write_event(&self, source: &Bytes) -> Body {
        self.write_between("event: message\ndata: ", "\n\n", source)
    }

    fn write_between(&self, before: &str, after: &str, source: &Bytes) -> Body {
        let mut writer = Writer::new(source);
        writer.copied.extend_from_slice(before.as_bytes());
        writer.object(self);
        writer.copied.extend_from_slice(after.as_bytes());
        Body { leading: writer.parts, last: writer.copied.into() }
    }
}

impl<'a> From<&'a str> for Json<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Json<'_> {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl<'a> From<Object<'a>> for Json<'a> {
    fn from(object: Object<'a>) -> Self {
        Self::Object(object)
    }
}

/// Shows no values, which may be a user's content.
impl fmt::Debug for Object<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Object({} members)", self.0.len())
    }
}

/// Reads the object at `cursor`, as [`Object::parse_nested`] describes.
fn read_object<'a>(text: &'a str, cursor: &mut Cursor<'_>, nested: &[&str]) -> Option<Object<'a>> {
    let mut object = Object::default();
    cursor.members(|cursor, key| {
        let key = decode(text.get(key)?)?;
        if object.0.len() == MAX_MEMBERS || object.get(&key).is_some() {
            return None;
        }
        let value = if nested.contains(&&*key) && cursor.peek()? != b'n' {
            read_object(text, cursor, &[])?.into()
        } else {
            Json::Raw(text.get(cursor.skip_value()?)?)
        };
        object.0.push((key, value));
        Some(())
    })?;
    object.0.retain(|(key, value)| value.is_object() || !nested.contains(&&**key));
    Some(object)
}

fn read_array(text: &str) -> Option<Vec<Json<'_>>> {
    let mut elements = Vec::new();
    Cursor::new(text.as_bytes()).elements(|cursor| {
        let element = text.get(cursor.skip_value()?)?;
        (elements.len() < MAX_ELEMENTS).then(|| elements.push(Json::Raw(element)))
    })?;
    Some(elements)
}

struct Writer<'s> {
    source: &'s Bytes,
    parts: Vec<Bytes>,
    /// The output after the last of `parts`.
    copied: Vec<u8>,
}

impl<'s> Writer<'s> {
    fn new(source: &'s Bytes) -> Self {
        Self {
            source,
            parts: Vec::new(),
            copied: Vec::with_capacity(OUTPUT_BYTES + source.len().min(MIN_SHARED_BYTES)),
        }
    }

    fn value(&mut self, value: &Json<'_>) {
        match value {
            Json::Raw(raw) => self.raw(raw.as_bytes()),
            Json::Text(text) => self.scalar(text),
            Json::Integer(number) => self.scalar(number),
            Json::Object(object) => self.object(object),
            Json::Array(elements) => {
                self.copied.push(b'[');
                for (index, element) in elements.iter().enumerate() {
                    self.copied.extend((index > 0).then_some(b','));
                    self.value(element);
                }
                self.copied.push(b']');
            }
        }
    }

    fn object(&mut self, object: &Object<'_>) {
        self.copied.push(b'{');
        for (index, (key, value)) in object.0.iter().enumerate() {
            self.copied.extend((index > 0).then_some(b','));
            self.scalar(key);
            self.copied.push(b':');
            self.value(value);
        }
        self.copied.push(b'}');
    }

    fn scalar(&mut self, value: &impl serde::Serialize) {
        // Writing a string or a number to a vector cannot fail.
        serde_json::to_writer(&mut self.copied, value).unwrap_or_default();
    }

    fn raw(&mut self, raw: &[u8]) {
        let whole = self.source.as_ptr_range();
        let part = raw.as_ptr_range();
        if raw.len() >= MIN_SHARED_BYTES && whole.start <= part.start && part.end <= whole.end {
            self.parts.push(std::mem::take(&mut self.copied).into());
            self.parts.push(self.source.slice_ref(raw));
        } else {
            self.copied.extend_from_slice(raw);
        }
    }
}
