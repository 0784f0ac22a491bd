//! New providers: their keys and addresses in the environment, and the models that come with them.

use central_core::model_facts::{self, Service};
use serde_json::{Value, json};
use wire::catalog::ObjectKind;

use super::write::ObjectChange;
use crate::args::objects::WriteArgs;
use crate::client::AdminClient;
use crate::failure::{CliError, CliResult};
use crate::{out, sources};

/// A provider whose key is in one of the variables that its own SDK reads.
pub struct DetectedProvider {
    pub service: &'static Service,
    pub key_variable: &'static str,
    /// The address in the environment.
    pub base_url: Option<String>,
}

impl DetectedProvider {
    /// All of them. A variable that several services read selects the first.
    pub fn all() -> Vec<Self> {
        let mut found: Vec<Self> = Vec::new();
        for provider in model_facts::services().iter().filter_map(Self::of) {
            if found.iter().all(|earlier| earlier.key_variable != provider.key_variable) {
                found.push(provider);
            }
        }
        found
    }

    fn of(service: &'static Service) -> Option<Self> {
        let value =
            |name: &String| Some(sources::variable(name)?.trim().to_owned()).filter(|text| !text.is_empty());
        let key_variable = service.key_variables.iter().find(|name| value(name).is_some())?;
        Some(Self { service, key_variable, base_url: service.url_variables.iter().find_map(value) })
    }

    /// The preset, which is also the provider's name.
    pub fn preset(&self) -> &'static str {
        &self.service.preset
    }

    /// The variables that may hold its address.
    pub fn url_variables(&self) -> &'static [String] {
        &self.service.url_variables
    }

    /// The address in the environment, or else the preset's.
    pub fn address(&self) -> Option<String> {
        self.base_url.clone().or_else(|| Some(preset(self.preset())?.get("base_url")?.as_str()?.to_owned()))
    }

    /// Whether the variables are those of a client: they have a key of this mesh, or its `port` on this machine.
    pub async fn names_gateway(&self, admin: &AdminClient, port: Option<u16>) -> Result<bool, CliError> {
        let url = self.base_url.as_ref().and_then(|url| url.parse::<http::Uri>().ok());
        let is_local =
            |url: &http::Uri| matches!(url.host(), Some("localhost" | "127.0.0.1" | "0.0.0.0" | "[::1]"));
        if port.is_some() && url.filter(is_local).and_then(|url| url.port_u16()) == port {
            return Ok(true);
        }
        let key = sources::variable(self.key_variable).unwrap_or_default();
        let hash = format!("sha256:{}", crate::names::sha256_hex(key.trim()));
        Ok(super::all(admin, ObjectKind::Key, "")
            .await?
            .iter()
            .any(|known| super::cell(known, "hash") == hash))
    }

    /// The fields of the provider besides its name.
    pub fn fields(&self) -> Value {
        json!({"preset": self.preset(), "base_url": self.base_url, "credential": {"env": self.key_variable}})
    }
}

fn preset(name: &str) -> Option<Value> {
    let presets = settings::yaml(central_core::yaml::PRESETS).ok()?;
    central_core::yaml::json(&presets).ok()?.get(name).cloned()
}

/// The wildcard model that offers all models of a provider, and those that the catalogue knows also without a prefix.
pub fn all_models(provider: &str, is_in_catalogue: bool) -> ObjectChange {
    let fields = json!({"provider": provider, "short_names": is_in_catalogue.then_some(true)});
    ObjectChange::create(ObjectKind::Model, &format!("{provider}/*"), &fields)
}

/// The fields that a new provider has unless options set them, and its models.
pub(super) fn defaults(options: &WriteArgs) -> (Value, Vec<ObjectChange>) {
    let name = options.name.as_str();
    let preset = options.value("preset").or_else(|| preset(name).map(|_known| name));
    let service = preset.and_then(model_facts::of_preset);
    let detected = detected(service, options);
    let has_key = detected.is_some() || names_key(options);
    if let Some(variable) =
        service.and_then(|service| service.key_variables.first()).filter(|_usual| !has_key)
    {
        out::stderr_line(format_args!(
            "warning: {name} has no API key; add one with `portolan providers edit {name} --key-env {variable}`"
        ));
    }
    let (base_url, credential) =
        detected.map(|found| (found.base_url, json!({"env": found.key_variable}))).unwrap_or_default();
    let model = |model: &String| ObjectChange::create(ObjectKind::Model, model, &json!({ "provider": name }));
    let models = match options.values("model") {
        Some(models) => models.iter().map(model).collect(),
        // A second account must not take over the short names of the first.
        None => vec![all_models(name, service.is_some() && preset == Some(name))],
    };
    (json!({"preset": preset, "base_url": base_url, "credential": credential}), models)
}

/// Refuses to take a new provider's key from variables that are set for a client of this mesh.
pub(super) async fn check_variables(admin: &AdminClient, options: &WriteArgs) -> CliResult {
    let service = model_facts::of_preset(options.value("preset").unwrap_or(&options.name));
    match detected(service, options) {
        Some(found) if found.names_gateway(admin, None).await? => {
            Err(super::usage_error(format!("{} has a key of this gateway", found.key_variable))
                .hint("give the provider's own key with --key-env or --key-file"))
        }
        _of_provider => Ok(()),
    }
}

/// A key that the user did not name goes only to the address at which the provider's SDK would use it.
fn detected(service: Option<&'static Service>, options: &WriteArgs) -> Option<DetectedProvider> {
    let is_explicit = names_key(options) || options.value("base-url").is_some() || !options.fields.is_empty();
    service.filter(|_service| !is_explicit).and_then(DetectedProvider::of)
}

/// Whether an option says where the provider's key comes from.
fn names_key(options: &WriteArgs) -> bool {
    ["key-env", "key-file", "client-credentials"].iter().any(|flag| options.values(flag).is_some())
}

/// Refuses a new provider that has neither a preset nor an address.
pub(super) fn check_known(options: &WriteArgs) -> CliResult {
    let is_described = options.value("preset").or_else(|| options.value("base-url")).is_some();
    if is_described || !options.fields.is_empty() || preset(&options.name).is_some() {
        return Ok(());
    }
    let known: Vec<_> = model_facts::services().iter().map(|service| service.preset.as_str()).collect();
    let near = settings::nearest(&options.name, &known).map(|near| format!("; did you mean {near}?"));
    Err(super::usage_error(format!("no known provider has this name{}", near.unwrap_or_default()))
        .hint("add --base-url, or --preset with a name from `portolan models presets`"))
}
