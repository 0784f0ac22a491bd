//! Keeps a request from selecting a private model by a field of its body, through another model of the same upstream.

use std::sync::Arc;

use wire::catalog::{Catalog, GUARDED_FIELDS, Model, UnpricedAction};

use super::{ModelCandidate, with_base_servers};

/// The unpriced fields and tools by which an upstream lets a request name a model.
const MODEL_FIELDS: [&str; 5] = ["models", "fallbacks", "preset", "extra_body", "advisor"];
/// The field by which `SGLang` selects one of its loaded adapters.
const ADAPTER_FIELD: &str = "lora_path";

/// The private models of a configuration, each with the servers that run it.
pub(super) struct PrivateModels<'a> {
    catalog: &'a Catalog,
    models: Vec<Model>,
}

impl<'a> PrivateModels<'a> {
    pub(super) fn of(catalog: &'a Catalog) -> Self {
        let private = catalog.models.values().filter(|model| !catalog.offers_model(model, None));
        Self { catalog, models: private.map(|model| with_base_servers(model, catalog)).collect() }
    }

    /// Whether the upstream of `model` also serves a model that one of its callers may not use.
    pub(super) fn are_exposed_by(&self, model: &Model) -> bool {
        self.models
            .iter()
            .any(|other| other.shares_upstream(model) && has_more_callers(self.catalog, model, other))
    }
}

/// Whether some tenant may use `model` but not `private`.
pub(super) fn has_more_callers(catalog: &Catalog, model: &Model, private: &Model) -> bool {
    let base = model.policy.lora.as_ref().and_then(|lora| catalog.models.get(&lora.base));
    let named = std::iter::once(model).chain(base).flat_map(|one| &one.policy.audience.0);
    let mut tenants = std::iter::once(None).chain(named.map(Some));
    tenants.any(|tenant| catalog.offers_model(model, tenant) && !catalog.offers_model(private, tenant))
}

/// Withholds the fields that name a model from all requests to `candidate`, whatever its policy allows.
pub(super) fn withhold_model_fields(candidate: &mut ModelCandidate) {
    let request = &mut candidate.model.request;
    request.remove.insert(ADAPTER_FIELD.to_owned());
    let policy = &mut request.unpriced;
    if policy.action == Some(UnpricedAction::Allow) {
        policy.action = Some(UnpricedAction::Drop);
        policy.allowed.extend(GUARDED_FIELDS.map(str::to_owned));
    }
    policy.allowed.retain(|field| !MODEL_FIELDS.contains(&field.as_str()));
    for other in &mut candidate.other_apis {
        withhold_model_fields(Arc::make_mut(other));
    }
}
