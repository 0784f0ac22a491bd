//! `--upstream URL`: a real OpenAI-compatible server as a provider behind central.

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use base::ModelName;
use bytes::Bytes;
use egress::Origin;
use http::Request;
use runtime::Host;
use serde::Deserialize;

use crate::args::Up;
use crate::failure::{CliError, ExitReason};
use crate::files;

/// Until the server has listed its models.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 4 * 1024 * 1024;
/// What the demo's own models and its route are called.
const RESERVED_NAMES: [&str; 4] = ["demo", "demo-small", "demo-large", "demo-embedding"];

/// The server and what it is asked for.
#[derive(Debug)]
pub(super) struct DemoUpstream {
    url: String,
    key: Option<String>,
    models: Vec<ModelName>,
}

#[derive(Deserialize)]
struct ModelListResponse {
    data: Vec<ListedModel>,
}

#[derive(Deserialize)]
struct ListedModel {
    id: String,
}

impl DemoUpstream {
    /// The upstream that the arguments name, if they name one. Without named models it is asked which it has.
    pub(super) async fn from_args(host: &Host, arguments: &Up) -> Result<Option<Self>, CliError> {
        let Some(url) = &arguments.upstream else { return Ok(None) };
        let url = url.trim_end_matches('/').trim_end_matches("/v1").to_owned();
        let key = arguments.upstream_key_file.as_deref().map(key).transpose()?;
        let mut models = arguments.upstream_models.clone();
        if models.is_empty() {
            let hint = "name its models with --upstream-model, or check the URL and --upstream-key-file";
            let listed = host.timeout(LIST_TIMEOUT, list(host, &url, key.as_deref())).await;
            let listed = listed.unwrap_or_else(|_elapsed| Err("it did not answer in time".into()));
            let failed = |why| CliError::local(format!("cannot ask {url} for its models: {why}")).hint(hint);
            models = listed.map_err(failed)?;
        }
        if let Some(taken) = models.iter().find(|model| RESERVED_NAMES.contains(&model.as_str())) {
            let message = format!("{url} has a model {taken}, which is a name of the demo's own");
            return Err(CliError::new(ExitReason::Invalid, message)
                .hint("name its other models with --upstream-model"));
        }
        Ok(Some(Self { url, key, models }))
    }

    /// Its line under `providers:`.
    pub(super) fn provider(&self) -> String {
        let credential = self.key.as_ref().map(|key| format!(", credential: {key:?}")).unwrap_or_default();
        format!("  - {{name: upstream, base_url: {:?}{credential}}}\n", self.url)
    }

    /// Its lines under `models:`. At no price, so that the demo tenant's strict budget lets them through.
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

/// The key in a file.
fn key(path: &Path) -> Result<String, CliError> {
    let key = files::read(path)?.trim().to_owned();
    if key.is_empty() || !key.chars().all(|c| c.is_ascii_graphic()) {
        let message = format!("{} holds no key: one line of printable characters", path.display());
        return Err(CliError::new(ExitReason::Invalid, message));
    }
    Ok(key)
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn list(host: &Host, url: &str, key: Option<&str>) -> Result<Vec<ModelName>, BoxError> {
    let at: http::Uri = url.parse()?;
    if at.scheme_str() != Some("http") {
        return Err("only http:// servers can be asked".into());
    }
    let origin: Origin = url.parse().map_err(|error| format!("it {error}"))?;
    let mut request = Request::get("/v1/models");
    if let Some(key) = key {
        request = request.header(http::header::AUTHORIZATION, format!("Bearer {key}"));
    }
    let response =
        egress::fetch(host, None, &origin, request.body(Bytes::new())?, MAX_RESPONSE_BYTES).await?;
    if !response.status().is_success() {
        return Err(format!("it answered {}", response.status()).into());
    }
    let listed: ModelListResponse = serde_json::from_slice(response.body())?;
    // Names that the mesh cannot carry are left out; they can be given another by a file.
    let models: Vec<_> = listed.data.into_iter().filter_map(|model| model.id.parse().ok()).collect();
    if models.is_empty() {
        return Err("it lists none".into());
    }
    Ok(models)
}
