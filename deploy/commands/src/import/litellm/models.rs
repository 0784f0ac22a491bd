//! Converts each deployment of `model_list` into a provider and the fields of a model.

use std::collections::{BTreeMap, BTreeSet};

use base::ModelName;
use serde_json::{Map, Value, json};

use super::Conversion;
use super::input::{given, is_off};
use super::report::Grade::{Approximate, Exact, Manual};
use super::upstream::{DeploymentParams, SecretPart, Upstream};
use super::wildcards::is_pattern;
use crate::exact_json::{entries, items, nano, text, whole};
use crate::import::prices::listing::{Listing, PriceConsent};
use crate::import::prices::litellm::{self, is_cost_field};
use crate::import::prices::services::ModelQuery;

/// Anthropic's API needs a cap, and all its models accept this one.
const FALLBACK_OUTPUT_CAP: u64 = 4096;

/// Leaves room for the suffixes of a name's deployments and pools.
const MAX_NAME_CHARS: usize = 112;

const MAX_TIMEOUT_MS: u64 = 86_400_000;

/// The values of `mode`, with their operations.
const MODES: [(&str, &str); 9] = [
    ("chat", "chat"),
    ("responses", "chat"),
    ("embedding", "embeddings"),
    ("completion", "completions"),
    ("image_generation", "images"),
    ("audio_transcription", "transcriptions"),
    ("audio_speech", "speech"),
    ("rerank", "rerank"),
    ("moderation", "moderations"),
];

/// Parts of a model's name that imply a mode.
const NAMED_MODES: [(&str, &str); 7] = [
    ("embed", "embedding"),
    ("rerank", "rerank"),
    ("whisper", "audio_transcription"),
    ("tts-", "audio_speech"),
    ("dall-e", "image_generation"),
    ("gpt-image", "image_generation"),
    ("moderation", "moderation"),
];

/// Parameters that are graded alike in every deployment.
const BY_HAND: [(&[&str], &str); 3] = [
    (
        &[
            "temperature",
            "top_p",
            "seed",
            "stop",
            "reasoning_effort",
            "thinking",
            "extra_body",
            "service_tier",
        ],
        "a model's `request.set` can send it, but then overrides the client's value",
    ),
    (&["extra_headers", "headers"], "copy those without secrets to the model's `request.headers`"),
    (&["ssl_verify"], "add the server's CA to the nodes"),
];

pub(super) struct Deployment<'a> {
    /// The name that clients request.
    pub(super) public_name: String,
    /// The model, without its name.
    pub(super) fields: Map<String, Value>,
    pub(super) params: &'a Value,
    pub(super) access_groups: BTreeSet<String>,
}

pub(super) fn is_model_name(name: &str) -> bool {
    name.parse::<ModelName>().is_ok_and(|name| !name.is_pattern()) && name.len() <= MAX_NAME_CHARS
}

pub(super) fn convert<'a>(conversion: &mut Conversion<'a>) -> Vec<Deployment<'a>> {
    let (mut deployments, mut providers) = (Vec::new(), BTreeMap::new());
    for entry in conversion.config.list("model_list") {
        let [params, info] =
            ["litellm_params", "model_info"].map(|name| entry.get(name).unwrap_or(&Value::Null));
        [entry, params, info].into_iter().for_each(|part| conversion.grades.open(part));
        let converted = read(conversion, entry, params, info).and_then(|(name, upstream, fields)| {
            Ok((name, provider(conversion, &mut providers, upstream)?, fields))
        });
        match converted {
            Ok((public_name, provider, fields)) => {
                let groups = conversion.grades.take(
                    info,
                    "access_groups",
                    Approximate,
                    "expanded in each key's `models`",
                );
                let access_groups =
                    items(groups).iter().filter_map(Value::as_str).map(str::to_owned).collect();
                let fields = [("provider".to_owned(), json!(provider))].into_iter().chain(fields).collect();
                deployments.push(Deployment { public_name, fields, params, access_groups });
            }
            Err(reason) => {
                conversion.grades.set(entry, Manual, format!("the deployment is left out: {reason}"));
                conversion.output.deployments_left_out += 1;
            }
        }
    }
    deployments
}

fn read(
    conversion: &Conversion<'_>,
    entry: &Value,
    params: &Value,
    info: &Value,
) -> Result<(String, Upstream, Map<String, Value>), String> {
    let name = conversion.resolve("model_name", given(entry, "model_name").ok_or("it needs model_name")?)?;
    if name.contains('*') && !is_pattern(&name) {
        return Err("wildcards are converted only at the end of a valid name, as in openai/*".to_owned());
    }
    if !is_model_name(&name) && !is_pattern(&name) {
        return Err(format!("model_name must be up to {MAX_NAME_CHARS} letters, digits and -_.:/@+"));
    }
    if given(info, "team_id").is_some() {
        return Err("it belongs to one team; define it, and list it in that team's keys only".to_owned());
    }
    if [entry, info].iter().any(|part| part.get("blocked").is_some_and(|blocked| !is_off(blocked))) {
        return Err("it is blocked".to_owned());
    }
    let upstream = DeploymentParams::new(conversion, params)?.upstream()?;
    let is_wildcard = upstream.model.contains('*');
    if upstream.model.matches('*').count() > usize::from(is_pattern(&name)) {
        return Err("its model has more wildcards than its model_name".to_owned());
    }
    // A catalogue has no price that is right for every name.
    let listings = if is_wildcard { Vec::new() } else { listings(conversion, &upstream, params, info) };
    let operation = operation(conversion, &upstream, info, &listings)?;
    let model = ModelReader { conversion, params, info, listings };
    let mut fields = Map::new();
    fields.insert("upstream_model".to_owned(), json!(upstream.model));
    fields.insert("operations".to_owned(), json!((operation != "chat").then_some([operation])));
    let generates_text = ["chat", "completions"].contains(&operation);
    let mut missing = model.token_limits(&mut fields, &upstream, generates_text);
    match model.price(generates_text) {
        Ok(price) => {
            fields.insert("price".to_owned(), price);
            fields.insert("flat_price".to_owned(), json!(is_wildcard.then_some(true)));
            if generates_text
                && ["context", "output_cap"].iter().all(|name| fields.get(*name).is_none_or(Value::is_null))
            {
                missing.push("no `output_cap`, so a budget rejects requests without max_tokens".to_owned());
            }
        }
        Err(_reason) if is_wildcard => {
            missing.push("no price, so a budget in usd rejects it; add the models that clients use under their own names".to_owned());
        }
        Err(reason) => missing.push(format!("no price ({reason}), so a budget in usd rejects it")),
    }
    if is_wildcard && operation == "chat" && given(info, "mode").is_none() {
        let has_own_paths = upstream.request.contains_key("chat_path");
        if ["openai", "gemini", "mistral"].contains(&upstream.service.as_str()) && !has_own_paths {
            fields.insert("operations".to_owned(), json!(["chat", "embeddings"]));
        }
        missing.push("add any other `operations` that clients use".to_owned());
    }
    if !missing.is_empty() {
        conversion.grades.set(entry, Manual, format!("{name}: {}", missing.join("; ")));
    }
    fields.insert("timeouts".to_owned(), model.timeouts());
    fields.insert("limits".to_owned(), model.limits());
    fields.insert("request".to_owned(), request_for(&upstream.request, operation));
    model.grade_others();
    Ok((name, upstream, fields))
}

fn listings(conversion: &Conversion<'_>, upstream: &Upstream, params: &Value, info: &Value) -> Vec<Listing> {
    let mut query = ModelQuery::new(&upstream.base_url, &[upstream.service.as_str()], &upstream.model);
    let base_model = [info, params].into_iter().find_map(|part| {
        conversion
            .grades
            .take(part, "base_model", Exact, "selects the entry in the price catalogue")?
            .as_str()
    });
    if let Some(base_model) = base_model {
        let (service, model) = base_model.split_once('/').unwrap_or((&upstream.service, base_model));
        query = query.with_names(&[service], model);
    }
    conversion
        .options
        .prices
        .iter()
        .filter_map(|source| source.find(&query, conversion.options.now))
        .collect()
}

fn operation(
    conversion: &Conversion<'_>,
    upstream: &Upstream,
    info: &Value,
    listings: &[Listing],
) -> Result<&'static str, String> {
    let named = NAMED_MODES.iter().find(|(part, _mode)| upstream.model.contains(part)).map(|found| found.1);
    let mode = match conversion.grades.take(info, "mode", Exact, "").and_then(Value::as_str) {
        Some(mode) => mode,
        None if upstream.service == "text-completion-openai" => "completion",
        None if listings.iter().any(|listing| listing.is_embedding) => "embedding",
        None => named.unwrap_or("chat"),
    };
    let served: &[&str] = match upstream.service.as_str() {
        "anthropic" | "bedrock" | "vertex_ai" => &["chat"],
        "gemini" | "ollama" | "ollama_chat" => &["chat", "embeddings"],
        "cohere" | "cohere_chat" => &["chat", "embeddings", "rerank"],
        _openai => &MODES.map(|(_mode, operation)| operation),
    };
    let known = MODES.iter().find(|(known, operation)| *known == mode && served.contains(operation));
    known.map(|found| found.1).ok_or_else(|| "its mode is not supported at this provider".to_owned())
}

/// The fields of `request` without the paths of other operations.
fn request_for(request: &Map<String, Value>, operation: &str) -> Value {
    let own = |(name, value): (&String, &Value)| match name.as_str() {
        "chat_path" | "stream_path" if operation != "chat" => None,
        "embeddings_path" if operation != "embeddings" => None,
        "paths" => Some((name.clone(), json!({operation: value.get(operation)?}))),
        _other => Some((name.clone(), value.clone())),
    };
    request.iter().filter_map(own).collect()
}

/// The name of the provider, which deployments with the same URL and credential share.
fn provider(
    conversion: &mut Conversion<'_>,
    known: &mut BTreeMap<(String, Vec<SecretPart>), String>,
    upstream: Upstream,
) -> Result<String, String> {
    let mut fields = upstream.provider;
    fields.insert("base_url".to_owned(), json!(upstream.base_url));
    let identity = (format!("{}{}", upstream.service, Value::from(fields.clone())), upstream.credential);
    if let Some(name) = known.get(&identity) {
        return Ok(name.clone());
    }
    let (mut variables, mut literals) = (Vec::new(), Vec::new());
    for part in &identity.1 {
        match part {
            SecretPart::Variable(name) => variables.push(name.as_str()),
            SecretPart::Literal(secret) => literals.push(secret.as_str()),
        }
    }
    if !variables.is_empty() && !literals.is_empty() {
        return Err("its credential is partly literal; give all parts as os.environ/NAME".to_owned());
    }
    let numbered = (2..=known.len() + 1).map(|number| format!("{}-{number}", upstream.service));
    let mut names = [upstream.service.clone()].into_iter().chain(numbered);
    let name = names.find(|name| conversion.output.reserve("providers", name)).unwrap_or_default();
    let credential = match variables.as_slice() {
        [] if !literals.is_empty() => {
            conversion.output.secrets.insert(name.clone(), literals.join(":"));
            json!({"file": format!("./{}/{name}", conversion.options.secrets_dir)})
        }
        [] if fields.contains_key("auth") => Value::Null,
        // A provider needs a credential, which a server without keys ignores.
        [] => json!({"literal": "none"}),
        [only] => json!({"env": only}),
        several => json!(several.iter().map(|name| format!("${{{name}}}")).collect::<Vec<_>>().join(":")),
    };
    let all = [("name".to_owned(), json!(name))].into_iter().chain(fields);
    conversion.output.push("providers", all.chain([("credential".to_owned(), credential)]).collect());
    known.insert(identity, name.clone());
    Ok(name)
}

struct ModelReader<'a> {
    conversion: &'a Conversion<'a>,
    params: &'a Value,
    info: &'a Value,
    listings: Vec<Listing>,
}

impl ModelReader<'_> {
    /// A whole number from 1, which is graded only if it is valid.
    fn count(&self, of: &Value, name: &str, grade: super::Grade, note: &'static str) -> Option<u64> {
        let count = given(of, name).and_then(whole).filter(|count| (1..=u32::MAX.into()).contains(count))?;
        self.conversion.grades.take(of, name, grade, note).map(|_value| count)
    }

    /// Sets `context` and `output_cap`, and returns the advice about them.
    fn token_limits(
        &self,
        fields: &mut Map<String, Value>,
        upstream: &Upstream,
        generates_text: bool,
    ) -> Vec<String> {
        let context =
            self.count(self.info, "max_input_tokens", Approximate, "`context` also counts the output");
        let context = context.or_else(|| self.listings.iter().find_map(|listing| listing.context));
        fields.insert("context".to_owned(), json!(context));
        if !generates_text {
            return Vec::new();
        }
        let listed = self.count(self.info, "max_output_tokens", Exact, "");
        let note = "`output_cap` also lowers a client's higher value";
        let cap = ["max_tokens", "max_completion_tokens"]
            .iter()
            .find_map(|name| self.count(self.params, name, Approximate, note));
        let cap = cap.or(listed).or_else(|| self.listings.iter().find_map(|listing| listing.output_cap));
        let is_anthropic = upstream
            .provider
            .get("preset")
            .and_then(Value::as_str)
            .is_some_and(|one| one.ends_with("anthropic"));
        let guessed = (cap.is_none() && is_anthropic).then_some(FALLBACK_OUTPUT_CAP);
        fields.insert(
            "output_cap".to_owned(),
            json!(cap.or(guessed).map(|cap| cap.min(context.unwrap_or(cap)))),
        );
        guessed
            .map(|cap| format!("output_cap is set to {cap} and `prices import` keeps it; raise or remove it"))
            .into_iter()
            .collect()
    }

    fn price(&self, generates_text: bool) -> Result<Value, String> {
        let grades = &self.conversion.grades;
        let custom = litellm::price(&[self.params, self.info]);
        if custom.is_empty() {
            let accept = |listing: &Listing| listing.price.accept(generates_text, PriceConsent::default());
            let accepted = self.listings.iter().map(accept).min_by_key(Result::is_err);
            let accepted = accepted.ok_or("use --prices, or `portolan prices import`")?;
            let advice = |_reason| "`portolan prices import` says why the listed one is doubtful";
            return Ok(accepted.map_err(advice)?.complete.to_config().into());
        }
        // The operator wrote this zero.
        let accepted = custom.accept(generates_text, PriceConsent { zero: true, partial: false });
        let parts = [self.params, self.info].into_iter().flat_map(|part| entries(Some(part)));
        for (name, value) in parts.filter(|(name, _value)| is_cost_field(name)) {
            let is_used = !litellm::price(&[&json!({name: value})]).is_empty();
            match &accepted {
                Ok(price) if is_used && price.notes.is_empty() => grades.set(value, Exact, ""),
                Ok(price) if !price.notes.is_empty() => {
                    grades.set(
                        value,
                        Approximate,
                        price.notes.iter().cloned().collect::<Vec<_>>().join("; "),
                    );
                }
                Ok(_price) => {}
                Err(_reason) => grades.set(value, Manual, "write the model's `price`"),
            }
        }
        let accepted =
            accepted.map_err(|reason| settings::redact(reason.split(';').next().unwrap_or_default()))?;
        Ok(accepted.complete.to_config().into())
    }

    fn timeouts(&self) -> Value {
        let config = &self.conversion.config;
        let millis = |value: Option<&Value>| {
            let value = value?;
            let ms = (nano(value, 0)? / 1_000_000).clamp(1, MAX_TIMEOUT_MS);
            self.conversion.grades.set(
                value,
                Approximate,
                "becomes the model's `timeouts`, which count retries and streams differently",
            );
            Some(ms)
        };
        let own_or_shared = |name| given(self.params, name).or_else(|| config.routing(name));
        let total = millis(own_or_shared("timeout").or_else(|| own_or_shared("request_timeout")));
        let first = millis(own_or_shared("stream_timeout")).map(|ms| ms.min(total.unwrap_or(600_000)));
        // A first-byte timeout would also end slow responses that are not streamed.
        [("total_ms", total), ("idle_ms", first)]
            .into_iter()
            .filter_map(|(name, ms)| Some((name, ms?)))
            .collect()
    }

    fn limits(&self) -> Value {
        let config = &self.conversion.config;
        let checks = items(config.routing("optional_pre_call_checks"));
        let is_enforced = config.routing("enable_pre_call_checks").is_some_and(|on| !is_off(on))
            || checks.iter().any(|check| check == "enforce_model_rate_limits")
            || text(config.section("router_settings"), "routing_strategy")
                .is_some_and(|name| name.starts_with("usage-based"));
        let mut limits = Map::new();
        for (theirs, ours) in
            [("rpm", "requests_per_min"), ("tpm", "tokens_per_min"), ("max_parallel_requests", "concurrency")]
        {
            let is_limit = is_enforced || ours == "concurrency";
            let note = if is_limit {
                "the limit applies per region"
            } else {
                "only a weight, as without pre-call checks"
            };
            let count = self.count(self.params, theirs, Approximate, note).filter(|_count| is_limit);
            limits.extend(count.map(|count| (ours.to_owned(), json!(count))));
        }
        limits.into()
    }

    fn grade_others(&self) {
        let grades = &self.conversion.grades;
        for (names, note) in BY_HAND {
            for name in names {
                grades.take(self.params, name, Manual, note);
            }
        }
        for name in ["num_retries", "max_retries", "cooldown_time", "drop_params"] {
            grades.take(self.params, name, Approximate, "the gateway's own retries and model traits apply");
        }
        for (name, advice) in [
            ("max_budget", "add a budget with `model`"),
            ("guardrails", "requests are not inspected"),
            ("tags", "tags do not select deployments"),
            ("region_name", "set the provider's `region` and the tenant's `residency`"),
        ] {
            given(self.params, name).into_iter().for_each(|value| grades.not_enforced(value, advice));
        }
    }
}
