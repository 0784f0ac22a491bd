//! Parsing and export of regional settings: a tenant's data residency, and how a model's servers are used.

use std::collections::BTreeMap;

use base::Name;
use serde_json::json;
use settings::scalar::{DOLLARS, FLAG, POSITIVE, Scalar, U32, one_of};
use settings::shape::Shape::{List, Object, Required};
use settings::shape::{INTEGER, Shape, TEXT, TEXTS};
use settings::{FieldReader, SettingValue, text, whole, word};
use wire::catalog::{
    BalancePolicy, LatchAlarm, PLACED_PREFIX, Residency, ResourceProfile, ServingPolicy, SpeedProfile,
    TenantSteering, UNKNOWN_COUNTRY,
};

use super::groups;
use super::placement::{self, CredentialReader};

const CALLER_RULE: Shape = Object(fields! {
    /// ISO 3166-1 codes such as `CH`, or `unknown`.
    "from": Required(&TEXTS);
    /// Regions allowed for these clients; `[]` rejects them.
    "residency": Required(&TEXTS);
});

section! {
    pub(super) fn steering(fields) -> TenantSteering;
    /// Data residency: its requests never leave these regions. Default: all.
    residency: custom(TEXTS, regions(fields, "residency"), |regions| regions);
    /// The price that the tenant would pay a provider to cut time to first token (TTFT) by one second. 0 prefers the cheapest
    /// site. Default: `0.01`.
    second_worth: optional(DOLLARS);
    /// Replaces the `score` of every group that has one.
    score_weights "score": custom(
        groups::SCORE,
        groups::score_weights(fields),
        |weights| weights.as_ref().map(groups::score_weights_json)
    );
    /// Narrows `residency` by the client's country. At an edge without `[geo]`, every country is `unknown`.
    countries "callers": custom(List(&CALLER_RULE), callers(fields), |countries| callers_json(countries));
}

fn callers(fields: &mut FieldReader<'_, '_>) -> Option<BTreeMap<String, Residency>> {
    fields.reject_blank(&["callers"]);
    let rules = fields.mappings("callers", |rule| {
        let from = rule.list("from", country);
        let residency = rule.list("residency", word);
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
    Some(countries)
}

pub(super) fn regions(fields: &mut FieldReader<'_, '_>, name: &'static str) -> Option<Residency> {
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

fn callers_json(countries: &BTreeMap<String, Residency>) -> Option<Vec<serde_json::Value>> {
    let mut rules: BTreeMap<_, Vec<_>> = BTreeMap::new();
    countries.iter().for_each(|(country, residency)| rules.entry(residency).or_default().push(country));
    (!rules.is_empty()).then(|| {
        rules.iter().map(|(residency, from)| json!({ "from": from, "residency": residency })).collect()
    })
}

const ALARM: Scalar<LatchAlarm> = choice!(LatchAlarm, "an alarm", one_of);

section! {
    pub(super) fn read(fields, credential: &CredentialReader<'_>) -> ServingPolicy as "serving";
    [export_first: speed balance slow_ms hedge probe latch_after_s latch_on metrics_path metrics_port]
    /// Overrides the learned speed of one replica, and turns on hedging.
    speed: nested(SpeedProfile, speed);
    /// Lets the mesh start and stop the model's replicas.
    placement: nested(ResourceProfile, |of| placement::read(of, credential));
    /// Choice among a region's replicas. `affinity` prefers the one that has the prompt's prefix cached,
    /// `least_outstanding` the fewest requests in flight, and `headroom` the most free GPU memory. `weighted` is
    /// random.
    balance: or_shown(choice!(BalancePolicy, "a load balancing policy", one_of), BalancePolicy::default());
    /// The TTFT beyond which a replica, or a model in a route, is slow.
    slow_ms: or_shown(POSITIVE, ServingPolicy::default().slow_ms);
    /// Sends a second copy of a late request to another region.
    hedge: or_shown(FLAG, ServingPolicy::default().hedge);
    /// Requests of one token that check idle or failed replicas, and silent or slow providers.
    probe: or_shown(FLAG, ServingPolicy::default().probe);
    /// The servers load a model when a request names it, so health checks send no inference. Default: detected.
    on_demand: optional(FLAG);
    /// A path at the replicas' host and port that must answer a GET with 2xx. It replaces the usual health check.
    health_path: optional(TEXT.parsed_by(path));
    /// Gives each tenant its own `cache_salt`, and so its own prefix cache. Default: true at any server that may be vLLM
    /// or SGLang.
    cache_salt: optional(FLAG);
    /// Sends a client's `priority` to the servers instead of the gateway's. Default: false at vLLM and SGLang.
    client_priority: optional(FLAG);
    /// Cordons a replica that has been failing for this long. Default: never.
    latch_after_s: optional(POSITIVE);
    /// Alarms that latch the model at a site.
    latch_on: custom(
        List(&ALARM.shape),
        fields.list("latch_on", ALARM.parse).map(Option::unwrap_or_default),
        |alarms| alarms.iter().map(ALARM.export).collect::<Vec<_>>()
    );
    /// Path of the replicas' Prometheus metrics, scraped every second. Default: `/metrics`, if the server has it.
    metrics_path: optional(TEXT.parsed_by(path));
    /// Port of those metrics. Default: the API's port.
    metrics_port: optional(INTEGER.parsed_by(whole::<u16>));
    {
        if matches!((&metrics_path, metrics_port), (Some(None), Some(Some(_)))) {
            fields.missing("metrics_path", "is required with `metrics_port`");
        }
    }
}

section! {
    fn speed(fields) -> SpeedProfile;
    /// TTFT for a short input.
    first_token_ms: required(POSITIVE);
    /// Input tokens processed per second.
    prefill_tokens_per_s: required(POSITIVE);
    /// Output tokens per second for one request.
    decode_tokens_per_s: required(POSITIVE);
    /// Requests served at once.
    slots: required(POSITIVE);
    /// Uncached input tokens of a typical request, until they are learned.
    input_tokens: or_shown(POSITIVE, 1_000);
    /// Output tokens of a typical request, until they are learned.
    output_tokens: or_shown(U32, 200);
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
