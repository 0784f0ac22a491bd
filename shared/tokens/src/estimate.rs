//! Estimates a text's tokens from its characters, for models whose tokenizer is unknown.
//!
//! The text is read once. Each character costs a fraction of a token, depending on its class and its position in a run
//! of that class: a word costs about one token plus a little per character beyond the fifth, three digits cost one, and
//! a Chinese character three quarters. The costs were fitted to OpenAI's o200k vocabulary on prose, code and data in
//! several scripts; tests on `texts/` hold them to [`ERROR_PER_MILLE`].

mod blocks;

use base::Tokens;

/// Maximum error of an estimate for an ordinary text of a few hundred characters, in thousandths.
pub const ERROR_PER_MILLE: u64 = 150;

/// A shorter text is read one character at a time.
const MIN_BLOCKS_BYTES: usize = 32;

/// An incremental token estimate. The result does not depend on how the text is split.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenEstimator {
    milli_tokens: u64,
    /// The class and length of the current run of characters.
    run: Option<(CharClass, u32)>,
    /// Whether the previous run was whitespace or a line break.
    after_space: bool,
}

/// Character classes with distinct token costs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CharClass {
    /// Lowercase Latin letters. A capital after one starts a new word.
    Lowercase,
    /// Latin capitals.
    Uppercase,
    Digit,
    /// Spaces and tabs.
    Blank,
    Newline,
    /// ASCII punctuation.
    Punctuation,
    Han,
    /// Kana and Hangul.
    Syllable,
    /// Punctuation and full-width forms of East Asian scripts.
    WidePunctuation,
    Cyrillic,
    /// Letters of other scripts.
    Letter,
    /// Emoji and all else.
    Symbol,
}

impl TokenEstimator {
    /// Estimates the tokens of a complete text.
    pub fn estimate_text(text: &str) -> Tokens {
        Tokens(Self::milli_tokens(text.as_bytes(), false).div_ceil(1_000))
    }

    /// The estimate of a part of a text in thousandths of a token, so that parts add up without rounding. If it
    /// `has_escapes`, it is from the contents of a JSON string. It may start or end within a character.
    pub fn milli_tokens(part: &[u8], has_escapes: bool) -> u64 {
        blocks::milli_tokens(part, has_escapes)
    }

    /// Adds more text.
    pub fn add(&mut self, more: &str) {
        let (start, middle, end) = split_at_spaces(more).unwrap_or((more, "", ""));
        start.chars().for_each(|character| self.add_char(CharClass::classify(character)));
        if !middle.is_empty() {
            let cost = blocks::milli_tokens(middle.as_bytes(), false);
            *self = Self { milli_tokens: self.milli_tokens.saturating_add(cost), ..Self::default() };
        }
        end.chars().for_each(|character| self.add_char(CharClass::classify(character)));
    }

    const fn ends_with_space(&self) -> bool {
        matches!(self.run, Some((CharClass::Blank | CharClass::Newline, _)))
    }

    /// Tokens so far, rounded up.
    pub const fn tokens(&self) -> Tokens {
        Tokens(self.milli_tokens.div_ceil(1_000))
    }

    fn add_char(&mut self, kind: CharClass) {
        let position = match self.run {
            Some((last, count)) if kind.continues_run(last) => count.saturating_add(1),
            _new_run => {
                self.after_space = self.ends_with_space();
                1
            }
        };
        self.run = Some((kind, position));
        self.milli_tokens =
            self.milli_tokens.saturating_add(kind.milli_token_cost(position, self.after_space));
    }
}

/// Splits a long text before the first and the last space that begins a run. No cost depends on what precedes these.
fn split_at_spaces(text: &str) -> Option<(&str, &str, &str)> {
    let begins_run = |pair: &[u8]| matches!(pair, [before, b' '] if !before.is_ascii_whitespace());
    let pairs = (text.len() >= MIN_BLOCKS_BYTES).then(|| text.as_bytes().windows(2))?;
    let first = pairs.clone().position(begins_run)? + 1;
    let last = pairs.clone().rposition(begins_run)? + 1;
    Some((text.get(..first)?, text.get(first..last)?, text.get(last..)?))
}

impl CharClass {
    #[inline]
    fn classify(character: char) -> Self {
        match character {
            'a'..='z' | 'ß'..='ö' | 'ø'..='ÿ' | '\'' => Self::Lowercase,
            'A'..='Z' | 'À'..='Ö' | 'Ø'..='Þ' => Self::Uppercase,
            '0'..='9' => Self::Digit,
            ' ' | '\t' => Self::Blank,
            '\n' | '\r' => Self::Newline,
            '!'..='~' => Self::Punctuation,
            '\u{100}'..='\u{24f}' | '\u{1e00}'..='\u{1eff}' => Self::Lowercase,
            '\u{400}'..='\u{52f}' => Self::Cyrillic,
            '\u{3400}'..='\u{4dbf}' | '\u{4e00}'..='\u{9fff}' | '\u{20000}'..='\u{3ffff}' => Self::Han,
            '\u{3041}'..='\u{30ff}' | '\u{ac00}'..='\u{d7a3}' => Self::Syllable,
            '\u{2010}'..='\u{201f}' | '\u{3000}'..='\u{303f}' | '\u{ff00}'..='\u{ffef}' => {
                Self::WidePunctuation
            }
            letter if letter.is_alphabetic() => Self::Letter,
            // Vowel signs and other combining marks belong to the preceding letters.
            '\u{300}'..='\u{36f}' | '\u{600}'..='\u{1fff}' => Self::Letter,
            _other => Self::Symbol,
        }
    }

    /// Whether a character of this class continues a run that ended with `last`.
    const fn continues_run(self, last: Self) -> bool {
        matches!(
            (last, self),
            (Self::Lowercase | Self::Uppercase, Self::Lowercase)
                | (Self::Uppercase, Self::Uppercase)
                | (Self::Digit, Self::Digit)
                | (Self::Blank, Self::Blank)
                | (Self::Newline, Self::Newline | Self::Blank)
                | (Self::Punctuation, Self::Punctuation)
                | (Self::Cyrillic, Self::Cyrillic)
                | (Self::Letter, Self::Letter)
        )
    }

    /// Returns the cost, in thousandths of a token, of the character at `position` (from 1) in its run. `after_space`
    /// means that the run follows whitespace or a line break.
    const fn milli_token_cost(self, position: u32, after_space: bool) -> u64 {
        match (self, position) {
            (Self::Lowercase | Self::Uppercase, 1) => 1_000,
            (Self::Lowercase | Self::Uppercase, 6..=11) => 80,
            (Self::Lowercase | Self::Uppercase, 12..) => 380,
            (Self::Digit, _) if position % 3 == 1 => {
                1_000 + if position == 1 && after_space { 800 } else { 0 }
            }
            (Self::Blank, 2) => 1_000,
            (Self::Newline, 1) => 250,
            (Self::Punctuation, 1) => 800,
            (Self::Punctuation, _) => 50,
            (Self::Han, _) => 740,
            (Self::Syllable, _) => 790,
            (Self::WidePunctuation, _) => 950,
            (Self::Cyrillic | Self::Letter, 1) => 1_000,
            (Self::Cyrillic, _) => 125,
            (Self::Letter, _) => 210,
            (Self::Symbol, _) => 1_500,
            (Self::Lowercase | Self::Uppercase | Self::Digit | Self::Blank | Self::Newline, _) => 0,
        }
    }
}

#[cfg(test)]
mod tests;
