//! The table of served routes. One entry yields the route of the server, its permission check and its part of the
//! OpenAPI document, so none of them can exist without the others.

use std::any::TypeId;
use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::handler::Handler;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{MethodFilter, MethodRouter, on};
use central_core::access::Permission;
use http::{Method, StatusCode};
use runtime::BoxFuture;
use serde_json::{Value, json};
use utoipa::ToSchema;

use super::error::AdminError;
use super::signature::{SchemaSource, Signature};
use crate::AdminState;
use crate::auth::actor::Actor;

pub(crate) const JSON: &str = "application/json";

/// A list of routes.
#[derive(Default)]
pub(crate) struct RouteTable(Vec<Route>);

/// One method on one path.
pub(crate) struct Route {
    handler: MethodRouter<Arc<AdminState>>,
    pub(crate) method: Method,
    /// In axum's syntax: `{name}` is one segment, and `{*name}` the rest of the path.
    pub(crate) path: String,
    pub(crate) permission: Permission,
    /// Whether a request without an actor is served.
    pub(crate) is_public: bool,
    /// The `operationId`, after which generated clients name their functions. It never changes.
    pub(crate) id: String,
    pub(crate) summary: String,
    /// The schemas of the path's parameters, in order.
    pub(crate) path_params: Vec<SchemaSource>,
    /// Parameters of the query and of headers.
    pub(crate) params: Vec<Parameter>,
    pub(crate) request: Option<Content>,
    pub(crate) is_body_optional: bool,
    pub(crate) response: Option<Content>,
    /// The statuses of success, which all have the body `response`.
    pub(crate) successes: Vec<StatusCode>,
    /// The error statuses beyond those of every route with this method.
    pub(crate) errors: Vec<StatusCode>,
    /// The headers of a successful response, with their descriptions.
    pub(crate) headers: Vec<(&'static str, &'static str)>,
}

/// An optional parameter of a request.
pub(crate) struct Parameter {
    /// `query` or `header`.
    pub(crate) location: &'static str,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) schema: SchemaSource,
}

/// The body of a request or a response.
pub(crate) struct Content {
    pub(crate) media_types: Vec<&'static str>,
    pub(crate) schema: SchemaSource,
}

impl Content {
    pub(crate) fn json(schema: SchemaSource) -> Self {
        Self { media_types: vec![JSON], schema }
    }

    fn of<T: ToSchema + 'static>() -> Option<Self> {
        (TypeId::of::<T>() != TypeId::of::<()>()).then(|| Self::json(SchemaSource::of::<T>()))
    }
}

/// A handler without its type. For each type, axum would build a stack of services, and at every layer the compiler
/// would prove again that the whole state is `Send`.
type ErasedHandler = Arc<dyn Fn(Request, Arc<AdminState>) -> BoxFuture<'static, Response> + Send + Sync>;

fn serve(method: &Method, handler: ErasedHandler) -> MethodRouter<Arc<AdminState>> {
    let handle = move |State(state), request: Request| handler(request, state);
    MethodFilter::try_from(method.clone()).map(|method| on(method, handle)).unwrap_or_default()
}

impl RouteTable {
    /// Serves a route with a handler whose bodies have the route's types.
    pub(crate) fn add<H, T, Args, Q, R>(
        &mut self,
        route: central_api::routes::Route<Q, R>,
        handler: H,
        permission: Permission,
    ) -> &mut Route
    where
        H: Handler<T, Arc<AdminState>, Future = BoxFuture<'static, Response>> + Signature<Args, Q, R>,
        T: 'static,
        Q: ToSchema + 'static,
        R: ToSchema + 'static,
    {
        let handler: ErasedHandler = Arc::new(move |request, state| handler.clone().call(request, state));
        let added = self.0.push_mut(Route {
            handler: serve(&route.method, handler),
            method: route.method,
            path: route.path.into_owned(),
            permission,
            is_public: false,
            id: route.name.to_ascii_lowercase(),
            summary: route.summary.into_owned(),
            path_params: Vec::new(),
            params: Vec::new(),
            request: Content::of::<Q>(),
            is_body_optional: false,
            response: Content::of::<R>(),
            successes: vec![StatusCode::OK],
            errors: Vec::new(),
            headers: Vec::new(),
        });
        <H as Signature<Args, Q, R>>::describe(added);
        added
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Route> {
        self.0.iter()
    }

    /// The router, in which each route checks its permission before it reads anything of the request.
    pub(crate) fn into_router(self) -> Router<Arc<AdminState>> {
        let mut router = Router::new();
        for Route { handler, path, permission, is_public, .. } in self.0 {
            let guard = middleware::from_fn(move |request: Request, next: Next| async move {
                let checked = match request.extensions().get::<Actor>() {
                    Some(actor) => actor.require(permission),
                    None if is_public => Ok(()),
                    None => Err(AdminError::forbidden("the request is not authenticated")),
                };
                match checked {
                    Ok(()) => next.run(request).await,
                    Err(refusal) => refusal.into_response(),
                }
            });
            router = router.route(&path, handler.route_layer(guard));
        }
        router
    }
}

/// The parts of a description that a route's declaration does not show.
impl Route {
    /// Adds a query parameter.
    pub(crate) fn query<T: ToSchema>(&mut self, name: &str, description: &str) -> &mut Self {
        self.param("query", name, SchemaSource::of::<T>(), description)
    }

    /// Adds the query parameter `limit`, the size of a page.
    pub(crate) fn page_limit(&mut self, (default, max): (usize, usize)) -> &mut Self {
        let schema = json!({"type": "integer", "minimum": 1, "maximum": max, "default": default});
        self.param("query", "limit", SchemaSource::Literal(schema), "The maximum number of items.")
    }

    pub(crate) fn param(
        &mut self,
        location: &'static str,
        name: &str,
        schema: SchemaSource,
        description: &str,
    ) -> &mut Self {
        let name = name.to_owned();
        let description = description.to_owned();
        self.params.push(Parameter { location, name, description, schema });
        self
    }

    /// Adds a media type of a response that is not JSON.
    pub(crate) fn returns_bytes(&mut self, media_type: &'static str) -> &mut Self {
        let schema: Value = match media_type {
            "application/octet-stream" => json!({"type": "string", "format": "binary"}),
            _text => json!({"type": "string"}),
        };
        let mut media_types = self.response.take().map(|content| content.media_types).unwrap_or_default();
        media_types.push(media_type);
        self.response = Some(Content { media_types, schema: SchemaSource::Literal(schema) });
        self
    }

    /// Adds a status that the handler may return.
    pub(crate) fn status(&mut self, status: StatusCode) -> &mut Self {
        let statuses = if status.is_success() { &mut self.successes } else { &mut self.errors };
        statuses.push(status);
        self
    }

    /// Serves the route without credentials. Each listener's layer of authentication decides whether its path passes.
    pub(crate) const fn public(&mut self) -> &mut Self {
        self.is_public = true;
        self
    }

    /// Replaces the limit of the request's body.
    pub(crate) fn max_body(&mut self, bytes: usize) -> &mut Self {
        self.handler = std::mem::take(&mut self.handler).route_layer(DefaultBodyLimit::max(bytes));
        self
    }
}
