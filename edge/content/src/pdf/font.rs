//! The characters and widths of a PDF font's codes (ISO 32000-1, 9.6 to 9.10).
//!
//! The parser's own decoder falls back to Latin letters where it fails, which would hide text instead of refusing it.

use std::collections::BTreeMap;

use lopdf::content::Content;
use lopdf::{Dictionary, Document, Encoding, Object, dictionary};

use super::{Source, dictionary as entry, is_subtype};
use crate::error::Result;

/// The earlier ranges in which a code is looked for. Ranges rarely overlap.
const MAX_OVERLAPS: usize = 256;
/// The work that is counted for a font, and for each of its ranges and glyph names.
const FONT_BYTES: usize = 4_096;
const ENTRY_BYTES: usize = 32;

/// Values for ranges of codes, by their first code and with their last.
#[derive(Default)]
struct Ranges<T>(BTreeMap<u32, (u32, T)>);

/// A font. The default one has no characters.
#[derive(Default)]
pub(super) struct Font {
    /// Whether a code has two bytes.
    pub(super) is_wide: bool,
    /// The UTF-16 of a range's first code.
    texts: Ranges<Vec<u16>>,
    /// In units of the font's size.
    widths: Ranges<f32>,
    default_width: Option<f32>,
}

impl Font {
    pub(super) fn read(source: &mut Source<'_>, of: &Dictionary) -> Result<Self> {
        source.spend(FONT_BYTES)?;
        let document = source.document;
        let mut font = Self { is_wide: is_subtype(of, b"Type0"), ..Self::default() };
        let name = |key: &[u8]| of.get_deref(key, document).and_then(Object::as_name).unwrap_or_default();
        if font.is_wide {
            let encoding = String::from_utf8_lossy(name(b"Encoding"));
            if encoding.contains("UCS2")
                || encoding.contains("UTF16")
                || name(b"ToUnicode").starts_with(b"Identity")
            {
                font.texts.0.insert(0, (0xFFFF, vec![0]));
            }
            let descendant = array(document, of, b"DescendantFonts")
                .first()
                .and_then(|one| resolve(document, one).as_dict().ok());
            if let Some(descendant) = descendant.filter(|_font| encoding.starts_with("Identity")) {
                font.read_wide_widths(source, descendant)?;
            }
        } else {
            font.read_encoding(source, of)?;
            font.set_standard_widths(name(b"BaseFont"));
            let number = |item: &Object| resolve(document, item).as_float().ok();
            let scale = array(document, of, b"FontMatrix").first().and_then(number).unwrap_or(0.001);
            let first = of.get_deref(b"FirstChar", document).ok().and_then(integer).unwrap_or_default();
            let widths = (first..256).zip(array(document, of, b"Widths"));
            font.widths
                .0
                .extend(widths.filter_map(|(code, width)| Some((code, (code, number(width)? * scale)))));
        }
        if let Ok(stream) = of.get_deref(b"ToUnicode", document).and_then(Object::as_stream) {
            let map = source.expand(stream)?;
            font.read_unicode_map(source, &map)?;
        }
        Ok(font)
    }

    /// `None` if the font does not say which characters the code stands for.
    pub(super) fn text(&self, code: u32) -> Option<String> {
        let (offset, units) = self.texts.get(code)?;
        let mut units = units.clone();
        let last = units.last_mut()?;
        *last = last.checked_add(u16::try_from(offset).ok()?)?;
        let is_unknown = |c: char| {
            matches!(c, '\u{E000}'..='\u{F8FF}' | '\u{FFFD}') || (c.is_control() && !c.is_whitespace())
        };
        String::from_utf16(&units).ok().filter(|text| !text.contains(is_unknown))
    }

    /// `None` if it is neither stated nor standard.
    pub(super) fn width(&self, code: u32) -> Option<f32> {
        self.widths.get(code).map(|(_offset, width)| *width).or(self.default_width)
    }

    fn read_encoding(&mut self, source: &mut Source<'_>, of: &Dictionary) -> Result<()> {
        let document = source.document;
        let changes = entry(document, of, b"Encoding");
        let base = changes.map_or_else(
            || of.get_deref(b"Encoding", document),
            |own| own.get_deref(b"BaseEncoding", document),
        );
        // Without an encoding, the codes of these fonts are only the numbers of their glyphs.
        let has_own_codes = is_subtype(of, b"Type3")
            || entry(document, of, b"FontDescriptor").is_some_and(|descriptor| descriptor.has(b"FontFile2"));
        let base =
            base.and_then(Object::as_name).ok().or_else(|| (!has_own_codes).then_some(b"StandardEncoding"));
        if let Some(base) = base {
            let plain = dictionary! { "Type" => "Font", "Encoding" => Object::Name(base.to_vec()) };
            if let Ok(encoding) = plain.get_font_encoding(document) {
                for code in 0..=u8::MAX {
                    self.set(code.into(), &encoding.bytes_to_string(&[code]).unwrap_or_default());
                }
            }
        }
        let mut code = 0;
        for item in changes.map(|own| array(document, own, b"Differences")).unwrap_or_default() {
            source.spend(ENTRY_BYTES)?;
            let item = resolve(document, item);
            if let Ok(name) = item.as_name() {
                let name = String::from_utf8_lossy(name);
                let parts = name.split('.').next().unwrap_or_default().split('_');
                self.set(
                    code,
                    &parts
                        .map(|part| glyph_text(document, part))
                        .collect::<Option<String>>()
                        .unwrap_or_default(),
                );
            }
            code = integer(item).unwrap_or_else(|| code.saturating_add(1));
        }
        Ok(())
    }

    /// A file need not state these. They are known here for the codes that stand for themselves in ASCII.
    fn set_standard_widths(&mut self, name: &[u8]) {
        let mut rows = include_str!("standard_widths.txt").lines().filter_map(|row| row.split_once(' '));
        let row = rows.find(|(names, _widths)| names.split(',').any(|one| one.as_bytes() == name));
        for (code, width) in (32_u16..).zip(row.into_iter().flat_map(|(_names, widths)| widths.split(' '))) {
            let number = u32::from(code);
            if self.texts.get(number).is_some_and(|(_offset, units)| *units == [code]) {
                self.widths.0.extend(width.parse().map(|width: f32| (number, (number, width / 1_000.0))));
            }
        }
    }

    fn set(&mut self, code: u32, text: &str) {
        self.texts.0.insert(code, (code, text.encode_utf16().collect()));
    }

    /// Producers vary in what surrounds the lists of a `ToUnicode` map, so only those are parsed.
    fn read_unicode_map(&mut self, source: &mut Source<'_>, map: &[u8]) -> Result<()> {
        let mut starts = memchr::memmem::find_iter(map, b"beginbf").peekable();
        while let Some(start) = starts.next() {
            let section = map.get(start..starts.peek().copied().unwrap_or(map.len())).unwrap_or_default();
            let is_range = section.starts_with(b"beginbfrange");
            let Some(Ok(list)) = Content::decode_iter(section).nth(1) else { continue };
            source.spend(list.operands.len() * ENTRY_BYTES)?;
            for row in list.operands.chunks_exact(if is_range { 3 } else { 2 }) {
                let ([first, last, target] | [first @ last, target]) = row else { continue };
                let Some((first, last)) = code_of(first).zip(code_of(last)) else { continue };
                if let Object::Array(targets) = target {
                    self.texts
                        .0
                        .extend((first..=last).zip(targets).map(|(code, one)| (code, (code, units(one)))));
                } else {
                    // The map takes precedence over a simple font's encoding.
                    if !self.is_wide && first < last {
                        self.texts.0.extract_if(first..=last, |_code, _text| true).for_each(drop);
                    }
                    self.texts.0.insert(first, (last, units(target)));
                }
            }
        }
        Ok(())
    }

    fn read_wide_widths(&mut self, source: &mut Source<'_>, of: &Dictionary) -> Result<()> {
        let document = source.document;
        let width = |item: &Object| resolve(document, item).as_float().ok().map(|width| width / 1_000.0);
        self.default_width = of.get(b"DW").ok().and_then(width).or(Some(1.0));
        let mut items = array(document, of, b"W").iter().map(|item| resolve(document, item));
        while let Some((first, next)) = items.next().and_then(integer).zip(items.next()) {
            let listed = next.as_array().map(Vec::as_slice).unwrap_or_default();
            source.spend((listed.len() + 1) * ENTRY_BYTES / 4)?;
            let own =
                (first..=0xFFFF).zip(listed).filter_map(|(code, one)| Some((code, (code, width(one)?))));
            self.widths.0.extend(own);
            self.widths.0.extend(integer(next).and_then(|last| Some((first, (last, width(items.next()?)?)))));
        }
        Ok(())
    }
}

impl<T> Ranges<T> {
    /// The value of the range with `code`, and the code's position in it.
    fn get(&self, code: u32) -> Option<(u32, &T)> {
        let mut earlier = self.0.range(..=code).rev().take(MAX_OVERLAPS);
        earlier.find_map(|(first, (last, value))| (code <= *last).then_some((code - first, value)))
    }
}

/// The character with a name of the Adobe Glyph List, which the parser offers only through a font.
fn glyph_text(document: &Document, name: &str) -> Option<String> {
    let digits =
        name.strip_prefix("uni").or_else(|| name.strip_prefix('u')).filter(|digits| digits.len() >= 4);
    if let Some(numbered) = digits.and_then(|digits| char::from_u32(u32::from_str_radix(digits, 16).ok()?)) {
        return Some(numbered.into());
    }
    let changes = dictionary! { "Differences" => vec![0.into(), name.into()] };
    let font = dictionary! { "Type" => "Font", "Encoding" => changes };
    let encoding =
        font.get_font_encoding(document).ok().filter(|known| matches!(known, Encoding::Differences(_)))?;
    encoding.bytes_to_string(&[0]).ok()
}

fn resolve<'a>(document: &'a Document, object: &'a Object) -> &'a Object {
    document.dereference(object).map_or(object, |(_id, target)| target)
}

fn array<'a>(document: &'a Document, of: &'a Dictionary, key: &[u8]) -> &'a [Object] {
    of.get_deref(key, document).and_then(Object::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn integer(object: &Object) -> Option<u32> {
    object.as_i64().ok()?.try_into().ok()
}

fn code_of(string: &Object) -> Option<u32> {
    string.as_str().ok().filter(|bytes| bytes.len() <= 2).map(code)
}

/// The number that one or two bytes stand for.
pub(super) fn code(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte))
}

/// The UTF-16 in a string, of at most the 512 bytes that a map may have.
fn units(string: &Object) -> Vec<u16> {
    let pairs = string.as_str().unwrap_or_default().chunks(2).take(256);
    pairs.filter_map(|pair| code(pair).try_into().ok()).collect()
}
