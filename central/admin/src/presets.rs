//! Admin handlers that list the presets, a preset's known models and the models of a server.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use central_api::{self as api, routes};
use central_core::access::Permission;
use central_core::model_facts::{self, Service};
use central_core::{ReplicatedState, plan, yaml};
use serde_json::Value;
use wire::catalog::ProxyChoice;

use super::http::error::AdminError;
use super::http::extract::{JsonBody, PathParams};
use super::http::routes::RouteTable;
use super::{ApiResult, Json, SharedState};

const LIST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_LIST_BYTES: usize = 8 * 1024 * 1024;
const MAX_MODELS: usize = 2_000;

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::LIST_PRESETS, presets, Permission::ReadConfig);
    table.add(routes::LIST_KNOWN_MODELS, known_models, Permission::ReadConfig);
    table.add(routes::LIST_CATALOGUE_ENTRIES, stored_entries, Permission::ReadMesh);
    table.add(routes::LIST_SERVER_MODELS, server_models, Permission::Administer);
}

fn all_presets() -> Result<BTreeMap<String, Value>, AdminError> {
    let parsed = settings::yaml(yaml::PRESETS).map_err(|error| AdminError::internal(error.message))?;
    serde_json::from_value(yaml::json(&parsed).map_err(AdminError::internal)?)
        .map_err(|error| AdminError::internal(error.to_string()))
}

async fn presets() -> ApiResult<api::PresetsResponse> {
    let mut presets = all_presets()?;
    for (name, preset) in &mut presets {
        if let Some((fields, service)) = preset.as_object_mut().zip(model_facts::name_for_preset(name)) {
            fields.insert("catalogue".to_owned(), service.into());
        }
    }
    let services = model_facts::services().to_vec();
    let catalogue_date = model_facts::date().to_owned();
    Ok(Json(api::PresetsResponse { presets, services, catalogue_date }))
}

async fn known_models(
    State(admin): SharedState,
    PathParams(name): PathParams<String>,
) -> ApiResult<api::KnownModelsResponse> {
    let service = model_facts::of_preset(&name).or_else(|| model_facts::service(&name));
    let is_empty = name == model_facts::SELF_HOSTED || name == model_facts::NONE;
    if service.is_none() && !is_empty && !all_presets()?.contains_key(&name) {
        return Err(AdminError::not_found("no preset has this name; `portolan models presets` lists them"));
    }
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let list = move || match service.zip(service.and_then(|of| plan::newest_stored_facts(&catalog, of))) {
        Some((service, stored)) => (service.models_with(stored), stored.date.clone()),
        None => (service.map(Service::models).unwrap_or_default(), model_facts::date().to_owned()),
    };
    let (models, date) = admin.compute(list).await?;
    let credit = model_facts::credit().to_owned();
    Ok(Json(api::KnownModelsResponse { date, credit, models }))
}

async fn stored_entries(State(admin): SharedState) -> ApiResult<api::CatalogueEntriesResponse> {
    let catalog = admin.changes.current().await?;
    let list = move || {
        catalog
            .models
            .values()
            .filter_map(|model| Some((model.name.to_string(), model_facts::stored_entries(model)?)))
            .collect()
    };
    Ok(Json(api::CatalogueEntriesResponse { models: admin.compute(list).await? }))
}

async fn server_models(
    State(admin): SharedState,
    JsonBody(request): JsonBody<api::ServerModelsRequest>,
) -> ApiResult<api::ServerModelsResponse> {
    let url = request.url.trim().trim_end_matches('/').trim_end_matches("/v1").to_owned();
    if !["http://", "https://"].iter().any(|scheme| url.starts_with(*scheme)) || url.contains(['?', '#', '@'])
    {
        return Err(AdminError::unprocessable(
            "url: must be like http://host:8000, without a query or a password",
        ));
    }
    admin.allowed_hosts.check_url(&url).map_err(|why| AdminError::unprocessable(format!("url: {why}")))?;
    let http = admin.overview.relay.egress().http();
    let mut call = http.get(&format!("{url}/v1/models")).timeout(LIST_TIMEOUT).max_bytes(MAX_LIST_BYTES);
    // Edges call replicas without a proxy.
    if request.preset.as_deref().and_then(model_facts::name_for_preset) == Some(model_facts::SELF_HOSTED) {
        call = call.proxy(ProxyChoice::Direct);
    }
    if let Some(key) = request.credential.as_deref().filter(|key| !key.is_empty()) {
        call = match request.preset.as_deref() {
            Some("anthropic") => call.header("x-api-key", key).header("anthropic-version", "2023-06-01"),
            _openai => call.bearer(key),
        };
    }
    let failed = |why: String| {
        AdminError::unprocessable(format!(
            "cannot list the server's models: {why}; check its address and key"
        ))
    };
    let body = call.success().await.map_err(|error| failed(error.to_string()))?;
    let models = admin.compute(move || read_list(&body)).await?;
    let models = models.ok_or_else(|| failed("/v1/models returned no list of models".to_owned()))?;
    Ok(Json(api::ServerModelsResponse { url, models }))
}

fn read_list(body: &[u8]) -> Option<Vec<api::ServerModel>> {
    let root: Value = serde_json::from_slice(body).ok()?;
    let list = if root.is_array() { &root } else { root.get("data")? };
    let model = |entry: &Value| {
        let name = entry.get("id")?.as_str().filter(|name| !name.contains(char::is_control))?;
        let operations = vec![model_facts::likely_operation(name).as_str().to_owned()];
        Some(api::ServerModel {
            name: name.to_owned(),
            context: egress::listed_context(entry).map(|tokens| tokens.0),
            operations,
        })
    };
    // Ollama without models has null in place of the list.
    Some(list.as_array().into_iter().flatten().filter_map(model).take(MAX_MODELS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_list_gives_names_contexts_and_operations() {
        let models =
            read_list(br#"{"data": [{"id": "q", "max_model_len": 9}, {"id": "nomic-embed"}, 1]}"#).unwrap();
        let read: Vec<_> = models.iter().map(|one| (&*one.name, one.context, &*one.operations[0])).collect();
        assert_eq!(read, [("q", Some(9), "chat"), ("nomic-embed", None, "embeddings")]);
        assert_eq!(read_list(br#"{"data": null}"#), Some(Vec::new()));
        assert_eq!(read_list(b"<html>"), None);
    }
}
