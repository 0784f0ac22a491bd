//! References to secrets that are kept outside a configuration file.
//!
//! Text in any common notation for a variable or a secret store is either resolved or rejected, and never taken as the
//! secret itself. No error quotes the text, which may be a real secret.

use std::fmt;
use std::str::FromStr;

use crate::{SettingValue, ValueKind, text};

/// Notations of template engines and shells, anywhere in a text.
const FOREIGN_MARKERS: [&str; 8] = ["{{", "{%", "<%", "#{", "%{", "%env(", "$${", "os.environ"];

/// Notations of other programs and secret stores, at the start of a text, in lower case.
const FOREIGN_PREFIXES: [&str; 31] = [
    "os.getenv",
    "getenv(",
    "env(",
    "env[",
    "enc(",
    "enc[",
    "process.env",
    "$env",
    "$secret:",
    "secrets.",
    "secret://",
    "secrets://",
    "secretref:",
    "secretkeyref:",
    "vault://",
    "ref+",
    "op://",
    "sm://",
    "ssm://",
    "ssm:/",
    "aws-sm://",
    "awssm://",
    "gcpsm://",
    "azurekv://",
    "arn:aws:secretsmanager:",
    "arn:aws:ssm:",
    "@microsoft.keyvault(",
    "/run/secrets/",
    "/var/run/secrets/",
    "@/",
    "!env",
];

/// Delimiters around a placeholder.
const FOREIGN_DELIMITERS: [(&str, &str); 8] =
    [("<", ">"), ("{", "}"), ("[[", "]]"), ("((", "))"), ("`", "`"), ("__", "__"), ("@", "@"), ("%", "%")];

/// Prefixes of a variable's name, in lower case. A prefix comes before those that begin it.
const VARIABLE_PREFIXES: [&str; 8] =
    ["os.environ/", "process.env.", "$env://", "$env:", "env://", "env:", "env.", "env/"];

const FORMS: &str =
    "write {env: NAME}, {file: PATH} or {vault: PATH#FIELD}, or {literal: TEXT} for the secret itself";

/// The content of a secret field.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretValue {
    /// The secret itself.
    Literal(String),
    /// The place of the secret.
    Reference(SecretReference),
}

/// The place of a secret.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretReference {
    /// Text with at least one environment variable.
    Variables(VariableText),
    /// A file, whose path may contain variables.
    File(VariableText),
    /// A field of a secret in Vault.
    Vault(VaultField),
}

/// Text in which environment variables are to be substituted.
#[derive(Clone, PartialEq, Eq)]
pub struct VariableText(Vec<TextPart>);

#[derive(Clone, PartialEq, Eq)]
enum TextPart {
    Fixed(String),
    Variable { name: String, default: Option<String> },
}

/// A field of a secret in Vault's KV store, written `PATH#FIELD`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct VaultField {
    /// The path with its mount. It is safe in a URL and has no `.` or `..` segment.
    pub path: String,
    /// A key of the secret's data.
    pub field: String,
}

impl SecretReference {
    /// A spelling that equal references share. It can hold part of a secret, so it must not be shown.
    pub fn id(&self) -> String {
        match self {
            Self::Variables(text) => text.spelling(),
            Self::File(path) => format!("file:{}", path.spelling()),
            Self::Vault(field) => format!("vault:{field}"),
        }
    }
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue(..)")
    }
}

impl fmt::Debug for SecretReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretReference(..)")
    }
}

impl fmt::Debug for VariableText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VariableText(..)")
    }
}

impl VariableText {
    /// Substitutes the variables. White space around a value is dropped, and an empty value counts as not set.
    ///
    /// # Errors
    /// A message that lists the variables that have neither a value nor a default.
    pub fn expand(&self, variable: impl Fn(&str) -> Option<String>) -> Result<String, String> {
        let mut expanded = String::new();
        let mut unset = Vec::new();
        for part in &self.0 {
            match part {
                TextPart::Fixed(text) => expanded.push_str(text),
                TextPart::Variable { name, default } => {
                    let set = variable(name).map(|value| value.trim().to_owned());
                    match [set, default.clone()].into_iter().flatten().find(|value| !value.is_empty()) {
                        Some(value) => expanded.push_str(&value),
                        // A name with lower-case letters may be the rest of a password that begins with `$`.
                        None if has_lower_case(name) => unset.push("that it names"),
                        None => unset.push(name.as_str()),
                    }
                }
            }
        }
        if unset.is_empty() {
            return Ok(expanded);
        }
        Err(format!(
            "the environment variable {} is not set or is empty; set it where this command runs",
            unset.join(" and ")
        ))
    }

    fn variable(name: &str) -> Result<Self, String> {
        if !is_variable_name(name) {
            return Err("does not name an environment variable; use letters, digits and `_`".to_owned());
        }
        Ok(Self(vec![TextPart::Variable { name: name.to_owned(), default: None }]))
    }

    /// Splits text at `${NAME}`, `${NAME:-default}`, `$(NAME)` and `$NAME`.
    fn parse(mut rest: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut fixed = String::new();
        while let Some((before, after)) = rest.split_once('$') {
            fixed.push_str(before);
            let is_start = parts.is_empty() && fixed.is_empty();
            let is_inside_word = fixed.ends_with(|c: char| c.is_ascii_alphanumeric());
            let end = after.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(after.len());
            let (name, tail) = after.split_at(end);
            // Generated passwords contain `$` too, so a bare name inside a text must look like a variable.
            let is_conventional = !is_inside_word && name.len() > 2 && !has_lower_case(name);
            let (variable, tail) = if let Some(braced) = after.strip_prefix('{') {
                let (inside, tail) = braced.split_once('}').ok_or_else(unsupported)?;
                (braced_variable(inside).ok_or_else(unsupported)?, tail)
            } else if let Some((inside, tail)) = after.strip_prefix('(').and_then(|rest| rest.split_once(')'))
            {
                let name = Some(inside).filter(|name| is_variable_name(name)).ok_or_else(unsupported)?;
                (TextPart::Variable { name: name.to_owned(), default: None }, tail)
            } else if is_variable_name(name) && (is_start || is_conventional) {
                (TextPart::Variable { name: name.to_owned(), default: None }, tail)
            } else {
                fixed.push('$');
                rest = after;
                continue;
            };
            parts.extend([TextPart::Fixed(std::mem::take(&mut fixed)), variable]);
            rest = tail;
        }
        parts.push(TextPart::Fixed(fixed + rest));
        Ok(Self(parts))
    }

    fn has_variables(&self) -> bool {
        self.0.iter().any(|part| matches!(part, TextPart::Variable { .. }))
    }

    fn spelling(&self) -> String {
        let spell = |part: &TextPart| match part {
            TextPart::Fixed(text) => text.clone(),
            TextPart::Variable { name, default: None } => format!("${{{name}}}"),
            TextPart::Variable { name, default: Some(default) } => format!("${{{name}:-{default}}}"),
        };
        self.0.iter().map(spell).collect()
    }
}

impl FromStr for VaultField {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_field = |field: &str| (1..=256).contains(&field.len()) && !field.contains(char::is_control);
        match text.split_once('#') {
            Some((path, field)) if is_vault_path(path) && path.contains('/') && is_field(field) => {
                Ok(Self { path: path.to_owned(), field: field.to_owned() })
            }
            Some(_) | None => Err("must name a field in Vault as MOUNT/PATH#FIELD, such as \
                                   secret/portolan/openai#api_key; a path has letters, digits and any of -_.@+="
                .to_owned()),
        }
    }
}

impl fmt::Display for VaultField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.path, self.field)
    }
}

/// Whether `path` has at most 512 bytes, is safe in a URL, and cannot leave a prefix that it begins with.
pub fn is_vault_path(path: &str) -> bool {
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@+=".contains(&byte))
    };
    path.len() <= 512 && path.split('/').all(is_segment)
}

/// Parses a secret field.
///
/// # Errors
/// A message with a hint, for a reference that is malformed or in an unsupported notation.
pub fn secret(value: &SettingValue) -> Result<SecretValue, String> {
    let fields = match &value.kind {
        ValueKind::Map(fields) => fields.as_slice(),
        ValueKind::List(_) => return Err(format!("must be a string or a reference, found a list; {FORMS}")),
        ValueKind::Null | ValueKind::Bool(_) | ValueKind::Number(_) | ValueKind::Text(_) => {
            return from_text(&text(value)?);
        }
    };
    let [(source, given)] = fields else { return Err(unsupported()) };
    let given = text(given).ok().filter(|given| !given.is_empty());
    let reference = match (source.name.trim_start_matches('!').to_ascii_lowercase().as_str(), given) {
        ("literal", Some(secret)) => return Ok(SecretValue::Literal(secret)),
        ("env", Some(name)) if name.contains('$') => return from_text(&name).and_then(only_reference),
        ("env", Some(name)) => SecretReference::Variables(VariableText::variable(&name)?),
        ("file", Some(path)) => SecretReference::File(VariableText::parse(&path)?),
        ("vault", Some(field)) => SecretReference::Vault(field.parse()?),
        _other => return Err(unsupported()),
    };
    Ok(SecretValue::Reference(reference))
}

/// Whether a secret field would take `text` for a reference, so that it must be written as `{literal: TEXT}`.
pub fn is_reference(text: &str) -> bool {
    !matches!(from_text(text), Ok(SecretValue::Literal(_)))
}

fn only_reference(value: SecretValue) -> Result<SecretValue, String> {
    Some(value).filter(|value| matches!(value, SecretValue::Reference(_))).ok_or_else(unsupported)
}

fn from_text(given: &str) -> Result<SecretValue, String> {
    // Quotes of a shell or an env file may have been copied along.
    let text = given.trim().trim_matches(['"', '\'']);
    let variables = |text| Ok(SecretValue::Reference(SecretReference::Variables(text)));
    let percent = text.strip_circumfix('%', '%');
    let prefixed = VARIABLE_PREFIXES.iter().find_map(|prefix| strip_prefix(text, prefix));
    if let Some(name) = prefixed.or_else(|| percent.filter(|name| is_variable_name(name))) {
        return variables(VariableText::variable(name)?);
    }
    let braced_file = strip_prefix(text, "${file:").and_then(|rest| rest.strip_suffix('}'));
    if let Some(path) =
        braced_file.or_else(|| strip_prefix(text, "file://")).or_else(|| strip_prefix(text, "file:"))
    {
        return Ok(SecretValue::Reference(SecretReference::File(VariableText::parse(path)?)));
    }
    if is_foreign(text) {
        return Err(unsupported());
    }
    match VariableText::parse(text)? {
        parsed if parsed.has_variables() => variables(parsed),
        _fixed => Ok(SecretValue::Literal(given.to_owned())),
    }
}

fn is_foreign(text: &str) -> bool {
    let is_delimited =
        |(open, close): &(&str, &str)| text.strip_circumfix(open, close).is_some_and(|name| !name.is_empty());
    let is_percent_variable = |name: &str| name.len() > 3 && is_variable_name(name) && !has_lower_case(name);
    let between_percents = text.split_once('%').and_then(|(_before, rest)| rest.rsplit_once('%'));
    // `${env:X}` and `$ENVOY_KEY` are supported, although `$ENV{X}` is not.
    let has_prefix = |prefix: &&str| {
        strip_prefix(text, prefix)
            .is_some_and(|rest| *prefix != "$env" || rest.starts_with(['{', '[', '(', '.']))
    };
    FOREIGN_MARKERS.iter().any(|marker| text.contains(marker))
        || FOREIGN_PREFIXES.iter().any(has_prefix)
        || FOREIGN_DELIMITERS.iter().any(is_delimited)
        || between_percents.is_some_and(|(inside, _after)| inside.split('%').any(is_percent_variable))
        || strip_prefix(text, "vault:").is_some_and(|rest| rest.contains('/'))
        || (text.starts_with("projects/") && text.contains("/secrets/"))
}

/// Parses the inside of `${…}`.
fn braced_variable(inside: &str) -> Option<TextPart> {
    let inside = inside.trim();
    let is_name_start = |rest: &&str| rest.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let unprefixed = ["env:", "env."].iter().find_map(|prefix| strip_prefix(inside, prefix));
    let inside = unprefixed.filter(is_name_start).unwrap_or(inside);
    let end = inside.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(inside.len());
    let (name, modifier) = inside.split_at(end);
    let operation = modifier.trim_prefix(':');
    let default = match operation.strip_prefix(['-', '=']) {
        Some(default) if is_reference(default) => return None,
        // `${my-key}` is a name of another program, not the variable `my` with a default.
        Some(_default) if operation == modifier && has_lower_case(name) => return None,
        Some(default) => Some(default.to_owned()),
        None if modifier.is_empty() || operation.starts_with('?') => None,
        None => return None,
    };
    is_variable_name(name).then(|| TextPart::Variable { name: name.to_owned(), default })
}

/// Strips a prefix in any case.
fn strip_prefix<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

fn is_variable_name(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn has_lower_case(name: &str) -> bool {
    name.bytes().any(|byte| byte.is_ascii_lowercase())
}

fn unsupported() -> String {
    format!("looks like a reference or a placeholder, in a form that cannot be resolved; {FORMS}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_are_resolved_in_every_supported_spelling() {
        for (written, expected) in [
            ("{env: KEY}", "value"),
            ("{env: $KEY}", "value"),
            ("!env KEY", "value"),
            ("!ENV ${KEY}", "value"),
            ("${KEY}", "value"),
            ("\"'${KEY}'\"", "value"),
            ("${KEY:-other}", "value"),
            ("${KEY:?is required}", "value"),
            ("${UNSET:-other}", "other"),
            ("${EMPTY:-other}", "other"),
            ("${env:KEY}", "value"),
            ("$KEY", "value"),
            ("$(KEY)", "value"),
            ("$env:KEY", "value"),
            ("$ENV://KEY", "value"),
            ("os.environ/KEY", "value"),
            ("env.KEY", "value"),
            ("env:KEY", "value"),
            ("'%KEY%'", "value"),
            ("sk-${KEY}", "sk-value"),
            ("$KEY:$KEY", "value:value"),
        ] {
            assert_eq!(resolve(written).as_deref(), Ok(expected), "{written}");
        }
    }

    #[test]
    fn other_notations_are_refused_without_being_quoted() {
        for written in [
            "'{{ .Values.canary }}'",
            "'${{ secrets.canary }}'",
            "'<%= ENV[\"canary\"] %>'",
            "'#{canary}#'",
            "'%env(canary)%'",
            "'id:%CANARY%'",
            "os.environ['canary']",
            "$(cat canary)",
            "${canary",
            "${canary.key}",
            "${canary-key}",
            "${UNSET:-${canary}}",
            "${UNSET:-$canary}",
            "$${canary}",
            "$canary",
            "$ENV{canary}",
            "<your-canary-here>",
            "__canary__",
            "op://vault/canary/key",
            "vault:secret/canary#key",
            "'{vault://env/canary}'",
            "!secret canary",
            "!include canary",
            "!ENV [canary, other]",
            "{env: sk-canary}",
            "{env: KEY, file: canary}",
            "{secretKeyRef: {name: canary}}",
            "{vault: secret/canary}",
            "{vault: secret/../canary#key}",
            "{vault: secret/%2e%2e/canary#key}",
        ] {
            let refusal = resolve(written).expect_err(written);
            assert!(!refusal.to_lowercase().contains("canary"), "{refusal}");
        }
        assert!(resolve("${UNSET}:${EMPTY}").unwrap_err().contains("UNSET and EMPTY is not set"));
    }

    #[test]
    fn real_secrets_stay_as_they_are() {
        for text in
            ["sk-proj-a_B.c", "id:pa$word", "$2b$12$abc", "AKIA1:a/b+c=", "a%2Fb%2Fc", "environment", "007"]
        {
            assert_eq!(resolve(text).as_deref(), Ok(text));
        }
        for written in ["{literal: '${KEY}'}", "!literal ${KEY}"] {
            assert_eq!(resolve(written).as_deref(), Ok("${KEY}"));
        }
    }

    #[test]
    fn files_and_vault_fields_keep_their_places() {
        for (written, id) in [
            ("{file: keys/a}", "file:keys/a"),
            ("!file $KEY/a", "file:${KEY}/a"),
            ("file:///run/a", "file:/run/a"),
            ("${file:/run/a}", "file:/run/a"),
            ("{vault: secret/a#key}", "vault:secret/a#key"),
        ] {
            assert_eq!(resolve(written).as_deref(), Ok(id));
        }
    }

    #[expect(clippy::unwrap_in_result, reason = "a helper's failure is the test's failure")]
    fn resolve(written: &str) -> Result<String, String> {
        let ValueKind::Map(fields) = crate::yaml(&format!("a: {written}")).unwrap().kind else { panic!() };
        match secret(&fields[0].1)? {
            SecretValue::Literal(text) => Ok(text),
            SecretValue::Reference(SecretReference::Variables(text)) => text.expand(|name| match name {
                "KEY" => Some("value\n".to_owned()),
                "EMPTY" => Some(String::new()),
                _unset => None,
            }),
            SecretValue::Reference(other) => Ok(other.id()),
        }
    }
}
