//! Selects the catalogue's entries for a model.

use std::collections::BTreeMap;

use base::{Price, Rates};
use wire::catalog::policy::listing::{ANY_NAME, ModelFacts, StoredFacts, has_cloud_tag};
use wire::catalog::{Catalog, Dialect, Model, Provider};

use crate::collect::CollectOrdered as _;
use crate::model_facts::{self, NONE, SELF_HOSTED, Service};

/// The newest entries of `service` that a public wildcard has stored, unless the executable's are newer.
pub fn newest_stored_facts<'a>(catalog: &'a Catalog, service: &Service) -> Option<&'a StoredFacts> {
    catalog
        .models
        .values()
        .filter(|model| model.name.is_pattern() && !model.policy.audience.is_private())
        .filter(|model| FactSource::of(model, catalog).service == Some(service))
        .filter_map(Model::stored_facts)
        .filter(|stored| stored.date.as_str() >= model_facts::date())
        .max_by_key(|stored| &stored.date)
}

/// The place of a model's facts in the catalogue.
pub(super) struct FactSource {
    /// The settings that lead here. No release's catalogue affects it.
    pub(super) selector: String,
    /// `None` for own servers and unknown services.
    service: Option<&'static Service>,
    is_self_hosted: bool,
    host: String,
    model: Model,
}

impl FactSource {
    pub(super) fn of(model: &Model, catalog: &Catalog) -> Self {
        let provider = model.provider.as_ref().and_then(|name| catalog.providers.get(name));
        let stated = model.policy.registry.catalogue.entry.as_deref();
        let stated = stated.or_else(|| provider?.policy.catalogue.as_deref());
        let urls =
            provider.map(|of| &of.base_url).into_iter().chain(model.replicas.iter().map(|one| &one.url));
        let hosts: Vec<_> = urls.map(|url| host(url)).collect();
        let hosted = hosts.iter().find_map(|host| model_facts::of_host(host));
        // An adapter must not be a free way to a base that has a price.
        let base = model.policy.lora.as_ref().and_then(|lora| catalog.models.get(&lora.base));
        let has_paid_base = base.and_then(|base| base.price.as_ref()).is_some_and(|price| *price != free());
        let is_local = hosts.iter().all(|host| base::is_private_host(host))
            && !model_facts::is_hosted_only(model.upstream_name());
        let is_ollama_cloud =
            has_cloud_tag(model.upstream_name()) || hosts.iter().any(|host| host.ends_with("ollama.com"));
        let (service, is_self_hosted) = match stated {
            _no_model if model.dialect == Dialect::Mcp || !model.policy.is_inference() => (None, false),
            Some(NONE) => (None, false),
            Some(SELF_HOSTED) => (hosted, !is_ollama_cloud),
            Some(entry) => (entry.split('/').next().and_then(model_facts::service), false),
            None => (hosted, model.provider.is_none() && is_local && !has_paid_base),
        };
        let host = hosts.into_iter().next().unwrap_or_default();
        let upstream = model.upstream_name();
        let dialect = model.dialect.as_str();
        let selector = format!("{} {host} {upstream} {dialect} {is_self_hosted}", stated.unwrap_or_default());
        // These refinements are not in the selector, so that they change no stored price.
        let is_guess = stated.is_none() && hosted.is_none() && provider.is_none() && !has_paid_base;
        let is_self_hosted = match model.profile.traits.service.as_deref() {
            _any if !is_guess => is_self_hosted,
            Some("vllm" | "sglang") => !model_facts::is_hosted_only(upstream),
            _unknown => is_self_hosted && !model_facts::is_api_name(upstream),
        };
        Self { selector, service, is_self_hosted, host, model: model.clone() }
    }

    pub(super) const fn is_hosted(&self) -> bool {
        self.service.is_some()
    }

    /// The entries in this release's catalogue; `None` if it has none.
    pub(super) fn look_up(&self) -> Option<StoredFacts> {
        let models = match self.service {
            Some(service) => self.entries(service),
            None if self.is_self_hosted => {
                BTreeMap::from([(ANY_NAME.to_owned(), ModelFacts { price: free(), ..ModelFacts::default() })])
            }
            None => return None,
        };
        let rank = model_facts::services().iter().position(|one| Some(one) == self.service);
        (!models.is_empty()).then(|| StoredFacts {
            rank: rank.and_then(|rank| u16::try_from(rank).ok()).unwrap_or(u16::MAX),
            models,
            ..self.without_entries()
        })
    }

    pub(super) fn without_entries(&self) -> StoredFacts {
        StoredFacts {
            selector: self.selector.clone(),
            date: model_facts::date().to_owned(),
            rank: u16::MAX,
            ..StoredFacts::default()
        }
    }

    /// The entry of a single model at its wildcard, which may be older or newer than this release's.
    pub(super) fn entry_at(&self, wildcard: &Model) -> Option<StoredFacts> {
        let is_implied =
            !self.model.name.is_pattern() && self.model.policy.registry.catalogue.entry.is_none();
        let all = wildcard.stored_facts().filter(|_all| is_implied)?;
        let models = BTreeMap::from([(ANY_NAME.to_owned(), all.entry(self.model.upstream_name())?.clone())]);
        Some(StoredFacts { date: all.date.clone(), rank: all.rank, models, ..self.without_entries() })
    }

    /// Fits an entry to the model's dialect; `None` if it has no operation then.
    pub(super) fn fitted(&self, mut facts: ModelFacts) -> Option<ModelFacts> {
        let dialect = self.model.dialect;
        facts.operations.retain(|one| dialect.supports(*one));
        (!facts.operations.is_empty()).then_some(facts)
    }

    fn entries(&self, service: &Service) -> BTreeMap<String, ModelFacts> {
        let model = &self.model;
        let entry =
            |key: &str, name: &str| Some((key.to_owned(), self.fitted(service.facts(name, &self.host)?)?));
        if model.name.is_pattern() {
            let matching = service.names().filter(|name| model.matched_part(name).is_some());
            return matching.filter_map(|name| entry(name, name)).collect_map();
        }
        let named = model.policy.registry.catalogue.entry.as_deref().and_then(|entry| entry.split_once('/'));
        let name = named.map_or_else(|| model.upstream_name(), |(_service, name)| name);
        entry(ANY_NAME, name).into_iter().collect_map()
    }
}

/// The estimated prices of models that the catalogue lacks, by service and host. Finding one reads the service's whole list.
#[derive(Default)]
pub(super) struct UnlistedPrices(BTreeMap<(&'static str, String), Option<Price>>);

impl UnlistedPrices {
    pub(super) fn of(&mut self, provider: &Provider) -> Option<Price> {
        let host = host(&provider.base_url);
        let stated = provider.policy.catalogue.as_deref();
        let service = stated.map_or_else(|| model_facts::of_host(&host), model_facts::service)?;
        self.0
            .entry((&service.name, host.clone()))
            .or_insert_with(|| service.dearest_ordinary_price(&host))
            .clone()
    }
}

fn free() -> Price {
    Price::flat(Rates::default())
}

/// The host of a URL, in lower case.
fn host(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_scheme, rest)| rest);
    if let Some((address, _port)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address.to_ascii_lowercase();
    }
    rest.split(['/', ':']).next().unwrap_or_default().trim_end_matches('.').to_ascii_lowercase()
}
