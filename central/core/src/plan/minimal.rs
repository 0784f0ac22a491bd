//! The export for version control: each object with only the fields that must be typed.
//!
//! The state does not keep the text that was applied. A field is left out if the reader and the planner make the same object
//! without it, so this module knows no default, and new settings need no change here.

use std::collections::BTreeSet;

use base::KeyHash;
use serde_json::{Map, Value, json};
use settings::{SettingError, escape_controls};
use wire::catalog::{Catalog, CatalogObject, Change, Model, ObjectId, ObjectKind};

use super::{PlanContext, merged};
use crate::collect::CollectOrdered as _;
use crate::model_facts::{SELF_HOSTED, name_for_preset};
use crate::yaml::{self, ParsedConfig, SourceFile, accounts, export_item};

/// Each trial reads the whole object, so a very large one keeps the defaults that remain after this many bytes.
const MAX_READ_BYTES: usize = 4 * 1024 * 1024;

/// Fields that identify an object, or whose absence has an effect that reading alone does not show.
const KEPT: [&str; 6] = ["/name", "/tenant", "/hash", "/owner", "/preset", "/operations"];

/// Fields that a model takes from its wildcard in the same way in a new mesh.
const INHERITED: [&str; 9] = [
    "upstream_model",
    "tokenizer",
    "timeouts",
    "limits",
    "serving",
    "request",
    "traits",
    "queue",
    "default_parameters",
];

/// The configuration without minted keys, as one file that changes nothing when it is applied.
pub fn export(catalog: &Catalog, level: u16) -> Value {
    let context = PlanContext { level, ..PlanContext::default() };
    let wildcards: Vec<_> = catalog.models.values().filter(|model| model.name.is_pattern()).collect();
    let objects = catalog.objects().filter(|one| !accounts::is_limit(one) && !catalog.is_minted(&one.id()));
    let mut forms = Vec::new();
    for object in objects {
        let minimizer = FormMinimizer {
            kind: object.kind(),
            id: object.id(),
            base: dependencies(catalog, &object, &wildcards),
            context: &context,
        };
        let form = minimizer.minimize(&object, export_item(catalog, &object));
        forms.push((object, form));
    }
    // Objects can affect each other, so one that the whole file would change is written in full.
    let files: Vec<_> = forms.iter().map(|(object, form)| file(object.kind(), &object.id(), form)).collect();
    let changed = parse(&files, catalog).ok().map(|mut parsed| {
        catalog
            .changes_to(&merged(catalog, &mut parsed, false, &context))
            .iter()
            .map(Change::id)
            .collect_set()
    });
    let mut lists = Map::new();
    for (object, form) in forms {
        let is_exact = changed.as_ref().is_some_and(|changed| !changed.contains(&object.id()));
        if let Value::Array(items) = lists.entry(object.kind().list_name()).or_insert_with(|| json!([])) {
            items.push(if is_exact { form } else { export_item(catalog, &object) });
        }
    }
    Value::Object(lists)
}

/// The file that defines one object.
pub(super) fn file(kind: ObjectKind, id: &ObjectId, form: &Value) -> SourceFile {
    let list = kind.list_name();
    let text = json!({ list: [form] }).to_string();
    SourceFile { name: id.to_string(), text: format!("{}\n", escape_controls(&text)) }
}

/// Reads files that hold no secret.
pub(super) fn parse(files: &[SourceFile], current: &Catalog) -> Result<ParsedConfig, Vec<SettingError>> {
    let hash = |name: &[u8]| KeyHash::of_digest(ring::digest::digest(&ring::digest::SHA256, name).as_ref());
    yaml::read(files, current, &BTreeSet::<KeyHash>::new(), &hash)
}

/// The objects from which a model takes values.
fn dependencies(catalog: &Catalog, object: &CatalogObject, wildcards: &[&Model]) -> Catalog {
    let mut base = Catalog::default();
    let CatalogObject::Model(model) = object else { return base };
    let wildcards = wildcards.iter().filter(|of| of.provider == model.provider && !model.name.is_pattern());
    let models = wildcards.map(|of| &of.name).chain(model.policy.lora.iter().map(|lora| &lora.base));
    let ids = models.cloned().map(ObjectId::Model).chain(model.provider.clone().map(ObjectId::Provider));
    ids.filter_map(|id| catalog.object(&id)).for_each(|one| base.apply(Change::Put(one)));
    base
}

/// Shortens the exported form of one object.
struct FormMinimizer<'a> {
    kind: ObjectKind,
    id: ObjectId,
    /// A configuration without the object, so that a field whose default is "unchanged" stays.
    base: Catalog,
    context: &'a PlanContext,
}

impl FormMinimizer<'_> {
    fn minimize(&self, object: &CatalogObject, mut form: Value) -> Value {
        match object {
            CatalogObject::Model(model) => self.minimize_model(model, form),
            CatalogObject::Provider(_) => {
                let shorter = without(&form, "/default_prices", &["unlisted"]);
                if self.planned(&shorter, &self.base) == self.planned(&form, &self.base) {
                    form = shorter;
                }
                self.with_preset(self.without_defaults(form))
            }
            _other => self.without_defaults(form),
        }
    }

    fn minimize_model(&self, model: &Model, full: Value) -> Value {
        let mut stored = self.base.clone();
        stored.apply(Change::Put(model.clone().into()));
        let Some(expected) = self.planned(&full, &stored) else { return full };
        let is_same = |form: &Value| self.planned(form, &stored).as_ref() == Some(&expected);
        let filled: Vec<_> =
            model.stored_facts().into_iter().flat_map(|of| &of.filled).map(String::as_str).collect();
        let dated = without(&full, "", &filled);
        let undated = without(&dated, "", &["catalogue_date"]);
        let mut unscaled = undated.clone();
        super::omit_listed_rates(&mut unscaled, &stored, &self.id, &[]);
        let form = [unscaled, undated, dated].into_iter().find(is_same).unwrap_or(full);
        let mut form = self.with_preset(self.without_defaults(form));
        for name in INHERITED.into_iter().filter(|_name| model.inherits_settings()).chain(["operations"]) {
            let shorter = without(&form, "", &[name]);
            if shorter != form && is_same(&shorter) {
                form = shorter;
            }
        }
        form
    }

    /// The shortest of `form` and its equivalents that name a preset. Of equal ones, that of an own server is first.
    fn with_preset(&self, form: Value) -> Value {
        let Some((fields, expected)) = form.as_object().zip(self.read(&form)) else { return form };
        if !["base_url", "request", "traits", "mapping"].into_iter().any(|name| fields.contains_key(name)) {
            return form;
        }
        let mut presets = yaml::preset_names();
        presets.sort_by_key(|preset| name_for_preset(preset) != Some(SELF_HOSTED));
        let named = presets.into_iter().map(|preset| {
            let mut all: Vec<_> = fields.clone().into_iter().collect();
            all.insert(all.len().min(1), ("preset".to_owned(), preset.into()));
            Value::Object(all.into_iter().collect())
        });
        let equivalent = named.filter(|one| self.read(one).as_ref() == Some(&expected));
        let best = equivalent.map(|one| self.without_defaults(one)).min_by_key(size);
        best.filter(|best| size(best) < size(&form)).unwrap_or(form)
    }

    fn without_defaults(&self, mut form: Value) -> Value {
        if let Some(expected) = self.read(&form) {
            let mut trials = MAX_READ_BYTES / form.to_string().len().max(1);
            shorten(&mut form, "", &mut |form, shorter| {
                trials = trials.checked_sub(1)?;
                if self.read(&shorter).as_ref() == Some(&expected) {
                    *form = shorter;
                }
                Some(())
            });
        }
        form
    }

    fn read(&self, form: &Value) -> Option<Vec<CatalogObject>> {
        Some(parse(&[file(self.kind, &self.id, form)], &self.base).ok()?.objects)
    }

    /// The object after `form` is applied to `current`.
    fn planned(&self, form: &Value, current: &Catalog) -> Option<CatalogObject> {
        let mut parsed = parse(&[file(self.kind, &self.id, form)], current).ok()?;
        merged(current, &mut parsed, false, self.context).object(&self.id)
    }
}

/// Offers each shorter variant of the part of `form` at the JSON pointer `at`, until `offer` returns `None`.
fn shorten(form: &mut Value, at: &str, offer: &mut dyn FnMut(&mut Value, Value) -> Option<()>) -> Option<()> {
    let part = form.pointer(at).cloned().unwrap_or_default();
    for name in part.as_object().into_iter().flat_map(Map::keys) {
        let below = format!("{at}/{}", name.replace('~', "~0").replace('/', "~1"));
        if !KEPT.contains(&below.as_str()) {
            let shorter = without(form, at, &[name.as_str()]);
            offer(form, shorter)?;
            shorten(form, &below, offer)?;
        }
    }
    for index in 0..part.as_array().map_or(0, Vec::len) {
        let below = format!("{at}/{index}");
        shorten(form, &below, offer)?;
        // A target can be written as the name of its model.
        if let Some(model) = form.pointer(&format!("{below}/model")).cloned() {
            let mut shorter = form.clone();
            *shorter.pointer_mut(&below)? = model;
            offer(form, shorter)?;
        }
    }
    Some(())
}

/// `form` without some fields of the mapping at the JSON pointer `at`.
fn without(form: &Value, at: &str, names: &[&str]) -> Value {
    let mut shorter = form.clone();
    if let Some(Value::Object(fields)) = shorter.pointer_mut(at) {
        fields.retain(|name, _value| !names.contains(&name.as_str()));
    }
    shorter
}

/// The number of fields at all depths.
fn size(form: &Value) -> usize {
    form.as_object().into_iter().flat_map(Map::values).map(|value| 1 + size(value)).sum()
}
