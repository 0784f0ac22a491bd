//! An estimate of a text's tokens from its characters, for models whose tokenizer is not known.
//!
//! A text is read once, character by character. Each costs a share of a token that depends on its kind and on how many of
//! the kind came before it in a row: a word costs about one token and a little more for each character beyond the fifth,
//! three digits cost one, a Chinese character three quarters. The shares were fitted to OpenAI's o200k vocabulary on prose,
//! code and data in several scripts; those in `texts/` hold them to [`ERROR_PER_MILLE`].

use base::Tokens;

/// How far an estimate may be from the count of an ordinary text of a few hundred characters, in thousandths.
pub const ERROR_PER_MILLE: u64 = 150;

/// An estimate that grows with its text. Where the text is cut into pieces does not matter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TokenEstimator {
    milli_tokens: u64,
    /// The kind of the last characters, and how many there were.
    run: Option<(CharClass, u32)>,
    /// Whether the run before it was a blank or a line break.
    after_space: bool,
}

/// Kinds of characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CharClass {
    /// Latin letters; a capital behind a small one begins a word of its own.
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
    /// The estimate of a whole text.
    #[must_use]
    pub fn estimate_text(text: &str) -> Tokens {
        let mut estimate = Self::default();
        estimate.add(text);
        estimate.tokens()
    }

    /// More of the text.
    pub fn add(&mut self, more: &str) {
        more.chars().for_each(|character| self.add_char(CharClass::classify(character)));
    }

    /// Tokens so far, rounded up.
    #[must_use]
    pub const fn tokens(&self) -> Tokens {
        Tokens(self.milli_tokens.div_ceil(1_000))
    }

    fn add_char(&mut self, kind: CharClass) {
        let position = match self.run {
            Some((last, count)) if kind.continues_run(last) => count.saturating_add(1),
            last => {
                self.after_space = matches!(last, Some((CharClass::Blank | CharClass::Newline, _)));
                1
            }
        };
        self.run = Some((kind, position));
        self.milli_tokens =
            self.milli_tokens.saturating_add(kind.milli_token_cost(position, self.after_space));
    }
}

impl CharClass {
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
            // Signs of vowels and the like belong to the letters before them.
            '\u{300}'..='\u{36f}' | '\u{600}'..='\u{1fff}' => Self::Letter,
            _other => Self::Symbol,
        }
    }

    /// Whether it belongs to the run that `last` ended.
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

    /// Thousandths of a token that the character at this place of its run costs, from 1; `spaced`: the run follows a blank or
    /// a line break.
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
