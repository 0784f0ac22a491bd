//! Converts the parameters that say where a deployment is called, and with which credential, into a provider.

use std::path::Path;

use central_core::model_facts;
use commands::exact_json::text;
use serde_json::{Map, Value, json};

use super::input::given;
use super::report::Grade::{Approximate, Exact};
use super::{Conversion, prefixes};
use crate::prices::services::host;

const AZURE_DEFAULT_VERSION: &str = "2025-02-01-preview";

/// Parameters that select an identity which the conversion cannot give to a provider.
const FOREIGN_IDENTITIES: [&str; 4] =
    ["azure_ad_token", "aws_role_name", "aws_profile_name", "aws_web_identity_token"];

/// Part of a credential. It has no `Debug`, because it can hold a secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SecretPart {
    Variable(String),
    Literal(String),
}

#[derive(Default)]
pub(super) struct Upstream {
    /// `LiteLLM`'s name for the service.
    pub(super) service: String,
    pub(super) model: String,
    pub(super) base_url: String,
    /// The provider's other fields, without its name and credential.
    pub(super) provider: Map<String, Value>,
    /// Joined by colons. Without parts, the provider has `auth` or needs no credential.
    pub(super) credential: Vec<SecretPart>,
    /// The model's `request`.
    pub(super) request: Map<String, Value>,
}

impl Upstream {
    pub(super) fn is_own(&self) -> bool {
        prefixes::is_own_server(&self.service, &host(&self.base_url), &self.model)
    }
}

/// A deployment's `litellm_params`, with the values of its named credential.
#[derive(Clone, Copy)]
pub(super) struct DeploymentParams<'a> {
    pub(super) conversion: &'a Conversion<'a>,
    pub(super) own: &'a Value,
    named: &'a Value,
    /// Whether it comes from `/model/info` or `/credentials`, which remove or mask secrets.
    pub(super) is_exported: bool,
}

impl<'a> DeploymentParams<'a> {
    pub(super) fn new(conversion: &'a Conversion<'a>, own: &'a Value) -> Result<Self, String> {
        let grades = &conversion.grades;
        let Some(name) = grades.take(own, "litellm_credential_name", Exact, "") else {
            return Ok(Self { conversion, own, named: &Value::Null, is_exported: false });
        };
        let mut all = conversion
            .config
            .list("credential_list")
            .into_iter()
            .chain(conversion.config.list("credentials"));
        let entry = all.find(|entry| entry.get("credential_name") == Some(name));
        let entry =
            entry.ok_or("its named credential is not in credential_list; add the export of /credentials")?;
        grades.take(entry, "credential_name", Exact, "");
        Ok(Self {
            conversion,
            own,
            named: entry.get("credential_values").unwrap_or(&Value::Null),
            is_exported: conversion.config.list("credentials").contains(&entry),
        })
    }

    fn get(self, name: &str) -> Option<&'a Value> {
        let is_masked =
            |value: &Value| self.is_exported && value.as_str().is_some_and(|text| text.contains("**"));
        let shared = || {
            given(self.conversion.config.section("litellm_settings"), name)
                .filter(|_value| name.starts_with("vertex_"))
        };
        given(self.own, name)
            .or_else(|| given(self.named, name))
            .or_else(shared)
            .filter(|value| !is_masked(value))
    }

    /// A parameter, or else the first of `variables` that is set.
    fn setting(self, name: &str, variables: &[&str]) -> Result<Option<String>, String> {
        let resolved = self.get(name).map(|value| self.conversion.resolve(name, value)).transpose()?;
        Ok(resolved.or_else(|| variables.iter().find_map(|variable| self.conversion.variable(variable))))
    }

    pub(super) fn required(self, name: &str, variables: &[&str]) -> Result<String, String> {
        self.setting(name, variables)?.ok_or_else(|| format!("it needs {name}"))
    }

    /// A setting that becomes part of a URL.
    fn url_word(self, name: &str, variables: &[&str]) -> Result<String, String> {
        let is_plain = |word: &String| word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
        Some(self.required(name, variables)?).filter(is_plain).ok_or_else(|| format!("{name} is not valid"))
    }

    fn secret(self, name: &str) -> Result<Option<SecretPart>, String> {
        self.get(name).map(|value| self.conversion.secret(name, value)).transpose()
    }

    /// `api_key`, or else the variable that `LiteLLM` reads in its absence.
    fn api_key(self, variable: &str) -> Result<Vec<SecretPart>, String> {
        // The usual variable may hold the key of another service than that of an exported deployment.
        let url = self.get("api_base").and_then(Value::as_str).filter(|_url| self.is_exported);
        let of_name = text(self.own, "litellm_credential_name").filter(|_name| self.is_exported);
        let owner = of_name.map(str::to_owned).or_else(|| url.map(host));
        let own = owner.map(|owner| format!("API_KEY_{}", prefixes::variable_stem(&owner)));
        let variable = own.as_deref().unwrap_or(variable);
        Ok(vec![self.secret("api_key")?.unwrap_or_else(|| self.conversion.secret_variable(variable))])
    }

    pub(super) fn upstream(self, full_name: &str) -> Result<Upstream, String> {
        if let Some(name) = FOREIGN_IDENTITIES.into_iter().find(|name| self.get(name).is_some()) {
            return Err(format!("{name} cannot be converted; define its provider with `auth` yourself"));
        }
        let (service, model) = self.service(full_name)?;
        let mut upstream = Upstream { service, model, ..Upstream::default() };
        match upstream.service.as_str() {
            "anthropic" => self.anthropic(&mut upstream)?,
            "gemini" => self.gemini(&mut upstream)?,
            "azure_ai" if upstream.model.starts_with("claude") => {
                let root = self.base(&["AZURE_AI_API_BASE"], "", &["/messages", "/v1", "/anthropic"])?;
                upstream.base_url = format!("{root}/anthropic");
                upstream.provider.insert("preset".to_owned(), json!("anthropic"));
                upstream.credential = self.api_key("AZURE_AI_API_KEY")?;
            }
            "azure" => self.azure(&mut upstream)?,
            "bedrock" | "bedrock_converse" => self.bedrock(&mut upstream)?,
            "vertex_ai" | "vertex_ai_beta" => self.vertex(&mut upstream)?,
            "ollama" | "ollama_chat" => {
                upstream.base_url = self.base(
                    &["OLLAMA_API_BASE"],
                    "http://localhost:11434",
                    &["/api/chat", "/api/generate", "/v1"],
                )?;
                upstream.provider.insert("dialect".to_owned(), json!("ollama"));
                upstream.credential.extend(self.secret("api_key")?);
            }
            "cohere" | "cohere_chat" => {
                upstream.base_url = self.base(&[], "https://api.cohere.com", &["/v2/chat"])?;
                upstream.provider.insert("preset".to_owned(), json!("cohere"));
                upstream.credential = self.api_key("COHERE_API_KEY")?;
            }
            _other => self.openai_compatible(&mut upstream)?,
        }
        if host(&upstream.base_url).is_empty() || !upstream.base_url.starts_with("http") {
            return Err("api_base must be an http or https URL without a password or a query".to_owned());
        }
        if upstream.model.is_empty() || upstream.model.contains(|c: char| c.is_whitespace() || c.is_control())
        {
            return Err("its model is not a valid name".to_owned());
        }
        let is_literal = |part: &SecretPart| matches!(part, SecretPart::Literal(_));
        if upstream.credential.iter().any(is_literal) && !upstream.credential.iter().all(is_literal) {
            return Err("its credential is partly literal; give all parts as os.environ/NAME".to_owned());
        }
        if full_name.contains("/responses/") {
            let preset = if upstream.service == "azure" { "azure-responses" } else { "openai-responses" };
            upstream.provider.insert("preset".to_owned(), json!(preset));
            if upstream.request.shift_remove("chat_path").is_some() && upstream.service != "azure" {
                upstream.request.insert("chat_path".to_owned(), json!("/responses"));
            }
        }
        Ok(upstream)
    }

    /// The prefix, and the rest of the model's name.
    fn service(self, model: &str) -> Result<(String, String), String> {
        let (service, rest) = match (self.setting("custom_llm_provider", &[])?, model.split_once('/')) {
            (Some(service), Some((prefix, rest))) if prefix == service => (service, rest),
            (Some(service), _) => (service, model),
            (None, Some((prefix, rest))) => (prefix.to_owned(), rest),
            (None, None) => {
                let implied =
                    prefixes::implied(model).or_else(|| self.get("api_base").map(|_url| "openai_like"));
                (
                    implied.ok_or("its model names no provider; add the prefix, as in openai/")?.to_owned(),
                    model,
                )
            }
        };
        // These select one of a provider's APIs.
        let routes = ["responses/", "chat_completions/", "invoke/", "converse/", "o_series/", "gpt5_series/"];
        let rest = routes.iter().find_map(|route| rest.strip_prefix(*route)).unwrap_or(rest);
        Ok((service, rest.to_owned()))
    }

    /// `api_base` without the `endings` that the gateway appends itself.
    fn base(self, variables: &[&str], default: &str, endings: &[&str]) -> Result<String, String> {
        let name = if self.get("base_url").is_some() { "base_url" } else { "api_base" };
        let base = self.setting(name, variables)?.unwrap_or_else(|| default.to_owned());
        if base.is_empty() {
            return Err("it needs api_base".to_owned());
        }
        let base = base.trim_end_matches('/');
        Ok(endings.iter().fold(base, |base, end| base.trim_suffix(end)).to_owned())
    }

    /// The URL to which `/chat/completions` is appended.
    fn compatible_base(self, service: &str, default: &str) -> Result<String, String> {
        let stem = prefixes::variable_stem(service.trim_start_matches("text-completion-"));
        let variables = [format!("{stem}_BASE_URL"), format!("{stem}_API_BASE")];
        let account = (service == "cloudflare")
            .then(|| self.url_word("account_id", &["CLOUDFLARE_ACCOUNT_ID"]).ok())
            .flatten();
        let of_account =
            account.map(|id| format!("https://api.cloudflare.com/client/v4/accounts/{id}/ai/v1"));
        let default = of_account.as_deref().unwrap_or(default);
        let base = self.base(
            &variables.each_ref().map(String::as_str),
            default,
            &["/chat/completions", "/embeddings"],
        )?;
        Ok(match service {
            "cloudflare" => base.replace("/ai/run", "/ai/v1"),
            "azure_ai" if base.ends_with(".services.ai.azure.com") => format!("{base}/openai/v1"),
            _other => base,
        })
    }

    fn openai_compatible(self, upstream: &mut Upstream) -> Result<(), String> {
        if !prefixes::is_compatible(&upstream.service) {
            return Err("its provider has an API of its own; define it yourself".to_owned());
        }
        let (default, keys) = prefixes::defaults(&upstream.service);
        let base = self.compatible_base(&upstream.service, default)?;
        // The prefix `openai/` also stands for any compatible server, which has none of OpenAI's peculiarities.
        let service = model_facts::of_host(&host(default));
        let service = service.filter(|of| of.name != "openai" || host(&base).ends_with("api.openai.com"));
        upstream.provider.extend(service.map(|of| ("preset".to_owned(), json!(of.preset))));
        if !base.ends_with("/v1") {
            upstream.request = paths("", "");
        } else if service.is_some() && !default.ends_with("/v1") {
            upstream.request = paths("/v1", "");
        }
        base.trim_suffix("/v1").clone_into(&mut upstream.base_url);
        let set = keys.iter().find(|name| self.conversion.variable(name).is_some());
        let needs_key = (self.is_exported || !default.is_empty()) && !upstream.is_own();
        let needs_key = needs_key || given(self.named, "api_key").is_some();
        if needs_key || self.get("api_key").is_some() || (set.is_some() && !self.is_exported) {
            upstream.credential = self.api_key(set.or_else(|| keys.first()).map_or("", String::as_str))?;
        }
        if let Some(organization) = self.setting("organization", &[])? {
            upstream.request.insert("headers".to_owned(), json!({"openai-organization": organization}));
        }
        if upstream.service == "fireworks_ai" && !upstream.model.starts_with("accounts/") {
            upstream.model = format!("accounts/fireworks/models/{}", upstream.model);
        }
        Ok(())
    }

    fn anthropic(self, upstream: &mut Upstream) -> Result<(), String> {
        let variables = ["ANTHROPIC_API_BASE", "ANTHROPIC_BASE_URL"];
        upstream.base_url = self.base(&variables, "https://api.anthropic.com", &["/messages", "/v1"])?;
        upstream.provider.insert("preset".to_owned(), json!("anthropic"));
        upstream.credential = self.api_key("ANTHROPIC_API_KEY")?;
        Ok(())
    }

    fn gemini(self, upstream: &mut Upstream) -> Result<(), String> {
        let base =
            self.base(&["GEMINI_API_BASE"], "https://generativelanguage.googleapis.com/v1beta", &[])?;
        if !base.ends_with("/v1beta") {
            let methods = [
                ("chat_path", "generateContent"),
                ("stream_path", "streamGenerateContent?alt=sse"),
                ("embeddings_path", "batchEmbedContents"),
            ];
            let path = |(field, method): (&str, &str)| {
                (field.to_owned(), json!(format!("/models/{{{{model}}}}:{method}")))
            };
            upstream.request = methods.into_iter().map(path).collect();
        }
        base.trim_suffix("/v1beta").clone_into(&mut upstream.base_url);
        upstream.provider.insert("preset".to_owned(), json!("gemini"));
        upstream.credential = self.api_key("GEMINI_API_KEY")?;
        Ok(())
    }

    fn azure(self, upstream: &mut Upstream) -> Result<(), String> {
        upstream.base_url = self.base(&["AZURE_API_BASE"], "", &["/v1", "/openai"])?;
        let url = upstream.base_url.clone();
        if let Some((root, path)) = url.split_once("/openai/") {
            root.clone_into(&mut upstream.base_url);
            if let Some(deployment) =
                path.strip_prefix("deployments/").and_then(|rest| rest.split(['/', '?']).next())
            {
                deployment.clone_into(&mut upstream.model);
            }
        }
        let version = match self.setting("api_version", &["AZURE_API_VERSION"])? {
            Some(_given) => self.url_word("api_version", &["AZURE_API_VERSION"])?,
            None => AZURE_DEFAULT_VERSION.to_owned(),
        };
        let is_dated = !["v1", "preview", "latest"].contains(&version.as_str());
        if is_dated {
            upstream.request = paths("/openai/deployments/{{model}}", &format!("?api-version={version}"));
        }
        upstream
            .provider
            .insert("preset".to_owned(), json!(if is_dated { "azure-deployments" } else { "azure" }));
        upstream.credential = self.api_key("AZURE_API_KEY")?;
        if let Some((id, secret)) = self.secret("client_id")?.zip(self.secret("client_secret")?) {
            let tenant = self.url_word("tenant_id", &["AZURE_TENANT_ID"])?;
            let auth = json!({"scheme": "oauth2", "client_auth": "post",
                "token_url": format!("https://login.microsoftonline.com/{tenant}/oauth2/v2.0/token"),
                "params": {"scope": "https://cognitiveservices.azure.com/.default"}});
            upstream.provider.insert("auth".to_owned(), auth);
            upstream.credential = vec![id, secret];
        }
        Ok(())
    }

    fn bedrock(self, upstream: &mut Upstream) -> Result<(), String> {
        upstream.service = "bedrock".to_owned();
        let region =
            self.url_word("aws_region_name", &["AWS_REGION_NAME", "AWS_REGION", "AWS_DEFAULT_REGION"])?;
        let endpoint = self.setting("aws_bedrock_runtime_endpoint", &["AWS_BEDROCK_RUNTIME_ENDPOINT"])?;
        let endpoint = endpoint.unwrap_or_else(|| format!("https://bedrock-runtime.{region}.amazonaws.com"));
        upstream.base_url = self.base(&[], &endpoint, &[])?;
        if let Some(key) = self.secret("api_key")? {
            upstream.provider.insert("dialect".to_owned(), json!("bedrock"));
            upstream.credential.push(key);
            return Ok(());
        }
        for name in ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"] {
            let variable = name.to_ascii_uppercase();
            let uses_variables =
                self.get("aws_access_key_id").is_none() && self.conversion.variable(&variable).is_some();
            let implied = || uses_variables.then(|| self.conversion.secret_variable(&variable));
            upstream.credential.extend(self.secret(name)?.or_else(implied));
        }
        let auth = match upstream.credential.len() {
            0 => json!({"scheme": "aws_identity", "region": region}),
            1 => return Err("it needs both aws_access_key_id and aws_secret_access_key".to_owned()),
            _both => json!({"region": region}),
        };
        upstream.provider.extend([("preset".to_owned(), json!("bedrock")), ("auth".to_owned(), auth)]);
        Ok(())
    }

    fn vertex(self, upstream: &mut Upstream) -> Result<(), String> {
        upstream.service = "vertex_ai".to_owned();
        let named =
            |usual: &'static str, other: &'static str| if self.get(other).is_some() { other } else { usual };
        let project = named("vertex_project", "vertex_ai_project");
        let project = self.url_word(project, &["VERTEXAI_PROJECT", "GOOGLE_CLOUD_PROJECT"])?;
        let location =
            self.url_word(named("vertex_location", "vertex_ai_location"), &["VERTEXAI_LOCATION"])?;
        let prefix = if location == "global" { String::new() } else { format!("{location}-") };
        let root = self.base(&[], &format!("https://{prefix}aiplatform.googleapis.com"), &["/v1"])?;
        let root = root.split("/v1/projects/").next().unwrap_or_default();
        upstream.base_url = format!("{root}/v1/projects/{project}/locations/{location}");
        let preset = match upstream.model.as_str() {
            model if model.starts_with("claude") => "vertex-anthropic",
            model if model.starts_with("gemini") || model == "*" => "vertex",
            _other => return Err("only Gemini and Claude are converted for Vertex AI".to_owned()),
        };
        let auth = match self.service_account(named("vertex_credentials", "vertex_ai_credentials"))? {
            Some((email, key)) => {
                upstream.credential.push(SecretPart::Literal(key));
                json!({"claims": {"iss": email}})
            }
            None => {
                if let Some(model) = self.get("model") {
                    self.conversion.grades.set(
                        model,
                        Approximate,
                        "it is called with the node's Google identity",
                    );
                }
                json!({"scheme": "google_identity"})
            }
        };
        upstream.provider.extend([("preset".to_owned(), json!(preset)), ("auth".to_owned(), auth)]);
        Ok(())
    }

    /// The address and private key of a service account that is given as JSON, or as the path of that.
    fn service_account(self, name: &str) -> Result<Option<(String, String)>, String> {
        if let Some(value) = self.get(name) {
            self.conversion.grades.set(value, Approximate, "the secret is kept out of the written file");
        }
        let Some(given) = self.setting(name, &["GOOGLE_APPLICATION_CREDENTIALS"])? else { return Ok(None) };
        let json =
            if given.starts_with('{') { Some(given) } else { commands::files::read(Path::new(&given)).ok() };
        let account: Value = json.and_then(|json| json.parse().ok()).unwrap_or_default();
        let (email, key) = text(&account, "client_email")
            .zip(text(&account, "private_key"))
            .ok_or("its service account's key cannot be read; import where that file is")?;
        Ok(Some((email.to_owned(), key.to_owned())))
    }
}

/// The path of each of `OpenAI`'s operations between `prefix` and `query`. A model keeps only the one that it serves.
fn paths(prefix: &str, query: &str) -> Map<String, Value> {
    let path = |tail: &str| json!(format!("{prefix}/{tail}{query}"));
    let others = [
        ("completions", "completions"),
        ("moderations", "moderations"),
        ("rerank", "rerank"),
        ("images", "images/generations"),
        ("transcriptions", "audio/transcriptions"),
        ("speech", "audio/speech"),
        ("image_edits", "images/edits"),
        ("translations", "audio/translations"),
    ];
    let others = others.into_iter().map(|(operation, tail)| (operation, path(tail))).collect();
    let all =
        [("chat_path", path("chat/completions")), ("embeddings_path", path("embeddings")), ("paths", others)];
    all.into_iter().map(|(field, value)| (field.to_owned(), value)).collect()
}

impl Conversion<'_> {
    pub(super) fn secret(&self, name: &str, value: &Value) -> Result<SecretPart, String> {
        let text = value
            .as_str()
            .map(str::trim)
            .filter(|text| !text.is_empty() && text.is_ascii() && !text.contains(char::is_control));
        let text = text.ok_or_else(|| format!("{name} is not one line of ASCII text"))?;
        let is_name = |name: &&str| {
            name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        let part = match super::sections::variable_name(text).filter(is_name) {
            Some(variable) => self.secret_variable(variable),
            None if settings::is_reference(text) || text.starts_with("oidc/") => {
                return Err(format!("{name} is neither a secret nor os.environ/NAME"));
            }
            None => SecretPart::Literal(text.to_owned()),
        };
        match part {
            SecretPart::Variable(_) => self.grades.set(value, Exact, "stays a reference"),
            SecretPart::Literal(_) => {
                self.grades.set(value, Approximate, "the secret is kept out of the written file");
            }
        }
        Ok(part)
    }

    pub(super) fn secret_variable(&self, name: &str) -> SecretPart {
        match self.defined_variable(name).map(|text| (text, text.strip_prefix("os.environ/"))) {
            Some((_text, Some(other))) => SecretPart::Variable(other.to_owned()),
            Some((text, None)) => SecretPart::Literal(text.to_owned()),
            None => SecretPart::Variable(name.to_owned()),
        }
    }
}
