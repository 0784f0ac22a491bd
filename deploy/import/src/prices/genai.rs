//! Reads genai-prices' `data.json`: a list of providers whose models have match rules and dated prices.

use std::collections::BTreeSet;

use commands::exact_json::{entries, items, text, whole};
use serde_json::Value;

use super::listing::Meaning::{self, Floor, Ignored, Rate, Unknown};
use super::listing::{ListedPrice, Listing};
use super::rates::{RateKey, SERVICE_TIERS};

/// Maximum dates on which one model's price may change in the future.
const MAX_SCHEDULED: usize = 32;

/// Version 2 is the list itself; version 3 wraps it.
fn providers(root: &Value) -> &[Value] {
    items(root.get("providers").or(Some(root)))
}

pub(super) fn is_format(root: &Value) -> bool {
    providers(root)
        .iter()
        .any(|provider| items(provider.get("models")).iter().any(|one| one.get("prices").is_some()))
}

pub(super) fn names<'a>(root: &'a Value, provider: &str) -> Vec<&'a str> {
    let own = providers(root).iter().filter(|one| text(one, "id") == Some(provider));
    own.flat_map(|one| items(one.get("models"))).filter_map(|entry| text(entry, "id")).collect()
}

/// `today` is a date such as `2026-01-31`.
pub(super) fn find(root: &Value, provider: &str, model: &str, today: &str) -> Option<Listing> {
    let named = |id: &str| providers(root).iter().find(|one| text(one, "id") == Some(id));
    let own = named(provider)?;
    let others = items(own.get("fallback_model_providers")).iter().filter_map(|id| named(id.as_str()?));
    let lower = model.to_lowercase();
    let (owner, entry) = [own].into_iter().chain(others).find_map(|owner| {
        let models = items(owner.get("models"));
        let exact = models.iter().find(|entry| text(entry, "id") == Some(model));
        Some((owner, exact.or_else(|| models.iter().find(|entry| matches(entry.get("match"), &lower)))?))
    })?;

    let dates: BTreeSet<_> = start_dates(entry).filter(|date| *date > today).collect();
    let scheduled = dates.into_iter().take(MAX_SCHEDULED);
    Some(Listing {
        id: format!("{}/{}", text(owner, "id")?, text(entry, "id")?),
        context: entry.get("context_window").and_then(whole),
        output_cap: None,
        is_embedding: lower.contains("embed"),
        price: price_on(entry, today),
        scheduled: scheduled.map(|date| (format!("{date}T00:00:00Z"), price_on(entry, date))).collect(),
    })
}

/// A regular expression never matches: the model is then reported as not listed.
fn matches(clause: Option<&Value>, model: &str) -> bool {
    entries(clause).any(|(operator, operand)| {
        let word = operand.as_str().map(str::to_lowercase);
        match (operator, word) {
            ("equals", Some(word)) => model == word,
            ("starts_with", Some(word)) => model.starts_with(&word),
            ("ends_with", Some(word)) => model.ends_with(&word),
            ("contains", Some(word)) => model.contains(&word),
            ("or", None) => items(Some(operand)).iter().any(|one| matches(Some(one), model)),
            ("and", None) => items(Some(operand)).iter().all(|one| matches(Some(one), model)),
            _other => false,
        }
    })
}

fn start_dates(entry: &Value) -> impl Iterator<Item = &str> {
    items(entry.get("prices")).iter().chain(items(entry.get("price_variants"))).filter_map(start_date)
}

fn start_date(conditional: &Value) -> Option<&str> {
    text(conditional.get("constraint")?, "start_date")
}

/// The highest rates of a day, so that a time-of-day discount never lowers a price.
fn price_on(entry: &Value, day: &str) -> ListedPrice {
    let mut price = ListedPrice::default();
    let has_started = |one: &&Value| start_date(one).is_none_or(|date| date <= day);
    // Dates are compared as text.
    let is_date = |date: &str| date.len() == 10 && date.split('-').map(str::len).eq([4, 2, 2]);
    if !start_dates(entry).all(is_date) {
        price.reject("start_date");
    }
    add_rates(&mut price, "", entry.get("prices"));
    // The last price that applies wins, so one that lasts all day hides all earlier ones.
    for one in items(entry.get("prices")).iter().rev().filter(has_started) {
        add_rates(&mut price, "", one.get("prices"));
        if start_date(one).is_some() || one.get("constraint").is_none_or(Value::is_null) {
            break;
        }
    }
    for variant in items(entry.get("price_variants")).iter().filter(has_started) {
        let service = entries(variant.get("when")).find_map(|condition| match condition {
            // OpenAI's `fast` is another name for `priority`.
            ("service_tier", value) if value == "fast" => Some("priority"),
            ("service_tier" | "speed", value) => SERVICE_TIERS.into_iter().find(|tier| value == tier),
            _other => None,
        });
        if let Some(service) = service {
            add_rates(&mut price, service, variant.get("prices"));
        }
    }
    price
}

fn add_rates(price: &mut ListedPrice, service: &'static str, rates: Option<&Value>) {
    for (name, value) in entries(rates) {
        let at = |above| RateKey { service, above, field: "" };
        price.add(name, meaning(name), at(0), value.get("base").unwrap_or(value));
        for tier in items(value.get("tiers")) {
            match tier.get("start").and_then(whole).zip(tier.get("price")) {
                Some((above, rate)) => price.add(name, meaning(name), at(above), rate),
                None => price.reject(name),
            }
        }
    }
}

fn meaning(name: &str) -> Meaning {
    match name {
        "input_mtok" => Rate("input", 0),
        "output_mtok" => Rate("output", 0),
        "cache_read_mtok" => Rate("cached_input", 0),
        "cache_write_mtok" | "cache_write_5m_mtok" => Rate("cache_write", 0),
        "cache_write_1h_mtok" => Rate("cache_write_1h", 0),
        "input_audio_mtok" => Rate("audio_input", 0),
        "output_audio_mtok" => Rate("audio_output", 0),
        "output_reasoning_mtok" => Rate("reasoning", 0),
        "output_image_mtok" | "output_video_mtok" => Rate("image_output", 0),
        "web_searches_kcount" => Rate("web_search", -3),
        "requests_kcount" => Rate("call", -3),
        "input_image_mtok" => Rate("image_input", 0),
        "input_video_mtok" => Rate("video_input", 0),
        "cache_audio_read_mtok" => Rate("cached_audio", 0),
        "cache_image_read_mtok" => Rate("cached_image", 0),
        "input_text_mtok" => Floor("input", 0),
        "output_text_mtok" => Floor("output", 0),
        "cache_text_read_mtok" | "cache_video_read_mtok" => Floor("cached_input", 0),
        "storage_searches_kcount" | "social_searches_kcount" | "code_executions_kcount" => Ignored,
        _other => Unknown,
    }
}
