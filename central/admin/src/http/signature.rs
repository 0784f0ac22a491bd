//! The schemas of a route, and the check that its handler's argument types and result type fit its declaration.

use std::collections::{BTreeMap, BTreeSet};

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use base::{ModelName, Name, RegionName, TenantName};
use serde_json::{Value, json};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};
use wire::regions::SiteName;

use super::extract::{BufferedBody, JsonBody, OptionalJsonBody, PathParams, QueryParams};
use super::json::Json;
use super::routes::Route;

/// A schema that is built only when the document is.
#[derive(Clone)]
pub(crate) enum SchemaSource {
    Type(fn(&mut Components) -> Value),
    Literal(Value),
    /// A copy of a type's schema under `name`, with `part` in the place that the JSON Pointer names.
    Refined {
        name: String,
        base: fn(&mut Components) -> Value,
        pointer: &'static str,
        part: Value,
    },
}

impl SchemaSource {
    pub(crate) fn of<T: ToSchema>() -> Self {
        Self::Type(Components::add_type::<T>)
    }

    pub(crate) fn build(&self, components: &mut Components) -> Value {
        match self {
            Self::Type(build) => build(components),
            Self::Literal(schema) => schema.clone(),
            Self::Refined { name, base, pointer, part } => {
                let target = base(components);
                let found = components.schemas.iter().find(|(name, _schema)| reference(name) == target);
                let mut schema = found.map(|(_name, schema)| schema.clone()).unwrap_or_default();
                if let Some(place) = schema.pointer_mut(pointer) {
                    place.clone_from(part);
                }
                components.add(name, schema)
            }
        }
    }
}

/// The named schemas of the document.
#[derive(Default)]
pub(crate) struct Components {
    pub(crate) schemas: BTreeMap<String, Value>,
    /// Names that two different schemas have.
    pub(crate) conflicts: BTreeSet<String>,
}

impl Components {
    /// Adds a schema, and returns a reference to it.
    pub(crate) fn add(&mut self, name: &str, schema: Value) -> Value {
        match self.schemas.get(name) {
            Some(known) if *known == schema => {}
            Some(_other) => drop(self.conflicts.insert(name.to_owned())),
            None => drop(self.schemas.insert(name.to_owned(), schema)),
        }
        reference(name)
    }

    /// Adds the schemas of `T` and of the types in it, and returns a schema that refers to them.
    pub(crate) fn add_type<T: ToSchema>(&mut self) -> Value {
        let mut nested = Vec::new();
        T::schemas(&mut nested);
        self.add_derived(&T::name(), std::any::type_name::<T>(), &T::schema(), nested)
    }

    fn add_derived(
        &mut self,
        name: &str,
        type_name: &str,
        schema: &RefOr<Schema>,
        nested: Vec<(String, RefOr<Schema>)>,
    ) -> Value {
        for (name, schema) in nested {
            self.add_unless_primitive(&name, json!(schema));
        }
        let schema = json!(schema);
        if name != "Vec" {
            return self.add_unless_primitive(name, schema);
        }
        // A list's schema includes that of its item, but not the item's name.
        let item = type_name.trim_end_matches('>').rsplit([':', '<']).next().unwrap_or_default();
        let items = self.add_unless_primitive(item, schema.get("items").cloned().unwrap_or_default());
        json!({"type": "array", "items": items})
    }

    fn add_unless_primitive(&mut self, name: &str, mut schema: Value) -> Value {
        if ["String", "Value"].contains(&name) || name.starts_with(char::is_lowercase) {
            return schema;
        }
        // Some generators drop a variant with fields unless it has a name.
        let variants = schema.get_mut("oneOf").and_then(Value::as_array_mut).into_iter().flatten();
        for (at, variant) in variants.enumerate().filter(|(_at, one)| one.get("properties").is_some()) {
            *variant = self.add(&format!("{name}Variant{at}"), variant.take());
        }
        self.add(name, schema)
    }
}

/// A reference to a named schema.
pub(crate) fn reference(name: &str) -> Value {
    json!({"$ref": format!("#/components/schemas/{name}")})
}

/// A handler with the argument types `Args`, which can serve a route with the request `Q` and the response `R`.
pub(crate) trait Signature<Args, Q, R> {
    fn describe(route: &mut Route);
}

/// The type of a handler's argument.
pub(crate) trait HandlerInput<Q> {
    fn describe(_route: &mut Route) {}
}

/// The type of a handler's result.
pub(crate) trait HandlerOutput<R> {}

/// The type of a path's parameters.
pub(crate) trait PathSchemas {
    fn schemas() -> Vec<SchemaSource>;
}

macro_rules! signature {
    ($($arg:ident),*) => {
        impl<H, Fut, Q, R, $($arg: HandlerInput<Q>),*> Signature<($($arg,)*), Q, R> for H
        where
            H: FnOnce($($arg),*) -> Fut,
            Fut: Future,
            Fut::Output: HandlerOutput<R>,
        {
            fn describe(_route: &mut Route) {
                $(<$arg as HandlerInput<Q>>::describe(_route);)*
            }
        }
    };
}

signature!();
signature!(A);
signature!(A, B);
signature!(A, B, C);
signature!(A, B, C, D);
signature!(A, B, C, D, E);
signature!(A, B, C, D, E, F);

impl<Q, T> HandlerInput<Q> for State<T> {}
impl<Q, T> HandlerInput<Q> for Extension<T> {}
impl<Q> HandlerInput<Q> for http::HeaderMap {}
impl<Q> HandlerInput<Q> for QueryParams {}
impl<Q> HandlerInput<Q> for BufferedBody {}
impl<Q> HandlerInput<Q> for JsonBody<Q> {}

impl<Q, T: PathSchemas> HandlerInput<Q> for PathParams<T> {
    fn describe(route: &mut Route) {
        route.path_params = T::schemas();
    }
}

impl<Q> HandlerInput<Q> for OptionalJsonBody<Q> {
    fn describe(route: &mut Route) {
        route.is_body_optional = true;
    }
}

impl<R> HandlerOutput<R> for Response {}
impl<R> HandlerOutput<R> for Json<R> {}
impl<R, T: HandlerOutput<R>, E> HandlerOutput<R> for Result<T, E> {}
/// The statuses other than 200 are declared with the route.
impl<R, T: HandlerOutput<R>> HandlerOutput<R> for (http::StatusCode, T) {}

macro_rules! path_schemas {
    ($($type:ty),*) => { $(
        impl PathSchemas for $type {
            fn schemas() -> Vec<SchemaSource> {
                vec![SchemaSource::of::<Self>()]
            }
        }
    )* };
}

path_schemas!(String, u32, u64, Name, TenantName, RegionName, ModelName, SiteName);

/// The route states the schemas, because their number varies.
impl PathSchemas for Vec<String> {
    fn schemas() -> Vec<SchemaSource> {
        Vec::new()
    }
}

impl<A: PathSchemas, B: PathSchemas> PathSchemas for (A, B) {
    fn schemas() -> Vec<SchemaSource> {
        A::schemas().into_iter().chain(B::schemas()).collect()
    }
}
