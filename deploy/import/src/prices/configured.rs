//! The hosted models of a mesh or of configuration files, each with its query for the catalogues.

use std::collections::{BTreeMap, BTreeSet};

use base::KeyHash;
use central_api::routes;
use central_core::model_facts::{self, KnownModel};
use central_core::yaml::{self, ReadOptions, ResolvedSecrets, SourceFile};
use commands::args::PricedModelArgs;
use commands::exact_json::{items, text};
use commands::failure::{CliError, ExitReason};
use commands::{admin, sources};
use serde_json::{Value, json};
use wire::catalog::{Catalog, CatalogObject};

use super::rates::RateTable;
use super::services::ModelQuery;

/// The operations whose price needs an output rate.
const TEXT_OPERATIONS: [&str; 3] = ["chat", "completions", "realtime"];

#[derive(Debug)]
pub(super) struct ConfiguredModel {
    pub(super) name: String,
    /// The model as `portolan config show` prints it.
    pub(super) fields: Value,
    pub(super) query: ModelQuery,
    /// The `default_prices` of its provider.
    defaults: Option<Value>,
    /// The catalogue's entries that price it; `None` if its price is typed.
    pub(super) entries: Option<Vec<KnownModel>>,
}

impl ConfiguredModel {
    pub(super) fn is_wildcard(&self) -> bool {
        self.query.model.contains('*')
    }

    /// One of its entries as a model; `None` unless that is billed by text tokens, as all catalogues list them.
    pub(super) fn of_entry(&self, entry: &KnownModel) -> Option<Self> {
        let (name, upstream) = match self.query.model.split_once('*') {
            Some((before, after)) => {
                (self.name.replace('*', entry.name.strip_circumfix(before, after)?), &entry.name)
            }
            None => (self.name.clone(), &self.query.model),
        };
        let is_text =
            entry.operations.iter().any(|one| one == "embeddings" || TEXT_OPERATIONS.contains(&one.as_str()));
        let KnownModel { price, operations, context, output_cap, .. } = entry;
        is_text.then(|| Self {
            name,
            fields: json!({"name": entry.name, "price": price, "operations": operations, "context": context, "output_cap": output_cap}),
            query: ModelQuery { model: upstream.clone(), ..self.query.clone() },
            defaults: self.defaults.clone(),
            entries: None,
        })
    }

    /// The versions of the price, oldest first.
    pub(super) fn versions(&self) -> &[Value] {
        match self.fields.get("price") {
            Some(only @ Value::Object(_)) => std::slice::from_ref(only),
            several => items(several),
        }
    }

    /// The model's own rates at a time, apart from those for certain hours.
    pub(super) fn rates_at(&self, time: &str) -> Option<RateTable> {
        let started = self.versions().iter().rfind(|version| {
            version.get("hours").is_none() && text(version, "from").is_none_or(|from| from <= time)
        });
        started.map(RateTable::from_config)
    }

    /// The rates that requests are charged at a time.
    pub(super) fn charged_at(&self, time: &str) -> Option<RateTable> {
        Some(self.rates_at(time)?.with_defaults(self.defaults.as_ref()))
    }

    pub(super) fn generates_text(&self) -> bool {
        items(self.fields.get("operations"))
            .iter()
            .any(|one| TEXT_OPERATIONS.iter().any(|known| one == known))
    }
}

/// Reads the files that `-f` names, if any, and the chosen models.
pub(super) fn load(options: &PricedModelArgs) -> Result<(Vec<SourceFile>, Vec<ConfiguredModel>), CliError> {
    let files = admin::catalog::read_sources(&options.files)?;
    let mut models = Vec::new();
    if files.is_empty() {
        let slot = &mut models;
        options.report.run(async |admin| {
            *slot = select(&admin.call(routes::GET_CATALOG).await?.catalog, &options.models)?;
            if slot.iter().any(ConfiguredModel::is_wildcard)
                && let Err(failure) = read_entries(admin, slot).await
            {
                commands::out::stderr_line(format_args!(
                    "warning: wildcards are taken to have this release's prices: {}",
                    failure.message()
                ));
            }
            Ok(())
        })?;
    } else {
        models = select(&export(&files)?, &options.models)?;
    }
    Ok((files, models))
}

/// Gives the models the entries that the mesh has stored.
pub(super) async fn read_entries(
    admin: &commands::client::AdminClient,
    models: &mut [ConfiguredModel],
) -> Result<(), CliError> {
    let mut stored = admin.call(routes::LIST_CATALOGUE_ENTRIES).await?;
    models.iter_mut().for_each(|model| model.entries = stored.models.remove(&model.name));
    Ok(())
}

/// The providers and models of files, with presets and defaults expanded. No secret is read.
pub(super) fn export(files: &[SourceFile]) -> Result<Value, CliError> {
    let options = ReadOptions { secrets: &ResolvedSecrets::default(), allow_unresolved: true };
    let parsed =
        yaml::read_with(options, files, &Catalog::default(), &BTreeSet::new(), &|_secret| KeyHash([0; 32]))
            .map_err(|faults| sources::invalid(&faults))?;
    let list = |is_kind: fn(&&CatalogObject) -> bool| -> Value {
        parsed.objects.iter().filter(is_kind).map(yaml::export_object).collect()
    };
    let providers = list(|one| matches!(one, CatalogObject::Provider(_)));
    Ok(json!({"providers": providers, "models": list(|one| matches!(one, CatalogObject::Model(_)))}))
}

/// The models that `chosen` names as `MODEL` or `MODEL=PROVIDER/ID`; without any, all that have a provider.
pub(super) fn select(catalog: &Value, chosen: &[String]) -> Result<Vec<ConfiguredModel>, CliError> {
    let by_name = |list| -> BTreeMap<&str, &Value> {
        items(catalog.get(list)).iter().filter_map(|one| Some((text(one, "name")?, one))).collect()
    };
    let models = by_name("models");
    let providers = by_name("providers");
    let configured = |name: &str, fields: &Value| {
        let provider_name = text(fields, "provider").unwrap_or_default();
        let provider = providers.get(provider_name).copied().unwrap_or(&Value::Null);
        let service = provider.pointer("/traits/service").and_then(Value::as_str);
        // Most servers with OpenAI's dialect are not OpenAI.
        let dialect = text(provider, "dialect").filter(|dialect| *dialect != "openai");
        let names: Vec<_> = [text(provider, "catalogue"), Some(provider_name), service, dialect]
            .into_iter()
            .flatten()
            .collect();
        let url = text(provider, "base_url");
        let model = text(fields, "upstream_model");
        let mut query = ModelQuery::new(url.unwrap_or_default(), &names, model.unwrap_or(name));
        if let Some((service, id)) = text(fields, "catalogue").and_then(|entry| entry.split_once('/')) {
            query = query.with_names(&[service], id);
        }
        let built_in = text(provider, "catalogue").and_then(model_facts::service);
        ConfiguredModel {
            entries: built_in
                .filter(|_service| name.ends_with('*') && fields.get("price").is_none())
                .map(model_facts::Service::models),
            name: name.to_owned(),
            fields: fields.clone(),
            query,
            defaults: provider.get("default_prices").cloned(),
        }
    };
    if chosen.is_empty() {
        let hosted = models.iter().filter(|(_name, fields)| fields.get("provider").is_some());
        return Ok(hosted.map(|(name, fields)| configured(name, fields)).collect());
    }
    let one = |argument: &String| {
        let (name, entry) =
            argument.split_once('=').map_or((argument.as_str(), None), |(name, id)| (name, Some(id)));
        let fields = models.get(name).ok_or_else(|| {
            CliError::new(ExitReason::Invalid, format!("no model is named {name:?}"))
                .hint("add it under `models` with its `name` and `provider`, and give that file with -f")
        })?;
        let mut model = configured(name, fields);
        if let Some(entry) = entry {
            let (service, id) = entry.split_once('/').ok_or_else(|| {
                CliError::new(
                    ExitReason::Usage,
                    format!("{entry:?} lacks a provider; write it as openai/gpt-4.1"),
                )
            })?;
            model.query = model.query.with_names(&[service], id);
        }
        Ok(model)
    };
    chosen.iter().map(one).collect()
}
