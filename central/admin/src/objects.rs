//! Admin handlers that list, read, create, replace, patch and delete the objects of each kind, under `/v1/catalog`.

mod conditions;
mod types;
mod write;

use axum::Extension;
use axum::extract::State;
use axum::response::{IntoResponse as _, Response};
use base::{ModelName, Name, TenantName};
use central_api::{self as api, routes};
use central_core::ReplicatedState;
use central_core::access::Permission;
use central_core::objects::{self, ObjectPage, PageQuery};
use http::header::ETAG;
use http::{HeaderMap, Method, StatusCode};
use serde_json::json;
use settings::redact;
use wire::catalog::{ObjectId, ObjectKind, Owner};

use super::http::error::AdminError;
use super::http::extract::{BufferedBody, PathParams, QueryParams};
use super::http::openapi::config_name;
use super::http::paging::{PAGE_LIMITS, QueryReader};
use super::http::routes::{Content, Route, RouteTable};
use super::http::signature::{Components, SchemaSource, reference};
use super::{ActorExtension, Json, SharedState};
use write::{MAX_NOTE_CHARS, Verb};

/// The parameters of an object's path: its name, after the tenant for an app.
type NameParams = PathParams<Vec<String>>;

const ETAG_HEADER: (&str, &str) = ("ETag", "The version of the object, for `If-Match`. A dry run has none.");

pub(super) fn routes(table: &mut RouteTable) {
    for kind in ObjectKind::ALL {
        read_routes(table, kind);
        write_routes(table, kind);
    }
}

/// The schemas of the parameters in the path of one object.
fn name_schemas(kind: ObjectKind) -> Vec<SchemaSource> {
    let tenant = SchemaSource::of::<TenantName>();
    let name = SchemaSource::of::<Name>();
    match kind {
        ObjectKind::Tenant => vec![tenant],
        ObjectKind::Region => vec![SchemaSource::of::<base::RegionName>()],
        ObjectKind::App => vec![tenant, name],
        ObjectKind::Model | ObjectKind::Group | ObjectKind::Route => vec![SchemaSource::of::<ModelName>()],
        _plain_name => vec![name],
    }
}

fn object_content(kind: ObjectKind) -> Content {
    Content::json(SchemaSource::Literal(reference(&config_name(kind.as_str()))))
}

fn read_routes(table: &mut RouteTable, kind: ObjectKind) {
    let id = kind.as_str();
    let handler =
        move |admin: SharedState, by: ActorExtension, query: QueryParams| list(kind, admin, by, query);
    let owners = SchemaSource::Literal(json!({"type": "string", "enum": ["files", "api"]}));
    let cursor = match name_schemas(kind).as_slice() {
        [name] => name.clone(),
        _of_app => SchemaSource::Literal(
            json!({"type": "string", "pattern": "^[A-Za-z0-9._-]{1,63}/[A-Za-z0-9._-]{1,63}$"}),
        ),
    };
    let route = table
        .add(routes::list_objects(kind), handler, Permission::ReadConfig)
        .page_limit(PAGE_LIMITS)
        .param("query", "cursor", cursor, "The `next` of the previous page.")
        .query::<String>("prefix", "Only the names that begin with this. An app's name is `TENANT/APP`.")
        .param("query", "owner", owners, "Only the objects of this owner.");
    if kind.has_tenant() {
        route.query::<TenantName>("tenant", "Only the objects of this tenant.");
    }
    if kind.has_uses() {
        let pattern = "^(cache|content_log|(guardrail|prompt|mcp):[A-Za-z0-9._-]{1,63})$";
        let schema = SchemaSource::Literal(json!({"type": "string", "pattern": pattern}));
        route.param("query", "uses", schema, "Only the objects that have this setting themselves.");
    }
    route.response = Some(Content::json(SchemaSource::Refined {
        name: format!("{}Page", config_name(id)),
        base: Components::add_type::<api::ObjectsResponse>,
        pointer: "/properties/items/items",
        part: reference(&config_name(id)),
    }));

    let handler = move |admin: SharedState, by: ActorExtension, name: NameParams, query: QueryParams| {
        read(kind, admin, by, name, query)
    };
    let route = table.add(routes::get_object(kind), handler, Permission::ReadConfig);
    route.path_params = name_schemas(kind);
    route.response = Some(object_content(kind));
    route.headers.push(ETAG_HEADER);
}

fn write_routes(table: &mut RouteTable, kind: ObjectKind) {
    let noun = kind.as_str().replace('_', " ");
    for verb in [Verb::Create, Verb::Replace, Verb::Patch, Verb::Delete] {
        let handler = move |admin: SharedState,
                            by: ActorExtension,
                            name: NameParams,
                            query: QueryParams,
                            headers: HeaderMap,
                            body: BufferedBody| {
            write::handle((kind, verb), admin, by, (name, query), headers, body)
        };
        let (method, summary) = match verb {
            Verb::Create => (Method::POST, format!("Creates one {noun}, which the API owns.")),
            Verb::Replace => (
                Method::PUT,
                format!(
                    "Replaces one {noun}; omitted fields get their defaults, and omitted secrets are kept."
                ),
            ),
            Verb::Patch => (Method::PATCH, format!("Changes one {noun} by a JSON Merge Patch (RFC 7396).")),
            Verb::Delete => {
                (Method::DELETE, format!("Deletes one {noun}; 422 lists the objects that still refer to it."))
            }
        };
        let path = if verb == Verb::Create {
            routes::list_objects(kind).path
        } else {
            routes::get_object(kind).path
        };
        let name = format!("{}_{}_object", verb.as_str(), kind.as_str());
        let declared =
            routes::Route::<(), api::ObjectChangeResponse>::new(method, path.into(), name, summary);
        let route = table.add(declared, handler, Permission::ChangeConfig);
        if verb != Verb::Create {
            route.path_params = name_schemas(kind);
        }
        describe_write(route, kind, verb);
    }
}

fn describe_write(route: &mut Route, kind: ObjectKind, verb: Verb) {
    let note = SchemaSource::Literal(json!({"type": "string", "maxLength": MAX_NOTE_CHARS}));
    route.query::<bool>("dry_run", "Whether to validate and describe the change without making it.").param(
        "query",
        "note",
        note,
        "The reason, stored with the epoch.",
    );
    route.request = match verb {
        Verb::Create | Verb::Replace => Some(object_content(kind)),
        Verb::Patch => Some(Content {
            media_types: vec!["application/merge-patch+json"],
            schema: SchemaSource::Literal(json!({"type": "object", "additionalProperties": true})),
        }),
        Verb::Delete => None,
    };
    if verb != Verb::Delete {
        route.headers.push(ETAG_HEADER);
    }
    if verb == Verb::Create {
        route.status(StatusCode::CREATED).headers.push(("Location", "The path of the new object."));
        return;
    }
    route
        .query::<bool>("force", "Whether to change an object that files own. Their next `apply` undoes it.")
        .param(
            "header",
            "If-Match",
            SchemaSource::of::<String>(),
            "The `ETag` that the object must still have.",
        )
        .status(StatusCode::PRECONDITION_FAILED);
}

async fn list(
    kind: ObjectKind,
    State(admin): SharedState,
    Extension(by): ActorExtension,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    let query = page_query(kind, pairs)?;
    admin.consensus.read_index().await?;
    let catalog = admin.consensus.read(|state| state.indexed_catalog().clone());
    let reach = by.grants.reach(Permission::ReadConfig);
    admin
        .compute(move || {
            let ObjectPage { items, next } = objects::page(&catalog, &reach, kind, &query);
            Json(api::ObjectsResponse { epoch: catalog.epoch, items, next }).into_response()
        })
        .await
}

fn page_query(kind: ObjectKind, pairs: Vec<(String, String)>) -> Result<PageQuery, AdminError> {
    let mut query = QueryReader::new(pairs)?;
    let limit = query.page_limit()?;
    let after = query.take::<String>("cursor")?;
    let prefix = query.take::<String>("prefix")?.unwrap_or_default();
    let owner = match query.take::<String>("owner")?.as_deref() {
        None => None,
        Some("files") => Some(Owner::Files),
        Some("api") => Some(Owner::Api),
        Some(_other) => return Err(AdminError::bad_request("owner: must be files or api")),
    };
    let tenant = if kind.has_tenant() { query.take::<TenantName>("tenant")? } else { None };
    let uses = if kind.has_uses() { query.take("uses")? } else { None };
    query.finish()?;
    if after.as_deref().is_some_and(|name| kind.id(name).is_err()) {
        return Err(AdminError::bad_request("invalid cursor; use `next` of the last response"));
    }
    Ok(PageQuery { after, prefix, tenant, owner, uses, limit })
}

async fn read(
    kind: ObjectKind,
    State(admin): SharedState,
    Extension(by): ActorExtension,
    PathParams(name): NameParams,
    QueryParams(pairs): QueryParams,
) -> Result<Response, AdminError> {
    let id = parse_name(kind, &name)?;
    QueryReader::new(pairs)?.finish()?;
    admin.consensus.read_index().await?;
    let catalog = admin.consensus.read(ReplicatedState::shared_catalog);
    let reach = by.grants.reach(Permission::ReadConfig);
    let object = objects::export(&catalog, &reach, &id).ok_or_else(|| no_object(&id))?;
    Ok(([(ETAG, conditions::etag(&object))], Json(object)).into_response())
}

fn parse_name(kind: ObjectKind, params: &[String]) -> Result<ObjectId, AdminError> {
    kind.id(&params.join("/")).map_err(|why| AdminError::bad_request(format!("the name in the path {why}")))
}

/// The same for an object that is hidden from the caller. The name is redacted, since it may be a key's secret.
fn no_object(id: &ObjectId) -> AdminError {
    AdminError::not_found(format!("there is no {}", redact(&id.to_string())))
}
