//! Keeps working model names where they are, and reports those that a change moves.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::wildcard;
use wire::catalog::names::ModelNames;
use wire::catalog::policy::listing::FAMILIES;
use wire::catalog::{Catalog, Model};

use super::warnings::list_names;

/// Records at each wildcard the names that another wildcard, or an undated name, would now take from it.
pub(super) fn keep(next: &mut Catalog, current: &Catalog) {
    if current.has_same_serving(next) {
        return;
    }
    let referenced = current.wildcard_references();
    let unpinned = next.clone();
    let [before, after] = [current, &unpinned].map(Destinations::of);
    for name in names_in(&before, &after).into_iter().chain(FAMILIES.map(str::to_owned)) {
        let Some(((old, _), (new, _))) = before.names.locate(&name).zip(after.names.locate(&name)) else {
            continue;
        };
        let was_serving = old.knows(&name)
            || !new.knows(&name)
            || !is_foreign_spelling(&name, old)
            || referenced.iter().any(|one| one.as_str() == name);
        let is_taken = (old.name != new.name && new.has_short_names()) || after.undated(&name).is_some();
        if was_serving
            && is_taken
            && before.undated(&name).is_none()
            && let Some(model) = next.models.get_mut(&old.name).filter(|model| model.has_short_names())
            && let Some(stored) = &mut Arc::make_mut(&mut model.policy).registry.catalogue.stored
        {
            Arc::make_mut(stored).kept.insert(name);
        }
    }
}

/// Whether a name that matches the wildcard `of` can only be a reseller's: it has a tag, is that of open weights, or has dots
/// where the wildcard's own has hyphens.
fn is_foreign_spelling(name: &str, of: &Model) -> bool {
    let is_listed_service = of.known_models().next().is_some();
    is_listed_service
        && (name.contains([':', '@']) || name.contains("gpt-oss") || of.knows(&name.replace('.', "-")))
}

/// The names that go elsewhere after the change, and those that stay although a new object has them too.
pub(super) fn notes(current: &Catalog, next: &Catalog) -> Vec<String> {
    if current.has_same_serving(next) {
        return Vec::new();
    }
    let [before, after] = [current, next].map(Destinations::of);
    let mut by_note: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for name in names_in(&before, &after) {
        let Some((old, new)) = before.of_name(&name).zip(after.of_name(&name)) else { continue };
        let keeper = |at: &Destinations<'_>| {
            at.names.wildcards().find(|of| of.has_kept(&name)).map(|of| of.name.clone())
        };
        if old != new {
            by_note.entry(format!("moved from {} to {}", old.0, new.0)).or_default().push(name);
        } else if let Some(of) = keeper(&after).filter(|_of| keeper(&before).is_none()) {
            let note = format!(
                "kept at {of}; to move one, define a model or route of its name, or set `short_names: false` there for all"
            );
            by_note.entry(note).or_default().push(name);
        }
    }
    by_note
        .iter()
        .map(|(note, names)| format!("{}: {note}", list_names("name", names.iter().map(String::as_str))))
        .collect()
}

/// The names that wildcards know, and those that only one side configures.
fn names_in(before: &Destinations<'_>, after: &Destinations<'_>) -> BTreeSet<String> {
    if before.names.patterns().is_empty() && after.names.patterns().is_empty() {
        return BTreeSet::new();
    }
    let known = before.names.known_names().chain(after.names.known_names()).map(|name| name.to_string());
    let changed = before.exact.symmetric_difference(&after.exact).map(|name| (*name).to_owned());
    known.chain(changed).filter(|name| !name.ends_with(wildcard::WILDCARD)).collect()
}

/// The meaning of names in one configuration.
struct Destinations<'a> {
    catalog: &'a Catalog,
    names: ModelNames,
    exact: BTreeSet<&'a str>,
}

impl<'a> Destinations<'a> {
    fn of(catalog: &'a Catalog) -> Self {
        let routes = catalog.routes.values().flat_map(|route| route.aliases.iter().chain([&route.name]));
        let exact = routes
            .chain(catalog.groups.keys())
            .chain(catalog.models.keys())
            .map(|name| name.as_str())
            .collect();
        Self { catalog, names: ModelNames::of(catalog), exact }
    }

    /// The configured name that serves a dated one.
    fn undated<'n>(&self, name: &'n str) -> Option<&'n str> {
        let is_configured = |base: &&str| self.exact.contains(base) && !self.exact.contains(name);
        wildcard::undated(name).filter(is_configured).filter(|base| !self.names.is_pinned(name, base))
    }

    /// The object that serves a name, and the name there.
    fn of_name(&self, name: &str) -> Option<(String, String)> {
        let name = self.undated(name).unwrap_or(name);
        let object = if self.exact.contains(name) {
            name
        } else {
            self.names.pattern_for(name, |_any| true)?.as_str()
        };
        let place = |model: &Model| {
            model.provider.as_ref().map_or_else(|| format!("model {object}"), |of| format!("provider {of}"))
        };
        Some(
            match self.catalog.models.get(object).filter(|_model| !self.catalog.routes.contains_key(object)) {
                Some(model) if model.name.is_pattern() => (place(model), model.upstream_for(name)?),
                Some(model) => (place(model), model.upstream_name().to_owned()),
                None if self.catalog.groups.contains_key(object) => {
                    (format!("group {object}"), String::new())
                }
                None => (format!("route {object}"), String::new()),
            },
        )
    }
}
