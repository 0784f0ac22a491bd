//! One version of a price as a flat table of rates, and its conversion from and to the `price` field.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use base::NanoUsd;
use commands::exact_json::{entries, items, nano, whole};
use serde_json::{Map, Value};
use settings::decimal;

/// The token rates of `price`, each with the rate that applies in its absence.
const TOKEN_FIELDS: [(&str, &str); 13] = [
    ("input", "input"),
    ("cached_input", "input"),
    ("cache_write", "input"),
    ("cache_write_1h", "input"),
    ("audio_input", "input"),
    ("image_input", "input"),
    ("video_input", "input"),
    ("cached_audio", "input"),
    ("cached_image", "input"),
    ("output", "output"),
    ("reasoning", "output"),
    ("audio_output", "output"),
    ("image_output", "output"),
];

/// The rates of `price` that are not per token. Tiers inherit them.
const FEE_FIELDS: [&str; 4] = ["image", "second", "call", "web_search"];

pub(super) const SERVICE_TIERS: [&str; 4] = ["flex", "priority", "fast", "ultrafast"];

/// The factor 1, in billionths.
pub(super) const ONE: u64 = 1_000_000_000;

/// The place of a rate in a price.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RateKey {
    /// One of [`SERVICE_TIERS`], or empty for the standard tier.
    pub(super) service: &'static str,
    /// The input tokens above which the rate applies; 0 for the base rate.
    pub(super) above: u64,
    pub(super) field: &'static str,
}

impl RateKey {
    pub(super) const fn base(field: &'static str) -> Self {
        Self { service: "", above: 0, field }
    }

    /// `input` or `output`; `None` for a fee.
    pub(super) fn direction(self) -> Option<&'static str> {
        TOKEN_FIELDS.iter().find(|(field, _direction)| *field == self.field).map(|found| found.1)
    }
}

impl fmt::Display for RateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", format!("{} {}", self.service, self.field).trim_start())?;
        if self.above > 0 { write!(f, " above {}", self.above) } else { Ok(()) }
    }
}

/// Nano-dollars per million tokens, or per unit for a fee. An absent rate is unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RateTable(pub(super) BTreeMap<RateKey, u64>);

impl RateTable {
    /// Reads one version of a `price` as `portolan config show` prints it.
    pub(super) fn from_config(version: &Value) -> Self {
        let mut table = Self::default();
        let services =
            SERVICE_TIERS.iter().filter_map(|tier| Some((*tier, version.get("service_tiers")?.get(tier)?)));
        for (service, own) in services.chain([("", version)]) {
            for tier in items(own.get("tiers")).iter().chain([own]) {
                let above = tier.get("above").and_then(whole).unwrap_or_default();
                let rates = all_fields().filter_map(|field| Some((field, nano(tier.get(field)?, 0)?)));
                table.0.extend(rates.map(|(field, rate)| (RateKey { service, above, field }, rate)));
            }
        }
        // Catalogues list the fee of a grounded response as that of a search.
        if let Some(fee) = version.pointer("/tools/grounded_prompt").and_then(|fee| nano(fee, 0)) {
            table.0.retain(|key, _rate| key.field != "web_search");
            table.0.insert(RateKey::base("web_search"), fee);
        }
        table
    }

    /// Adds a provider's `default_prices` where the table has no price of its own.
    pub(super) fn with_defaults(mut self, defaults: Option<&Value>) -> Self {
        if let Some(fee) = defaults.and_then(|defaults| nano(defaults.get("web_search")?, 0)) {
            self.0.entry(RateKey::base("web_search")).or_insert(fee);
        }
        for (name, tier) in entries(defaults.and_then(|defaults| defaults.get("service_tiers"))) {
            let service = SERVICE_TIERS.into_iter().find(|known| *known == name && !self.has_service(known));
            let Some((service, factor)) = service.zip(tier.get("times").and_then(|times| nano(times, 0)))
            else {
                continue;
            };
            let standard =
                self.0.iter().filter(|(key, _rate)| key.service.is_empty() && key.direction().is_some());
            let scaled: Vec<_> = standard
                .map(|(key, rate)| (RateKey { service, ..*key }, scale(*rate, factor, ONE)))
                .collect();
            self.0.extend(scaled);
        }
        self
    }

    pub(super) fn has_service(&self, service: &str) -> bool {
        self.0.keys().any(|key| key.service == service)
    }

    /// The rate of the key's field in the highest long-input tier up to the key's.
    pub(super) fn listed(&self, key: RateKey) -> Option<u64> {
        let mut lower = self.0.range(..=key).rev();
        lower.find(|(own, _rate)| (own.service, own.field) == (key.service, key.field)).map(|found| *found.1)
    }

    /// The rate that the gateway charges; `None` if the price does not cover the key's tier or searches.
    pub(super) fn charged(&self, key: RateKey) -> Option<u64> {
        let fallback = || match (key.direction(), key.field) {
            (Some(field), "cache_write_1h") => Some(self.listed(RateKey { field, ..key })?.saturating_mul(2)),
            (_, "cached_audio" | "cached_image") => self.charged(RateKey { field: "cached_input", ..key }),
            (Some(field), _other) => self.listed(RateKey { field, ..key }),
            (None, "web_search") => None,
            (None, _fee) => Some(0),
        };
        self.listed(key).or_else(fallback)
    }

    /// Estimates the token rates that a tier omits. Left out, they would be inherited from a cheaper tier.
    pub(super) fn completed(mut self) -> Self {
        let token_keys = || self.0.keys().filter(|key| key.direction().is_some());
        let services: BTreeSet<_> = token_keys().map(|key| key.service).collect();
        let mut wanted = BTreeSet::new();
        for service in services {
            let related = || token_keys().filter(|key| [service, ""].contains(&key.service));
            for above in related().map(|key| key.above).chain([0]).collect::<BTreeSet<_>>() {
                wanted.extend(related().map(|key| RateKey { service, above, field: key.field }));
            }
        }
        let listed = self.clone();
        // The standard tier sorts first, so service tiers build on its estimates.
        for key in wanted.into_iter().filter(|key| !listed.0.contains_key(key)) {
            if let Some(estimate) = self.estimate(&listed, key) {
                self.0.insert(key, estimate);
            }
        }
        self
    }

    fn estimate(&self, listed: &Self, key: RateKey) -> Option<u64> {
        let raised =
            |rate: u64, dear: RateKey, cheap: RateKey| match (listed.listed(dear), listed.listed(cheap)) {
                (Some(dear), Some(cheap)) if cheap > 0 => scale(rate, dear, cheap).max(rate),
                _unknown => rate,
            };
        let leading = RateKey { field: key.direction()?, ..key };
        if key.service.is_empty() {
            let mut lower = listed.0.range(..key).rev();
            let (own, rate) = lower.find(|(own, _rate)| own.field == key.field)?;
            return Some(raised(*rate, leading, RateKey { above: own.above, ..leading }));
        }
        let standard = self.charged(RateKey { service: "", ..key })?;
        // A rate that merely restates the standard input or output rate follows the tier's.
        let is_restated = listed.listed(RateKey { service: "", ..leading }) == Some(standard);
        if let Some(own) = listed.0.get(&leading).filter(|_own| is_restated) {
            return Some(listed.listed(key).unwrap_or_default().max(*own));
        }
        let estimate = raised(standard, RateKey { above: 0, ..leading }, RateKey::base(leading.field));
        Some(estimate.max(listed.listed(key).unwrap_or_default()))
    }

    /// One version of the `price` field.
    pub(crate) fn to_config(&self) -> Map<String, Value> {
        let mut version = self.service_to_config("");
        let services = SERVICE_TIERS.into_iter().filter(|service| self.has_service(service));
        let services: Map<_, _> =
            services.map(|service| (service.to_owned(), self.service_to_config(service).into())).collect();
        if !services.is_empty() {
            version.insert("service_tiers".to_owned(), services.into());
        }
        version
    }

    fn service_to_config(&self, service: &'static str) -> Map<String, Value> {
        let rates = |above| {
            let own = move |field| Some((field, *self.0.get(&RateKey { service, above, field })?));
            all_fields().filter_map(own).map(|(field, rate)| (field.to_owned(), Value::from(dollars(rate))))
        };
        let own = self.0.keys().filter(|key| key.service == service && key.above > 0);
        let thresholds: BTreeSet<_> = own.map(|key| key.above).collect();
        let tier = |above: &u64| [("above".to_owned(), Value::from(*above))].into_iter().chain(rates(*above));
        let mut fields: Map<_, _> = rates(0).collect();
        if !thresholds.is_empty() {
            let tiers = thresholds.iter().map(|above| Value::Object(tier(above).collect()));
            fields.insert("tiers".to_owned(), tiers.collect());
        }
        fields
    }
}

fn all_fields() -> impl Iterator<Item = &'static str> {
    TOKEN_FIELDS.into_iter().map(|(field, _direction)| field).chain(FEE_FIELDS)
}

/// `rate` × `times` / `per`, rounded up.
pub(super) fn scale(rate: u64, times: u64, per: u64) -> u64 {
    u64::try_from((u128::from(rate) * u128::from(times)).div_ceil(per.max(1).into())).unwrap_or(u64::MAX)
}

pub(crate) fn dollars(nano: u64) -> String {
    decimal::text(NanoUsd(nano))
}
