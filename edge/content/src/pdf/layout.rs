//! Turns the drawing operations of a PDF into lines of text (ISO 32000-1, 9.4).
//!
//! Producers split words to kern them, and leave out spaces, so the positions of glyphs decide where a word ends. Where
//! that is in doubt, as at a hyphen that ends a line, the text has the word both split and joined.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use lopdf::content::Content;
use lopdf::{Dictionary, Object, ObjectId, decode_text_string};

use super::font::{self, Font};
use super::{DAMAGED, PdfText, Source, TOO_LARGE, dictionary};
use crate::error::{ContentError, Result};
use crate::limits::MAX_PDF_STREAM_BYTES;

const UNDECODABLE: ContentError = ContentError::Document(
    "is a PDF with a font that does not name its characters; export it again, or send its text",
);

/// A wider gap ends a word. These distances are in units of the font's size.
const WORD_GAP: f32 = 0.15;
const COLUMN_GAP: f32 = 1.5;
/// A larger step backwards or aside begins a line.
const LINE_STEP: f32 = 0.6;
/// The width of a glyph that states none, and the most by which the mean of a few differs.
const GUESSED_WIDTH: f32 = 0.5;
const GUESS_ERROR: f32 = 0.3;
/// This many different unknown glyphs in a row may be a word. Fewer are taken for bullets or mathematical signs.
const UNKNOWN_WORD_GLYPHS: usize = 4;
/// The most saved states. The standard allows 28.
const MAX_SAVED_STATES: usize = 1_024;
/// Marks a doubtful end of a word. No font yields it.
const DOUBT: char = '\u{1}';
/// Marks a hyphen that ends a line.
const HYPHEN: char = '\u{2}';
/// An operator that is appended to each stream, since the parser stops silently at what it cannot read.
const END: &str = "EndOfContent";

type Matrix = [f32; 6];
const IDENTITY: Matrix = [1.0, 0.0, 0.0, 1.0, 0.0, 0.0];

/// The text of a document so far.
pub(super) struct Layout<'a> {
    pub(super) source: Source<'a>,
    pub(super) is_complete: bool,
    /// The resources of the page that draws each form.
    pub(super) inherited: BTreeMap<ObjectId, &'a Dictionary>,
    /// By the address of their dictionary.
    fonts: BTreeMap<Option<*const Dictionary>, Rc<Font>>,
    text: String,
    /// The texts that marked content states for its glyphs.
    stated: BTreeSet<String>,
    /// The stated text of the current glyphs, until it stands in for an unknown one.
    substitute: Option<String>,
    /// The unknown glyphs since the last known one or gap.
    unknown: BTreeSet<u32>,
    line: Matrix,
    position: Matrix,
    /// The end of the last glyph on the page.
    end: Option<(f32, f32)>,
    /// The number of guessed widths since the last stated position.
    guesses: f32,
    /// The most by which `end` is off from that position.
    error: f32,
}

/// The part of the graphics state that places text.
#[derive(Clone)]
struct State {
    transform: Matrix,
    font: Rc<Font>,
    size: f32,
    char_spacing: f32,
    word_spacing: f32,
    stretch: f32,
    leading: f32,
}

impl<'a> Layout<'a> {
    pub(super) const fn new(source: Source<'a>) -> Self {
        Self {
            source,
            is_complete: true,
            inherited: BTreeMap::new(),
            fonts: BTreeMap::new(),
            text: String::new(),
            stated: BTreeSet::new(),
            substitute: None,
            unknown: BTreeSet::new(),
            line: IDENTITY,
            position: IDENTITY,
            end: None,
            guesses: 0.0,
            error: 0.0,
        }
    }

    /// Adds the text of a page or form, and returns whether it has any.
    pub(super) fn draw(&mut self, mut content: Vec<u8>, resources: Option<&'a Dictionary>) -> Result<bool> {
        if content.len() > MAX_PDF_STREAM_BYTES {
            return Err(TOO_LARGE);
        }
        content.extend(format!("\n{END}").bytes());
        let document = self.source.document;
        let named = |kind: &[u8], name: &[u8]| dictionary(document, resources?, kind)?.get(name).ok();
        let font = self.font(None)?;
        let mut state = State {
            transform: IDENTITY,
            font,
            size: 1.0,
            char_spacing: 0.0,
            word_spacing: 0.0,
            stretch: 1.0,
            leading: 0.0,
        };
        let mut saved = Vec::new();
        let mut has_ended = false;
        (self.end, self.substitute) = (None, None);
        for operation in Content::decode_iter(&content) {
            let operation = operation.map_err(|_unparsed| DAMAGED)?;
            self.source.spend(0)?;
            has_ended = operation.operator == END;
            match (operation.operator.as_str(), operation.operands.as_slice()) {
                ("q", _) if saved.len() < MAX_SAVED_STATES => saved.push(state.clone()),
                ("Q", _) => state = saved.pop().unwrap_or(state),
                ("Tf", [Object::Name(name), size]) => {
                    let font = named(b"Font", name)
                        .and_then(|font| document.dereference(font).ok()?.1.as_dict().ok());
                    (state.font, state.size) = (self.font(font)?, size.as_float().unwrap_or(1.0));
                }
                ("Do", [Object::Name(name)]) => {
                    let form = named(b"XObject", name).and_then(|form| form.as_reference().ok());
                    self.inherited.extend(form.zip(resources));
                }
                ("BI", _) => self.is_complete = false,
                ("BDC", [_tag, Object::Dictionary(properties)]) => {
                    self.substitute = properties.get(b"ActualText").and_then(decode_text_string).ok();
                    self.stated.extend(self.substitute.clone());
                }
                ("EMC", _) => self.substitute = None,
                (operator, operands) => self.place(&mut state, operator, operands)?,
            }
        }
        has_ended.then_some(self.end.is_some()).ok_or(DAMAGED)
    }

    /// Returns the text, followed by its doubtful words in one piece and by the `others`.
    pub(super) fn finish(self, others: BTreeSet<String>) -> PdfText {
        let doubtful = self.text.split_whitespace().filter(|word| word.contains([DOUBT, HYPHEN]));
        let joined: Vec<_> = doubtful.map(|word| word.replace([DOUBT, HYPHEN], "")).collect();
        let drawn = [self.text.replace(DOUBT, " ").replace(HYPHEN, "-"), joined.join(" ")];
        let all: Vec<_> =
            drawn.into_iter().chain(self.stated).chain(others).filter(|text| !text.is_empty()).collect();
        PdfText { text: all.join("\n").trim().to_owned(), is_complete: self.is_complete }
    }

    /// A viewer shows a missing font as a standard one.
    fn font(&mut self, of: Option<&Dictionary>) -> Result<Rc<Font>> {
        let address = of.map(std::ptr::from_ref);
        if let Some(known) = self.fonts.get(&address) {
            return Ok(Rc::clone(known));
        }
        let standard = Dictionary::new();
        let font = Rc::new(Font::read(&mut self.source, of.unwrap_or(&standard))?);
        self.fonts.insert(address, Rc::clone(&font));
        Ok(font)
    }

    /// Runs an operator that moves or shows text.
    fn place(&mut self, state: &mut State, operator: &str, operands: &[Object]) -> Result<()> {
        let numbers: Vec<_> = operands.iter().map_while(|operand| operand.as_float().ok()).collect();
        match (operator, numbers.as_slice()) {
            ("cm", &[a, b, c, d, e, f]) => state.transform = product([a, b, c, d, e, f], state.transform),
            ("BT", _) => self.move_to(IDENTITY),
            ("Tm", &[a, b, c, d, e, f]) => self.move_to([a, b, c, d, e, f]),
            ("Td", &[x, y]) => self.begin_line(x, y),
            ("TD", &[x, y]) => {
                state.leading = -y;
                self.begin_line(x, y);
            }
            ("Tc", &[spacing]) => state.char_spacing = spacing,
            ("Tw", &[spacing]) => state.word_spacing = spacing,
            ("Tz", &[percent]) => state.stretch = percent / 100.0,
            ("TL", &[leading]) => state.leading = leading,
            ("T*" | "'" | "\"", _) => self.begin_line(0.0, -state.leading),
            _other => {}
        }
        let shown = match (operator, operands.last()) {
            ("TJ", Some(Object::Array(items))) => items.as_slice(),
            ("Tj" | "'" | "\"", Some(string)) => std::slice::from_ref(string),
            _other => &[],
        };
        for item in shown {
            match item {
                Object::String(bytes, _format) if !bytes.is_empty() => self.show(state, bytes)?,
                kerning => self
                    .advance(-kerning.as_float().unwrap_or_default() / 1_000.0 * state.size * state.stretch),
            }
        }
        Ok(())
    }

    fn begin_line(&mut self, x: f32, y: f32) {
        self.move_to(product([1.0, 0.0, 0.0, 1.0, x, y], self.line));
    }

    fn move_to(&mut self, line: Matrix) {
        (self.line, self.position) = (line, line);
        self.error += std::mem::take(&mut self.guesses) * GUESS_ERROR;
    }

    fn advance(&mut self, x: f32) {
        self.position = product([1.0, 0.0, 0.0, 1.0, x, 0.0], self.position);
    }

    fn show(&mut self, state: &State, bytes: &[u8]) -> Result<()> {
        self.separate(state);
        // Such spacing stands either for a space or for emphasis.
        let is_spaced = state.char_spacing / state.size > WORD_GAP;
        let mut distance = -state.char_spacing;
        for (index, glyph) in bytes.chunks(if state.font.is_wide { 2 } else { 1 }).enumerate() {
            self.text.extend((is_spaced && index > 0).then_some(DOUBT));
            let code = font::code(glyph);
            self.write(state.font.text(code), code)?;
            let width = state.font.width(code);
            self.guesses += f32::from(width.is_none());
            distance = width.unwrap_or(GUESSED_WIDTH).mul_add(state.size, distance);
            distance += state.char_spacing + if glyph == b" " { state.word_spacing } else { 0.0 };
        }
        self.advance(distance * state.stretch);
        let [.., x, y] = product(self.position, state.transform);
        self.end = Some((x, y));
        self.advance(state.char_spacing * state.stretch);
        Ok(())
    }

    /// Adds the text of a glyph, if that is known.
    fn write(&mut self, text: Option<String>, code: u32) -> Result<()> {
        let Some(text) = text.or_else(|| self.substitute.as_mut().map(std::mem::take)) else {
            self.is_complete = false;
            self.unknown.insert(code);
            self.text.push(' ');
            return if self.unknown.len() < UNKNOWN_WORD_GLYPHS { Ok(()) } else { Err(UNDECODABLE) };
        };
        // The content's bytes have paid for single characters.
        if text.len() > 1 {
            self.source.spend(text.len())?;
        }
        if !self.unknown.is_empty() {
            self.unknown.clear();
        }
        text.chars().for_each(|c| push_plain(&mut self.text, c));
        Ok(())
    }

    /// Writes what lies between the last glyph and the next.
    fn separate(&mut self, state: &State) {
        let [a, b, c, d, x, y] = product(self.position, state.transform);
        let (last_x, last_y) = self.end.unwrap_or((f32::NAN, f32::NAN));
        let dx = x - last_x;
        let dy = y - last_y;
        let along = dx.mul_add(a, dy * b) / (a.mul_add(a, b * b) * state.size);
        let aside = (dy.mul_add(a, -dx * b) / (a.mul_add(d, -b * c) * state.size)).abs();
        let error = std::mem::take(&mut self.error);
        let is_same_line = aside < LINE_STEP && along > -LINE_STEP - error;
        let separator = match is_same_line {
            true if along <= WORD_GAP - error => return,
            true if along <= WORD_GAP + error + (state.char_spacing / state.size).max(0.0) => DOUBT,
            true if along <= COLUMN_GAP => ' ',
            false if self.text.ends_with('-') => {
                self.text.pop();
                HYPHEN
            }
            _column_or_line => '\n',
        };
        if separator != DOUBT {
            self.unknown.clear();
        }
        if !self.text.ends_with(char::is_whitespace) {
            self.text.push(separator);
        }
    }
}

/// Appends a character as it is typed.
fn push_plain(text: &mut String, c: char) {
    const LIGATURES: [&str; 7] = ["ff", "fi", "fl", "ffi", "ffl", "st", "st"];
    match c {
        '\u{FB00}'..='\u{FB06}' => text.extend(LIGATURES.get(c as usize - 0xFB00).copied()),
        '\u{AD}' | '\u{2010}' | '\u{2011}' | '\u{2212}' => text.push('-'),
        space if space.is_whitespace() && text.ends_with(char::is_whitespace) => {}
        space if space.is_whitespace() => text.push(' '),
        other => text.push(other),
    }
}

/// The transform that applies `first` and then `second`.
fn product(first: Matrix, second: Matrix) -> Matrix {
    let row = |x: f32, y: f32| (x.mul_add(second[0], y * second[2]), x.mul_add(second[1], y * second[3]));
    let [one, two, offset] = [row(first[0], first[1]), row(first[2], first[3]), row(first[4], first[5])];
    [one.0, one.1, two.0, two.1, offset.0 + second[4], offset.1 + second[5]]
}
