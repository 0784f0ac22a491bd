//! Tests that a golden file accepts compatible changes of a type and rejects the others.

use base::{Only, Since};
use serde::{Deserialize, Serialize};
use test_kit::golden::{record, verify};

macro_rules! version {
    ($name:ident { $($(#[$attribute:meta])* $field:ident: $type:ty),* }) => {
        #[derive(Serialize, Deserialize)]
        struct $name { $($(#[$attribute])* $field: $type),* }
    };
}

#[derive(Serialize, Deserialize)]
enum Kind {
    Chat,
    Image,
    Audio(#[serde(with = "Only::<3>")] Option<u8>),
}

#[derive(Serialize, Deserialize)]
enum GrownKind {
    Chat,
    Image,
    Audio(#[serde(with = "Only::<3>")] Option<u8>),
    Video(#[serde(with = "Only::<4>")] ()),
}

#[derive(Serialize, Deserialize)]
enum ReorderedKind {
    Image,
    Chat,
    Audio(#[serde(with = "Only::<3>")] Option<u8>),
}

version!(Released { input: u32, output: u32, kinds: Vec<Kind> });

#[test]
fn renamed_fields_and_members_of_a_higher_level_are_allowed() {
    version!(Renamed { prompt: u32, output: u32, kinds: Vec<Kind> });
    version!(Grown { input: u32, output: u32, kinds: Vec<GrownKind>, #[serde(with = "Since::<4>")] cached: u32 });
    let golden = record::<Released>(3);

    assert_eq!(golden.lines().count(), 3);
    assert_eq!(verify::<Renamed>(3, &golden), Ok(()));
    assert_eq!(verify::<Grown>(3, &golden), Ok(()));
}

#[test]
fn another_order_width_or_field_of_a_frozen_level_is_refused() {
    version!(SwappedFields { output: u32, input: u32, kinds: Vec<Kind> });
    version!(SwappedVariants { input: u32, output: u32, kinds: Vec<ReorderedKind> });
    version!(Narrowed { input: u16, output: u32, kinds: Vec<Kind> });
    version!(Grown { input: u32, output: u32, kinds: Vec<Kind>, #[serde(with = "Since::<3>")] cached: u32 });
    let golden = record::<Released>(3);

    assert!(verify::<SwappedFields>(3, &golden).unwrap_err().contains("has moved"));
    assert!(verify::<SwappedVariants>(3, &golden).unwrap_err().contains("has moved"));
    assert!(verify::<Narrowed>(3, &golden).unwrap_err().contains("line 1: malformed"));
    assert!(verify::<Grown>(3, &golden).unwrap_err().contains("line 1: it has another number of fields"));
}
