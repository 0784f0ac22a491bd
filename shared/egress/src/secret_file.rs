//! Reads a file that holds one secret.

use std::path::Path;

use runtime::Host;

/// The ends of names that are those of variables in any case.
const SECRET_NAMES: [&str; 6] = ["key", "token", "secret", "password", "credential", "url"];

/// Reads the secret in a file of a node.
///
/// # Errors
/// A message for the operator, which names the file and quotes nothing of it.
pub async fn read(host: &Host, path: &Path) -> Result<String, String> {
    let read = runtime::read_text(host, path).await;
    let bytes = read.map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    parse(path, &String::from_utf8_lossy(&bytes)).map(str::to_owned)
}

/// Returns the secret in the `text` of a file, without the white space around it.
///
/// # Errors
/// As [`read`], if the file sets variables, as a `.env` file does. Its whole text would be sent as the secret.
pub fn parse<'a>(path: &Path, text: &'a str) -> Result<&'a str, String> {
    match text.lines().position(sets_variable) {
        Some(index) => Err(format!(
            "{}:{}: this line sets a variable, as in a .env file; put only the value in the file, without `NAME=` and quotes",
            path.display(),
            index + 1
        )),
        None => Ok(text.trim()),
    }
}

/// Base64 ends in `=`, and a password may contain one, so the text before it must look like a variable's name.
fn sets_variable(line: &str) -> bool {
    let line = line.trim();
    let command = ["export ", "set ", "SET ", "$env:"].iter().find_map(|prefix| line.strip_prefix(prefix));
    let line = command.map_or(line, |rest| rest.trim_start_matches([' ', '"']));
    let Some((name, value)) = line.split_once(": ").or_else(|| line.split_once('=')) else { return false };
    let name = name.trim_end();
    let is_upper = name.bytes().all(|byte| !byte.is_ascii_lowercase());
    let has_value = value.bytes().any(|byte| byte != b'=');
    let is_usual = (is_upper && name.len() > 3 && name.bytes().all(|byte| byte.is_ascii_alphabetic()))
        || SECRET_NAMES.iter().any(|end| name.to_ascii_lowercase().ends_with(end));
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && (command.is_some() || (is_upper && name.contains('_')) || (has_value && is_usual))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_sets_variables_is_refused_at_its_line_without_its_content() {
        for (text, line) in [
            ("OPENAI_API_KEY=sk-abc\n", 1),
            ("# The team's\r\nexport OPENAI_API_KEY=\"sk-abc\"\r\n", 2),
            ("api_key = 'sk-abc'", 1),
            ("OPENAI=sk-abc==", 1),
            ("OPENAI_API_KEY=", 1),
            ("OPENAI_API_KEY: sk-abc", 1),
            ("set \"OPENAI_API_KEY=sk-abc\"", 1),
            ("$env:OpenAI = 'sk-abc'", 1),
        ] {
            let error = parse(Path::new(".env"), text).unwrap_err();
            assert!(error.starts_with(&format!(".env:{line}: ")) && !error.contains("sk-abc"), "{error}");
        }
    }

    #[test]
    fn a_secret_with_an_equals_sign_is_kept() {
        for secret in [
            "c2VjcmV0key=",
            "QUJDREVGRw==",
            "ABCDEFG=",
            "whsec_c2VjcmV0=",
            "p4ss=word",
            "sv=2026-01-01&sig=abc=",
            "AKIAEXAMPLE:c2VjcmV0:dG9rZW4=",
            "Basic dXNlcjpwYXNz=",
            "https://hooks.example/a?token=b",
            "{\n  \"private_key\": \"-----BEGIN\\nQUJD=\\n\",\n  \"token_uri\": \"https://a\"\n}",
        ] {
            assert_eq!(parse(Path::new("key"), &format!(" {secret}\n")), Ok(secret));
        }
    }
}
