//! The kinds of configured objects. One list generates their enums, their names, and their lookup in a [`Catalog`].

use std::fmt;
use std::sync::Arc;

use base::{IdError, ModelName, Name, Only, RegionName, TenantName};
use serde::{Deserialize, Serialize};

use super::diff::Changes;
use super::integration::Integration;
use super::{
    App, Budget, Catalog, Guardrail, Issuer, Key, ManagedZone, Model, ModelGroup, Owner, Prompt, Provider,
    Region, RoleBinding, Route, Tenant,
};

/// Each row has the variant, the kind's name, its map in [`Catalog`], the fields that key the map, and its format level.
macro_rules! kinds {
    ($($kind:ident($object:ty) $name:literal in $map:ident by ($($part:ident: $key:ty),+) with $level:literal;)+) => {
        /// Any configured object.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum CatalogObject {
            $($kind(#[serde(with = $level)] $object),)+
        }

        /// Identifies any configured object by kind and name.
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum ObjectId {
            $($kind($(#[serde(with = $level)] $key),+),)+
        }

        /// A kind of configured object.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ObjectKind {
            $($kind,)+
        }

        impl CatalogObject {
            /// The object's kind and name.
            pub fn id(&self) -> ObjectId {
                match self {
                    $(Self::$kind(object) => ObjectId::$kind($(object.$part.clone()),+),)+
                }
            }

            pub const fn kind(&self) -> ObjectKind {
                match self {
                    $(Self::$kind(_) => ObjectKind::$kind,)+
                }
            }
        }

        impl fmt::Display for ObjectId {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$kind($($part),+) => write!(f, "{} {}", $name, [$($part.as_str()),+].join("/")),)+
                }
            }
        }

        impl ObjectKind {
            /// Every kind, in the order of exports and changes.
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$kind),+];

            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// The name of the kind's list in a file.
            pub const fn list_name(self) -> &'static str {
                match self {
                    $(Self::$kind => concat!($name, "s"),)+
                }
            }

            /// Parses an object's name. That of an app is `TENANT/APP`.
            pub fn id(self, name: &str) -> Result<ObjectId, IdError> {
                match self {
                    $(Self::$kind => {
                        let [$($part),+] = split_name(name)?;
                        Ok(ObjectId::$kind($($part.parse::<$key>()?),+))
                    })+
                }
            }
        }

        impl Catalog {
            /// A copy of one object.
            pub fn object(&self, id: &ObjectId) -> Option<CatalogObject> {
                Some(match id {
                    $(ObjectId::$kind($($part),+) => {
                        CatalogObject::$kind(self.$map.get(&($(<$key>::clone($part)),+))?.clone().into())
                    })+
                })
            }

            /// All objects, in the order of [`ObjectKind::ALL`].
            pub fn objects(&self) -> impl Iterator<Item = CatalogObject> {
                std::iter::empty()
                    $(.chain(self.$map.values().map(|object| CatalogObject::$kind(object.clone().into()))))+
            }

            /// The number of objects of all kinds.
            pub fn object_count(&self) -> usize {
                [$(self.$map.len()),+].iter().sum()
            }

            pub(super) fn put(&mut self, object: CatalogObject) {
                match object {
                    $(CatalogObject::$kind(object) => {
                        self.$map.insert(($(object.$part.clone()),+), object.into_object());
                    })+
                }
            }

            pub(super) fn remove(&mut self, id: &ObjectId) {
                self.api_owned.remove(id);
                match id {
                    $(ObjectId::$kind($($part),+) => drop(self.$map.remove(&($(<$key>::clone($part)),+))),)+
                }
            }

            pub(super) fn object_changes_to(&self, new: &Self) -> Changes {
                let mut changes = Changes::default();
                $(changes.add(&self.$map, &new.$map, |object| CatalogObject::$kind(object.into()));)+
                changes
            }
        }
    };
}

// The order is a stored format: a new kind goes last. A change of many keys is held as one `CatalogObject` per key, so
// the large kinds are boxed. Boxing does not change the encoding.
kinds! {
    Tenant(Tenant) "tenant" in tenants by (name: TenantName) with "Only::<1>";
    App(App) "app" in apps by (tenant: TenantName, name: Name) with "Only::<1>";
    Key(Key) "key" in keys by (name: Name) with "Only::<1>";
    Provider(Box<Provider>) "provider" in providers by (name: Name) with "Only::<1>";
    Model(Box<Model>) "model" in models by (name: ModelName) with "Only::<1>";
    Group(ModelGroup) "group" in groups by (name: ModelName) with "Only::<1>";
    Route(Route) "route" in routes by (name: ModelName) with "Only::<1>";
    Budget(Budget) "budget" in budgets by (name: Name) with "Only::<1>";
    Issuer(Issuer) "issuer" in issuers by (name: Name) with "Only::<2>";
    RoleBinding(RoleBinding) "role_binding" in role_bindings by (name: Name) with "Only::<2>";
    Region(Region) "region" in regions by (name: RegionName) with "Only::<2>";
    Guardrail(Guardrail) "guardrail" in guardrails by (name: Name) with "Only::<2>";
    Prompt(Prompt) "prompt" in prompts by (name: Name) with "Only::<2>";
    DnsZone(ManagedZone) "dns_zone" in dns_zones by (name: Name) with "Only::<4>";
    Integration(Arc<Integration>) "integration" in integrations by (name: Name) with "Only::<4>";
}

impl ObjectKind {
    /// Whether an object of this kind can belong to one tenant.
    pub const fn has_tenant(self) -> bool {
        matches!(self, Self::App | Self::Key | Self::Budget | Self::RoleBinding)
    }

    /// Whether an object of this kind can list guardrails or prompts that it uses.
    pub const fn has_uses(self) -> bool {
        matches!(self, Self::Route | Self::Tenant | Self::App | Self::Key)
    }
}

impl From<Provider> for CatalogObject {
    fn from(provider: Provider) -> Self {
        Self::Provider(Box::new(provider))
    }
}

impl From<Model> for CatalogObject {
    fn from(model: Model) -> Self {
        Self::Model(Box::new(model))
    }
}

/// One object put, removed or given to an owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    clippy::large_enum_variant,
    reason = "objects are moved when configuration changes, and never on a call's path"
)]
pub enum Change {
    /// Adds the object, or replaces the one of the same name.
    Put(CatalogObject),
    Remove(ObjectId),
    /// Gives an existing object to an owner. A put keeps the owner.
    SetOwner(#[serde(with = "Only::<2>")] (ObjectId, Owner)),
}

/// Only the name of an app has several parts, so only it can have too few.
fn split_name<const PARTS: usize>(name: &str) -> Result<[&str; PARTS], IdError> {
    let parts: Vec<&str> = name.splitn(PARTS, '/').collect();
    parts.try_into().map_err(|_too_few| IdError::Form { expected: "TENANT/APP" })
}

/// The content of a variant of [`CatalogObject`].
trait VariantContent<T> {
    fn into_object(self) -> T;
}

impl<T> VariantContent<T> for T {
    fn into_object(self) -> T {
        self
    }
}

impl<T> VariantContent<T> for Box<T> {
    fn into_object(self) -> T {
        *self
    }
}
