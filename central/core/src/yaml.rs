//! Strict parsing of YAML configuration files into objects, reporting all errors at once with their positions.
//!
//! An error reads `file:line:column: field: message and hint`. Unknown fields are errors. API key secrets are hashed
//! here and stored nowhere; upstream credentials are passed on to be sealed. This module takes file contents and does
//! no I/O.

pub(crate) mod accounts;
mod apis;
mod auth;
mod budgets;
mod errors;
mod export;
mod groups;
mod mapping;
mod models;
mod network;
mod overrides;
mod presets;
mod prices;
mod principals;
mod profile;
mod response;
mod schemas;
mod serving;
mod storage;
mod timeouts;
mod traits;
mod values;
mod zones;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::KeyHash;
use serde::{Deserialize, Serialize};
use settings::{FieldReader, SettingError, SettingNode, SettingValue, SourcePosition, redact};
use wire::catalog::{Budget, Catalog, CatalogObject, ObjectId};

use crate::CredentialId;
use crate::catalog::CatalogProblem;
pub use export::{export, object as export_object};
pub(crate) use export::{item as export_item, list_of};
pub use presets::PRESETS;
pub use values::json;

/// The name and content of one configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct SourceFile {
    /// The operator's name for the file, used as the prefix of its errors.
    pub name: String,
    pub text: String,
}

/// An upstream's secret in plaintext, as written in a file. The caller seals it before applying the files.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "self-explanatory names")]
pub struct PlainCredential {
    pub of: CredentialId,
    pub secret: String,
}

impl fmt::Debug for PlainCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({})", self.of)
    }
}

/// A set of hashes of revoked secrets.
pub trait RevokedSecrets {
    /// Whether the secret with this hash was ever revoked.
    fn is_revoked(&self, hash: &KeyHash) -> bool;
}

impl RevokedSecrets for BTreeSet<KeyHash> {
    fn is_revoked(&self, hash: &KeyHash) -> bool {
        self.contains(hash)
    }
}

/// The objects read from files. Each is well formed, but references between them are not checked yet.
#[derive(Debug)]
pub struct ParsedConfig {
    /// The objects, in the order of the files.
    pub objects: Vec<CatalogObject>,
    /// Secrets of providers and replicas.
    pub credentials: Vec<PlainCredential>,
    origins: BTreeMap<ObjectId, ObjectSource>,
}

/// The location of an object's definition.
#[derive(Clone, Debug)]
struct ObjectSource {
    file: Arc<ParsedFile>,
    path: String,
    /// The object with the fields of its preset, if it names one.
    expanded: Option<Arc<SettingValue>>,
}

/// A file's name and YAML tree.
#[derive(Debug)]
struct ParsedFile {
    name: String,
    root: SettingValue,
}

impl ObjectSource {
    fn position_of(&self, field: &str) -> SourcePosition {
        match &self.expanded {
            Some(value) => value.position_of(field),
            None => self.file.root.position_of(&format!("{}.{field}", self.path)),
        }
    }
}

/// Parses configuration files.
///
/// `current` is the current configuration: a key whose secret the files omit keeps its secret. `revoked` holds the
/// hashes of all secrets that were ever revoked, which no file can make valid again. `hash` is SHA-256.
///
/// # Errors
/// Every [`SettingError`] of every file.
pub fn read(
    sources: &[SourceFile],
    current: &Catalog,
    revoked: &dyn RevokedSecrets,
    hash: &dyn Fn(&[u8]) -> KeyHash,
) -> Result<ParsedConfig, Vec<SettingError>> {
    read_at(wire::LEVEL, sources, current, revoked, hash)
}

/// As [`read`], for a mesh at format `level`: presets give only the fields that this level can store.
///
/// # Errors
/// Every [`SettingError`] of every file.
pub fn read_at(
    level: u16,
    sources: &[SourceFile],
    current: &Catalog,
    revoked: &dyn RevokedSecrets,
    hash: &dyn Fn(&[u8]) -> KeyHash,
) -> Result<ParsedConfig, Vec<SettingError>> {
    let mut reader = ConfigReader {
        level,
        current,
        revoked,
        hash,
        parsed: ParsedConfig { objects: Vec::new(), credentials: Vec::new(), origins: BTreeMap::new() },
        faults: Vec::new(),
    };
    sources.iter().for_each(|source| reader.source(source));
    if reader.faults.is_empty() { Ok(reader.parsed) } else { Err(reader.faults) }
}

impl ParsedConfig {
    /// Locates a consistency problem in the files.
    #[must_use]
    pub fn locate(&self, problem: &CatalogProblem) -> SettingError {
        let Some(origin) = self.origins.get(&problem.object) else {
            let field = format!("{}: {}", problem.object, problem.field);
            return SettingError {
                file: String::new(),
                line: 0,
                column: 0,
                field,
                what: redact(&problem.message),
            };
        };
        let at = origin.position_of(&problem.field);
        SettingError {
            file: origin.file.name.clone(),
            line: at.line,
            column: at.column,
            field: format!("{}.{}", origin.path, problem.field),
            what: redact(&problem.message),
        }
    }
}

/// Accumulates the objects and errors of one parse, with the current catalog as context.
struct ConfigReader<'a> {
    level: u16,
    current: &'a Catalog,
    revoked: &'a dyn RevokedSecrets,
    hash: &'a dyn Fn(&[u8]) -> KeyHash,
    parsed: ParsedConfig,
    faults: Vec<SettingError>,
}

/// Parses one object; `None` if it is invalid.
type ReadObject = fn(&mut FieldReader<'_, '_>, &mut ReadContext<'_>) -> Option<CatalogObject>;

/// The inputs and side outputs of parsing one object.
struct ReadContext<'a> {
    current: &'a Catalog,
    revoked: &'a dyn RevokedSecrets,
    hash: &'a dyn Fn(&[u8]) -> KeyHash,
    credentials: &'a mut Vec<PlainCredential>,
    /// Budgets that the object defines implicitly, such as a provider's limits.
    budgets: Vec<Budget>,
}

const LISTS: [(&str, ReadObject); 8] = [
    ("tenants", principals::tenant),
    ("apps", principals::app),
    ("keys", principals::key),
    ("providers", models::provider),
    ("models", models::model),
    ("groups", groups::read),
    ("routes", models::route),
    ("budgets", budgets::budget),
];

impl ConfigReader<'_> {
    fn source(&mut self, source: &SourceFile) {
        let value = match settings::yaml(&source.text) {
            Ok(value) => value,
            Err(error) => {
                let (line, column) = (error.at.line, error.at.column);
                let (file, field) = (source.name.clone(), String::new());
                return self.faults.push(SettingError { file, line, column, field, what: error.message });
            }
        };
        if value.is_null() {
            return;
        }
        let mut faults = Vec::new();
        let file = Arc::new(ParsedFile { name: source.name.clone(), root: value });
        let root = SettingNode { file: &source.name, path: String::new(), value: &file.root };
        if let Some(mut fields) = FieldReader::open(&root, &mut faults) {
            let lists: Vec<_> =
                LISTS.into_iter().map(|(name, read)| (name, fields.items(name), read)).collect();
            fields.finish();
            for (list, items, read) in lists {
                for item in items {
                    let expanded = match presets::expand(list, &item, self.level) {
                        Ok(Cow::Borrowed(_as_written)) => None,
                        Ok(Cow::Owned(value)) => Some(Arc::new(value)),
                        Err(fault) => {
                            faults.push(fault);
                            continue;
                        }
                    };
                    let origin = ObjectSource { file: Arc::clone(&file), path: item.path.clone(), expanded };
                    let value = origin.expanded.as_deref().unwrap_or(item.value);
                    self.item(&SettingNode { value, ..item }, &origin, read, &mut faults);
                }
            }
        }
        self.faults.append(&mut faults);
    }

    fn item(
        &mut self,
        item: &SettingNode<'_>,
        origin: &ObjectSource,
        read: ReadObject,
        faults: &mut Vec<SettingError>,
    ) {
        let Some(mut fields) = FieldReader::open(item, faults) else { return };
        let mut context = ReadContext {
            current: self.current,
            revoked: self.revoked,
            hash: self.hash,
            credentials: &mut self.parsed.credentials,
            budgets: Vec::new(),
        };
        let object = read(&mut fields, &mut context);
        let budgets = context.budgets;
        fields.finish();
        let Some(object) = object else { return };
        match self.parsed.origins.get(&object.id()) {
            Some(first) => {
                let at = first.position_of("");
                let what = format!(
                    "{} is already defined at {}:{}:{}; keep one",
                    object.id(),
                    first.file.name,
                    at.line,
                    at.column
                );
                faults.push(item.error(what));
            }
            None => {
                for object in [object].into_iter().chain(budgets.into_iter().map(CatalogObject::Budget)) {
                    self.parsed.origins.insert(object.id(), origin.clone());
                    self.parsed.objects.push(object);
                }
            }
        }
    }
}
