//! References from a model to its tokenizer: a built-in one, or a file with an optional digest that pins its content on
//! all edges: `o200k_base`, `qwen3`, `qwen3@sha256:…`.

use std::str::FromStr;

/// Names of the built-in tokenizers.
pub const BUILT_IN: [&str; 2] = ["cl100k_base", "o200k_base"];

/// A SHA-256 digest.
type Digest = [u8; 32];

const DIGEST_HEX_LEN: usize = 64;

const MAX_NAME_LEN: usize = 128;

/// The tokenizer that a model is configured with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenizerRef {
    /// A tokenizer compiled into this build.
    BuiltIn(&'static str),
    /// A tokenizer file.
    File {
        /// The file name without `.json`: letters, digits, `.`, `_` and `-`, not starting with `.`.
        name: String,
        /// The required SHA-256 of the file, if any.
        digest: Option<Digest>,
    },
}

/// The reason why a string is not a valid tokenizer reference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenizerRefError {
    /// The part before `@` is not a valid file name.
    #[error(
        "must be o200k_base, cl100k_base, or the name of a file without `.json`: up to 128 letters, digits, `.`, `_` and `-`, and no `.` first"
    )]
    Name,
    /// The part after `@` is not a valid digest.
    #[error("must have `@sha256:` and 64 hexadecimal digits after the name, as `sha256sum` prints them")]
    Digest,
    /// A digest was given for a built-in tokenizer.
    #[error("names a built-in tokenizer, which has no file; leave the digest out")]
    BuiltIn,
}

impl FromStr for TokenizerRef {
    type Err = TokenizerRefError;

    fn from_str(text: &str) -> Result<Self, TokenizerRefError> {
        let (name, digest) = match text.split_once('@') {
            Some((name, digest)) => (name, Some(sha256(digest).ok_or(TokenizerRefError::Digest)?)),
            None => (text, None),
        };
        match (BUILT_IN.into_iter().find(|known| *known == name), digest) {
            (Some(_known), Some(_digest)) => Err(TokenizerRefError::BuiltIn),
            (Some(known), None) => Ok(Self::BuiltIn(known)),
            (None, digest) if is_file_name(name) => Ok(Self::File { name: name.to_owned(), digest }),
            (None, _digest) => Err(TokenizerRefError::Name),
        }
    }
}

/// Whether `name` is a plain file name that cannot escape its directory on any system.
fn is_file_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=MAX_NAME_LEN).contains(&name.len()) && !name.starts_with('.') && name.bytes().all(plain)
}

fn sha256(text: &str) -> Option<Digest> {
    let digits =
        text.strip_prefix("sha256:").filter(|digits| digits.len() == DIGEST_HEX_LEN && digits.is_ascii())?;
    let mut digest = Digest::default();
    for (byte, pair) in digest.iter_mut().zip(digits.as_bytes().as_chunks::<2>().0) {
        let pair = std::str::from_utf8(pair).ok().filter(|pair| !pair.starts_with('+'))?;
        *byte = u8::from_str_radix(pair, 16).ok()?;
    }
    Some(digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tokenizer_is_named_with_or_without_what_its_file_must_be() {
        let parsed = |text: &str| text.parse::<TokenizerRef>();
        assert_eq!(parsed("o200k_base"), Ok(TokenizerRef::BuiltIn("o200k_base")));
        let file = |digest| Ok(TokenizerRef::File { name: "Qwen3-8B.v1".to_owned(), digest });
        assert_eq!(parsed("Qwen3-8B.v1"), file(None));
        assert_eq!(parsed(&format!("Qwen3-8B.v1@sha256:{}", "0aF0".repeat(16))), {
            let pairs = [[0x0a, 0xf0]; 16];
            file(Some(pairs.concat().try_into().unwrap()))
        });
        assert_eq!(parsed(&format!("o200k_base@sha256:{}", "0".repeat(64))), Err(TokenizerRefError::BuiltIn));
    }

    #[test]
    fn nothing_else_names_one() {
        let parsed = |text: &str| text.parse::<TokenizerRef>();
        for bad in ["", "..", ".hidden", "../qwen3", "a/b", "a b", "ü", &"a".repeat(129)] {
            assert_eq!(parsed(bad), Err(TokenizerRefError::Name), "{bad}");
        }
        for bad in ["0", "sha256:", "md5:00"] {
            assert_eq!(parsed(&format!("qwen3@{bad}")), Err(TokenizerRefError::Digest), "{bad}");
        }
        for digits in ["0".repeat(63), "0".repeat(65), "g0".repeat(32), "+1".repeat(32), "ü".repeat(32)] {
            assert_eq!(parsed(&format!("qwen3@sha256:{digits}")), Err(TokenizerRefError::Digest), "{digits}");
        }
    }
}
