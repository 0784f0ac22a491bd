//! Makes values of any type from its `Deserialize`, until every field was set and every variant taken.
//!
//! An option, a collection and a variant are *branches*. A branch is complete once all branches within it are. Later
//! samples leave complete options and collections empty, which keeps them short.

use std::any::type_name;
use std::collections::BTreeSet;

use base::level::with_level;
use serde::Deserializer;
use serde::de::value::{Error, U32Deserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, EnumAccess, Error as _, MapAccess, SeqAccess, VariantAccess, Visitor,
};

/// More than any type needs.
const MAX_SAMPLES: usize = 2_000;

/// Values of `T` that cover it. `T` must have no variant above `level`.
pub(super) fn samples<T: DeserializeOwned>(level: u16) -> Vec<T> {
    let mut sampler = Sampler::default();
    let mut samples = Vec::new();
    while samples.len() < MAX_SAMPLES {
        sampler.incomplete = 0;
        sampler.place = String::new();
        let (sample, _required) = with_level(level, level, || T::deserialize(&mut sampler));
        samples.push(
            sample.unwrap_or_else(|error| panic!("{} at {}: {error}", type_name::<T>(), sampler.place)),
        );
        if sampler.incomplete == 0 {
            return samples;
        }
    }
    panic!("{MAX_SAMPLES} samples do not cover {}", type_name::<T>())
}

#[derive(Default)]
struct Sampler {
    /// The number of scalars so far, which makes neighbouring values differ.
    scalars: u16,
    /// The current field: the nearest struct or variant, and the positions within it.
    place: String,
    /// The type of the current field or element.
    element: &'static str,
    complete: BTreeSet<String>,
    /// The branches around the current field. A recursive type does not enter one again.
    entered: Vec<String>,
    /// The number of enums in this sample that have an incomplete variant.
    incomplete: usize,
}

impl Sampler {
    /// A number from 1 to 60.
    const fn next(&mut self) -> u8 {
        self.scalars = self.scalars.wrapping_add(1);
        (self.scalars % 60).to_le_bytes()[0] + 1
    }

    fn is_wanted(&self, branch: &String) -> bool {
        !self.complete.contains(branch) && !self.entered.contains(branch)
    }

    fn enter<R>(
        &mut self,
        branch: String,
        fill: impl FnOnce(&mut Self) -> Result<R, Error>,
    ) -> Result<R, Error> {
        let before = self.incomplete;
        self.place.clone_from(&branch);
        self.entered.push(branch);
        let filled = fill(self)?;
        let branch = self.entered.pop().unwrap();
        if self.incomplete == before {
            self.complete.insert(branch);
        }
        Ok(filled)
    }

    /// The option or collection at the current place, if it is to be filled.
    fn wanted_branch(&self) -> Option<String> {
        Some(format!("{}?", self.place)).filter(|branch| self.is_wanted(branch))
    }

    fn elements(&mut self, len: usize) -> Elements<'_> {
        Elements { parent: self.place.clone(), sampler: self, positions: 0..len }
    }
}

/// Each integer is too large for the next narrower type, so that a change of width shows.
macro_rules! numbers {
    ($($method:ident $visit:ident $type:ty = $base:expr;)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit($base + <$type>::from(self.next()))
        })*
    };
}

impl<'de> Deserializer<'de> for &mut Sampler {
    type Error = Error;

    numbers! {
        deserialize_u16 visit_u16 u16 = 1 << 8;
        deserialize_u32 visit_u32 u32 = 1 << 16;
        deserialize_u64 visit_u64 u64 = 1 << 32;
        deserialize_u128 visit_u128 u128 = 1 << 64;
        deserialize_i16 visit_i16 i16 = -(1 << 9);
        deserialize_i32 visit_i32 i32 = -(1 << 17);
        deserialize_i64 visit_i64 i64 = -(1 << 33);
        deserialize_i128 visit_i128 i128 = -(1 << 65);
        deserialize_f32 visit_f32 f32 = 0.5;
        deserialize_f64 visit_f64 f64 = 0.5;
    }

    serde::forward_to_deserialize_any!(char identifier ignored_any);

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(Error::custom("the type is not plain"))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    /// A wider integer encodes 251 to 254 differently. The id of a site is below 64.
    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let number = self.next();
        visitor.visit_u8(if self.element.contains("::Site") { number } else { 251 + number % 4 })
    }

    fn deserialize_i8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_i8(-self.next().cast_signed())
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let generation = if self.element.contains("::TenantId") { "@7" } else { "" };
        visitor.visit_string(format!("s{}{generation}", self.next()))
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_byte_buf(vec![254, self.next()])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.wanted_branch() {
            Some(branch) => self.enter(branch, |sampler| visitor.visit_some(sampler)),
            None => visitor.visit_none(),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.wanted_branch() {
            Some(branch) => self.enter(branch, |sampler| visitor.visit_seq(sampler.elements(1))),
            None => visitor.visit_seq(self.elements(0)),
        }
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.wanted_branch() {
            Some(branch) => self.enter(branch, |sampler| visitor.visit_map(sampler.elements(2))),
            None => visitor.visit_map(self.elements(0)),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.elements(len))
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.place = type_name::<V::Value>().to_owned();
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple_struct(name, fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let branches: Vec<_> =
            variants.iter().map(|name| format!("{}::{name}", type_name::<V::Value>())).collect();
        let wanted = branches.iter().position(|branch| self.is_wanted(branch));
        let chosen =
            wanted.or_else(|| branches.iter().position(|branch| !self.entered.contains(branch))).unwrap();
        let index = u32::try_from(chosen).unwrap();
        let value =
            self.enter(branches[chosen].clone(), |sampler| visitor.visit_enum(Variant { sampler, index }))?;
        self.incomplete += usize::from(branches.iter().any(|branch| self.is_wanted(branch)));
        Ok(value)
    }
}

/// The fields of a struct, the elements of a tuple or sequence, or the keys and values of a map.
struct Elements<'a> {
    sampler: &'a mut Sampler,
    parent: String,
    positions: std::ops::Range<usize>,
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some(position) = self.positions.next() else { return Ok(None) };
        self.sampler.place = format!("{}.{position}", self.parent);
        self.sampler.element = type_name::<S::Value>();
        seed.deserialize(&mut *self.sampler).map(Some)
    }
}

impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.next_element_seed(seed)?.ok_or_else(|| Error::custom("a value without a key"))
    }
}

struct Variant<'a> {
    sampler: &'a mut Sampler,
    index: u32,
}

impl<'de> EnumAccess<'de> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        Ok((seed.deserialize(U32Deserializer::<Error>::new(self.index))?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        self.sampler.element = type_name::<S::Value>();
        seed.deserialize(self.sampler)
    }

    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.sampler.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.tuple_variant(fields.len(), visitor)
    }
}
