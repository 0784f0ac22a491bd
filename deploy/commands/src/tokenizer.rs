//! `portolan config tokenizer`: checks that edges can use a `tokenizer.json`, and prints the reference to it for
//! models.

use std::fmt::Write as _;
use std::path::Path;

use base::tokenizer::TokenizerRef;
use tokens::{ContentDigest, FileTokenizer};

use crate::failure::{CliError, CliResult, ExitReason};
use crate::{files, out};

pub fn check(file: &Path, count: Option<&Path>, as_json: bool) -> CliResult {
    let invalid =
        |message: String| CliError::new(ExitReason::Invalid, format!("{}: {message}", file.display()));
    // Edges check the digest of the bytes, so the file is not decoded.
    let json = files::read_bytes(file)?;
    let digest = ring::digest::digest(&ring::digest::SHA256, &json);
    let digest = ContentDigest::try_from(digest.as_ref()).map_err(CliError::local)?;
    let name = file_reference(file, &digest).ok_or_else(|| {
        let hint = "rename it to NAME.json, where NAME has up to 128 letters, digits, `.`, `_` and `-` and does not start with `.`";
        invalid("invalid tokenizer file name".to_owned()).hint(hint)
    })?;
    let vocabulary = FileTokenizer::read(&json, digest).map_err(|why| invalid(why.to_string()))?;
    let count_file = |text: &Path| {
        let counted = vocabulary.count(&files::read(text)?);
        counted.ok_or_else(|| invalid(format!("failed to tokenize {}", text.display())))
    };
    let tokens = count.map(count_file).transpose()?.map(|counted| counted.0);
    if as_json {
        out::json(&serde_json::json!({"tokenizer": name, "tokens": tokens}));
        return Ok(());
    }
    out::line(format_args!("tokenizer: {name}"));
    if let Some(tokens) = tokens {
        out::line(format_args!("tokens: {tokens}"));
    }
    Ok(())
}

/// The `NAME@sha256:…` reference to the file, if its name is valid.
fn file_reference(file: &Path, digest: &ContentDigest) -> Option<String> {
    let mut name = file.file_name()?.to_str()?.strip_suffix(".json")?.to_owned();
    name.push_str("@sha256:");
    for byte in digest {
        // Writing to a string cannot fail.
        let _infallible = write!(name, "{byte:02x}");
    }
    let is_file = matches!(name.parse(), Ok(TokenizerRef::File { .. }));
    is_file.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_named_by_its_name_and_digest() {
        let named = |file: &str| file_reference(Path::new(file), &[0x0a; 32]);
        assert_eq!(named("some/qwen3.json"), Some(format!("qwen3@sha256:{}", "0a".repeat(32))));
        for other in ["qwen3.txt", ".json", "o200k_base.json", "a b.json"] {
            assert_eq!(named(other), None, "{other}");
        }
    }
}
