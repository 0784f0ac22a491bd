//! Converts the request parameters and headers of a deployment.

use commands::exact_json::entries;
use serde_json::{Map, Value, json};

use super::input::{given, is_unset};
use super::models::ModelReader;
use super::output::first_fault;
use super::prefixes::is_among;
use super::report::Grade::{Approximate, Exact, Manual};

/// The parameters that the gateway translates for every upstream.
const TRANSLATED: &str = "temperature top_p top_k min_p seed stop frequency_penalty presence_penalty repetition_penalty \
    reasoning_effort thinking verbosity";

/// Further fields of `OpenAI`'s API and of compatible servers.
const OPENAI_FIELDS: &str = "dimensions response_format logit_bias store user voice size quality reasoning \
    enable_thinking chat_template_kwargs provider transforms input_type truncate safe_prompt";

/// The members of `options` in Ollama's API.
const OLLAMA_OPTIONS: &str = "num_ctx num_gpu num_thread num_batch repeat_penalty repeat_last_n mirostat";

/// Parts of the names of fields and headers that may hold a secret.
const SECRET_PARTS: [&str; 6] = ["key", "auth", "secret", "-token", "cookie", "password"];

impl ModelReader<'_> {
    /// The model's `default_parameters`.
    pub(super) fn default_parameters(&self, service: &str) -> Map<String, Value> {
        let is_ollama = service.starts_with("ollama");
        let is_openai =
            !is_ollama && !is_among(service, "anthropic gemini vertex_ai bedrock cohere cohere_chat");
        let mut all = Map::new();
        let mut options = Map::new();
        let shared = entries(self.conversion.config.routing("default_litellm_params"));
        for (name, value) in
            shared.chain(entries(Some(self.params))).filter(|(_name, value)| !is_unset(value))
        {
            match name {
                "extra_body" => {
                    for (name, value) in entries(Some(value)) {
                        let is_option =
                            is_ollama && (is_among(name, OLLAMA_OPTIONS) || name == "num_predict");
                        self.add_default(if is_option { &mut options } else { &mut all }, name, value);
                    }
                }
                "safety_settings" if !is_openai => self.add_default(&mut all, "safetySettings", value),
                "guardrailConfig" if service == "bedrock" => self.add_default(&mut all, name, value),
                "keep_alive" | "think" | "format" | "options" if is_ollama => {
                    self.add_default(&mut all, name, value);
                }
                _option if is_ollama && is_among(name, OLLAMA_OPTIONS) => {
                    self.add_default(&mut options, name, value);
                }
                _known if is_among(name, TRANSLATED) || (is_openai && is_among(name, OPENAI_FIELDS)) => {
                    self.add_default(&mut all, name, value);
                }
                _other => {}
            }
        }
        if !options.is_empty() {
            options.extend(entries(all.get("options")).map(|(name, value)| (name.to_owned(), value.clone())));
            all.insert("options".to_owned(), options.into());
        }
        all
    }

    fn add_default(&self, all: &mut Map<String, Value>, name: &str, value: &Value) {
        let converted = match name {
            "stop" if value.is_string() => json!([value]),
            "stop" | "user" | "guardrailConfig" => value.clone(),
            "reasoning_effort" if value == "disable" => json!("none"),
            "reasoning_effort" => value.get("effort").unwrap_or(value).clone(),
            _other => with_numbers(value),
        };
        if is_accepted("default_parameters", &json!({name: converted})) {
            self.conversion.grades.set(value, Exact, "a default, which a client may replace");
            all.insert(name.to_owned(), converted);
        } else {
            let note =
                "it is not valid as a default, or may hold a secret; a model's `request.set` can send it";
            self.conversion.grades.set(value, Manual, note);
        }
    }

    /// Adds the deployment's headers, dropped fields and service tier to the model's `request`.
    pub(super) fn add_to_request(&self, request: &mut Map<String, Value>) {
        let grades = &self.conversion.grades;
        let mut headers = request.get("headers").and_then(Value::as_object).cloned().unwrap_or_default();
        for (name, value) in
            ["headers", "extra_headers"].into_iter().flat_map(|of| entries(given(self.params, of)))
        {
            if is_accepted("request", &json!({"headers": {name: value}})) {
                grades.set(value, Exact, "");
                headers.insert(name.to_ascii_lowercase(), value.clone());
            } else {
                grades.set(
                    value,
                    Manual,
                    "the header may hold a secret; use the provider's `auth`, or `request.headers`",
                );
            }
        }
        if !headers.is_empty() {
            request.insert("headers".to_owned(), headers.into());
        }
        let dropped = given(self.params, "additional_drop_params");
        if let Some(names) = dropped.filter(|names| is_accepted("request", &json!({"remove": names}))) {
            grades.set(names, Approximate, "the fields are removed from the upstream's request");
            request.insert("remove".to_owned(), names.clone());
        }
        if let Some(tier) =
            grades.take(self.params, "service_tier", Approximate, "it also replaces a client's tier")
        {
            request.insert("set".to_owned(), json!({"service_tier": tier}));
        }
    }
}

/// Whether a model may have this field, and nothing in it looks like a secret.
fn is_accepted(field: &str, value: &Value) -> bool {
    let model = json!({"name": "m", "replicas": [{"url": "http://h"}], field: value});
    !may_be_secret(value) && first_fault(&json!({"models": [model]})).is_none()
}

fn may_be_secret(value: &Value) -> bool {
    let is_named = |name: &str| {
        let name = name.to_ascii_lowercase();
        name.ends_with("token") || SECRET_PARTS.iter().any(|part| name.contains(*part))
    };
    match value {
        Value::String(text) => text.starts_with("os.environ/") || settings::redact(text) != *text,
        Value::Array(items) => items.iter().any(may_be_secret),
        other => entries(Some(other)).any(|(name, value)| is_named(name) || may_be_secret(value)),
    }
}

/// A value of the input, whose numbers are strings, with numbers again.
pub(super) fn with_numbers(value: &Value) -> Value {
    match value {
        Value::String(text) => text.parse().map_or_else(|_text| value.clone(), Value::Number),
        Value::Array(items) => items.iter().map(with_numbers).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, value)| (name.as_str(), with_numbers(value))).collect()
        }
        other => other.clone(),
    }
}
