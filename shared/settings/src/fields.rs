//! Reads the fields of a mapping and collects all errors. Unknown fields are errors.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use base::NanoUsd;

use crate::redact::{redact, redact_field};
use crate::{FieldKey, SettingError, SettingValue, SourcePosition, ValueKind, decimal, nearest};

const NO_VALUE: &str = "has no value; give it one, or remove the field";

/// A value with its file and field path.
#[derive(Clone, Debug)]
pub struct SettingNode<'a> {
    /// The file's name.
    pub file: &'a str,
    /// The field path, such as `models[2].name`. Empty for the root.
    pub path: String,
    pub value: &'a SettingValue,
}

impl<'a> SettingNode<'a> {
    /// The value of a mapping's field, unless it is absent or null.
    pub fn field(&self, name: &str) -> Option<Self> {
        let ValueKind::Map(fields) = &self.value.kind else { return None };
        let (_key, value) = fields.iter().find(|(key, value)| key.name == name && !value.is_null())?;
        Some(Self { file: self.file, path: join(&self.path, name), value })
    }

    /// The items of a list.
    pub fn items(&self) -> Option<Vec<Self>> {
        let ValueKind::List(items) = &self.value.kind else { return None };
        let item = |(at, value): (usize, &'a SettingValue)| Self {
            file: self.file,
            path: format!("{}[{at}]", self.path),
            value,
        };
        Some(items.iter().enumerate().map(item).collect())
    }

    /// Creates an error at this value.
    pub fn error(&self, message: impl Into<String>) -> SettingError {
        self.error_at(self.value.at, message)
    }

    fn error_at(&self, at: SourcePosition, message: impl Into<String>) -> SettingError {
        SettingError {
            file: self.file.to_owned(),
            line: at.line,
            column: at.column,
            field: redact(&self.path),
            what: redact(&message.into()),
        }
    }
}

/// Parses a value, or returns an error message.
pub type ValueParser<T> = fn(&SettingValue) -> Result<T, String>;

/// Reads the fields of one mapping and records errors.
#[derive(Debug)]
pub struct FieldReader<'a, 'f> {
    node: SettingNode<'a>,
    fields: Vec<(&'a FieldKey, &'a SettingValue, bool)>,
    known_fields: Vec<&'static str>,
    errors: &'f mut Vec<SettingError>,
}

impl<'a, 'f> FieldReader<'a, 'f> {
    /// Starts reading `node`. Records an error and returns `None` if it is not a mapping.
    pub fn open(node: &SettingNode<'a>, errors: &'f mut Vec<SettingError>) -> Option<Self> {
        let (ValueKind::Map(fields), false) = (&node.value.kind, node.value.is_tagged()) else {
            errors.push(node.error(format!("must be a mapping of fields, found {}", node.value.describe())));
            return None;
        };
        let fields = fields.iter().map(|(key, value)| (key, value, false)).collect();
        Some(Self { node: node.clone(), fields, known_fields: Vec::new(), errors })
    }

    /// Reports every field that was not read as unknown, so a parser must ask for all its fields even after an error.
    pub fn finish(self) {
        for (key, _value, _taken) in self.fields.iter().filter(|(_key, _value, taken)| !taken) {
            let known = self.known_fields.join(", ");
            let message = match nearest(&key.name, &self.known_fields) {
                // Only a list without a value is asked for and not read: an absent list often allows everything.
                Some(near) if near == key.name => NO_VALUE.to_owned(),
                Some(near) => format!("no such field; did you mean {near:?}?"),
                None => format!("no such field; the known fields are {known}"),
            };
            let node =
                SettingNode { path: join(&self.node.path, &redact_field(&key.name)), ..self.node.clone() };
            self.errors.push(node.error_at(key.at, message));
        }
    }

    fn take(&mut self, name: &'static str) -> Option<SettingNode<'a>> {
        self.known_fields.push(name);
        let field = self.fields.iter_mut().find(|(key, _value, _taken)| key.name == name)?;
        field.2 = true;
        let value = field.1;
        let given = !value.is_null();
        given.then(|| SettingNode { file: self.node.file, path: join(&self.node.path, name), value })
    }

    fn read<T>(&mut self, node: &SettingNode<'_>, read: ValueParser<T>) -> Option<T> {
        match read(node.value) {
            Ok(value) => Some(value),
            Err(message) => {
                self.errors.push(node.error(message));
                None
            }
        }
    }

    /// Reads a required field.
    pub fn required<T>(&mut self, name: &'static str, read: ValueParser<T>) -> Option<T> {
        match self.take(name) {
            Some(node) => self.read(&node, read),
            None => {
                self.missing(name, "is required");
                None
            }
        }
    }

    /// Reports a missing field, at the position of its mapping.
    pub fn missing(&mut self, name: &str, message: impl Into<String>) {
        let node = SettingNode { path: join(&self.node.path, name), ..self.node.clone() };
        self.errors.push(node.error(message));
    }

    /// Reports an error at the value of an existing field.
    pub fn invalid(&mut self, name: &str, message: impl Into<String>) {
        let at = self.node.value.position_of(name);
        let node = SettingNode { path: join(&self.node.path, name), ..self.node.clone() };
        self.errors.push(node.error_at(at, message));
    }

    /// Records an error if the field is written without a value. Use it where the default would be unsafe.
    pub fn reject_empty(&mut self, name: &str) {
        if self.fields.iter().any(|(key, value, _taken)| key.name == name && value.is_null()) {
            self.invalid(name, NO_VALUE);
        }
    }

    /// As [`Self::reject_empty`] for several fields, but accepts an explicit `null`. Returns whether none is blank.
    pub fn reject_blank(&mut self, names: &[&str]) -> bool {
        let blank = self.fields.iter().map(|(key, _value, _taken)| *key).filter(|key| key.is_blank);
        let blank: Vec<_> = blank.filter(|key| names.contains(&key.name.as_str())).collect();
        for key in &blank {
            let node = SettingNode { path: join(&self.node.path, &key.name), ..self.node.clone() };
            self.errors.push(node.error_at(key.at, NO_VALUE));
        }
        blank.is_empty()
    }

    /// Accepts the fields among `names` that were not asked for, and returns those that have a value. Use it for fields
    /// that exist, but whose meaning depends on another field.
    pub fn skip(&mut self, names: &[&'static str]) -> Vec<&'static str> {
        let unasked: Vec<_> =
            names.iter().copied().filter(|name| !self.known_fields.contains(name)).collect();
        unasked.into_iter().filter(|name| self.take(name).is_some()).collect()
    }

    /// Reads an optional field. The outer `None` means an error.
    pub fn optional<T>(&mut self, name: &'static str, read: ValueParser<T>) -> Option<Option<T>> {
        match self.take(name) {
            Some(node) => self.read(&node, read).map(Some),
            None => Some(None),
        }
    }

    /// Reads an optional field that has a default.
    pub fn or<T>(&mut self, name: &'static str, read: ValueParser<T>, default: T) -> Option<T> {
        self.optional(name, read).map(|given| given.unwrap_or(default))
    }

    /// Reads a list of scalars. The inner `None` means absent, the outer an error.
    pub fn list<T>(&mut self, name: &'static str, read: ValueParser<T>) -> Option<Option<Vec<T>>> {
        if !self.has(name) {
            self.known_fields.push(name);
            return Some(None);
        }
        let before = self.errors.len();
        let items = self.items(name);
        let read: Vec<T> = items.iter().filter_map(|item| self.read(item, read)).collect();
        (self.errors.len() == before).then_some(Some(read))
    }

    /// Reads a mapping with user-defined keys. Returns an empty map if it is absent, and `None` on error.
    pub fn entries<T>(
        &mut self,
        name: &'static str,
        read_name: ValueParser<String>,
        read: ValueParser<T>,
    ) -> Option<BTreeMap<String, T>> {
        self.entries_with(name, read_name, |fields, node| fields.read(node, read))
    }

    /// As [`Self::entries`], for values that are mappings.
    pub fn named_mappings<K: Ord, T>(
        &mut self,
        name: &'static str,
        read_name: ValueParser<K>,
        read: impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
    ) -> Option<BTreeMap<K, T>> {
        self.entries_with(name, read_name, |fields, node| fields.mapping_of(node, &read))
    }

    fn entries_with<K: Ord, T>(
        &mut self,
        name: &'static str,
        read_name: ValueParser<K>,
        read: impl Fn(&mut Self, &SettingNode<'_>) -> Option<T>,
    ) -> Option<BTreeMap<K, T>> {
        let Some(node) = self.take(name) else { return Some(BTreeMap::new()) };
        let fields = FieldReader::open(&node, self.errors)?.fields;
        let mut entry = |key: &FieldKey, value| {
            let of = SettingNode { file: node.file, path: join(&node.path, &key.name), value };
            let name = SettingValue { at: key.at, kind: ValueKind::Text(key.name.clone()) };
            self.read(&SettingNode { value: &name, ..of.clone() }, read_name).zip(read(self, &of))
        };
        let mut entries = BTreeMap::new();
        let mut is_valid = true;
        for (key, value, _taken) in fields {
            let read = entry(key, value);
            is_valid &= read.is_some();
            entries.extend(read);
        }
        is_valid.then_some(entries)
    }

    /// Whether the mapping has a value for `name`.
    pub fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|(key, value, _taken)| key.name == name && !value.is_null())
    }

    /// Returns a field without marking it as read.
    pub fn peek(&self, name: &str) -> Option<SettingNode<'a>> {
        self.node.field(name)
    }

    /// Returns the items of a list, or none if it is absent. Records an error if the field is not a list.
    pub fn items(&mut self, name: &'static str) -> Vec<SettingNode<'a>> {
        let Some(node) = self.take(name) else { return Vec::new() };
        let Some(items) = node.items() else {
            self.errors.push(node.error(format!("must be a list, found {}", node.value.describe())));
            return Vec::new();
        };
        items
    }

    /// Reads a list of mappings. Returns `None` if any has an error.
    pub fn mappings<T>(
        &mut self,
        name: &'static str,
        read: impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let before = self.errors.len();
        let items = self.items(name);
        let read: Vec<T> = items.iter().filter_map(|item| self.mapping_of(item, &read)).collect();
        (self.errors.len() == before).then_some(read)
    }

    /// Reads one mapping or a list of mappings. Returns an empty list if the field is absent, and `None` on error.
    pub fn one_or_more<T>(
        &mut self,
        name: &'static str,
        read: impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let Some(node) = self.take(name) else { return Some(Vec::new()) };
        let items = node.items().unwrap_or_else(|| vec![node]);
        let count = items.len();
        let read: Vec<T> = items.iter().filter_map(|item| self.mapping_of(item, &read)).collect();
        (read.len() == count).then_some(read)
    }

    /// Reads a nested mapping. The inner `None` means absent, the outer an error.
    pub fn mapping<T>(
        &mut self,
        name: &'static str,
        read: impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
    ) -> Option<Option<T>> {
        match self.take(name) {
            None => Some(None),
            Some(node) => self.mapping_of(&node, &read).map(Some),
        }
    }

    /// Reads `node` as a nested mapping.
    pub fn mapping_of<T>(
        &mut self,
        node: &SettingNode<'_>,
        read: &impl Fn(&mut FieldReader<'_, '_>) -> Option<T>,
    ) -> Option<T> {
        let before = self.errors.len();
        let mut fields = FieldReader::open(node, self.errors)?;
        let value = read(&mut fields);
        fields.finish();
        value.filter(|_value| self.errors.len() == before)
    }

    /// Records an error of a nested node.
    pub fn push_error(&mut self, fault: SettingError) {
        self.errors.push(fault);
    }
}

fn join(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

/// Parses a string. Bare numbers are accepted, because names may look like numbers.
///
/// # Errors
/// A message with the problem and a hint.
pub fn text(value: &SettingValue) -> Result<String, String> {
    match &value.kind {
        ValueKind::Text(text) => Ok(text.clone()),
        ValueKind::Number(digits) => Ok(digits.clone()),
        ValueKind::Bool(_) => Err("must be a string, found a boolean; put it in quotes".to_owned()),
        ValueKind::Null | ValueKind::List(_) | ValueKind::Map(_) => {
            Err(format!("must be a string, found {}", value.describe()))
        }
    }
}

/// Parses a file or directory path. Bare numbers are rejected.
///
/// # Errors
/// A message with the problem and a hint.
pub fn path(value: &SettingValue) -> Result<PathBuf, String> {
    match &value.kind {
        ValueKind::Text(text) if text.is_empty() => {
            Err("may not be empty; name a file or a directory".to_owned())
        }
        ValueKind::Text(text) => Ok(text.into()),
        ValueKind::Number(_)
        | ValueKind::Bool(_)
        | ValueKind::Null
        | ValueKind::List(_)
        | ValueKind::Map(_) => {
            Err(format!("must be a string, found {}; put a path in quotes", value.describe()))
        }
    }
}

/// Parses a name or another validated identifier.
///
/// # Errors
/// A message with the problem and a hint.
pub fn word<T: FromStr<Err = base::IdError>>(value: &SettingValue) -> Result<T, String> {
    let text = text(value)?;
    text.parse().map_err(|error| format!("{text:?} {error}"))
}

/// Parses an IP address and port.
///
/// # Errors
/// A message with the problem and a hint.
pub fn address(value: &SettingValue) -> Result<SocketAddr, String> {
    let text = text(value)?;
    text.parse().map_err(|_bad| {
        format!("{text:?} is not an address and a port, such as 127.0.0.1:7000 or [::1]:7000")
    })
}

/// Parses a boolean.
///
/// # Errors
/// A message with the problem and a hint.
pub fn flag(value: &SettingValue) -> Result<bool, String> {
    match value.kind {
        ValueKind::Bool(flag) => Ok(flag),
        ValueKind::Null
        | ValueKind::Number(_)
        | ValueKind::Text(_)
        | ValueKind::List(_)
        | ValueKind::Map(_) => Err(format!("must be true or false, found {}", value.describe())),
    }
}

/// Parses a non-negative integer that fits `T`.
///
/// # Errors
/// A message with the problem and a hint.
pub fn whole<T: FromStr>(value: &SettingValue) -> Result<T, String> {
    let (ValueKind::Number(digits) | ValueKind::Text(digits)) = &value.kind else {
        return Err(format!("must be a whole number, found {}", value.describe()));
    };
    let Some(plain) = decimal::normalize(digits).filter(|plain| !plain.contains(['-', '.'])) else {
        return Err(format!("must be a whole number of digits, not {digits:?}"));
    };
    plain.parse().map_err(|_too_large| format!("{digits} is too large"))
}

/// Parses an exact amount of dollars.
///
/// # Errors
/// A message with the problem and a hint.
pub fn dollars(value: &SettingValue) -> Result<NanoUsd, String> {
    match &value.kind {
        ValueKind::Number(digits) | ValueKind::Text(digits) => decimal::dollars(&normalized(digits)),
        ValueKind::Null | ValueKind::Bool(_) | ValueKind::List(_) | ValueKind::Map(_) => {
            Err(format!("must be an amount of dollars, found {}", value.describe()))
        }
    }
}

/// Returns a number's digits as [`decimal::normalize`] writes them, to be parsed once its unit is known.
///
/// # Errors
/// A message with the problem and a hint.
pub fn number(value: &SettingValue) -> Result<String, String> {
    match &value.kind {
        ValueKind::Number(digits) | ValueKind::Text(digits) => Ok(normalized(digits)),
        ValueKind::Null | ValueKind::Bool(_) | ValueKind::List(_) | ValueKind::Map(_) => {
            Err(format!("must be a number, found {}", value.describe()))
        }
    }
}

/// Text that is no number stays as it is, for the caller's error message.
fn normalized(written: &str) -> String {
    decimal::normalize(written).unwrap_or_else(|| written.to_owned())
}

/// Parses an integer of at least 1.
///
/// # Errors
/// A message that describes the problem.
pub fn positive<T: FromStr + Default + PartialOrd>(value: &SettingValue) -> Result<T, String> {
    Some(whole(value)?).filter(|number| *number > T::default()).ok_or_else(|| "must be at least 1".to_owned())
}
