//! Parsing and export of regional settings: a tenant's data residency, and how a model's servers are used and placed.

use std::collections::BTreeMap;

use base::Name;
use serde_json::json;
use settings::{FieldReader, SettingValue, dollars, flag, positive, text, whole, word};
use wire::catalog::{
    BalancePolicy, LatchAlarm, PLACED_PREFIX, Residency, ResourceProfile, ServingPolicy, SpeedProfile,
    TenantSteering, UNKNOWN_COUNTRY,
};

pub(super) fn steering(fields: &mut FieldReader<'_, '_>) -> Option<TenantSteering> {
    let residency = regions(fields, "residency");
    let (second_worth, emphasis) =
        (fields.optional("second_worth", dollars), super::groups::score_weights(fields));
    fields.reject_blank(&["callers"]);
    let rules = fields.mappings("callers", |rule| {
        let (from, residency) = (rule.list("from", country), rule.list("residency", word));
        let both = from?.zip(residency?);
        if both.is_none() {
            rule.missing(
                "from",
                "a rule needs `from` (countries) and `residency` (their allowed regions; [] refuses their calls)",
            );
        }
        both
    });
    let mut countries = BTreeMap::new();
    for (from, regions) in rules? {
        let residency = Residency::from_iter(regions);
        if let Some(twice) =
            from.iter().find(|country| countries.insert((*country).clone(), residency.clone()).is_some())
        {
            fields.invalid("callers", format!("{twice} is named twice; keep one"));
        }
    }
    Some(TenantSteering {
        residency: residency?,
        countries,
        second_worth: second_worth?,
        score_weights: emphasis?,
    })
}

fn regions(fields: &mut FieldReader<'_, '_>, name: &'static str) -> Option<Residency> {
    let regions = fields.list(name, word)?;
    if regions.as_ref().is_some_and(Vec::is_empty) {
        fields.invalid(name, "an empty list allows no region; leave it out to allow all");
    }
    Some(regions.map(Residency::from_iter).unwrap_or_default())
}

fn country(value: &SettingValue) -> Result<String, String> {
    match text(value)? {
        code if code == UNKNOWN_COUNTRY
            || (code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_uppercase())) =>
        {
            Ok(code)
        }
        other => Err(format!(
            "{other:?} is not a country code; write two capital letters (ISO 3166-1), or {UNKNOWN_COUNTRY}"
        )),
    }
}

pub(super) fn callers_json(steering: &TenantSteering) -> Option<Vec<serde_json::Value>> {
    let mut rules: BTreeMap<_, Vec<_>> = BTreeMap::new();
    steering
        .countries
        .iter()
        .for_each(|(country, residency)| rules.entry(residency).or_default().push(country));
    (!rules.is_empty()).then(|| {
        rules.iter().map(|(residency, from)| json!({ "from": from, "residency": residency })).collect()
    })
}

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> Option<ServingPolicy> {
    let default = ServingPolicy::default();
    let (speed, placement) = (fields.mapping("speed", speed), fields.mapping("placement", resources));
    let balance = fields.or("balance", balance, default.balance);
    let slow_ms = fields.or("slow_ms", positive, default.slow_ms);
    let (hedge, probe) = (fields.or("hedge", flag, default.hedge), fields.or("probe", flag, default.probe));
    let (latch_after_s, latch_on) =
        (fields.optional("latch_after_s", positive), fields.list("latch_on", alarm));
    let (metrics_path, metrics_port) =
        (fields.optional("metrics_path", path), fields.optional("metrics_port", whole));
    if matches!((&speed, &placement), (Some(None), Some(Some(_)))) {
        fields.missing("speed", "is required with `placement`: it defines the capacity of a replica");
    }
    if matches!((&metrics_path, metrics_port), (Some(None), Some(Some(_)))) {
        fields.missing("metrics_path", "is required with `metrics_port`");
    }
    Some(ServingPolicy {
        speed: speed?,
        balance: balance?,
        slow_ms: slow_ms?,
        hedge: hedge?,
        probe: probe?,
        latch_after_s: latch_after_s?,
        latch_on: latch_on?.into_iter().flatten().collect(),
        metrics_path: metrics_path?,
        metrics_port: metrics_port?,
        placement: placement?,
    })
}

pub(super) fn to_json(serving: &ServingPolicy) -> Option<serde_json::Value> {
    let mut exported = (*serving != ServingPolicy::default()).then(|| json!(serving))?;
    *exported.get_mut("balance")? = serving.balance.as_str().into();
    *exported.get_mut("latch_on")? = serving.latch_on.iter().map(|alarm| alarm.as_str()).collect();
    Some(exported)
}

fn speed(fields: &mut FieldReader<'_, '_>) -> Option<SpeedProfile> {
    let [first_token, prefill, decode, slots] =
        ["first_token_ms", "prefill_tokens_per_s", "decode_tokens_per_s", "slots"]
            .map(|name| fields.required(name, positive));
    let (input, output) =
        (fields.or("input_tokens", positive, 1_000), fields.or("output_tokens", whole, 200));
    Some(SpeedProfile {
        first_token_ms: first_token?,
        prefill_tokens_per_s: prefill?,
        decode_tokens_per_s: decode?,
        slots: slots?,
        input_tokens: input?,
        output_tokens: output?,
    })
}

fn resources(fields: &mut FieldReader<'_, '_>) -> Option<ResourceProfile> {
    let (weights_gb, cache_gb) = (fields.required("weights_gb", positive), fields.or("cache_gb", whole, 0));
    let (load_s, critical) = (fields.or("load_s", positive, 60), fields.or("critical", flag, false));
    let (regions, version) = (regions(fields, "regions"), fields.or("version", word, "v1".parse().ok()?));
    if load_s.is_some_and(|seconds| seconds > 1_800) {
        fields.invalid("load_s", "must be at most 1800: placement plans one hour ahead");
    }
    Some(ResourceProfile {
        weights_gb: weights_gb?,
        cache_gb: cache_gb?,
        load_s: load_s?,
        critical: critical?,
        regions: regions?,
        version: version?,
    })
}

fn balance(value: &SettingValue) -> Result<BalancePolicy, String> {
    let given = text(value)?;
    let known = BalancePolicy::ALL.into_iter().find(|balance| balance.as_str() == given);
    known.ok_or_else(|| {
        format!(
            "{given:?} is not a load balancing policy; expected one of {}",
            BalancePolicy::ALL.map(BalancePolicy::as_str).join(", ")
        )
    })
}

fn alarm(value: &SettingValue) -> Result<LatchAlarm, String> {
    let given = text(value)?;
    let known = LatchAlarm::ALL.into_iter().find(|alarm| alarm.as_str() == given);
    known.ok_or_else(|| {
        format!(
            "{given:?} is not an alarm; expected one of {}",
            LatchAlarm::ALL.map(LatchAlarm::as_str).join(", ")
        )
    })
}

fn path(value: &SettingValue) -> Result<String, String> {
    let is_path = |path: &String| path.starts_with('/') && path.bytes().all(|byte| byte.is_ascii_graphic());
    Some(text(value)?).filter(is_path).ok_or_else(|| "must be a path, such as /metrics".to_owned())
}

pub(super) fn replica_name(value: &SettingValue) -> Result<Name, String> {
    let name = Some(word::<Name>(value)?).filter(|name| !name.as_str().starts_with(PLACED_PREFIX));
    name.ok_or_else(|| {
        format!(
            "the prefix {PLACED_PREFIX} is reserved for replicas that placement starts; choose another name"
        )
    })
}
