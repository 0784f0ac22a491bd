//! Compares model names across spellings, such as `Claude Sonnet 4.5`, `Claude4.5Sonnet` and `claude-sonnet-4-5`.

/// Words that ids have and bills omit, or the reverse: makers, routing prefixes and tuning.
const OMITTED_WORDS: [&str; 13] = [
    "us",
    "eu",
    "apac",
    "global",
    "anthropic",
    "openai",
    "amazon",
    "meta",
    "google",
    "models",
    "gpt",
    "instruct",
    "latest",
];

/// The parts of a model's name that all its spellings share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ModelSpelling {
    /// Sorted.
    words: Vec<String>,
    /// In the order of the name.
    numbers: Vec<String>,
    /// The month and day of a snapshot, as four digits.
    pub(super) snapshot: Option<String>,
}

impl ModelSpelling {
    pub(super) fn of(name: &str) -> Self {
        let name = without_revision(name);
        let (name, mut snapshot) = split_date(name).map_or((name, None), |(name, day)| (name, Some(day)));
        let mut words = Vec::new();
        let mut numbers = Vec::new();
        for token in name.split(|c: char| !c.is_alphanumeric()).flat_map(tokens) {
            if !token.bytes().all(|byte| byte.is_ascii_digit()) {
                words.extend((!OMITTED_WORDS.contains(&token.as_str())).then_some(token));
            } else if token.len() == 4 && snapshot.is_none() {
                snapshot = Some(token);
            } else {
                numbers.push(token);
            }
        }
        words.sort_unstable();
        // Version 2.0 is version 2.
        numbers.pop_if(|last| last.as_str() == "0");
        Self { words, numbers, snapshot }
    }

    /// Whether both can name one model. Two different snapshots cannot.
    pub(super) fn matches(&self, other: &Self) -> bool {
        let same_snapshot =
            self.snapshot.as_ref().zip(other.snapshot.as_ref()).is_none_or(|(one, other)| one == other);
        same_snapshot
            && self.words == other.words
            && self.numbers == other.numbers
            && !(self.words.is_empty() && self.numbers.is_empty())
    }
}

/// Splits a name that ends in a date (`-20250101`, `-2025-01-01`, `@20250101`) into its base and its month and day.
pub(super) fn split_date(name: &str) -> Option<(&str, String)> {
    ["-20######", "-20##-##-##", "@20######"].into_iter().find_map(|pattern| {
        let (base, date) = name.split_at_checked(name.len().checked_sub(pattern.len())?)?;
        let fits =
            |(byte, wanted): (u8, u8)| if wanted == b'#' { byte.is_ascii_digit() } else { byte == wanted };
        let day = date.get("-2025".len()..)?.replace('-', "");
        date.bytes().zip(pattern.bytes()).all(fits).then_some((base, day))
    })
}

/// Removes the end of a Bedrock id, such as `-v1:0`.
fn without_revision(name: &str) -> &str {
    let is_revision =
        |end: &str| end.contains(':') && end.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
    name.rsplit_once("-v").filter(|(_base, end)| is_revision(end)).map_or(name, |(base, _end)| base)
}

/// Splits `Claude4Sonnet` and `NovaLite` into lower-case words and numbers. Names such as `4o`, `o4` and `70B` stay whole.
fn tokens(part: &str) -> Vec<String> {
    let characters: Vec<char> = part.chars().collect();
    let is_same_run = |a: &char, b: &char| {
        a.is_ascii_digit() == b.is_ascii_digit() && !(a.is_lowercase() && b.is_uppercase())
    };
    let runs = characters.chunk_by(is_same_run);
    let is_short = |run: &[char]| run.len() < 3 || run.iter().all(char::is_ascii_digit);
    if !part.is_empty() && runs.clone().all(is_short) {
        return vec![part.to_lowercase()];
    }
    runs.map(|run| run.iter().collect::<String>().to_lowercase()).collect()
}
