//! Parsing and export of model prices, in dollars per million tokens, per image, per second and per call.
//!
//! `price` is one mapping, or a list of versions that each take effect at a given time. A long-input tier inherits the
//! rates that it omits from the base rates. Models that generate text must set `output`, so that it is never free by
//! omission. A service tier is a multiple of the standard token rates, or has its own token rates.

use base::{
    ExtraPrices, HostedTool, LongInputTier, MediaInput, NanoUsd, Price, PriceHours, PriceVersion, Rates,
    ServicePrice, ServiceTier, Tokens, WallMs,
};
use jiff::Timestamp;
use serde_json::{Map, Value as Json, json};
use settings::shape::Shape::{AnyOf, Defined, List, Object, Required};
use settings::shape::{BOOLEAN, DECIMAL, Field, INTEGER, Shape, TEXT};
use settings::{FieldReader, SettingValue, decimal, dollars, flag, number, text, whole};
use wire::catalog::DefaultPrices;

use crate::collect::CollectOrdered as _;
use crate::model_facts::NONE;

/// The largest multiple of the standard rates, in thousandths. It catches a percentage written for a factor.
const MAX_FACTOR_PER_MILLE: u64 = 20_000;

/// The fields of [`own_rates`].
const RATE_FIELDS: [&str; 18] = [
    "input",
    "output",
    "cached_input",
    "cache_write",
    "audio_input",
    "image_input",
    "video_input",
    "cached_audio",
    "cached_image",
    "reasoning",
    "audio_output",
    "cache_write_1h",
    "image_output",
    "web_search",
    "image",
    "second",
    "call",
    "tiers",
];

pub(super) const SHAPE: Shape = Defined(
    "price",
    &Object(fields! {
        /// The time at which this version of the price takes effect, in RFC 3339. Default: always.
        "from": TEXT;
        /// The only hours in which this version applies, in UTC, such as `[mon-fri 16:30-00:30, sat-sun]`. It follows the
        /// version for the other hours. Default: all.
        "hours": List(&TEXT);
        /// Input tokens.
        "input": Required(&DECIMAL);
        ..OTHER_RATES;
        /// Long-input tiers in ascending order. Each inherits the rates that it omits.
        "tiers": List(&TIER);
        ..EXTRAS;
        /// Prices of the provider's service tiers.
        "service_tiers": Object(fields! {
            /// `times`, or the tier's own rates.
            "flex" | "priority" | "fast" | "ultrafast": SERVICE_PRICE;
        });
    }),
);

const OTHER_RATES: &[Field] = fields! {
    /// Input tokens read from the provider's cache. Default: `input`.
    "cached_input": DECIMAL;
    /// Input tokens written to that cache. Default: `input`.
    "cache_write": DECIMAL;
    /// Cache writes that last one hour. Default: twice `input`.
    "cache_write_1h": DECIMAL;
    /// Audio input tokens. Default: `input`.
    "audio_input": DECIMAL;
    /// Input tokens of images or of video. Default: `input`.
    "image_input" | "video_input": DECIMAL;
    /// Cached tokens of audio or of images. Default: `cached_input`.
    "cached_audio" | "cached_image": DECIMAL;
    /// Output tokens. Required for `chat`, `completions` and `realtime`. Default: `0`.
    "output": DECIMAL;
    /// Reasoning tokens. Default: `output`.
    "reasoning": DECIMAL;
    /// Audio output tokens. Default: `output`.
    "audio_output": DECIMAL;
    /// Tokens of generated images or video. Default: `output`.
    "image_output": DECIMAL;
    /// Per image in the request. For `images` and `image_edits`, per image requested. Default: `0`.
    "image": DECIMAL;
    /// Per second of the attempt that responds, metered in milliseconds. Default: `0`.
    "second": DECIMAL;
    /// Per request. Default: `0`.
    "call": DECIMAL;
    /// Per search that the provider runs. Without it, search tools are dropped.
    "web_search": DECIMAL;
};

const EXTRAS: &[Field] = fields! {
    /// Dollars per use of the provider's hosted tools.
    "tools": TOOL_PRICES;
    /// Charge the cost that a response reports, such as `usage.cost`. The rates still decide the hold, and the charge of
    /// a response without a cost. Default: `true`, except for a price that you set.
    "reported_cost": BOOLEAN;
};

const TOOL_PRICES: Shape = Defined(
    "tool_prices",
    &Object(fields! {
        /// Per container that runs code, and per GB of its requested memory.
        "code_execution": DECIMAL;
        /// Per search in stored files.
        "file_search": DECIMAL;
        /// Per image that the tool generates.
        "image_generation": DECIMAL;
        /// Per image of that quality, up to `image_generation`. Default: `image_generation`.
        "image_generation_medium" | "image_generation_low": DECIMAL;
        /// Per fetch of web pages.
        "web_fetch": DECIMAL;
        /// Per query of Google Maps.
        "maps": DECIMAL;
        /// Per search of posts on X.
        "x_search": DECIMAL;
        /// Per question to an advisor model, in addition to its tokens at this model's rates.
        "advisor": DECIMAL;
        /// Per call of any other hosted tool.
        "other": DECIMAL;
        /// Per response with at least one web search, as Gemini 2 bills them.
        "grounded_prompt": DECIMAL;
    }),
);

const TIER: Shape = Defined(
    "tier",
    &Object(fields! {
        /// Input tokens.
        "input": DECIMAL;
        ..OTHER_RATES;
        /// A request with more input tokens than this is charged entirely at the tier's rates.
        "above": Required(&INTEGER);
    }),
);

const SERVICE_PRICE: Shape = Defined(
    "service_price",
    &Object(fields! {
        /// Input tokens.
        "input": DECIMAL;
        ..OTHER_RATES;
        /// Long-input tiers of this service tier.
        "tiers": List(&TIER);
        /// A factor of the standard rates. Excludes the other fields. Range: 0.001 to 20.
        "times": DECIMAL;
    }),
);

pub(super) const DEFAULTS: Shape = Object(fields! {
    /// Dollars per search.
    "web_search": DECIMAL;
    ..EXTRAS;
    /// The estimated price of models that have none, or `none` to let strict budgets refuse them. Default: unchanged; for a
    /// new provider, that of its dearest ordinary model.
    "unlisted": AnyOf(&[SHAPE, TEXT]);
    /// Service tiers, as `{flex: {times: 0.5}}`.
    "service_tiers": Object(fields! {
        /// The price of this tier.
        "flex" | "priority" | "fast" | "ultrafast": Object(fields! {
            /// A factor of the standard rates. Range: 0.001 to 20.
            "times": Required(&DECIMAL);
        });
    });
});

/// Parses a model's `price`. The inner `None` means absent, the outer invalid.
pub(super) fn read(fields: &mut FieldReader<'_, '_>, generates_text: bool) -> Option<Option<Price>> {
    let versions = fields.one_or_more("price", |price| version(price, generates_text))?;
    if versions.first().is_some_and(|first| !first.hours.is_empty()) {
        fields.invalid(
            "price",
            "begins with a version that has `hours`; put the one for the other hours first",
        );
        return None;
    }
    if !versions
        .is_sorted_by(|one, next| one.from < next.from || (one.from == next.from && !next.hours.is_empty()))
    {
        fields.invalid("price", "has versions out of order; sort them by `from`, each with a different time");
        return None;
    }
    Some((!versions.is_empty()).then_some(Price { versions }))
}

/// Parses the YAML of a price in the model catalogue.
pub(crate) fn parse(price: &str) -> Option<Price> {
    let value = settings::yaml(&format!("price: {price}")).ok()?;
    let mut faults = Vec::new();
    let node = settings::SettingNode { file: "", path: String::new(), value: &value };
    let price = read(&mut FieldReader::open(&node, &mut faults)?, false)?;
    price.filter(|_price| faults.is_empty())
}

fn version(fields: &mut FieldReader<'_, '_>, generates_text: bool) -> Option<PriceVersion> {
    let from = fields.or("from", instant, WallMs::default());
    let hours = fields.list("hours", |value| text(value)?.parse::<PriceHours>().map_err(str::to_owned));
    let own = own_rates(fields, generates_text, &Rates::default());
    let (rates, tiers) = own.clone().unwrap_or_default();
    let standard = PriceVersion { rates, tiers, ..PriceVersion::default() };
    let services = fields.mapping("service_tiers", |fields| {
        each_service_tier(|tier| {
            fields.mapping(tier.as_str(), |of| service_price(of, tier, &standard, generates_text))
        })
    });
    let extras = extras(fields);
    own?;
    Some(PriceVersion {
        from: from?,
        hours: hours?.unwrap_or_default(),
        service_tiers: services?.unwrap_or_default(),
        extras: extras?,
        ..standard
    })
}

/// Parses the fields of [`EXTRAS`].
fn extras(fields: &mut FieldReader<'_, '_>) -> Option<ExtraPrices> {
    let reported_cost = fields.optional("reported_cost", flag);
    let tools = fields.mapping("tools", |fields| {
        HostedTool::ALL
            .map(|tool| fields.optional(tool.as_str(), dollars))
            .into_iter()
            .collect::<Option<Vec<_>>>()
    });
    let fees = HostedTool::ALL.into_iter().zip(tools?.unwrap_or_default());
    Some(ExtraPrices {
        tools: fees.filter_map(|(tool, fee)| Some((tool, fee?))).collect_map(),
        reported_cost: reported_cost?,
        is_estimate: false,
    })
}

/// Parses the entry of each service tier except the standard one; `None` if any is invalid.
fn each_service_tier<T>(read: impl FnMut(ServiceTier) -> Option<Option<T>>) -> Option<Vec<T>> {
    let others = ServiceTier::ALL.into_iter().filter(|tier| *tier != ServiceTier::Standard);
    let entries: Vec<_> = others.map(read).collect();
    Some(entries.into_iter().collect::<Option<Vec<_>>>()?.into_iter().flatten().collect())
}

fn service_price(
    fields: &mut FieldReader<'_, '_>,
    tier: ServiceTier,
    standard: &PriceVersion,
    generates_text: bool,
) -> Option<ServicePrice> {
    let times = fields.optional("times", factor);
    if times != Some(None) {
        for name in fields.skip(&RATE_FIELDS) {
            fields.invalid(name, "is not used with `times`; leave one of them out");
        }
        return Some(standard.scaled(tier, times??));
    }
    let (rates, tiers) = own_rates(fields, generates_text, &fees(&standard.rates))?;
    Some(ServicePrice { tier, rates, tiers })
}

/// A price per token is the usual reason for too many decimals.
fn rate(value: &SettingValue) -> Result<NanoUsd, String> {
    dollars(value).map_err(|message| match message.contains("decimals") {
        true => format!("{message}; token rates are in dollars per million tokens"),
        false => message,
    })
}

/// The rates that are not per token.
fn fees(of: &Rates) -> Rates {
    Rates { image: of.image, second: of.second, call: of.call, web_search: of.web_search, ..Rates::default() }
}

/// Reads a provider's `default_prices`.
pub(super) fn read_defaults(fields: &mut FieldReader<'_, '_>) -> Option<DefaultPrices> {
    let read = |fields: &mut FieldReader<'_, '_>| {
        let web_search = fields.optional("web_search", dollars);
        let extras = extras(fields);
        let tiers = fields.mapping("service_tiers", |fields| {
            each_service_tier(|tier| {
                fields.mapping(tier.as_str(), |of| Some((tier, of.required("times", factor)?)))
            })
        });
        let unlisted = unlisted_price(fields);
        Some(DefaultPrices {
            unlisted: unlisted?,
            service_tiers: tiers?.into_iter().flatten().collect_map(),
            web_search: web_search?,
            extras: extras?,
        })
    };
    fields.mapping("default_prices", read).map(Option::unwrap_or_default)
}

fn unlisted_price(fields: &mut FieldReader<'_, '_>) -> Option<Option<Price>> {
    if fields.or("unlisted", |value| Ok(text(value).is_ok_and(|word| word == NONE)), false)? {
        return Some(Some(Price::default()));
    }
    fields.mapping("unlisted", |price| Some(Price { versions: vec![version(price, true)?] }))
}

/// A factor, in thousandths.
fn factor(value: &SettingValue) -> Result<u32, String> {
    let billionths = decimal::dollars(&number(value)?).ok().map(|read| read.0);
    let per_mille = billionths.filter(|read| read % 1_000_000 == 0).map(|read| read / 1_000_000);
    let valid = per_mille.filter(|per_mille| (1..=MAX_FACTOR_PER_MILLE).contains(per_mille));
    valid.and_then(|per_mille| u32::try_from(per_mille).ok()).ok_or_else(|| {
        "must be a factor from 0.001 to 20 with at most three decimals, such as 1.8".to_owned()
    })
}

/// Parses rates and their long-input tiers. Omitted rates come from `inherited`.
fn own_rates(
    fields: &mut FieldReader<'_, '_>,
    generates_text: bool,
    inherited: &Rates,
) -> Option<(Rates, Vec<LongInputTier>)> {
    let input = fields.required("input", rate);
    let output =
        if generates_text { fields.required("output", rate) } else { fields.or("output", rate, NanoUsd(0)) };
    let rates = rates(fields, input, output, inherited);
    let below = rates.unwrap_or_default();
    let tiers = fields.mappings("tiers", |fields| tier(fields, &below))?;
    if !tiers.is_sorted_by(|one, next| one.above < next.above) {
        fields.invalid("tiers", "must be ascending; sort them by `above`, each with a different value");
        return None;
    }
    Some((rates?, tiers))
}

fn tier(fields: &mut FieldReader<'_, '_>, below: &Rates) -> Option<LongInputTier> {
    let above = fields.required("above", whole);
    let input = fields.or("input", rate, below.input);
    let output = fields.or("output", rate, below.output);
    let rates = rates(fields, input, output, below);
    Some(LongInputTier { above: Tokens(above?), rates: rates? })
}

/// Parses the rates other than `input` and `output`. Omitted rates come from `below`.
fn rates(
    fields: &mut FieldReader<'_, '_>,
    input: Option<NanoUsd>,
    output: Option<NanoUsd>,
    below: &Rates,
) -> Option<Rates> {
    let mut kind = |name, below: Option<NanoUsd>| {
        let given = fields.optional(name, rate);
        given.map(|given| given.or(below))
    };
    let cached_input = kind("cached_input", below.cached_input);
    let cache_write = kind("cache_write", below.cache_write);
    let audio_input = kind("audio_input", below.audio_input);
    let [image_input, video_input, cached_audio, cached_image] =
        below.media.named().map(|(name, below)| kind(name, below));
    let reasoning = kind("reasoning", below.reasoning);
    let audio_output = kind("audio_output", below.audio_output);
    let cache_write_1h = kind("cache_write_1h", below.cache_write_1h);
    let image_output = kind("image_output", below.image_output);
    let web_search = kind("web_search", below.web_search);
    let image = fields.or("image", dollars, below.image);
    let second = fields.or("second", dollars, below.second);
    let call = fields.or("call", dollars, below.call);
    Some(Rates {
        input: input?,
        cached_input: cached_input?,
        cache_write: cache_write?,
        audio_input: audio_input?,
        output: output?,
        reasoning: reasoning?,
        audio_output: audio_output?,
        image: image?,
        second: second?,
        call: call?,
        cache_write_1h: cache_write_1h?,
        image_output: image_output?,
        web_search: web_search?,
        media: MediaInput {
            image_input: image_input?,
            video_input: video_input?,
            cached_audio: cached_audio?,
            cached_image: cached_image?,
        },
    })
}

/// Parses a timestamp with a UTC offset, not before 1970.
pub(super) fn instant(value: &SettingValue) -> Result<WallMs, String> {
    let given = text(value)?;
    WallMs::parse(&given)
        .ok_or_else(|| format!("{given:?} is not a timestamp such as 2026-01-31T00:00:00Z, with its offset"))
}

/// Exports a price: one mapping for a single version, otherwise a list.
pub(crate) fn to_json(price: &Price) -> Json {
    match price.versions.as_slice() {
        [only] => version_json(only),
        several => several.iter().map(version_json).collect(),
    }
}

fn version_json(version: &PriceVersion) -> Json {
    let mut exported = own_rates_json(&version.rates, &version.tiers, &Rates::default());
    if version.from > WallMs::default() {
        exported.insert("from".to_owned(), instant_json(version.from));
    }
    if !version.hours.is_empty() {
        exported.insert("hours".to_owned(), version.hours.iter().map(ToString::to_string).collect());
    }
    exported.extend(extras_json(&version.extras));
    if !version.service_tiers.is_empty() {
        let entry =
            |of: &ServicePrice| (of.tier.as_str(), own_rates_json(&of.rates, &of.tiers, &version.rates));
        exported.insert("service_tiers".to_owned(), version.service_tiers.iter().map(entry).collect());
    }
    Json::Object(exported)
}

/// Exports a provider's `default_prices`.
pub(super) fn defaults_json(of: &DefaultPrices) -> Option<Json> {
    let entry = |(tier, per_mille): (&ServiceTier, &u32)| {
        (tier.as_str(), json!({"times": decimal::text(NanoUsd(u64::from(*per_mille) * 1_000_000))}))
    };
    let tiers = (!of.service_tiers.is_empty()).then(|| of.service_tiers.iter().map(entry).collect::<Json>());
    let mut exported = json!({"service_tiers": tiers, "web_search": of.web_search.map(decimal::text)});
    exported.as_object_mut()?.extend(extras_json(&of.extras));
    let unlisted = of
        .unlisted
        .as_ref()
        .map(|price| if price.versions.is_empty() { json!(NONE) } else { to_json(price) });
    exported.as_object_mut()?.extend(unlisted.map(|price| ("unlisted".to_owned(), price)));
    (*of != DefaultPrices::default()).then_some(exported)
}

/// Exports the fields of [`EXTRAS`] that are set.
fn extras_json(of: &ExtraPrices) -> Map<String, Json> {
    let fees = of.tools.iter().map(|(tool, fee)| (tool.as_str(), decimal::text(*fee)));
    let tools = (!of.tools.is_empty()).then(|| fees.collect::<Json>());
    let fields = [("tools", tools), ("reported_cost", of.reported_cost.map(Json::Bool))];
    fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

fn own_rates_json(rates: &Rates, tiers: &[LongInputTier], inherited: &Rates) -> Map<String, Json> {
    let mut exported = rates_json(rates, inherited);
    if !tiers.is_empty() {
        exported.insert("tiers".to_owned(), tiers.iter().map(|tier| tier_json(tier, rates)).collect());
    }
    exported
}

fn tier_json(tier: &LongInputTier, below: &Rates) -> Json {
    let mut exported = rates_json(&tier.rates, below);
    exported.insert("above".to_owned(), json!(tier.above));
    Json::Object(exported)
}

/// A per-unit rate of zero is written only where it would otherwise inherit a rate.
fn rates_json(rates: &Rates, inherited: &Rates) -> Map<String, Json> {
    let piece = |rate: NanoUsd, inherited: NanoUsd| (rate.0 > 0 || inherited.0 > 0).then_some(rate);
    let given = [
        ("input", Some(rates.input)),
        ("cached_input", rates.cached_input),
        ("cache_write", rates.cache_write),
        ("cache_write_1h", rates.cache_write_1h),
        ("audio_input", rates.audio_input),
        ("output", Some(rates.output)),
        ("reasoning", rates.reasoning),
        ("audio_output", rates.audio_output),
        ("image_output", rates.image_output),
        ("image", piece(rates.image, inherited.image)),
        ("second", piece(rates.second, inherited.second)),
        ("call", piece(rates.call, inherited.call)),
        ("web_search", rates.web_search),
    ];
    let given = given.into_iter().chain(rates.media.named()).filter_map(|(name, rate)| Some((name, rate?)));
    given.map(|(name, rate)| (name.to_owned(), json!(decimal::text(rate)))).collect()
}

/// Formats as RFC 3339. Times that this cannot express never come from a file.
pub(crate) fn instant_json(at: WallMs) -> Json {
    let ms = i64::try_from(at.as_millis()).ok();
    ms.and_then(|ms| Timestamp::from_millisecond(ms).ok())
        .map_or_else(|| json!(at), |at| json!(at.to_string()))
}
