//! Secret fields, and the references in them.
//!
//! The operator's command resolves variables and files, and sends their values beside the unchanged text, so errors keep
//! their positions. Central resolves only Vault fields: if it read its own variables or files, an operator could send them
//! to any provider.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use settings::shape::Shape::{AnyOf, Defined, Object, Required};
use settings::shape::{NULL, Shape, TEXT};
use settings::{
    FieldReader, SecretReference, SecretValue, SettingError, SettingNode, SettingValue, ValueKind,
    VaultField, is_reference, secret, text,
};

use super::SourceFile;

/// The secret fields, each below the lists and mappings that lead to it.
const SECRET_FIELDS: [(&[&str], &str); 12] = [
    (&["keys"], "secret"),
    (&["keys"], "hash"),
    (&["providers"], "credential"),
    (&["providers", "keys"], "credential"),
    (&["models", "replicas"], "credential"),
    (&["models", "serving", "placement"], "credential"),
    (&["issuers", "sign_in"], "client_secret"),
    (&["integrations", "webhook"], "url"),
    (&["integrations", "webhook"], "secret"),
    (&["integrations", "acme"], "external_key"),
    (&["integrations", "kafka", "sasl"], "password"),
    (&["integrations", "clickhouse"], "password"),
];

/// A resolved value that begins like this is the output of a template that was not rendered.
const UNRENDERED_PREFIXES: [&str; 5] = ["${", "$(", "{{", "os.environ/", "op://"];

pub(super) const SECRET: Shape = Defined(
    "secret",
    &AnyOf(&[
        TEXT,
        Object(fields! {
            /// An environment variable, read by the portolan command.
            "env": Required(&TEXT);
        }),
        Object(fields! {
            /// A file, relative to this one, read by the portolan command.
            "file": Required(&TEXT);
        }),
        Object(fields! {
            /// MOUNT/PATH#FIELD in Vault, read by central.
            "vault": Required(&TEXT);
        }),
        Object(fields! {
            /// The text itself, even if it looks like a reference.
            "literal": Required(&TEXT);
        }),
    ]),
);

pub(super) const PUBLIC: Shape = Defined(
    "public",
    &AnyOf(&[
        TEXT,
        Object(fields! {
            /// The text itself, even if it looks like a reference.
            "literal": Required(&TEXT);
        }),
        NULL,
    ]),
);

/// The values of references, by file name and [`SecretReference::id`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(transparent)]
pub struct ResolvedSecrets(BTreeMap<String, BTreeMap<String, String>>);

impl ResolvedSecrets {
    /// Whether no reference has a value.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets the value of a reference.
    pub fn insert(&mut self, of: &FoundReference, value: String) {
        self.0.entry(of.place.file.clone()).or_default().insert(of.reference.id(), value);
    }
}

impl fmt::Debug for ResolvedSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ResolvedSecrets(..)")
    }
}

/// A reference in a secret field.
#[derive(Clone, Debug)]
pub struct FoundReference {
    /// The place of the secret.
    pub reference: SecretReference,
    /// The position of the field, with an empty message.
    place: SettingError,
}

impl FoundReference {
    /// The name of the file that holds the reference.
    pub fn file(&self) -> &str {
        &self.place.file
    }

    /// Creates an error at the reference.
    pub fn error(&self, message: &str) -> SettingError {
        SettingError { what: settings::redact(message), ..self.place.clone() }
    }
}

/// Lists the well-formed references of a file. Everything that is malformed is left for [`super::read`] to report.
pub fn references(source: &SourceFile) -> Vec<FoundReference> {
    // Saves parsing a large export once more. A backslash can spell any of the others.
    let lower = source.text.to_ascii_lowercase();
    if !["$", "%", "\\", "!", "env", "file", "vault"].iter().any(|sign| lower.contains(sign)) {
        return Vec::new();
    }
    let mut found = Vec::new();
    for document in &settings::yaml_documents(&source.text).unwrap_or_default() {
        let root = SettingNode { file: &source.name, path: String::new(), value: document };
        for (lists, field) in SECRET_FIELDS {
            let objects = lists.iter().fold(vec![root.clone()], |objects, list| {
                let nodes = objects.iter().filter_map(|object| object.field(list));
                nodes.flat_map(|node| node.items().unwrap_or_else(|| vec![node])).collect()
            });
            for node in objects.iter().filter_map(|object| object.field(field)) {
                if let Ok(SecretValue::Reference(reference)) = secret(node.value) {
                    found.push(FoundReference { reference, place: node.error("") });
                }
            }
        }
    }
    found
}

/// The content of a secret field.
pub(super) struct FieldSecret {
    /// The secret; if it is not known, a stand-in that equal references share.
    pub(super) text: String,
    pub(super) is_known: bool,
    pub(super) vault: Option<VaultField>,
}

/// Reads the secret fields of one file.
#[derive(Clone, Copy)]
pub(super) struct SecretReader<'a> {
    values: Option<&'a BTreeMap<String, String>>,
    allow_unresolved: bool,
}

impl<'a> SecretReader<'a> {
    pub(super) fn new(secrets: &'a ResolvedSecrets, file: &str, allow_unresolved: bool) -> Self {
        Self { values: secrets.0.get(file), allow_unresolved }
    }

    /// Reads an optional secret field. The outer `None` means an error.
    pub(super) fn read(
        self,
        fields: &mut FieldReader<'_, '_>,
        name: &'static str,
    ) -> Option<Option<FieldSecret>> {
        // A template that lacks its variable leaves the field blank, which would keep the old secret.
        let is_given = fields.reject_blank(&[name]);
        match fields.optional(name, secret)? {
            None => is_given.then_some(None),
            Some(SecretValue::Literal(text)) => Some(Some(FieldSecret { text, is_known: true, vault: None })),
            Some(SecretValue::Reference(reference)) => {
                self.resolve(reference).map_err(|message| fields.invalid(name, message)).ok().map(Some)
            }
        }
    }

    fn resolve(self, reference: SecretReference) -> Result<FieldSecret, &'static str> {
        let id = reference.id();
        let vault = match reference {
            SecretReference::Vault(field) => Some(field),
            SecretReference::Variables(_) | SecretReference::File(_) => None,
        };
        match self.values.and_then(|values| values.get(&id)) {
            Some(value) if UNRENDERED_PREFIXES.iter().any(|prefix| value.starts_with(prefix)) => {
                Err("resolves to another reference; store the secret itself there")
            }
            Some(value) => Ok(FieldSecret { text: value.clone(), is_known: true, vault }),
            None if self.allow_unresolved => Ok(FieldSecret { text: id, is_known: false, vault }),
            None => {
                Err("is a reference that was not resolved, and central reads no variables or files; use \
                         `portolan config apply`, send the secret itself, or write {literal: TEXT} if this is the secret")
            }
        }
    }
}

/// Parses a string that is sent upstream but stored in the clear, and so takes no reference.
pub(super) fn public_text(value: &SettingValue) -> Result<String, String> {
    let refusal = || {
        "takes no secret reference, because it is stored unencrypted and sent to every node; put the secret in \
         `credential` and select its header with `auth`, or write {literal: TEXT}"
            .to_owned()
    };
    match (&value.kind, secret(value)) {
        (ValueKind::Map(_), Ok(SecretValue::Literal(text))) => Ok(text),
        (ValueKind::Map(_), Ok(SecretValue::Reference(_))) => Err(refusal()),
        _other => Some(text(value)?).filter(|text| !names_variable(text)).ok_or_else(refusal),
    }
}

/// Exports a value so that [`public_text`] reads it back.
pub(super) fn public_json(text: &str) -> Json {
    if names_variable(text) { json!({ "literal": text }) } else { text.into() }
}

/// As [`public_json`], for each value of a map.
pub(super) fn public_map_json(values: &BTreeMap<String, String>) -> Json {
    values.iter().map(|(name, value)| (name, public_json(value))).collect()
}

/// Narrower than [`is_reference`], because JSON, `<…>` and labels such as `env.prod` are ordinary in headers.
fn names_variable(text: &str) -> bool {
    let is_conventional = || {
        let name = text
            .trim_end_matches(['%', ')'])
            .rsplit(['$', '%', '(', '.', ':', '/'])
            .next()
            .unwrap_or_default();
        name.len() > 2
            && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
    };
    ["${", "{{", "os.environ/"].iter().any(|marker| text.contains(marker))
        || (is_conventional() && is_reference(text))
}
