//! Reads and edits JSON where `serde_json` would copy too much or change bytes. A pure package that knows no API's types.
//!
//! | Reader | Purpose | Memory | A repeated key |
//! |---|---|---|---|
//! | [`Cursor`] | Read some levels, and skip the rest | None | Is passed to the caller |
//! | [`RawObject`], on the cursor | Set and remove the members of one object | Per member | Is merged, or refused |
//! | [`index`] | Visit every value, in any order | 16 bytes per key or value, up to a limit | Is listed; a lookup refuses it |
//! | [`tree`] | Convert to another structure | Limited by [`shape`] | Is merged |
//!
//! [`IndexedJson`] keeps a body with its index, and [`Edits`] changes the spans that a reader found. [`shape`] and
//! [`for_each_string`] scan text that has not been validated.

#![expect(
    missing_debug_implementations,
    reason = "readers hold prompts and completions, which are never logged"
)]

mod cursor;
mod edits;
pub mod escape;
pub mod framing;
pub mod index;
mod indexed;
mod raw_object;
pub mod shape;
pub mod string;
mod string_paths;
pub mod tree;

pub use cursor::{Cursor, elements, for_each_element, for_each_member, member, member_bytes, whole_value};
pub use edits::{Edits, span, spliced};
pub use indexed::IndexedJson;
pub use raw_object::{RawObject, array};
pub use string::{quoted, utf8};
pub use string_paths::for_each_string;
