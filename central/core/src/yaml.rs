//! Strict parsing of YAML configuration files into objects, reporting all errors at once with their positions.
//!
//! An error reads `file:line:column: field: message and hint`. Unknown fields are errors. API key secrets are hashed
//! here and stored nowhere; upstream credentials are passed on to be sealed. This module takes file contents and does
//! no I/O. [`section`](mod@section) explains how a setting is declared.

#[macro_use]
mod section;

mod access;
pub(crate) mod accounts;
mod apis;
mod auth;
mod budgets;
mod cache;
mod callers;
mod certificates;
mod content_log;
mod continuation;
pub(crate) mod defaults;
mod dns;
mod errors;
mod export;
mod file_schema;
mod groups;
mod guardrails;
mod inference;
pub mod integrations;
mod issuers;
mod keys;
mod learning;
mod listing;
mod lora;
mod mapping;
mod mcp;
mod models;
mod network;
mod overrides;
mod passthrough;
mod personal;
mod placement;
mod presets;
pub(crate) mod prices;
mod principals;
mod profile;
pub(crate) mod prompts;
mod providers;
mod regions;
mod registry;
mod replicas;
mod response;
mod role_bindings;
mod routes;
mod rules;
mod schemas;
mod secrets;
mod serving;
mod shadow;
mod status_feed;
mod storage;
mod strategies;
mod substitutes;
mod timeouts;
mod traits;
mod values;
mod verification;
mod zones;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use base::{KeyHash, Name};
use serde::{Deserialize, Serialize};
use settings::shape::Field;
use settings::{FieldReader, SettingError, SettingNode, SettingValue, SourcePosition, redact};
use wire::catalog::integration::Integration;
use wire::catalog::{
    App, Budget, Catalog, CatalogObject, Dialect, Issuer, Key, ManagedZone, Model, ObjectId, ObjectKind,
    Owner, Provider, Region, RoleBinding, Route, Tenant,
};

use crate::CredentialId;
use crate::catalog::CatalogProblem;
use crate::collect::CollectOrdered as _;
pub use export::{export, item as export_item, object as export_object};
pub use file_schema::json_schema;
pub use presets::PRESETS;
pub(crate) use presets::names as preset_names;
pub(crate) use prices::instant_json;
pub(crate) use registry::default_upstream;
pub(crate) use replicas::UNSTATED_REGION;
use secrets::SecretReader;
pub use secrets::{FoundReference, ResolvedSecrets, references};
use section::Section as _;
pub use values::json;
pub use zones::zone as time_zone;

/// The name and content of one configuration file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
pub struct SourceFile {
    /// The operator's name for the file, used as the prefix of its errors.
    pub name: String,
    pub text: String,
}

/// An upstream's secret in plaintext, as written in a file. The caller seals it before applying the files.
#[derive(Clone, PartialEq, Eq)]
pub struct PlainCredential {
    pub of: CredentialId,
    pub secret: String,
    /// The `PATH#FIELD` in Vault that the secret was read from.
    pub vault: Option<String>,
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
#[derive(Debug, Default)]
pub struct ParsedConfig {
    /// The objects, in the order of the files.
    pub objects: Vec<CatalogObject>,
    /// Secrets of providers and replicas.
    pub credentials: Vec<PlainCredential>,
    /// The default tenant and apps of the keys that name none.
    pub(crate) implied: BTreeSet<ObjectId>,
    /// Every object that a file defines, with its `owner` if the file states one.
    pub(crate) owners: BTreeMap<ObjectId, Option<Owner>>,
    /// The names of the files that hold no object.
    pub(crate) empty_files: Vec<String>,
    /// The models that leave out `operations`.
    pub(crate) without_operations: BTreeSet<ObjectId>,
    /// The models that state their `status`.
    pub(crate) with_status: BTreeSet<ObjectId>,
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

/// The tree of one YAML document, with the name of its file.
#[derive(Debug)]
struct ParsedFile {
    name: String,
    root: SettingValue,
}

impl ParsedFile {
    fn node(&self) -> SettingNode<'_> {
        SettingNode { file: &self.name, path: String::new(), value: &self.root }
    }
}

impl ObjectSource {
    fn position_of(&self, field: &str) -> SourcePosition {
        match &self.expanded {
            Some(value) => value.position_of(field),
            None => self.file.root.position_of(&format!("{}.{field}", self.path)),
        }
    }
}

/// The settings of [`read_with`].
#[derive(Clone, Copy, Debug)]
pub struct ReadOptions<'a> {
    /// The values of the files' secret references.
    pub secrets: &'a ResolvedSecrets,
    /// Whether a reference without a value gets a stand-in, instead of an error. An existing key then keeps its secret;
    /// other keys and credentials must not be applied.
    pub allow_unresolved: bool,
}

/// Parses configuration files. A secret reference is an error.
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
    let options = ReadOptions { secrets: &ResolvedSecrets::default(), allow_unresolved: false };
    read_with(options, sources, current, revoked, hash)
}

/// As [`read`], with the values of secret references.
///
/// # Errors
/// Every [`SettingError`] of every file.
pub fn read_with(
    options: ReadOptions<'_>,
    sources: &[SourceFile],
    current: &Catalog,
    revoked: &dyn RevokedSecrets,
    hash: &dyn Fn(&[u8]) -> KeyHash,
) -> Result<ParsedConfig, Vec<SettingError>> {
    let files: Vec<_> = sources.iter().map(documents).collect();
    let all = files.iter().flatten().flatten();
    let dialects = all.flat_map(|file| defaults::provider_dialects(&file.node())).collect_map();
    let parsed = ParsedConfig::default();
    let faults = Vec::new();
    let mut reader = ConfigReader { options, dialects, current, revoked, hash, parsed, faults };
    for (source, documents) in sources.iter().zip(files) {
        let before = reader.parsed.objects.len();
        match documents {
            Ok(documents) => documents.iter().for_each(|document| reader.document(document, &source.text)),
            Err(fault) => reader.faults.push(fault),
        }
        if reader.parsed.objects.len() == before {
            reader.parsed.empty_files.push(source.name.clone());
        }
    }
    if reader.faults.is_empty() { Ok(reader.parsed) } else { Err(reader.faults) }
}

fn documents(source: &SourceFile) -> Result<Vec<Arc<ParsedFile>>, SettingError> {
    let roots = settings::yaml_documents(&source.text).map_err(|error| SettingError {
        file: source.name.clone(),
        line: error.at.line,
        column: error.at.column,
        ..SettingError::unplaced(error.message)
    })?;
    Ok(roots.into_iter().map(|root| Arc::new(ParsedFile { name: source.name.clone(), root })).collect())
}

impl ParsedConfig {
    pub(crate) fn names_preset(&self, id: &ObjectId) -> bool {
        self.origins.get(id).is_some_and(|origin| origin.expanded.is_some())
    }

    /// Locates a consistency problem in the files.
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
    options: ReadOptions<'a>,
    /// The dialects of the providers in the files.
    dialects: BTreeMap<Name, Dialect>,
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
    implied: &'a mut BTreeSet<ObjectId>,
    dialects: &'a BTreeMap<Name, Dialect>,
    secrets: SecretReader<'a>,
    /// The text of the object's file.
    source: &'a str,
}

impl ReadContext<'_> {
    /// The dialect that a provider has once the files are applied.
    fn dialect_of(&self, provider: &Name) -> Option<Dialect> {
        self.dialects.get(provider).copied().or_else(|| Some(self.current.providers.get(provider)?.dialect))
    }
}

/// The keys and the reader of a kind's objects.
fn declaration(kind: ObjectKind) -> (&'static [Field], ReadObject) {
    use CatalogObject as Object;
    match kind {
        ObjectKind::Tenant => (Tenant::FIELDS, |of, _| principals::tenant(of).map(Object::Tenant)),
        ObjectKind::App => (App::FIELDS, |of, file| principals::app(of, file.current).map(Object::App)),
        ObjectKind::Key => (Key::FIELDS, |of, context| keys::read(of, context).map(Object::Key)),
        ObjectKind::Provider => {
            (Provider::FIELDS, |of, context| providers::read(of, context).map(Object::from))
        }
        ObjectKind::Model => (Model::FIELDS, |of, context| models::read(of, context).map(Object::from)),
        ObjectKind::Group => (groups::FIELDS, groups::read),
        ObjectKind::Route => {
            (Route::FIELDS, |of, context| routes::read(of, context.source).map(Object::Route))
        }
        ObjectKind::Budget => (budgets::FIELDS, budgets::budget),
        ObjectKind::Issuer => (Issuer::FIELDS, |of, context| issuers::read(of, context).map(Object::Issuer)),
        ObjectKind::RoleBinding => {
            (RoleBinding::FIELDS, |of, _| role_bindings::read(of).map(Object::RoleBinding))
        }
        ObjectKind::Region => (Region::FIELDS, |of, _| regions::read(of).map(Object::Region)),
        ObjectKind::Guardrail => (guardrails::FIELDS, guardrails::read),
        ObjectKind::Prompt => (prompts::FIELDS, prompts::read),
        ObjectKind::DnsZone => (ManagedZone::FIELDS, |of, _| dns::read(of).map(Object::DnsZone)),
        ObjectKind::Integration => (Integration::FIELDS, |of, context| {
            integrations::read(of, context).map(Arc::new).map(Object::Integration)
        }),
    }
}

impl ConfigReader<'_> {
    fn document(&mut self, file: &Arc<ParsedFile>, source: &str) {
        let mut faults = Vec::new();
        if let Some(mut fields) = FieldReader::open(&file.node(), &mut faults) {
            let lists = ObjectKind::ALL.map(|kind| (kind, fields.items(kind.list_name())));
            fields.finish();
            for (kind, items) in lists {
                let (_keys, read) = declaration(kind);
                for item in items {
                    let expanded = match presets::expand(kind.list_name(), &item) {
                        Ok(Cow::Borrowed(_as_written)) => None,
                        Ok(Cow::Owned(value)) => Some(Arc::new(value)),
                        Err(fault) => {
                            faults.push(fault);
                            continue;
                        }
                    };
                    let origin = ObjectSource { file: Arc::clone(file), path: item.path.clone(), expanded };
                    let value = origin.expanded.as_deref().unwrap_or(item.value);
                    self.item(&SettingNode { value, ..item }, (&origin, source), read, &mut faults);
                }
            }
        }
        self.faults.append(&mut faults);
    }

    fn item(
        &mut self,
        item: &SettingNode<'_>,
        (origin, source): (&ObjectSource, &str),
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
            implied: &mut self.parsed.implied,
            dialects: &self.dialects,
            secrets: SecretReader::new(self.options.secrets, item.file, self.options.allow_unresolved),
            source,
        };
        let object = read(&mut fields, &mut context);
        let budgets = context.budgets;
        let owner = fields.optional("owner", values::variant::<Owner>);
        fields.finish();
        let Some(mut object) = object else { return };
        defaults::trim_versions(&mut object);
        if object.kind() == ObjectKind::Model && item.field("operations").is_none() {
            self.parsed.without_operations.insert(object.id());
        }
        if object.kind() == ObjectKind::Model && item.field("status").is_some() {
            self.parsed.with_status.insert(object.id());
        }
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
                self.parsed.owners.insert(object.id(), owner.flatten());
                for object in [object].into_iter().chain(budgets.into_iter().map(CatalogObject::Budget)) {
                    self.parsed.origins.insert(object.id(), origin.clone());
                    self.parsed.objects.push(object);
                }
            }
        }
    }
}
