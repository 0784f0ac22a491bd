//! Builds the OpenAPI 3.1 document from the declared routes, and serves it.

mod schemas;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use central_api::{ErrorResponse, routes};
use central_core::access::Permission;
use http::Method;
use http::header::CONTENT_TYPE;
use serde_json::{Map, Value, json};

use super::error::AdminError;
use super::routes::{Content, JSON, Route, RouteTable};
use super::signature::Components;
use crate::{SharedState, route_table};
pub(crate) use schemas::{CONFIG_SCHEMA, config_name};

/// The error statuses, each with the name of its component and its meaning.
const ERRORS: [(u16, &str, &str); 12] = [
    (400, "BadRequest", "`bad_request`: the request is malformed."),
    (401, "Unauthenticated", "`unauthenticated`: the bearer token is missing or not valid."),
    (403, "Forbidden", "`forbidden`: no role permits this. `revoked`: the certificate is revoked."),
    (404, "NotFound", "`not_found`: there is no such object, or it is another tenant's."),
    (409, "Conflict", "`conflict`: the request conflicts with the current state."),
    (412, "PreconditionFailed", "`precondition_failed`: the object is not at the expected version."),
    (413, "TooLarge", "`bad_request`: the body is too large."),
    (422, "Invalid", "`invalid`: the change is not valid, and `faults` lists the reasons."),
    (429, "RateLimited", "`rate_limited`: the caller sent too many requests."),
    (500, "Internal", "`internal`: an error in the node."),
    (503, "Unavailable", "`unavailable`: nothing was changed; retry later or at another node."),
    (504, "Unknown", "`unknown`: contact was lost; check whether the change took effect before a retry."),
];
const ERRORS_OF_READS: [u16; 7] = [400, 401, 403, 404, 429, 500, 503];
const FURTHER_ERRORS_OF_WRITES: [u16; 4] = [409, 413, 422, 504];

const DESCRIPTION: &str = "Manages a Portolan mesh. Every central node serves this API. `x-permission` names the \
    permission that an operation needs. Times are Unix milliseconds. Money is in nano-dollars, except in configuration \
    objects, and can exceed 2^53. Later releases may add fields to responses.";

static DOCUMENT: LazyLock<String> = LazyLock::new(|| {
    let document = build(&route_table(), &mut Components::default());
    format!("{document:#}\n")
});

/// The admin API's OpenAPI document, as JSON.
pub fn openapi() -> &'static str {
    DOCUMENT.as_str()
}

pub(crate) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_OPENAPI, serve, Permission::Authenticated);
}

async fn serve(State(admin): SharedState) -> Result<Response, AdminError> {
    let document = admin.compute(openapi).await?;
    Ok(([(CONTENT_TYPE, JSON)], document).into_response())
}

fn build(table: &RouteTable, components: &mut Components) -> Value {
    let mut paths = BTreeMap::<String, Map<String, Value>>::new();
    for route in table.iter() {
        let methods = paths.entry(route.path.replace("{*", "{")).or_default();
        methods.insert(route.method.as_str().to_ascii_lowercase(), operation(route, components));
    }
    let responses = error_responses(components);
    schemas::add_configuration(components);
    let mut document = json!({
        "openapi": "3.1.0",
        "info": {"title": "Portolan admin API", "version": "1", "description": DESCRIPTION},
        "servers": [{"url": "/"}],
        "security": [{"certificate": []}, {"bearer": []}],
        "paths": paths,
        "components": {
            "securitySchemes": {
                "certificate": {"type": "mutualTLS", "description": "A certificate of the mesh with the role `operator`."},
                "bearer": {"type": "http", "scheme": "bearer", "description": "An admin API token, or a JWT of an issuer."},
            },
            "responses": responses,
            "schemas": components.schemas,
        },
    });
    schemas::normalize(&mut document);
    document
}

fn operation(route: &Route, components: &mut Components) -> Value {
    let resource = route.path.trim_start_matches("/v1").split(['/', '.']).nth(1).unwrap_or_default();
    let mut operation = Map::new();
    let mut set = |field: &str, value: Value| drop(operation.insert(field.to_owned(), value));
    set("operationId", json!(route.id));
    set("summary", json!(route.summary));
    set("tags", json!([resource]));
    set("x-permission", json!(route.permission.as_str()));
    if route.is_public {
        set("security", json!([]));
    }
    let parameters = parameters(route, components);
    if !parameters.is_empty() {
        set("parameters", json!(parameters));
    }
    if let Some(body) = &route.request {
        set(
            "requestBody",
            json!({"required": !route.is_body_optional, "content": content(body, components)}),
        );
    }
    set("responses", responses(route, components));
    Value::Object(operation)
}

/// The names of a path's parameters, in order.
fn path_names(path: &str) -> impl Iterator<Item = &str> {
    let names = path.split('/').filter_map(|segment| segment.strip_circumfix('{', '}'));
    names.map(|name| name.trim_start_matches('*'))
}

fn parameters(route: &Route, components: &mut Components) -> Vec<Value> {
    let mut parameters = Vec::new();
    for (name, source) in path_names(&route.path).zip(&route.path_params) {
        let schema = source.build(components);
        parameters.push(json!({"name": name, "in": "path", "required": true, "schema": schema}));
    }
    for one in &route.params {
        let schema = one.schema.build(components);
        parameters.push(
            json!({"name": one.name, "in": one.location, "description": one.description, "schema": schema}),
        );
    }
    parameters
}

fn content(body: &Content, components: &mut Components) -> Value {
    let schema = body.schema.build(components);
    body.media_types.iter().map(|media_type| (*media_type, json!({"schema": schema}))).collect()
}

fn responses(route: &Route, components: &mut Components) -> Value {
    let mut responses = Map::new();
    for status in &route.successes {
        let mut response = Map::new();
        response.insert("description".to_owned(), json!(status.canonical_reason()));
        if !route.headers.is_empty() {
            let headers = route.headers.iter().map(|(name, meaning)| (*name, header(meaning, "string")));
            response.insert("headers".to_owned(), headers.collect());
        }
        if let Some(body) = &route.response {
            response.insert("content".to_owned(), content(body, components));
        }
        responses.insert(status.as_str().to_owned(), Value::Object(response));
    }
    let mut errors = BTreeSet::from(ERRORS_OF_READS);
    errors.extend(route.errors.iter().map(|status| status.as_u16()));
    if route.method != Method::GET {
        errors.extend(FURTHER_ERRORS_OF_WRITES);
    }
    for (status, name, _meaning) in ERRORS.into_iter().filter(|(status, ..)| errors.contains(status)) {
        responses.insert(status.to_string(), json!({"$ref": format!("#/components/responses/{name}")}));
    }
    Value::Object(responses)
}

fn header(description: &str, kind: &str) -> Value {
    json!({"description": description, "schema": {"type": kind}})
}

fn error_responses(components: &mut Components) -> Value {
    let schema = components.add_type::<ErrorResponse>();
    let content = json!({"application/json": {"schema": schema}});
    let response = |(status, name, meaning): (u16, &'static str, &'static str)| {
        if status != 429 {
            return (name, json!({"description": meaning, "content": content}));
        }
        let headers = json!({"Retry-After": header("Seconds to wait before the next request.", "integer")});
        (name, json!({"description": meaning, "headers": headers, "content": content}))
    };
    ERRORS.into_iter().map(response).collect()
}
