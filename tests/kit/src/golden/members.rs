//! Lists the fields and variants of a value in the order in which they are encoded.

use base::level::with_level;
use serde::de::value::Error;
use serde::{Serialize, Serializer, ser};

/// A field of a struct or of a variant, or a variant of an enum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Member {
    pub(super) container: &'static str,
    pub(super) name: &'static str,
}

/// The members of `value` at `level`. Fields of a higher level serialize as `()`, and are left out.
pub(super) fn list(value: &impl Serialize, level: u16) -> Vec<Member> {
    let mut members = Vec::new();
    with_level(level, level, || value.serialize(Lister { members: &mut members, container: "" })).0.unwrap();
    members
}

/// A serializer that returns whether the value is anything but `()`.
struct Lister<'a> {
    members: &'a mut Vec<Member>,
    container: &'static str,
}

impl Lister<'_> {
    fn visit<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<bool, Error> {
        value.serialize(Lister { members: self.members, container: "" })
    }

    fn enter_variant(self, container: &'static str, name: &'static str) -> Self {
        self.members.push(Member { container, name });
        Self { container: name, ..self }
    }
}

macro_rules! scalars {
    ($($method:ident($($type:ty)?))*) => {
        $(fn $method(self $(, _value: $type)?) -> Result<bool, Error> {
            Ok(true)
        })*
    };
}

impl Serializer for Lister<'_> {
    type Ok = bool;
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    scalars! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_f32(f32) serialize_f64(f64) serialize_none() serialize_unit_struct(&'static str)
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn serialize_unit(self) -> Result<bool, Error> {
        Ok(false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<bool, Error> {
        value.serialize(self).and(Ok(true))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _name: &'static str,
        value: &T,
    ) -> Result<bool, Error> {
        value.serialize(self)
    }

    fn serialize_unit_variant(
        self,
        name: &'static str,
        _index: u32,
        variant: &'static str,
    ) -> Result<bool, Error> {
        self.enter_variant(name, variant).serialize_none()
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<bool, Error> {
        self.enter_variant(name, variant).serialize_some(value)
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _index: u32,
        variant: &'static str,
        _len: usize,
    ) -> Result<Self, Error> {
        Ok(self.enter_variant(name, variant))
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _index: u32,
        variant: &'static str,
        _len: usize,
    ) -> Result<Self, Error> {
        Ok(self.enter_variant(name, variant))
    }

    fn serialize_struct(self, name: &'static str, _len: usize) -> Result<Self, Error> {
        Ok(Self { container: name, ..self })
    }

    fn serialize_tuple_struct(self, _name: &'static str, _len: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_tuple(self, _len: usize) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_seq(self, _len: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }

    fn serialize_map(self, _len: Option<usize>) -> Result<Self, Error> {
        Ok(self)
    }
}

macro_rules! unnamed_elements {
    ($($trait:ident($($method:ident)+))*) => {
        $(impl ser::$trait for Lister<'_> {
            type Ok = bool;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Error> {
                self.visit(value).map(drop)
            })+

            fn end(self) -> Result<bool, Error> {
                Ok(true)
            }
        })*
    };
}

unnamed_elements! {
    SerializeSeq(serialize_element)
    SerializeTuple(serialize_element)
    SerializeTupleStruct(serialize_field)
    SerializeTupleVariant(serialize_field)
    SerializeMap(serialize_key serialize_value)
}

macro_rules! named_fields {
    ($($trait:ident)*) => {
        $(impl ser::$trait for Lister<'_> {
            type Ok = bool;
            type Error = Error;

            fn serialize_field<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Error> {
                self.members.push(Member { container: self.container, name });
                if !self.visit(value)? {
                    self.members.pop();
                }
                Ok(())
            }

            fn end(self) -> Result<bool, Error> {
                Ok(true)
            }
        })*
    };
}

named_fields!(SerializeStruct SerializeStructVariant);
