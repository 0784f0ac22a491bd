//! Converts each deployment of `model_list` into a provider and the fields of a model.

use std::collections::BTreeSet;

use base::{ModelName, spelling};
use central_core::model_facts;
use commands::exact_json::{entries, items, nano, text, whole};
use serde_json::{Map, Value, json};

use super::input::{exported_models, given, is_off};
use super::output::{first_fault, remove_empty};
use super::pricing::ModelEntries;
use super::report::Grade::{Approximate, Exact, Manual};
use super::upstream::{DeploymentParams, SecretPart, Upstream};
use super::{Conversion, is_pattern};

/// Leaves room for the suffixes of a name's deployments and pools.
const MAX_NAME_CHARS: usize = 112;

const MAX_TIMEOUT_MS: u64 = 86_400_000;

/// The providers that the model `*` stands for.
const USUAL_PREFIXES: &str = "openai anthropic gemini xai deepseek mistral cohere groq cerebras openrouter";

/// The values of `mode`, with their operations.
const MODES: [(&str, &str); 11] = [
    ("realtime", "realtime"),
    ("image_edit", "image_edits"),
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
    let mut all = conversion.config.list("model_list");
    let has_file = !all.is_empty();
    let mut seen = BTreeSet::new();
    for entry in conversion.config.roots.iter().copied().flat_map(exported_models) {
        if has_file && entry.pointer("/model_info/db_model").is_some_and(is_off) {
            conversion.grades.set(entry, Exact, "it is read from config.yaml");
        } else if let Some(id) = entry.pointer("/model_info/id").and_then(Value::as_str)
            && !seen.insert((id, text(entry, "model_name")))
        {
            conversion.grades.set(entry, Exact, "the export repeats it");
        } else {
            all.push(entry);
        }
    }
    let mut deployments = Vec::new();
    for entry in all {
        if let Err(reason) = add(conversion, entry, &mut deployments) {
            conversion.grades.set(entry, Manual, format!("the deployment is left out: {reason}"));
            conversion.output.deployments_left_out += 1;
        }
    }
    deployments
}

fn add<'a>(
    conversion: &mut Conversion<'a>,
    entry: &'a Value,
    all: &mut Vec<Deployment<'a>>,
) -> Result<(), String> {
    let [params, info] = ["litellm_params", "model_info"].map(|name| entry.get(name).unwrap_or(&Value::Null));
    [entry, params, info].into_iter().for_each(|part| conversion.grades.open(part));
    let reader = ModelReader { conversion, entry, params, info };
    let models = reader.read()?;
    let groups =
        conversion.grades.take(info, "access_groups", Approximate, "expanded in each key's `models`");
    for (public_name, upstream, fields) in models {
        let access_groups = items(groups).iter().filter_map(Value::as_str).map(str::to_owned).collect();
        let fields = [("provider".to_owned(), json!(provider(conversion, &upstream)))]
            .into_iter()
            .chain(fields)
            .collect();
        all.push(Deployment { public_name, fields, params, access_groups });
    }
    Ok(())
}

/// The fields of `request` without the paths of other operations.
fn request_for(request: &Map<String, Value>, operation: &str) -> Map<String, Value> {
    let own = |(name, value): (&String, &Value)| match name.as_str() {
        "chat_path" | "stream_path" if operation != "chat" => None,
        "embeddings_path" if operation != "embeddings" => None,
        "paths" => Some((name.clone(), json!({operation: value.get(operation)?}))),
        _other => Some((name.clone(), value.clone())),
    };
    request.iter().filter_map(own).collect()
}

/// Validates a model with its provider alone.
fn check(upstream: &Upstream, fields: &Map<String, Value>) -> Result<(), String> {
    let mut provider = upstream.provider.clone();
    let mut model = fields.clone();
    provider.extend([("name".to_owned(), json!("p")), ("base_url".to_owned(), json!(upstream.base_url))]);
    if !upstream.credential.is_empty() || !provider.contains_key("auth") {
        provider.insert("credential".to_owned(), json!({"env": "KEY"}));
    }
    let name = if upstream.model.contains('*') { "m/*" } else { "m" };
    model.extend([("name".to_owned(), json!(name)), ("provider".to_owned(), json!("p"))]);
    first_fault(&json!({"providers": [provider], "models": [model]})).map_or(Ok(()), Err)
}

/// The name of the provider, which deployments with the same URL and credential share.
pub(super) fn provider(conversion: &mut Conversion<'_>, upstream: &Upstream) -> String {
    let mut fields = upstream.provider.clone();
    fields.insert("base_url".to_owned(), json!(upstream.base_url));
    let identity =
        (format!("{}{}", upstream.service, Value::from(fields.clone())), upstream.credential.clone());
    if let Some(name) = conversion.output.providers.get(&identity) {
        return name.clone();
    }
    let mut variables = Vec::new();
    let mut literals = Vec::new();
    for part in &identity.1 {
        match part {
            SecretPart::Variable(name) => variables.push(name.as_str()),
            SecretPart::Literal(secret) => literals.push(secret.as_str()),
        }
    }
    conversion.output.variables.extend(variables.iter().map(|name| (*name).to_owned()));
    let numbered =
        (2..=conversion.output.providers.len() + 1).map(|number| format!("{}-{number}", upstream.service));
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
    conversion.output.providers.insert(identity, name.clone());
    name
}

/// A public name, with its upstream and the fields of its model.
type ConvertedModel = (String, Upstream, Map<String, Value>);

pub(super) struct ModelReader<'a> {
    pub(super) conversion: &'a Conversion<'a>,
    pub(super) entry: &'a Value,
    pub(super) params: &'a Value,
    pub(super) info: &'a Value,
}

impl ModelReader<'_> {
    /// One model; for the model `*`, a wildcard for each provider whose key is in the environment.
    fn read(&self) -> Result<Vec<ConvertedModel>, String> {
        let name = self.public_name()?;
        if given(self.info, "team_id").is_some() {
            return Err("it belongs to one team; define it with that team in `tenants`".to_owned());
        }
        if [self.entry, self.info]
            .iter()
            .any(|part| part.get("blocked").is_some_and(|blocked| !is_off(blocked)))
        {
            return Err("it is blocked".to_owned());
        }
        if given(self.params, "mock_response").is_some() {
            return Err("it is a mock, which calls no upstream".to_owned());
        }
        let mut params = DeploymentParams::new(self.conversion, self.params)?;
        params.is_exported |= self.info.get("db_model").is_some();
        let model = params.required("model", &[])?;
        let is_bare = ["api_base", "api_key", "custom_llm_provider"]
            .iter()
            .all(|field| given(self.params, field).is_none());
        let mut names = Vec::new();
        if name == "*" && model == "*" && is_bare {
            let has_key = |prefix: &&str| {
                self.conversion.variable(&format!("{}_API_KEY", prefix.to_ascii_uppercase())).is_some()
            };
            names.extend(
                USUAL_PREFIXES
                    .split(' ')
                    .filter(has_key)
                    .map(|prefix| (format!("{prefix}/*"), format!("{prefix}/*"))),
            );
        }
        if names.is_empty() {
            names.push((name, model));
        }
        let mut models = Vec::new();
        for (name, model) in names {
            let upstream = params.upstream(&model)?;
            let fields = self.fields(&name, &upstream)?;
            check(&upstream, &fields)?;
            models.push((name, upstream, fields));
        }
        self.grade_others();
        Ok(models)
    }

    fn public_name(&self) -> Result<String, String> {
        let value = given(self.entry, "model_name").ok_or("it needs model_name")?;
        let written = self.conversion.resolve("model_name", value)?;
        let name = spelling::model_name(&written).into_owned();
        if name.contains('*') && (!is_pattern(&name) || name != written) {
            return Err("wildcards are converted only at the end of a valid name, as in openai/*".to_owned());
        }
        if !is_model_name(&name) && !is_pattern(&name) {
            return Err(format!("model_name must be up to {MAX_NAME_CHARS} letters, digits and -_.:/@+"));
        }
        if name != written {
            self.conversion.grades.set(
                value,
                Approximate,
                "clients keep this name, which lists show with + for a space",
            );
        }
        Ok(name)
    }

    fn fields(&self, name: &str, upstream: &Upstream) -> Result<Map<String, Value>, String> {
        let is_wildcard = upstream.model.contains('*');
        if upstream.model.matches('*').count() > usize::from(is_pattern(name)) {
            return Err("its model has more wildcards than its model_name".to_owned());
        }
        let found = self.look_up(upstream);
        let operation = self.operation(upstream, &found)?;
        let serves_any = is_wildcard && operation == "chat" && given(self.info, "mode").is_none();
        let operations = match operation {
            _own if serves_any && upstream.is_own() => json!(["chat", "embeddings"]),
            "chat" if serves_any || found.known.as_ref().is_none_or(|known| known.operations == ["chat"]) => {
                Value::Null
            }
            other => json!([other]),
        };
        let mut request =
            if serves_any { upstream.request.clone() } else { request_for(&upstream.request, operation) };
        self.add_to_request(&mut request);
        let is_prefix = name.strip_suffix("/*") == Some(upstream.service.as_str());
        let own = json!({
            "upstream_model": upstream.model,
            "operations": operations,
            "short_names": (is_wildcard && is_prefix && found.known.is_some()).then_some(true),
            "default_parameters": self.default_parameters(&upstream.service),
            "timeouts": self.timeouts(),
            "limits": self.limits(),
            "request": request,
        });
        let priced = self.priced_fields(upstream, operation, &found);
        let all = entries(Some(&own)).chain(entries(Some(&priced)));
        let mut fields: Map<String, Value> =
            all.map(|(name, value)| (name.to_owned(), value.clone())).collect();
        remove_empty(&mut fields);
        Ok(fields)
    }

    fn operation(&self, upstream: &Upstream, found: &ModelEntries) -> Result<&'static str, String> {
        let stated = [self.info, self.params]
            .into_iter()
            .find_map(|part| self.conversion.grades.take(part, "mode", Exact, ""));
        let known = found.known.as_ref().filter(|_known| !upstream.model.contains('*'));
        let mode =
            match stated.and_then(Value::as_str).or_else(|| known?.operations.first().map(String::as_str)) {
                _legacy if upstream.service == "text-completion-openai" => "completion",
                Some(mode) => mode,
                None if found.listings.iter().any(|listing| listing.is_embedding) => "embedding",
                None => {
                    let names =
                        format!("{} {}", upstream.model, text(self.entry, "model_name").unwrap_or_default());
                    model_facts::likely_operation(&names).as_str()
                }
            };
        let row = MODES.iter().find(|(theirs, ours)| *theirs == mode || *ours == mode);
        row.map(|row| row.1).ok_or_else(|| "its mode is not supported".to_owned())
    }

    /// A whole number from 1, which is graded only if it is valid.
    pub(super) fn count(
        &self,
        of: &Value,
        name: &str,
        grade: super::Grade,
        note: &'static str,
    ) -> Option<u64> {
        let count = given(of, name).and_then(whole).filter(|count| (1..=u32::MAX.into()).contains(count))?;
        self.conversion.grades.take(of, name, grade, note).map(|_value| count)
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
            let count = [self.params, self.entry]
                .into_iter()
                .find_map(|part| self.count(part, theirs, Approximate, note))
                .filter(|_count| is_limit);
            limits.extend(count.map(|count| (ours.to_owned(), json!(count))));
        }
        limits.into()
    }

    fn grade_others(&self) {
        let grades = &self.conversion.grades;
        for (name, value) in entries(Some(self.params)) {
            match name {
                "num_retries" | "max_retries" | "cooldown_time" => {
                    grades.set(value, Approximate, "the gateway's own retries and circuit breakers apply");
                }
                "drop_params" | "allowed_openai_params" => {
                    grades.set(value, Approximate, "requests are fitted to each model's traits");
                }
                "ssl_verify" if *value != true => {
                    grades.set(value, Manual, "add the server's CA to the nodes");
                }
                _off if is_off(value) => grades.set(value, Exact, "off"),
                "region_name" => {
                    grades.not_enforced(value, "set the provider's `region` and the tenant's `residency`");
                }
                "tags" => grades.set(value, Approximate, "tags do not select deployments"),
                _other => {}
            }
        }
        let is_exported = self.info.get("db_model").is_some();
        for (name, value) in entries(Some(self.info)) {
            if is_exported
                || name.starts_with("supports_")
                || ["id", "description", "max_tokens"].contains(&name)
            {
                grades.set(value, Exact, "it only describes the model");
            }
        }
    }
}
