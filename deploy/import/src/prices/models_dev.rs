//! Reads models.dev's `api.json`: models by provider, in dollars per million tokens.

use commands::exact_json::{entries, items, text, whole};
use serde_json::Value;

use super::listing::Meaning::{Rate, Unknown};
use super::listing::{ListedPrice, Listing};
use super::rates::{RateKey, SERVICE_TIERS};

pub(super) fn is_format(root: &Value) -> bool {
    entries(Some(root)).any(|(_id, provider)| provider.get("models").is_some_and(Value::is_object))
}

pub(super) fn names<'a>(root: &'a Value, provider: &str) -> Vec<&'a str> {
    let writes_text =
        |entry: &Value| items(entry.pointer("/modalities/output")).iter().all(|kind| kind == "text");
    let models = entries(root.get(provider).and_then(|own| own.get("models")));
    models.filter(|(_name, entry)| writes_text(entry)).map(|(name, _entry)| name).collect()
}

pub(super) fn find(root: &Value, provider: &str, model: &str) -> Option<Listing> {
    let entry = root.get(provider)?.get("models")?.get(model)?;
    let mut price = ListedPrice::default();
    add_cost(&mut price, "", entry.get("cost"));
    for (_name, mode) in entries(entry.pointer("/experimental/modes")) {
        // A mode is named for users. The field that it sends names the service tier.
        let body = mode.pointer("/provider/body");
        let sent = body.and_then(|body| text(body, "service_tier").or_else(|| text(body, "speed")));
        if let Some(service) = SERVICE_TIERS.into_iter().find(|tier| Some(*tier) == sent) {
            add_cost(&mut price, service, mode.get("cost"));
        }
    }
    let limit = |name| entry.get("limit")?.get(name).and_then(whole);
    Some(Listing {
        id: format!("{provider}/{model}"),
        context: limit("context"),
        output_cap: limit("output"),
        is_embedding: model.contains("embed") || text(entry, "family").is_some_and(|of| of.contains("embed")),
        price,
        scheduled: Vec::new(),
    })
}

fn add_cost(price: &mut ListedPrice, service: &'static str, cost: Option<&Value>) {
    let Some(cost) = cost else { return };
    let at = |above| RateKey { service, above, field: "" };
    add_rates(price, at(0), cost);
    let tiers = items(cost.get("tiers"));
    for tier in tiers {
        let is_context = tier.pointer("/tier/type").is_none_or(|kind| kind == "context");
        match tier.pointer("/tier/size").and_then(whole).filter(|_size| is_context) {
            Some(above) => add_rates(price, at(above), tier),
            None => price.reject("tiers"),
        }
    }
    // The older field repeats the first tier, whatever its size.
    if let Some(long) = cost.get("context_over_200k").filter(|_long| tiers.is_empty()) {
        add_rates(price, at(200_000), long);
    }
}

fn add_rates(price: &mut ListedPrice, at: RateKey, rates: &Value) {
    for (name, value) in entries(Some(rates)) {
        let meaning = match name {
            "tier" | "tiers" | "context_over_200k" => continue,
            "input" => Rate("input", 0),
            "output" => Rate("output", 0),
            "reasoning" => Rate("reasoning", 0),
            "cache_read" => Rate("cached_input", 0),
            "cache_write" => Rate("cache_write", 0),
            "input_audio" => Rate("audio_input", 0),
            "output_audio" => Rate("audio_output", 0),
            _other => Unknown,
        };
        price.add(name, meaning, at, value);
    }
}
