//! `--upstream URL`: adds a real OpenAI-compatible server as a provider behind central.

use std::fmt::Write as _;
use std::path::Path;

use base::ModelName;
use commands::args::Up;
use commands::failure::{CliError, ExitReason};
use commands::files;
use egress::HttpClient;
use runtime::Host;
use serde::Deserialize;

const MAX_RESPONSE_BYTES: usize = 4 * 1024 * 1024;
/// Names that the demo's models and route already use.
const RESERVED_NAMES: [&str; 4] = ["demo", "demo-small", "demo-large", "demo-embedding"];

/// The `--upstream` server and the models to use from it.
#[derive(Debug)]
pub(super) struct DemoUpstream {
    url: String,
    key: Option<String>,
    models: Vec<ModelName>,
}

/// The body of the upstream's model list, reduced to the model ids.
#[derive(Deserialize)]
struct ModelListResponse {
    data: Vec<ListedModel>,
}

#[derive(Deserialize)]
struct ListedModel {
    id: String,
}

impl DemoUpstream {
    /// Builds the upstream from the arguments, if one is given. Without `--upstream-model`, lists the server's models.
    pub(super) async fn from_args(host: &Host, arguments: &Up) -> Result<Option<Self>, CliError> {
        let Some(url) = &arguments.upstream else { return Ok(None) };
        let url = url.trim_end_matches('/').trim_end_matches("/v1").to_owned();
        let key = arguments.upstream_key_file.as_deref().map(key).transpose()?;
        let mut models = arguments.upstream_models.clone();
        if models.is_empty() {
            let hint = "specify its models with --upstream-model, or check the URL and --upstream-key-file";
            let listed = list(host, &url, key.as_deref()).await;
            let failed = |why| CliError::local(format!("cannot list the models of {url}: {why}")).hint(hint);
            models = listed.map_err(failed)?;
        }
        if let Some(taken) = models.iter().find(|model| RESERVED_NAMES.contains(&model.as_str())) {
            let message = format!("{url} has a model named {taken}, but the demo reserves that name");
            return Err(CliError::new(ExitReason::Invalid, message)
                .hint("select its other models with --upstream-model"));
        }
        Ok(Some(Self { url, key, models }))
    }

    /// The YAML entry under `providers:`.
    pub(super) fn provider(&self) -> String {
        let credential = self.key.as_ref().map(|key| format!(", credential: {key:?}")).unwrap_or_default();
        format!("  - {{name: upstream, base_url: {:?}{credential}}}\n", self.url)
    }

    /// The YAML entries under `models:`. The price is zero, so that the demo tenant's strict budget admits the calls.
    pub(super) fn models(&self) -> String {
        let mut text = String::new();
        for model in &self.models {
            let _infallible = writeln!(
                text,
                "  - {{name: \"{model}\", price: {{input: 0, output: 0}}, provider: upstream}}"
            );
        }
        text
    }

    pub(super) fn names(&self) -> &[ModelName] {
        &self.models
    }
}

/// Reads an API key from a file.
fn key(path: &Path) -> Result<String, CliError> {
    let key = files::read_secret(path, commands::sources::MAX_SECRET_BYTES)?;
    if key.is_empty() || !key.chars().all(|c| c.is_ascii_graphic()) {
        let message = format!(
            "{} does not contain a valid key: expected one line of printable characters",
            path.display()
        );
        return Err(CliError::new(ExitReason::Invalid, message));
    }
    Ok(key)
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn list(host: &Host, url: &str, key: Option<&str>) -> Result<Vec<ModelName>, BoxError> {
    let mut call = HttpClient::system(host).get(&format!("{url}/v1/models")).max_bytes(MAX_RESPONSE_BYTES);
    if let Some(key) = key {
        call = call.bearer(key);
    }
    let listed: ModelListResponse = serde_json::from_slice(&call.success().await?)?;
    // Skip IDs that are not valid model names. A configuration file can add those models under other names.
    let models: Vec<_> = listed.data.into_iter().filter_map(|model| model.id.parse().ok()).collect();
    if models.is_empty() {
        return Err("the server lists no models".into());
    }
    Ok(models)
}
