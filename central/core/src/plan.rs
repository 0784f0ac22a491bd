//! The plan of a configuration change: a diff by object and field, with warnings.

mod compare;
pub(crate) mod content;
pub mod credentials;
pub(crate) mod destinations;
pub mod edit;
mod facts;
mod guards;
mod holds;
mod liveness;
pub mod minimal;
mod mistakes;
mod names;
mod owners;
pub mod revert;
mod rules;
mod shadow;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::{Epoch, Feature, RegionName};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use settings::{SettingError, escape_controls};
use wire::catalog::{Catalog, CatalogObject, Change, ObjectId};

use crate::catalog::rename::RegionRename;
use crate::catalog::{CatalogProblem, IndexedCatalog, missing_credentials, references};
use crate::collect::CollectOrdered as _;
use crate::yaml::{ParsedConfig, PlainCredential, accounts, defaults, export_object};
use crate::{CredentialId, rollouts};
pub use compare::CatalogDiff;
pub(crate) use content::deleted_log;
pub(crate) use facts::{inherit_audiences, omit_listed_rates, with_copy};
pub use facts::{newest_stored_facts, stored_copies};

/// New objects whose fields a plan lists. Further new objects appear by name, since the files show their fields.
const MAX_DETAILED_STEPS: usize = 10_000;

/// The start of the warning that an edited budget cannot keep its spending.
pub const BUDGET_RESTART_WARNING: &str = "restarts from zero";

/// The changes that applying files would make.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ChangePlan {
    /// The epoch that the plan was made against.
    pub base: Epoch,
    /// Changes, removals first.
    pub steps: Vec<PlanStep>,
    /// Credentials that would be set or replaced.
    pub credentials: Vec<CredentialId>,
    /// The model names that move, and the rollouts because of which the mesh routes otherwise than the files say. A plan without steps also names the
    /// settings that keep requests from a destination.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// One object's change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct PlanStep {
    pub action: PlanAction,
    /// The object, such as `model gpt-4o`.
    pub object: String,
    /// The fields that differ. A new object lists all its fields, or none after the first 10,000 steps.
    pub fields: Vec<FieldChange>,
    /// Objects that would be left inconsistent, and other consequences an operator should know.
    pub warnings: Vec<String>,
}

/// The kind of change to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum PlanAction {
    Add,
    Change,
    Remove,
}

/// One field's change, formatted as in the files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct FieldChange {
    pub field: String,
    /// Before; `None`: absent.
    pub before: Option<String>,
    /// After; `None`: absent.
    pub after: Option<String>,
}

/// Files resolved against the current configuration.
#[derive(Debug)]
pub struct ResolvedChange {
    /// The diff to show to the operator.
    pub plan: ChangePlan,
    /// The changes to apply to the state.
    pub changes: Vec<Change>,
    /// Secrets to seal.
    pub credentials: Vec<PlainCredential>,
    /// Errors that prevent applying the change; empty if it is valid.
    pub faults: Vec<SettingError>,
    /// The configuration that would result.
    pub next: IndexedCatalog,
}

/// The state that planning needs besides the current configuration.
#[derive(Clone, Debug, Default)]
pub struct PlanContext {
    /// Regions that have an edge.
    pub regions: BTreeSet<RegionName>,
    /// Credentials that are sealed in the state.
    pub sealed: BTreeSet<CredentialId>,
    /// The providers that the sealed credentials were given for, including providers that were removed since.
    pub bindings: credentials::CredentialBindings,
    /// A recent configuration. Only the difference from it is checked.
    pub indexed: IndexedCatalog,
    /// The format level of the mesh.
    pub level: u16,
    /// The region of all nodes, if they have the same.
    pub only_region: Option<RegionName>,
    /// The present name for each former name of a region.
    pub renamed_regions: BTreeMap<RegionName, RegionName>,
}

/// Plans applying `parsed` to `current`. With `prune`, objects that no file mentions are removed, unless the API owns
/// them.
pub fn resolve(
    current: &Catalog,
    mut parsed: ParsedConfig,
    prune: bool,
    context: &PlanContext,
) -> ResolvedChange {
    let mut refusals = if prune { empty_input(&parsed) } else { Vec::new() };
    let renames = follow_renames(&mut parsed, context);
    let mut next = merged(current, &mut parsed, prune, context);
    defaults::add_owners(&mut next, current, &parsed.implied);
    owners::assign(&mut next, &parsed.owners);
    owners::unlist_retired_models(&mut next, current, &parsed.owners);
    let next = context.indexed.successor(next);
    refusals.extend(unprotected_owners(current, &next, context.level));
    let credentials = std::mem::take(&mut parsed.credentials);
    let problems = owners::problems(current, &next, &parsed.owners).into_iter();
    let problems = problems.chain(unusable_credentials(current, &next, &credentials, context));
    let problems =
        problems.chain(mistakes::problems(current, &next)).chain(rollouts::catalog::problems(current, &next));
    let problems = problems.chain(content::problems(current, &next));
    let problems = problems.chain(facts::problems(current, &next));
    let located = problems.map(|problem| parsed.locate(&mistakes::with_missing_price(problem, &next)));
    let faults: Vec<SettingError> = refusals.into_iter().chain(located).collect();
    let has_models = parsed.owners.keys().any(|id| matches!(id, ObjectId::Model(_) | ObjectId::Provider(_)));
    let named: Vec<_> = parsed
        .owners
        .keys()
        .filter(|id| matches!(id, ObjectId::Route(_) | ObjectId::Tenant(_)))
        .cloned()
        .collect();
    drop(parsed);
    let changes = current.changes_to(&next);
    let mut plan = ChangePlan {
        base: current.epoch,
        steps: steps(&changes, current, &next, context, faults.is_empty()),
        credentials: credentials.iter().map(|credential| credential.of.clone()).collect(),
        notes: if faults.is_empty() { rollouts::catalog::notes(current, &next) } else { Vec::new() },
    };
    if faults.is_empty() {
        plan.notes.extend(renames);
        plan.notes.extend(names::notes(current, &next));
    }
    if (has_models || changes.is_empty()) && faults.is_empty() {
        plan.notes.extend(facts::newer_note(&next));
    }
    if changes.is_empty() && faults.is_empty() {
        plan.notes.extend(destinations::notes(&next, &named));
    }
    ResolvedChange { plan, changes, credentials, faults, next }
}

/// Replaces the former names of regions, so that an older file deletes no content log. Returns a note for each.
fn follow_renames(parsed: &mut ParsedConfig, context: &PlanContext) -> Vec<String> {
    let mut notes = Vec::new();
    for (from, to) in &context.renamed_regions {
        let rename = RegionRename { from: from.clone(), to: to.clone() };
        let mut is_named = false;
        for object in &mut parsed.objects {
            let written = object.clone();
            rename.rewrite(object);
            is_named |= *object != written;
        }
        notes.extend(
            is_named.then(|| format!("region {from} was renamed, and is read as {to}; write that instead")),
        );
    }
    notes
}

/// The errors of pruning by a file without objects, which a failed template or redirection leaves behind.
fn empty_input(parsed: &ParsedConfig) -> Vec<SettingError> {
    let error =
        |what: &str| SettingError::unplaced(format!("{what}, so pruning could remove what it should define"));
    if parsed.objects.is_empty() && parsed.empty_files.is_empty() {
        return vec![error("the request has no file")];
    }
    let in_file = |file: &String| {
        let mut error = SettingError {
            file: file.clone(),
            line: 1,
            column: 1,
            ..error("the file is empty or holds no object")
        };
        error.what.push_str("; complete the file or leave it out");
        error
    };
    parsed.empty_files.iter().map(in_file).collect()
}

/// The errors of pruning tenants and apps at a level at which their content would not return with them.
fn unprotected_owners(current: &Catalog, next: &Catalog, level: u16) -> Vec<SettingError> {
    if Feature::ObjectRetention.exists_at(level) {
        return Vec::new();
    }
    let error = |owner: String| {
        let subject = format!("dropping {owner} from the files");
        SettingError::unplaced(Feature::ObjectRetention.upgrade_message(&subject))
    };
    let tenants = current.tenants.diff(&next.tenants).filter(|one| one.new.is_none());
    let apps = current.apps.diff(&next.apps).filter(|one| one.new.is_none());
    let apps = apps.filter(|one| next.tenants.contains_key(&one.key.0));
    let tenants = tenants.map(|one| format!("tenant {}", one.key));
    tenants.chain(apps.map(|one| format!("app {}/{}", one.key.0, one.key.1))).map(error).collect()
}

/// The configuration after the objects of `parsed` are moved into `current`.
fn merged(current: &Catalog, parsed: &mut ParsedConfig, prune: bool, context: &PlanContext) -> Catalog {
    let objects = std::mem::take(&mut parsed.objects);
    let mut next = if prune { owners::api_owned(current) } else { current.clone() };
    // A provider's file defines all of its limits, so an omitted one is removed.
    for object in &objects {
        if let CatalogObject::Provider(provider) = object {
            accounts::budgets_of(&provider.name).for_each(|id| next.apply(Change::Remove(id)));
        }
    }
    for mut object in objects {
        // Files have no budget IDs. Without this, every budget would appear changed.
        if let CatalogObject::Budget(budget) = &mut object
            && let Some(known) = current.budgets.get(&budget.name)
        {
            budget.id = known.id;
        }
        next.apply(Change::Put(object));
    }
    facts::fill(&mut next, current, parsed, context);
    names::keep(&mut next, current);
    next.keep_placed(current);
    rollouts::catalog::carry_over(&mut next, current, |_all| true);
    crate::verification::keep_results(&mut next, current);
    crate::status_feed::keep_outages(&mut next, current);
    next.keep_fetched_keys(current);
    content::keep_newest_versions(&mut next, current);
    crate::tenants::carry_over(&mut next, current);
    crate::cache_purge::carry_over(&mut next, current);
    crate::tool_approvals::carry_over(&mut next, current);
    next
}

/// Reports the keys and replicas of `next` that need a credential and have no usable one.
fn unusable_credentials(
    current: &Catalog,
    next: &Catalog,
    given: &[PlainCredential],
    context: &PlanContext,
) -> Vec<CatalogProblem> {
    let sealed = |of: &CredentialId| context.sealed.contains(of);
    let usable = |of: &CredentialId| {
        let before = context.bindings.get(of).or_else(|| current.providers.get(&of.provider));
        let versions = before.zip(next.providers.get(&of.provider));
        let stays = sealed(of) && versions.is_none_or(|(before, now)| credentials::is_reusable(before, now));
        stays || given.iter().any(|credential| credential.of == *of)
    };
    let mut problems = missing_credentials(next, usable);
    problems.extend(credentials::missing_default_keys(current, next, sealed, usable));
    problems
}

fn steps(
    changes: &[Change],
    current: &Catalog,
    next: &Catalog,
    PlanContext { regions, .. }: &PlanContext,
    consistent: bool,
) -> Vec<PlanStep> {
    let removed = changes.iter().filter_map(|change| match change {
        Change::Remove(id) if !consistent => Some(references::target(id)),
        Change::Remove(_) | Change::Put(_) | Change::SetOwner(_) => None,
    });
    let referrers = references::referrers(next, removed);
    let mut cache = warnings::WarningCache::default();
    let destinations = std::cell::LazyCell::new(|| destinations::DestinationWarnings::new(next));
    let mut rule_warnings = rules::RuleWarnings::default();
    let step = |(at, change): (usize, &Change)| match change {
        Change::Put(object) => {
            let mut step = put(current.object(&object.id()).as_ref(), object, at < MAX_DETAILED_STEPS);
            step.fields.extend(owners::field(&object.id(), current, next));
            step.warnings.extend(warnings::for_object(object, next, regions, &mut cache));
            if let CatalogObject::Budget(budget) = object {
                step.warnings.extend(crate::catalog::budget_edits::warning(current, (next, budget)));
            }
            step.warnings.extend(mistakes::warnings(object));
            step.warnings.extend(shadow::warnings(object, next));
            step.warnings.extend(shadow::stopped_by(&object.id(), current, next));
            step.warnings.extend(rule_warnings.of(object, next));
            if matches!(object, CatalogObject::Route(_) | CatalogObject::Tenant(_)) {
                step.warnings.extend(destinations.of(object));
            }
            step.warnings.extend(liveness::warnings(object, next));
            step.warnings.extend(content::warnings(object, next));
            step.warnings.extend(guards::warnings(object, next, regions));
            step
        }
        Change::Remove(id) => {
            let mut step = removal(id, referrers.get(&references::target(id)));
            step.warnings.extend(crate::tenants::removal_warning(id));
            step.warnings.extend(rules::broken_by(id, next));
            step.warnings.extend(shadow::stopped_by(id, current, next));
            step
        }
        Change::SetOwner(_) => owners::step(&change.id(), current, next),
    };
    changes.iter().filter(|change| owners::has_step(change, current, next)).enumerate().map(step).collect()
}

fn put(old: Option<&CatalogObject>, new: &CatalogObject, in_full: bool) -> PlanStep {
    PlanStep {
        action: if old.is_some() { PlanAction::Change } else { PlanAction::Add },
        object: new.id().to_string(),
        fields: if in_full || old.is_some() { fields(old, Some(new)) } else { Vec::new() },
        warnings: old.and_then(|old| history_warning(old, new)).into_iter().collect(),
    }
}

fn removal(id: &ObjectId, referrers: Option<&BTreeSet<ObjectId>>) -> PlanStep {
    PlanStep {
        action: PlanAction::Remove,
        object: id.to_string(),
        fields: Vec::new(),
        warnings: referrers.into_iter().flatten().map(|user| format!("breaks {user}")).collect(),
    }
}

/// Warns if the new version of an object invalidates records written under the old one.
fn history_warning(old: &CatalogObject, new: &CatalogObject) -> Option<String> {
    match (old, new) {
        (CatalogObject::Model(old), CatalogObject::Model(new)) => {
            let all =
                warnings::repricing_warning(old, new).into_iter().chain(facts::kept_rates_warning(old, new));
            all.reduce(|first, second| format!("{first}; {second}"))
        }
        (CatalogObject::Tenant(old), CatalogObject::Tenant(new)) => deleted_log(old, Some(new)),
        (_old, _new) => None,
    }
}

fn fields(old: Option<&CatalogObject>, new: Option<&CatalogObject>) -> Vec<FieldChange> {
    let mut forms = [old, new].map(|object| object.map(export_object).unwrap_or_default());
    let models = [old, new]
        .map(|object| if let Some(CatalogObject::Model(model)) = object { Some(&**model) } else { None });
    facts::add_known_models(&mut forms, models);
    forms.iter_mut().for_each(omit_unset_timeouts);
    let listed = forms.iter().any(|form| form.get("price").is_some_and(Value::is_array));
    if listed {
        forms.iter_mut().for_each(list_price);
    }
    let [old, new] = forms.map(|form| {
        let mut flat = BTreeMap::new();
        flatten(String::new(), &form, &mut flat);
        flat
    });
    let names = old.keys().chain(new.keys()).collect_set();
    names
        .into_iter()
        .filter(|name| old.get(*name) != new.get(*name))
        .map(|name| FieldChange {
            field: name.clone(),
            before: old.get(name).cloned(),
            after: new.get(name).cloned(),
        })
        .collect()
}

/// Removes the timeouts that an export lists as `unset`, and that list.
fn omit_unset_timeouts(form: &mut Value) {
    if let Some(Value::Object(timeouts)) = form.get_mut("timeouts")
        && let Some(Value::Array(unset)) = timeouts.shift_remove("unset")
    {
        timeouts.retain(|name, _ms| !unset.iter().any(|listed| listed.as_str() == Some(name.as_str())));
    }
}

/// Wraps a single price in a list, so that it is compared with the first element of a longer list.
fn list_price(form: &mut Value) {
    if let Some(price) = form.get_mut("price").filter(|price| price.is_object()) {
        *price = Value::Array(vec![price.take()]);
    }
}

fn flatten(path: String, value: &Value, flat: &mut BTreeMap<String, String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                let below = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                flatten(below, value, flat);
            }
        }
        Value::Array(items) => {
            for (at, value) in items.iter().enumerate() {
                flatten(format!("{path}[{at}]"), value, flat);
            }
        }
        // An absent object has no fields.
        Value::Null if path.is_empty() => {}
        Value::String(text) => drop(flat.insert(path, text.clone())),
        plain @ (Value::Null | Value::Bool(_) | Value::Number(_)) => {
            drop(flat.insert(path, plain.to_string()));
        }
    }
}

impl ChangePlan {
    /// Whether nothing would change.
    pub const fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.credentials.is_empty()
    }

    fn count(&self, action: PlanAction) -> usize {
        self.steps.iter().filter(|step| step.action == action).count()
    }
}

impl fmt::Display for ChangePlan {
    /// One paragraph per object, then a summary.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for step in &self.steps {
            write!(f, "{step}")?;
        }
        for of in &self.credentials {
            writeln!(f, "~ credential of {of}")?;
        }
        for note in &self.notes {
            writeln!(f, "! {}", escape_controls(note))?;
        }
        if self.is_empty() {
            return writeln!(f, "Nothing to change; the configuration stays at epoch {}.", self.base);
        }
        if self.steps.is_empty() {
            let count = self.credentials.len();
            let plural = if self.credentials.len() == 1 { "" } else { "s" };
            return writeln!(f, "{count} credential{plural} to replace, on epoch {}.", self.base);
        }
        let add = self.count(PlanAction::Add);
        let change = self.count(PlanAction::Change);
        let remove = self.count(PlanAction::Remove);
        writeln!(f, "{add} to add, {change} to change, {remove} to remove, on epoch {}.", self.base)
    }
}

impl fmt::Display for PlanStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self.action {
            PlanAction::Add => '+',
            PlanAction::Change => '~',
            PlanAction::Remove => '-',
        };
        writeln!(f, "{sign} {}", self.object)?;
        for FieldChange { field, before, after } in &self.fields {
            let field = escape_controls(field);
            match (before.as_deref().map(escape_controls), after.as_deref().map(escape_controls)) {
                (Some(before), Some(after)) => writeln!(f, "    {field}: {before} -> {after}")?,
                (None, Some(after)) => writeln!(f, "    {field}: {after}")?,
                (Some(before), None) => writeln!(f, "    {field}: {before} -> (none)")?,
                (None, None) => {}
            }
        }
        self.warnings.iter().try_for_each(|warning| writeln!(f, "    ! {}", escape_controls(warning)))
    }
}
