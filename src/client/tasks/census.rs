//! Counts the parts of a value, to find out whether JSON has dropped one or turned it into another variant.
//!
//! JSON writes `None`, `Some(None)` and `Some(f64::NAN)` all as `null`, and may write two variants of an untagged enum
//! alike. Comparing the value that arrives would need `PartialEq`, and comparing its JSON would miss exactly these cases.

use std::collections::BTreeMap;
use std::panic::Location;

use serde::{Serialize, Serializer, ser};

/// A field's name, with the place in the source that serializes it. For derived code, that place identifies the type.
type Field = (&'static Location<'static>, &'static str);

#[derive(Default)]
pub(super) struct Census {
    /// How many scalars, options and containers the value consists of.
    pub(super) parts: usize,
    /// How often each field of a struct occurs. Serde does not name the variant of an untagged enum, so only the fields
    /// can tell two variants apart.
    fields: BTreeMap<Field, usize>,
}

impl Census {
    pub(super) fn of(value: &impl Serialize) -> serde_json::Result<Census> {
        let mut census = Census::default();
        census.add(value)?;
        Ok(census)
    }

    /// Whether each of the two values has a field that the other lacks, as two variants of an enum do.
    pub(super) fn has_other_fields(&self, other: &Census) -> bool {
        let exceeds = |one: &Census, two: &Census| {
            one.fields.iter().any(|(field, count)| Some(count) > two.fields.get(field))
        };
        exceeds(self, other) && exceeds(other, self)
    }

    fn add<T: Serialize + ?Sized>(&mut self, value: &T) -> serde_json::Result<()> {
        self.parts += 1;
        value.serialize(self)
    }
}

/// Defines methods for values without parts.
macro_rules! scalars {
    ($($method:ident($($argument:ty),*))*) => {
        $(fn $method(self $(, _: $argument)*) -> serde_json::Result<()> { Ok(()) })*
    };
}

/// Defines methods for values with one part.
macro_rules! wrappers {
    ($($method:ident($($argument:ty),*))*) => {
        $(fn $method<T: Serialize + ?Sized>(self $(, _: $argument)*, value: &T) -> serde_json::Result<()> {
            self.add(value)
        })*
    };
}

/// Defines methods that begin a container.
macro_rules! containers {
    ($($kind:ident $method:ident($($argument:ty),*))*) => {
        $(type $kind = Self;
        fn $method(self $(, _: $argument)*) -> serde_json::Result<Self> { Ok(self) })*
    };
}

impl Serializer for &mut Census {
    type Ok = ();
    type Error = serde_json::Error;

    scalars! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
        serialize_f32(f32) serialize_f64(f64) serialize_none() serialize_unit()
        serialize_unit_struct(&'static str) serialize_unit_variant(&'static str, u32, &'static str)
    }
    wrappers! {
        serialize_some()
        serialize_newtype_struct(&'static str)
        serialize_newtype_variant(&'static str, u32, &'static str)
    }
    containers! {
        SerializeSeq serialize_seq(Option<usize>)
        SerializeTuple serialize_tuple(usize)
        SerializeTupleStruct serialize_tuple_struct(&'static str, usize)
        SerializeTupleVariant serialize_tuple_variant(&'static str, u32, &'static str, usize)
        SerializeMap serialize_map(Option<usize>)
        SerializeStruct serialize_struct(&'static str, usize)
        SerializeStructVariant serialize_struct_variant(&'static str, u32, &'static str, usize)
    }
}

/// Implements the traits that add the parts of a container.
macro_rules! parts {
    ($($kind:ident { $($method:ident($($argument:ty)?))* })*) => {
        $(impl ser::$kind for &mut Census {
            type Ok = ();
            type Error = serde_json::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self $(, _: $argument)?, value: &T) -> serde_json::Result<()> {
                self.add(value)
            })*
            scalars! { end() }
        })*
    };
}

parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStructVariant { serialize_field(&'static str) }
}

impl ser::SerializeStruct for &mut Census {
    type Ok = ();
    type Error = serde_json::Error;

    #[track_caller]
    fn serialize_field<T: Serialize + ?Sized>(
        &mut self,
        name: &'static str,
        value: &T,
    ) -> serde_json::Result<()> {
        *self.fields.entry((Location::caller(), name)).or_default() += 1;
        self.add(value)
    }
    scalars! { end() }
}
