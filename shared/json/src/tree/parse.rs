//! Parses the tree. Strings without escapes are borrowed from the text.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Number;

use super::{Json, Member, Object, compact};
use crate::string::{after_string, long_plain_len, plain_len};

/// Number of members up to which comparing every pair of names is faster than an index.
const MAX_UNINDEXED_MEMBERS: usize = 16;

/// Capacity that a list of three or more items starts with. Most fit, and growing costs more than the unused room.
const USUAL_ITEMS: usize = 5;

/// Deepest nesting of arrays and objects, as in `serde_json`. It bounds the recursion.
const MAX_NESTING: u8 = 127;

/// A text is not valid JSON, or nests too deeply. `serde_json` rejects the same texts and says why.
#[derive(Clone, Copy, Debug)]
pub struct NotJsonError;

/// Parses a JSON text.
pub fn parse(bytes: &[u8]) -> Result<Json<'_>, NotJsonError> {
    crate::utf8(bytes).and_then(|text| Parser::new(text).whole(|parser| parser.value(""))).ok_or(NotJsonError)
}

/// Parses a JSON text in order to write it again; `None` unless it is an object.
pub fn parse_object(text: &str) -> Option<Json<'_>> {
    Parser::new(text).whole(|parser| parser.expect(b'{').and_then(|()| parser.copied_object()))
}

/// Parses a JSON text that must be an object. Also returns whether no object in it repeats a name. An object in a
/// member that has one of the `copied` names may stay text.
pub fn parse_members<'a>(text: &'a str, copied: &'static [&'static str]) -> Option<(Members<'a>, bool)> {
    Parser { copied, ..Parser::new(text) }.whole(|parser| {
        parser.expect(b'{')?;
        let members = parser.members()?;
        let has_unique_names = parser.has_unique_names && !members.has_repeated();
        Some((members, has_unique_names))
    })
}

/// Parses a text that the tree wrote. Its numbers come back exactly, whereas `serde_json` may round them again.
pub fn parse_written(text: &str) -> Json<'_> {
    let read_number = |token: &str| match token.contains(['.', 'e']) {
        true => Number::from_f64(token.parse().ok()?),
        false => token.parse().ok(),
    };
    Parser { read_number, ..Parser::new(text) }.whole(|parser| parser.value("")).unwrap_or_default()
}

/// The members of an object as written, including repeated names.
#[derive(Debug)]
pub struct Members<'a>(pub Vec<Member<'a>>);

impl<'a> Members<'a> {
    /// Returns the first name that an earlier member has too.
    pub fn first_repeated(&self) -> Option<&str> {
        let mut names = self.0.iter().map(|(name, _value)| &**name).enumerate();
        let found = if self.0.len() <= MAX_UNINDEXED_MEMBERS {
            names.find(|(at, name)| self.0.iter().take(*at).any(|(earlier, _value)| earlier == name))
        } else {
            let mut seen = BTreeSet::new();
            names.find(|(_at, name)| !seen.insert(*name))
        };
        found.map(|(_at, name)| name)
    }

    #[inline(always)]
    fn has_repeated(&self) -> bool {
        match self.0.as_slice() {
            [] | [_] => false,
            [(first, _), (second, _)] => first == second,
            _several => self.first_repeated().is_some(),
        }
    }

    /// Returns the object, in which a repeated name has its first position and its last value.
    #[cold]
    pub fn merge_repeated(self) -> Object<'a> {
        let mut unique = Vec::new();
        let mut positions = BTreeMap::new();
        for member in self.0 {
            let at = *positions.entry(member.0.clone()).or_insert(unique.len());
            match unique.get_mut(at) {
                Some(earlier) => *earlier = member,
                None => unique.push(member),
            }
        }
        Object(unique)
    }
}

/// A recursive descent parser. Each method returns `None` if the text is invalid.
///
/// The steps of one item are inlined into [`Self::list`], because returning a value through memory costs as much as
/// parsing it.
struct Parser<'a> {
    text: &'a str,
    /// The offset of the next byte to read.
    at: usize,
    /// Number of arrays and objects that are open.
    depth: u8,
    /// Whether no object that `object` read has repeated a name.
    has_unique_names: bool,
    /// Names of the members whose objects are only written again.
    copied: &'static [&'static str],
    read_number: fn(&str) -> Option<Number>,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Self {
        Self {
            text,
            at: 0,
            depth: 0,
            has_unique_names: true,
            copied: &[],
            read_number: |token| token.parse().ok(),
        }
    }

    /// Runs `read`, after which only whitespace may follow.
    fn whole<T>(mut self, read: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        read(&mut self).filter(|_read| self.next_token().is_none())
    }

    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    #[inline(always)]
    fn next_byte(&mut self) -> Option<u8> {
        let byte = *self.text.as_bytes().get(self.at)?;
        self.at += 1;
        Some(byte)
    }

    /// Takes the next byte that is not whitespace.
    #[inline(always)]
    fn next_token(&mut self) -> Option<u8> {
        loop {
            let byte = self.next_byte()?;
            if byte > b' ' || !matches!(byte, b' ' | b'\n' | b'\r' | b'\t') {
                return Some(byte);
            }
        }
    }

    #[inline(always)]
    fn expect(&mut self, token: u8) -> Option<()> {
        (self.next_token()? == token).then_some(())
    }

    /// Takes exactly these bytes.
    fn literal(&mut self, bytes: &[u8]) -> Option<()> {
        self.rest().starts_with(bytes).then(|| self.at += bytes.len())
    }

    /// Reads the value of the member `name`, which is empty outside an object.
    #[inline(always)]
    fn value(&mut self, name: &str) -> Option<Json<'a>> {
        match self.next_token()? {
            b'"' => self.string().map(Json::String),
            b'{' if !name.is_empty() && self.copied.contains(&name) => self.copied_object(),
            b'{' => self.object().map(Json::Object),
            b'[' => self.list().map(Json::Array),
            first => self.scalar(first),
        }
    }

    /// Reads a keyword or a number, after its first byte.
    fn scalar(&mut self, first: u8) -> Option<Json<'a>> {
        match first {
            b'n' => self.literal(b"ull").map(|()| Json::Null),
            b't' => self.literal(b"rue").map(|()| true.into()),
            b'f' => self.literal(b"alse").map(|()| false.into()),
            b'-' | b'0'..=b'9' => {
                let start = self.at - 1;
                let is_numeric = |byte: &&u8| matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E');
                self.at += self.rest().iter().take_while(is_numeric).count();
                (self.read_number)(self.text.get(start..self.at)?).map(Json::Number)
            }
            _other => None,
        }
    }

    /// Reads an object, after its opening brace.
    #[inline]
    fn object(&mut self) -> Option<Object<'a>> {
        let members = self.members()?;
        if members.has_repeated() {
            self.has_unique_names = false;
            return Some(members.merge_repeated());
        }
        Some(Object(members.0))
    }

    /// Like [`Self::object`], but keeps the text if the tree would write the same.
    fn copied_object(&mut self) -> Option<Json<'a>> {
        if let Some(after) = compact::after_object(self.rest(), MAX_NESTING - self.depth) {
            let start = self.at - 1;
            self.at = self.text.len() - after.len();
            return self.text.get(start..self.at).map(Json::Written);
        }
        // Another attempt at each level would scan the same bytes many times.
        let copied = std::mem::take(&mut self.copied);
        let object = self.object();
        self.copied = copied;
        object.map(Json::Object)
    }

    /// Like [`Self::object`], but keeps repeated names.
    fn members(&mut self) -> Option<Members<'a>> {
        self.list().map(Members)
    }

    /// Reads the items of an array or object, after its opening bracket.
    #[inline(never)]
    fn list<T: ListItem<'a>>(&mut self) -> Option<Vec<T>> {
        if self.depth == MAX_NESTING {
            return None;
        }
        if self.next_token()? == T::CLOSE {
            return Some(Vec::new());
        }
        (self.at, self.depth) = (self.at - 1, self.depth + 1);
        let (items, end) = self.items()?;
        self.depth -= 1;
        (end == T::CLOSE).then_some(items)
    }

    /// Reads one or more items with commas between them, and the token after the last.
    #[inline(always)]
    fn items<T: ListItem<'a>>(&mut self) -> Option<(Vec<T>, u8)> {
        // Most lists have one or two items, and small blocks are the fastest to allocate.
        let first = T::read(self)?;
        let next = self.next_token()?;
        if next != b',' {
            return Some((vec![first], next));
        }
        let second = T::read(self)?;
        let mut next = self.next_token()?;
        if next != b',' {
            return Some((vec![first, second], next));
        }
        let mut items = Vec::with_capacity(USUAL_ITEMS);
        items.extend([first, second]);
        while next == b',' {
            items.push(T::read(self)?);
            next = self.next_token()?;
        }
        Some((items, next))
    }

    /// Reads a string, after its opening quote.
    #[inline(always)]
    fn string(&mut self) -> Option<Cow<'a, str>> {
        let start = self.take(plain_len(self.rest()))?;
        match self.next_byte()? {
            b'"' => Some(start.into()),
            b'\\' => self.escaped_string(start).map(Cow::Owned),
            _control => None,
        }
    }

    /// Takes a number of bytes as text.
    #[inline(always)]
    fn take(&mut self, len: usize) -> Option<&'a str> {
        let (_before, rest) = self.text.split_at_checked(self.at)?;
        self.at += len;
        Some(rest.split_at_checked(len)?.0)
    }

    /// Reads the rest of a string, after its first backslash.
    #[inline(never)]
    fn escaped_string(&mut self, start: &str) -> Option<String> {
        // No escape is shorter than its character.
        let escaped = self.rest();
        let mut text =
            String::with_capacity(start.len() + escaped.len() - after_string(escaped.get(1..)?).len());
        text.push_str(start);
        loop {
            text.push(self.escape()?);
            text.push_str(self.take(long_plain_len(self.rest()))?);
            match self.next_byte()? {
                b'"' => return Some(text),
                b'\\' => {}
                _control => return None,
            }
        }
    }

    /// Reads an escape, after its backslash.
    #[inline]
    fn escape(&mut self) -> Option<char> {
        Some(match self.next_byte()? {
            same @ (b'"' | b'\\' | b'/') => same.into(),
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'u' => self.unicode_escape()?,
            _other => return None,
        })
    }

    /// Reads the digits of a `\u` escape, and the second half of a surrogate pair.
    fn unicode_escape(&mut self) -> Option<char> {
        let first = self.code_unit()?;
        char::from_u32(first.into()).or_else(|| {
            self.literal(b"\\u")?;
            char::decode_utf16([first, self.code_unit()?]).next()?.ok()
        })
    }

    fn code_unit(&mut self) -> Option<u16> {
        let unit =
            (0..4).try_fold(0, |unit, _nth| Some(unit * 16 + char::from(self.next_byte()?).to_digit(16)?));
        unit?.try_into().ok()
    }
}

/// An element of an array, or a member of an object.
trait ListItem<'a>: Sized {
    /// The bracket that ends the list.
    const CLOSE: u8;

    fn read(parser: &mut Parser<'a>) -> Option<Self>;
}

impl<'a> ListItem<'a> for Json<'a> {
    const CLOSE: u8 = b']';

    #[inline(always)]
    fn read(parser: &mut Parser<'a>) -> Option<Self> {
        parser.value("")
    }
}

impl<'a> ListItem<'a> for Member<'a> {
    const CLOSE: u8 = b'}';

    #[inline(always)]
    fn read(parser: &mut Parser<'a>) -> Option<Self> {
        parser.expect(b'"')?;
        let name = parser.string()?;
        parser.expect(b':')?;
        let value = parser.value(&name)?;
        Some((name, value))
    }
}
