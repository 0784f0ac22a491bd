//! The limits on a rule set. They bound its memory, the work per scanned byte, and the text that a stream holds back.

/// The rules of a set. The prefilter has one bit of a `u64` for each.
pub const MAX_RULES: usize = 64;

/// The bytes of a rule's name.
pub const MAX_NAME_BYTES: usize = 64;

/// The bytes of the text that replaces a masked value.
pub const MAX_REPLACEMENT_BYTES: usize = 64;

/// The entries of all word lists of a set.
pub const MAX_WORDS: usize = 10_000;

/// The characters of an entry of a word list.
pub const MAX_WORD_CHARS: usize = 64;

/// The whitespace characters in a text that one space in an entry of a word list stands for.
pub const MAX_WORD_GAP_CHARS: u8 = 8;

/// The bytes of a pattern's source.
pub const MAX_PATTERN_BYTES: usize = 1_024;

/// The levels of groups, classes and repetitions in a pattern. Compilation recurses over them.
pub const MAX_PATTERN_NESTING: u32 = 32;

/// The characters of a pattern's longest match.
pub const MAX_PATTERN_MATCH_CHARS: usize = 256;

/// The memory of a pattern's DFA, and of each intermediate form while it is built.
pub const MAX_DFA_BYTES: usize = 1 << 20;

/// The memory of the DFAs of all patterns of a set.
pub const MAX_TOTAL_DFA_BYTES: usize = 4 << 20;

/// The summed cost of the patterns of a set. A pattern's cost is the number of positions inside one partial match at
/// which another can start, which bounds how often it reads a byte: 1 for `EMP-\d{6}`, and 40 for `[a-z]{40}`.
pub const MAX_TOTAL_PATTERN_COST: usize = 256;

/// The bytes of the longest match of any rule, which bounds the text that a stream holds back. It is the limit of the
/// secret detector, and leaves room for an RSA key of 16,384 bits in PEM.
pub const MAX_MATCH_BYTES: usize = 16 << 10;

/// The bytes of a JSON number, with the whitespace after it, that a stream holds back so that it can become a string
/// if it is masked. A longer number is cut off at its first masked value instead.
pub const MAX_JSON_NUMBER_BYTES: usize = 256;

/// The distinct values of one request that get placeholders.
pub const MAX_PLACEHOLDERS: usize = 100_000;
