//! Declares the settings of a struct once, for its reader, its export, the JSON Schema and the reference.
//!
//! A row of `section!` is a description for users, the struct's field, the key in quotes if it differs, and a form:
//!
//! ```text
//! /// Whether the tenant consents to copies of its requests.
//! allows_shadow "allow_shadow": or(FLAG, false);
//! ```
//!
//! | Form | If absent | Exported |
//! |---|---|---|
//! | `required(SCALAR)` | an error | always |
//! | `optional(SCALAR)` | `None` | if set |
//! | `or(SCALAR, default)` | the default | unless it is the default |
//! | `or_shown(SCALAR, default)` | the default | always |
//! | `list(SCALAR)`, `distinct(SCALAR, limit)`, `allow_list(SCALAR, limit)` | empty | unless empty |
//! | `nested(Type, reader)` | `None` | if set |
//! | `nested_or_default(Type, reader)` | the default | unless it is the default |
//! | `each(Type, reader)`, a list of mappings | empty | unless empty |
//! | `flatten(Type, value)`, whose keys join this mapping | | as its rows say |
//! | `custom(SHAPE, value, \|field\| export)` | | unless null |
//! | `computed(value)`, a field without a key | | never |
//! | `manual(SHAPE)`, a key that other code reads | | by a further argument, `\|whole\| export` |
//!
//! Rows are read in order, which is the order of errors. Each binds its field's name to an `Option` that is `None` after
//! an error, for later rows and for the statements in braces between rows. A `?` there skips the remaining rows, whose
//! keys are then reported as unknown, so it belongs after the last key.
//!
//! **Exports are replicated state**, because audit records contain them. Keys are exported in the order of `export_first`
//! and then of the rows. That order never changes, and a setting that is added to a released struct is never `or_shown`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::Value;
use settings::shape::{Field, Shape};

use crate::collect::CollectOrdered as _;

/// A struct whose settings are declared.
pub(super) trait Section {
    const FIELDS: &[Field];
    const SHAPE: Shape = Shape::Object(Self::FIELDS);
    const EXPORT_FIRST: &[&str] = &[];

    fn write(&self, out: &mut ExportedFields);

    fn export(&self) -> Value {
        let mut out = ExportedFields(Vec::new());
        self.write(&mut out);
        out.into_json(Self::EXPORT_FIRST)
    }
}

impl<T: Section> Section for Option<Arc<T>> {
    const FIELDS: &[Field] = T::FIELDS;

    fn write(&self, out: &mut ExportedFields) {
        if let Some(section) = self {
            section.write(out);
        }
    }
}

/// The keys and values of one exported mapping.
pub(super) struct ExportedFields(Vec<(&'static str, Value)>);

impl ExportedFields {
    /// Adds a value unless it is null.
    pub(super) fn put(&mut self, key: &'static str, value: Value) {
        if !value.is_null() {
            self.0.push((key, value));
        }
    }

    pub(super) fn put_unless(&mut self, key: &'static str, value: Value, default: &Value) {
        if value != *default {
            self.put(key, value);
        }
    }

    /// Adds a list unless it is empty.
    pub(super) fn put_list(&mut self, key: &'static str, items: &mut dyn Iterator<Item = Value>) {
        self.put_unless(key, items.collect(), &Value::Array(Vec::new()));
    }

    fn into_json(mut self, first: &[&str]) -> Value {
        self.0
            .sort_by_key(|(key, _value)| first.iter().position(|listed| listed == key).unwrap_or(usize::MAX));
        self.0.into_iter().collect()
    }
}

/// A type in which a struct stores a setting that was read as `T`.
pub(super) trait Stores<T> {
    fn store(value: T) -> Self;
}

impl<T> Stores<T> for T {
    fn store(value: T) -> Self {
        value
    }
}

impl<T> Stores<T> for Box<T> {
    fn store(value: T) -> Self {
        Self::new(value)
    }
}

impl<T> Stores<T> for Arc<T> {
    fn store(value: T) -> Self {
        Self::new(value)
    }
}

impl<T> Stores<Option<T>> for Option<Arc<T>> {
    fn store(value: Option<T>) -> Self {
        value.map(Arc::new)
    }
}

impl<T: Ord> Stores<Vec<T>> for BTreeSet<T> {
    fn store(items: Vec<T>) -> Self {
        items.into_iter().collect_set()
    }
}

/// Defines the reader of a struct and implements [`Section`] for it. With `as "name"`, the schema has it under `$defs`.
macro_rules! section {
    (
        $(#[$attribute:meta])*
        $visibility:vis fn $read:ident($fields:ident $(, $parameter:ident: $input:ty)*) -> $type:ident $(as $name:literal)?;
        $([export_first: $($first:ident)+])?
        $({ $($before:tt)* })?
        $(
            $(#[doc = $doc:literal])*
            $($field:ident)? $($key:literal)?: $form:ident $arguments:tt;
            $({ $($after:tt)* })?
        )+
    ) => {
        $(#[$attribute])*
        $visibility fn $read($fields: &mut settings::FieldReader<'_, '_> $(, $parameter: $input)*) -> Option<$type> {
            $($($before)*)?
            $(
                read_row!($fields, [$($field)?], row_key!($($key)? $($field)?), $form $arguments);
                $($($after)*)?
            )+
            Some($type { $($($field: $crate::yaml::section::Stores::store($field?),)?)+ })
        }

        const _: () = {
            use $crate::yaml::section::{ExportedFields, Section};
            use settings::shape::{Field, Shape};

            impl Section for $type {
                const FIELDS: &[Field] = &[$(
                    describe_row!(row_key!($($key)? $($field)?), concat!($($doc),*), $form $arguments)
                ),+];
                const SHAPE: Shape = section_shape!($($name)?);
                $(const EXPORT_FIRST: &[&str] = &[$(stringify!($first)),+];)?

                fn write(&self, out: &mut ExportedFields) {
                    $(write_row!(out, row_key!($($key)? $($field)?), (*self)$(.$field)?, $form $arguments);)+
                }
            }
        };
    };
}

macro_rules! section_shape {
    () => {
        Shape::Object(Self::FIELDS)
    };
    ($name:literal) => {
        Shape::Defined($name, &Shape::Object(Self::FIELDS))
    };
}

macro_rules! read_row {
    ($fields:ident, [], $key:expr, manual $arguments:tt) => {};
    ($fields:ident, [$field:ident], $key:expr, $form:ident $arguments:tt) => {
        let $field = read_value!($fields, $key, $form $arguments);
    };
}

macro_rules! read_value {
    ($fields:ident, $key:expr, or_shown $arguments:tt) => { read_value!($fields, $key, or $arguments) };
    ($fields:ident, $key:expr, distinct($of:expr, $limit:expr)) => {
        $crate::yaml::values::distinct_list($fields, $key, const { $of.parse }, $limit)
    };
    ($fields:ident, $key:expr, allow_list($of:expr, $limit:expr)) => {
        $crate::yaml::access::allow_list($fields, $key, const { $of.parse }, $limit)
    };
    ($fields:ident, $key:expr, $form:ident $arguments:tt) => { settings::read_form!($fields, $key, $form $arguments) };
}

macro_rules! write_row {
    ($out:ident, $key:expr, $place:expr, $(required)? $(or_shown)? ($of:expr $(, $default:expr)?)) => {
        $out.put($key, const { $of.export }(&$place))
    };
    ($out:ident, $key:expr, $place:expr, optional($of:expr)) => {
        if let Some(value) = $place.as_ref() {
            $out.put($key, const { $of.export }(value));
        }
    };
    ($out:ident, $key:expr, $place:expr, or($of:expr, $default:expr)) => {{
        let export = const { $of.export };
        $out.put_unless($key, export(&$place), &export(&$default));
    }};
    ($out:ident, $key:expr, $place:expr, $(list)? $(distinct)? $(allow_list)? ($of:expr $(, $limit:expr)?)) => {
        $out.put_list($key, &mut $place.iter().map(const { $of.export }))
    };
    ($out:ident, $key:expr, $place:expr, nested($type:ty, $read:expr)) => {
        if let Some(value) = $place.as_ref() {
            $out.put($key, <$type>::export(value));
        }
    };
    ($out:ident, $key:expr, $place:expr, nested_or_default($type:ty, $read:expr)) => {
        if <$type>::ne(&$place, &<$type>::default()) {
            $out.put($key, <$type>::export(&$place));
        }
    };
    ($out:ident, $key:expr, $place:expr, each($type:ty, $read:expr)) => {
        $out.put_list($key, &mut $place.iter().map(<$type>::export))
    };
    ($out:ident, $key:expr, $place:expr, flatten($type:ty, $value:expr)) => {
        <$type>::write(&$place, $out)
    };
    ($out:ident, $key:expr, $place:expr, custom($shape:expr, $value:expr, |$stored:ident| $export:expr $(,)?)) => {
        write_row!($out, $key, $place, manual($shape, |$stored| $export))
    };
    ($out:ident, $key:expr, $place:expr, manual($shape:expr, |$stored:ident| $export:expr $(,)?)) => {{
        let $stored = &$place;
        $out.put($key, serde_json::json!($export));
    }};
    ($out:ident, $key:expr, $place:expr, $(computed)? $(manual)? ($unused:expr)) => {};
}

macro_rules! describe_row {
    ($key:expr, $doc:expr, distinct($of:expr, $limit:expr)) => {
        Field::new($key, $doc, Shape::Range(&Shape::List(&$of.shape), &0, &$limit))
    };
    ($key:expr, $doc:expr, allow_list($of:expr, $limit:expr)) => {
        Field::new($key, $doc, Shape::Range(&Shape::NonEmptyList(&$of.shape), &1, &$limit))
    };
    ($key:expr, $doc:expr, $(nested)? $(nested_or_default)? ($type:ty, $read:expr)) => {
        Field::new($key, $doc, <$type>::SHAPE)
    };
    ($key:expr, $doc:expr, each($type:ty, $read:expr)) => {
        Field::new($key, $doc, Shape::List(&<$type>::SHAPE))
    };
    ($key:expr, $doc:expr, flatten($type:ty, $value:expr)) => {
        Field::Flattened(<$type>::FIELDS)
    };
    ($key:expr, $doc:expr, $form:ident $arguments:tt) => {
        settings::describe_form!($key, $doc, $form $arguments)
    };
}
