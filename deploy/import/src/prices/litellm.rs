//! Reads `LiteLLM`'s cost map: one entry per model, in dollars per token, with tiers in the names of the fields.

use commands::exact_json::{entries, items, nano, text, whole};
use serde_json::Value;

use super::listing::Meaning::{self, Floor, Ignored, Rate, Unknown};
use super::listing::{ListedPrice, Listing};
use super::rates::{RateKey, SERVICE_TIERS};

/// Suffixes of the rates for batches and for service tiers that the gateway never requests.
const OTHER_TIERS: [&str; 3] = ["_batches", "_balanced", "_decisions"];

pub(super) fn is_format(root: &Value) -> bool {
    entries(Some(root)).any(|(_id, entry)| entry.get("litellm_provider").is_some())
}

/// The provider's models for chat and embeddings.
pub(super) fn names<'a>(root: &'a Value, provider: &str) -> Vec<&'a str> {
    let is_own = |entry: &Value| {
        text(entry, "litellm_provider").is_some_and(|own| own.starts_with(provider))
            && matches!(text(entry, "mode"), Some("chat" | "responses" | "embedding"))
    };
    let ids = entries(Some(root)).filter(|(_id, entry)| is_own(entry)).map(|(id, _entry)| id);
    ids.map(|id| id.strip_prefix(provider).and_then(|rest| rest.strip_prefix('/')).unwrap_or(id)).collect()
}

/// `surcharge` names the multiplier that applies at the endpoint.
pub(super) fn find(root: &Value, provider: &str, model: &str, surcharge: Option<&str>) -> Option<Listing> {
    // An entry without a prefix names its provider, often with a suffix, as in `vertex_ai-language-models`.
    let is_own =
        |entry: &&Value| text(entry, "litellm_provider").is_some_and(|own| own.starts_with(provider));
    let id = format!("{provider}/{model}");
    let entry = root.get(&id).or_else(|| root.get(model).filter(is_own))?;
    let limit = |name| entry.get(name).and_then(whole);
    // Gemini's entries restate token rates per second, character and image.
    let is_charge =
        |name: &str| !model.contains("gemini") || name.contains("token") || name.contains("search");
    let charges = entries(Some(entry)).filter(|(name, _value)| is_charge(name));
    let mut price = price(&[&charges.map(|(name, value)| (name, value.clone())).collect()]);
    price.factor = surcharge.and_then(|name| nano(entry.get(name)?, 0));
    Some(Listing {
        id,
        context: limit("max_input_tokens"),
        output_cap: limit("max_output_tokens"),
        is_embedding: text(entry, "mode") == Some("embedding"),
        price,
        scheduled: Vec::new(),
    })
}

pub(crate) fn is_cost_field(name: &str) -> bool {
    name.contains("cost") || name.ends_with("_pricing")
}

/// Reads the cost fields of `objects`, which are entries of the cost map or parts of a deployment.
pub fn price(objects: &[&Value]) -> ListedPrice {
    let mut price = ListedPrice::default();
    for (name, value) in objects.iter().flat_map(|object| entries(Some(object))) {
        match name {
            "tiered_pricing" => {
                for tier in items(Some(value)) {
                    let Some(above) = items(tier.get("range")).first().and_then(whole) else {
                        price.reject(name);
                        continue;
                    };
                    entries(Some(tier)).for_each(|(name, value)| add(&mut price, name, above, value));
                }
            }
            "off_peak_pricing" => {
                entries(Some(value)).for_each(|(name, value)| add(&mut price, name, 0, value));
                price.off_peak = off_peak_hours(value).map(|hours| (hours, Box::new(self::price(&[value]))));
            }
            "search_context_cost_per_query" => {
                entries(Some(value)).for_each(|(_size, fee)| add(&mut price, name, 0, fee));
            }
            _single => add(&mut price, name, 0, value),
        }
    }
    price
}

/// The `hours` of a discount; `None` if they cannot be read, or are in another time zone.
fn off_peak_hours(discount: &Value) -> Option<Vec<String>> {
    const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
    let day = |number: &u64| DAYS.get(usize::try_from(number.checked_sub(1)?).ok()?);
    let mut all = Vec::new();
    for window in items(discount.get("windows")).iter().chain([discount]) {
        let Some(times) = window.get("hours_utc") else { continue };
        let days: Vec<_> = items(window.get("weekdays")).iter().map(whole).collect::<Option<_>>()?;
        let days = if days.is_empty() { (1..=7).collect() } else { days };
        for run in days.chunk_by(|one, next| one.saturating_add(1) == *next) {
            for time in times.as_array().map_or_else(|| std::slice::from_ref(times), Vec::as_slice) {
                let hours = format!("{}-{} {}", day(run.first()?)?, day(run.last()?)?, time.as_str()?);
                all.push(hours.parse::<base::PriceHours>().ok()?.to_string());
            }
        }
    }
    (!all.is_empty() && text(discount, "weekday_timezone").is_none_or(|zone| zone == "UTC")).then_some(all)
}

fn add(price: &mut ListedPrice, name: &str, above: u64, value: &Value) {
    if !is_cost_field(name) || OTHER_TIERS.iter().any(|suffix| name.ends_with(suffix)) {
        return;
    }
    let service =
        SERVICE_TIERS.into_iter().find_map(|tier| Some((name.strip_suffix(tier)?.strip_suffix('_')?, tier)));
    let (rest, service) = service.unwrap_or((name, ""));
    let long = rest.strip_suffix("k_tokens").and_then(|rest| rest.rsplit_once("_above_"));
    let long =
        long.and_then(|(kind, thousands)| Some((kind, thousands.parse::<u64>().ok()?.checked_mul(1_000)?)));
    let (kind, above) = long.unwrap_or((rest, above));
    price.add(name, meaning(kind), RateKey { service, above, field: "" }, value);
}

fn meaning(kind: &str) -> Meaning {
    match kind {
        "input_cost_per_token" => Rate("input", 6),
        "output_cost_per_token" => Rate("output", 6),
        "cache_read_input_token_cost" | "input_cost_per_token_cache_hit" => Rate("cached_input", 6),
        "cache_creation_input_token_cost" => Rate("cache_write", 6),
        "cache_creation_input_token_cost_above_1hr" | "cache_creation_input_token_cost_above_12hr" => {
            Rate("cache_write_1h", 6)
        }
        "input_cost_per_audio_token" => Rate("audio_input", 6),
        "output_cost_per_audio_token" => Rate("audio_output", 6),
        "output_cost_per_reasoning_token" => Rate("reasoning", 6),
        "output_cost_per_image_token" | "output_cost_per_video_token" => Rate("image_output", 6),
        "input_cost_per_image" => Rate("image", 0),
        "input_cost_per_request" => Rate("call", 0),
        "search_context_cost_per_query" => Rate("web_search", 0),
        "input_cost_per_image_token" => Rate("image_input", 6),
        "input_cost_per_video_token" => Rate("video_input", 6),
        "cache_read_input_audio_token_cost" => Rate("cached_audio", 6),
        "cache_read_input_image_token_cost" => Rate("cached_image", 6),
        "explicit_cache_read_input_token_cost" => Floor("cached_input", 6),
        "cache_creation_input_audio_token_cost" => Floor("cache_write", 6),
        // Databricks' units restate the rates in dollars.
        "input_dbu_cost_per_token"
        | "output_dbu_cost_per_token"
        | "google_maps_grounding_cost_per_query"
        | "code_interpreter_cost_per_session" => Ignored,
        _other => Unknown,
    }
}
