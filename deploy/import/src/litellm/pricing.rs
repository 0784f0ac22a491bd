//! Gives a deployment its price and token limits. The first source counts: the deployment, zero at an own server,
//! `--prices`, the model catalogue, and an estimate.

use central_core::model_facts::{self, KnownModel, SELF_HOSTED, Service};
use commands::exact_json::{entries, nano, text};
use serde_json::{Map, Value, json};

use super::input::given;
use super::models::ModelReader;
use super::report::ESTIMATED;
use super::report::Grade::{Approximate, Exact, Manual};
use super::upstream::Upstream;
use crate::prices::listing::{Listing, PriceConsent};
use crate::prices::litellm::{self, is_cost_field};
use crate::prices::services::{ModelQuery, host};

/// The cap of a model whose limits are unknown. Nearly all models accept it.
const ASSUMED_OUTPUT_CAP: u64 = 8_192;

/// An upper bound for the tokens of a second of audio.
const AUDIO_TOKENS_PER_S: u32 = 32;

/// The catalogues' entries for a deployment.
pub(super) struct ModelEntries {
    /// The entries in the catalogues of `--prices`.
    pub(super) listings: Vec<Listing>,
    /// The entry in the model catalogue; of a wildcard, one that it matches.
    pub(super) known: Option<KnownModel>,
    /// The model's `catalogue`, unless its provider implies it.
    selector: Option<String>,
}

impl ModelReader<'_> {
    pub(super) fn look_up(&self, upstream: &Upstream) -> ModelEntries {
        let grades = &self.conversion.grades;
        let options = &self.conversion.options;
        let base_model = [self.info, self.params].into_iter().find_map(|part| {
            grades.take(part, "base_model", Exact, "selects the catalogue's entry")?.as_str()
        });
        if upstream.is_own() {
            return ModelEntries {
                listings: Vec::new(),
                known: None,
                selector: Some(SELF_HOSTED.to_owned()),
            };
        }
        let preset = upstream.provider.get("preset").and_then(Value::as_str);
        let implied = preset
            .and_then(model_facts::of_preset)
            .or_else(|| model_facts::of_host(&host(&upstream.base_url)));
        let service = implied.or_else(|| model_facts::service(upstream.service.trim_end_matches("_ai")));
        if let Some((start, _end)) = upstream.model.split_once('*') {
            let known = service.and_then(|of| of.find(of.names().find(|name| name.starts_with(start))?));
            let selector = service.filter(|_of| implied.is_none()).map(|of| of.name.clone());
            return ModelEntries { listings: Vec::new(), known, selector };
        }
        let mut query = ModelQuery::new(&upstream.base_url, &[upstream.service.as_str()], &upstream.model);
        let mut name = upstream.model.as_str();
        if let Some(base_model) = base_model {
            let (prefix, model) = base_model.split_once('/').unwrap_or((&upstream.service, base_model));
            (query, name) = (query.with_names(&[prefix], model), model);
        }
        let known = service.and_then(|of| of.find(name));
        let is_named = known.is_some() && (implied.is_none() || name != upstream.model);
        ModelEntries {
            listings: options.prices.iter().filter_map(|source| source.find(&query, options.now)).collect(),
            selector: service.filter(|_of| is_named).map(|of| format!("{}/{name}", of.name)),
            known,
        }
    }

    /// The model's price, its limits and its `catalogue`. A field that is null is filled in when the file is applied.
    pub(super) fn priced_fields(&self, upstream: &Upstream, operation: &str, found: &ModelEntries) -> Value {
        let grade = |note: String| self.conversion.grades.set(self.entry, Approximate, note);
        let generates_text = ["chat", "completions", "realtime"].contains(&operation);
        let is_wildcard = upstream.model.contains('*');
        let known =
            found.known.as_ref().filter(|of| is_wildcard || of.operations.iter().any(|one| one == operation));
        let accept = |listing: &Listing| listing.price.accept(generates_text, PriceConsent::default()).ok();
        let listed =
            || found.listings.iter().find_map(accept).map(|price| Value::from(price.complete.to_config()));
        let mut price = self.own_price(operation, generates_text).or_else(listed);
        let like = known.filter(|_of| !is_wildcard).cloned().or_else(|| similar(&upstream.model, operation));
        if price.is_none() && upstream.is_own() {
            grade("a server of your own costs nothing until its model has a `price`".to_owned());
        } else if price.is_none() && known.is_none() {
            let (estimate, note) = estimate(upstream, operation, like.as_ref());
            price = Some(estimate);
            grade(note);
        } else if price.is_none() && is_wildcard {
            grade(
                "the catalogue prices the names that it knows, and a budget in usd refuses others".to_owned(),
            );
        }
        let (mut context, mut cap) = self.token_limits(&found.listings, generates_text);
        let has_output_rate = price.as_ref().and_then(|price| nano(price.get("output")?, 0)) > Some(0);
        let is_anthropic = upstream
            .provider
            .get("preset")
            .and_then(Value::as_str)
            .is_some_and(|of| of.ends_with("anthropic"));
        let needs_cap = has_output_rate && !["embeddings", "rerank", "moderations"].contains(&operation);
        if cap.is_none() && (needs_cap || (is_anthropic && price.is_some())) {
            cap = like.as_ref().filter(|_like| !upstream.is_own()).and_then(|like| like.output_cap);
            if cap.is_none() && (context.is_none() || is_anthropic || !generates_text) {
                cap = Some(ASSUMED_OUTPUT_CAP);
                grade(format!("its limits are unknown, so `output_cap` is {ASSUMED_OUTPUT_CAP}"));
            }
            context = context.or_else(|| like.as_ref().filter(|_like| !upstream.is_own())?.context);
        }
        // Transcription without an output rate is priced per second.
        let tokens_per_s = if has_output_rate { AUDIO_TOKENS_PER_S } else { 1 };
        let audio = json!({"tokens_per_s": tokens_per_s, "least_kbps": model_facts::LEAST_KBPS});
        json!({
            "catalogue": found.selector,
            "context": context.filter(|_tokens| operation != "transcriptions"),
            "output_cap": cap.map(|cap| cap.min(context.unwrap_or(cap))),
            "audio": (operation == "transcriptions" && price.is_some()).then_some(audio),
            "price": price,
            "flat_price": (is_wildcard && price.is_some()).then_some(true),
        })
    }

    /// The context and the output cap that the deployment or a catalogue of `--prices` states.
    fn token_limits(&self, listings: &[Listing], generates_text: bool) -> (Option<u64>, Option<u64>) {
        let context =
            self.count(self.info, "max_input_tokens", Approximate, "`context` also counts the output");
        let context = context.or_else(|| listings.iter().find_map(|listing| listing.context));
        let listed = self.count(self.info, "max_output_tokens", Exact, "");
        let note = "`output_cap` also lowers a client's higher value";
        let names = ["max_tokens", "max_completion_tokens", "num_predict"];
        let cap = names.iter().find_map(|name| self.count(self.params, name, Approximate, note));
        let cap = cap.or(listed).or_else(|| listings.iter().find_map(|listing| listing.output_cap));
        (context, cap.filter(|_cap| generates_text))
    }

    fn own_price(&self, operation: &str, generates_text: bool) -> Option<Value> {
        let grades = &self.conversion.grades;
        // In an export, `model_info` has the rates of the cost map, with zero for a model that it lacks.
        let is_copied = self.info.get("db_model").is_some()
            && given(self.info, "pricing_overrides").is_none()
            && (text(self.info, "key").is_some()
                || given(self.info, "input_cost_per_token").and_then(|rate| nano(rate, 6)) == Some(0));
        let of_info = entries(Some(self.info)).filter(|_field| !is_copied);
        let costs: Vec<_> = of_info
            .chain(entries(Some(self.params)))
            .filter(|(name, value)| is_cost_field(name) && !value.is_null())
            .collect();
        let mut counted = Map::new();
        for (name, value) in &costs {
            let name = match (operation, *name) {
                ("transcriptions", "input_cost_per_second") | ("speech", "input_cost_per_character") => {
                    "input_cost_per_token"
                }
                ("images", "output_cost_per_image") => "input_cost_per_image",
                ("rerank", "input_cost_per_query") => "input_cost_per_request",
                (_any, same) => same,
            };
            counted.insert(name.to_owned(), (*value).clone());
        }
        if !counted.is_empty() && ["images", "rerank"].contains(&operation) {
            counted.entry("input_cost_per_token").or_insert_with(|| json!("0"));
        }
        let custom = Some(litellm::price(&[&Value::from(counted)])).filter(|custom| !custom.is_empty())?;
        // The operator wrote this zero.
        let accepted = custom.accept(generates_text, PriceConsent { zero: true, partial: false }).ok();
        for (_name, value) in costs {
            match accepted.as_ref().map(|price| Vec::from_iter(price.notes.iter().cloned()).join("; ")) {
                Some(notes) => grades.set(value, if notes.is_empty() { Exact } else { Approximate }, notes),
                None => grades.set(
                    value,
                    Manual,
                    "the price is incomplete or has other units; write the model's `price`",
                ),
            }
        }
        accepted.map(|price| price.complete.to_config().into())
    }
}

/// The dearest model of the same name at any service.
fn similar(model: &str, operation: &str) -> Option<KnownModel> {
    let name = model.rsplit('/').next()?;
    let at = |service: &Service| {
        let is_same =
            |other: &&str| other.rsplit('/').next().is_some_and(|last| last.eq_ignore_ascii_case(name));
        service.find(name).or_else(|| service.find(service.names().find(is_same)?))
    };
    let rates =
        |of: &KnownModel| ["output", "input"].map(|rate| of.price.get(rate).and_then(|rate| nano(rate, 0)));
    let same = model_facts::services()
        .iter()
        .filter_map(at)
        .filter(|of| of.operations.iter().any(|one| one == operation));
    same.filter(|of| rates(of).into_iter().flatten().any(|rate| rate > 0)).max_by_key(rates)
}

/// A price for a hosted model that no catalogue lists, with the note on it.
fn estimate(upstream: &Upstream, operation: &str, like: Option<&KnownModel>) -> (Value, String) {
    let is_openrouter = upstream.service == "openrouter" || host(&upstream.base_url) == "openrouter.ai";
    if is_openrouter && (upstream.model.ends_with(":free") || upstream.model == "openrouter/free") {
        return (json!({"input": "0", "output": "0"}), "a free model of OpenRouter costs nothing".to_owned());
    }
    if let Some(like) = like {
        let rates = entries(Some(&like.price))
            .filter(|(name, _rate)| !["service_tiers", "web_search", "tools"].contains(name));
        let price = rates.map(|(name, rate)| (name, rate.clone())).collect();
        return (
            price,
            format!("{ESTIMATED}: the highest that another provider lists for a model of this name"),
        );
    }
    let (price, words) = match operation {
        "embeddings" | "moderations" => (json!({"input": "0.2"}), "$0.20 per million tokens"),
        "rerank" => (json!({"input": "0", "call": "0.003"}), "$0.003 a request"),
        "images" | "image_edits" => (json!({"input": "0", "image": "0.25"}), "$0.25 an image"),
        "transcriptions" => (json!({"input": "200"}), "$0.012 a minute"),
        "speech" => (json!({"input": "30"}), "$30 per million characters"),
        _text => (
            json!({"input": "5", "output": "25"}),
            "$5 in and $25 out per million tokens, with an `output_cap`",
        ),
    };
    (price, format!("{ESTIMATED}: no catalogue lists the model, so it is charged {words}"))
}
